//! In-memory tests of TLS sessions, with arbitrary fragmentation of the input.

use bytes::Bytes;
use kafka_tls::session::RECORD_BYTES_MAX;
use rustls::client::UnbufferedClientConnection;

use super::*;
use crate::cluster::cipher::LinkKeys;

/// The maximum size of one read, as with the shard's buffers.
const ROOM: usize = 64 * 1024;

fn agreed() -> (Tls, Session<UnbufferedClientConnection>) {
    let (mut server, mut client) = LinkKeys::new().expect("a key").sessions();
    let mut to_client = Vec::new();
    while server.is_handshaking() || client.is_handshaking() {
        let mut to_server = client.open(&mut to_client, |_| ()).expect("a valid handshake").reply;
        to_client = server.open(&mut to_server, |_| ()).expect("a valid handshake").reply;
    }
    assert_eq!(client.open(&mut to_client, |_| ()).expect("nothing is wrong"), Opened::default());
    (server, client)
}

/// Encrypts all responses and concatenates the records.
fn sealed(server: &mut Tls, mut answers: Outgoing) -> Vec<u8> {
    let mut all = Vec::new();
    while answers.bytes() > 0 {
        let before = answers.bytes();
        let records = seal(server, &mut answers).expect("the session is fresh");
        assert_eq!(before - answers.bytes(), before.min(SEAL_BYTES));
        assert!(records.len() <= sealed_bytes(SEAL_BYTES));
        all.extend_from_slice(&records);
    }
    all
}

/// A deterministic pseudorandom generator.
struct Numbers(u64);

impl Numbers {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % limit
    }

    /// Returns a length that is tiny, up to about one TLS record, or up to two encryption chunks.
    fn length(&mut self) -> usize {
        let limit = [40, 17_000, 140_000][self.below(3)];
        self.below(limit)
    }
}

#[test]
fn content_arrives_in_whatever_pieces() {
    for seed in storage::sweep::seeds(0..60) {
        let mut numbers = Numbers(seed);
        let (mut server, mut client) = agreed();
        let segments: Vec<Vec<u8>> =
            (0..6).map(|number| (0..numbers.length()).map(|at| (at * 31 + number) as u8).collect()).collect();
        let mut answers = Outgoing::default();
        answers.push(segments.iter().cloned().map(Bytes::from));
        let mut sealed = sealed(&mut server, answers);
        let mut rest = sealed.as_mut_slice();
        let mut arrived = Vec::new();
        while !rest.is_empty() {
            let length = (numbers.length() + 1).min(rest.len()).min(client.receive_limit(ROOM));
            let (received, later) = rest.split_at_mut(length);
            let before = arrived.len();
            let opened = client.open(received, |piece| arrived.extend_from_slice(piece));
            assert_eq!(opened.expect("valid records").bytes, arrived.len() - before);
            assert!(client.kept_bytes() < RECORD_BYTES_MAX, "seed {seed}");
            rest = later;
        }
        assert_eq!(client.kept_bytes(), 0, "seed {seed}");
        assert!(arrived == segments.concat(), "seed {seed}");
    }
}

#[test]
fn a_changed_byte_ends_the_session_and_the_other_side_is_told() {
    let (mut server, mut client) = agreed();
    let mut answers = Outgoing::default();
    answers.push([Bytes::from_static(b"an answer")]);
    let mut sealed = sealed(&mut server, answers);
    *sealed.last_mut().expect("a record") ^= 1;
    let broken = client.open(&mut sealed, |_| ()).expect_err("the record is corrupt");
    assert!(broken.reason().contains("TLS"), "{}", broken.reason());
    let mut alert = broken.alert;
    let error = server.open(&mut alert, |_| ()).expect_err("the client sent an alert").error;
    assert!(matches!(error, Error::AlertReceived(_)), "{error}");
}
