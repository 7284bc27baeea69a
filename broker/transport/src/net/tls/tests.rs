//! In-memory tests of TLS sessions, with arbitrary fragmentation of the input.

use bytes::Bytes;
use kafka_tls::session::RECORD_BYTES_MAX;
use rustls::client::UnbufferedClientConnection;

use super::*;
use crate::cluster::cipher::LinkKeys;

/// The maximum size of one read, as with the shard's buffers.
const RECEIVE_BYTES: usize = 64 * 1024;

fn established_sessions() -> (Tls, Session<UnbufferedClientConnection>) {
    let (mut server, mut client) = LinkKeys::new().expect("a key").sessions();
    let mut to_client = Vec::new();
    while server.is_handshaking() || client.is_handshaking() {
        let mut to_server = client.decrypt(&mut to_client, |_| ()).expect("a valid handshake").reply;
        to_client = server.decrypt(&mut to_server, |_| ()).expect("a valid handshake").reply;
    }
    assert_eq!(client.decrypt(&mut to_client, |_| ()).expect("valid records"), DecryptOutcome::default());
    (server, client)
}

/// Encrypts all responses and concatenates the records.
fn encrypt_all(server: &mut Tls, mut responses: SendQueue) -> Vec<u8> {
    let mut all = Vec::new();
    while responses.bytes() > 0 {
        let before = responses.bytes();
        let records = encrypt(server, &mut responses).expect("the session is fresh");
        assert_eq!(before - responses.bytes(), before.min(ENCRYPT_CHUNK_BYTES));
        assert!(records.len() <= max_encrypted_bytes(ENCRYPT_CHUNK_BYTES));
        all.extend_from_slice(&records);
    }
    all
}

/// A deterministic pseudorandom generator.
struct Rng(u64);

impl Rng {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % limit
    }

    /// Returns a length that is tiny, up to about one TLS record, or up to about two encryption chunks.
    fn length(&mut self) -> usize {
        let limit = [40, 17_000, 140_000][self.below(3)];
        self.below(limit)
    }
}

#[test]
fn data_survives_arbitrary_fragmentation() {
    for seed in storage::sweep::seeds(0..60) {
        let mut rng = Rng(seed);
        let (mut server, mut client) = established_sessions();
        let segments: Vec<Vec<u8>> = (0..6)
            .map(|number| (0..rng.length()).map(|index| (index * 31 + number) as u8).collect())
            .collect();
        let mut responses = SendQueue::default();
        responses.push(segments.iter().cloned().map(Bytes::from));
        let mut ciphertext = encrypt_all(&mut server, responses);
        let mut rest = ciphertext.as_mut_slice();
        let mut plaintext = Vec::new();
        while !rest.is_empty() {
            let length = (rng.length() + 1).min(rest.len()).min(client.receive_limit(RECEIVE_BYTES));
            let (received, tail) = rest.split_at_mut(length);
            let before = plaintext.len();
            let result = client.decrypt(received, |chunk| plaintext.extend_from_slice(chunk));
            assert_eq!(result.expect("valid records").bytes, plaintext.len() - before);
            assert!(client.buffered_bytes() < RECORD_BYTES_MAX, "seed {seed}");
            rest = tail;
        }
        assert_eq!(client.buffered_bytes(), 0, "seed {seed}");
        assert!(plaintext == segments.concat(), "seed {seed}");
    }
}

#[test]
fn a_corrupt_record_fails_the_session_and_alerts_the_peer() {
    let (mut server, mut client) = established_sessions();
    let mut responses = SendQueue::default();
    responses.push([Bytes::from_static(b"a response")]);
    let mut ciphertext = encrypt_all(&mut server, responses);
    *ciphertext.last_mut().expect("a record") ^= 1;
    let failure = client.decrypt(&mut ciphertext, |_| ()).expect_err("the record is corrupt");
    assert!(failure.reason().contains("TLS"), "{}", failure.reason());
    let mut alert = failure.alert;
    let error = server.decrypt(&mut alert, |_| ()).expect_err("the client sent an alert").error;
    assert!(matches!(error, Error::AlertReceived(_)), "{error}");
}
