//! Tests that a resumed TLS session is accepted only where a full handshake would be.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;

use protocol::frame::encode_request;
use protocol::messages::ApiVersionsRequest;
use rcgen::{
    CertificateParams, CertificateRevocationListParams, KeyIdMethod, KeyPair, RevokedCertParams,
    date_time_ymd,
};
use rustls::HandshakeKind::{self, Full, Resumed};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{
    ALL_VERSIONS, ClientConfig, ClientConnection, RootCertStore, StreamOwned, SupportedProtocolVersion,
};
use time::{Duration, OffsetDateTime};

use super::{launch, listener_address};
use crate::harness::{DEADLINE, RunningBroker, wait_until};
use crate::tls::{Authority, authority, certificate, temp_dir, write_private};

/// A client with its own session cache. `identity` is its certificate and key in PEM.
pub(crate) fn client(
    version: &'static SupportedProtocolVersion,
    ca: &Authority,
    identity: Option<&str>,
) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(ca.der().clone()).expect("a CA");
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[version]);
    let builder = builder.expect("a supported version").with_root_certificates(roots);
    let Some(pem) = identity.map(str::as_bytes) else { return Arc::new(builder.with_no_client_auth()) };
    let chain = vec![CertificateDer::from_pem_slice(pem).expect("a certificate")];
    let key = PrivateKeyDer::from_pem_slice(pem).expect("a key");
    Arc::new(builder.with_client_auth_cert(chain, key).expect("a matching key"))
}

fn connect(client: &Arc<ClientConfig>, address: SocketAddr) -> StreamOwned<ClientConnection, TcpStream> {
    let socket = TcpStream::connect(address).expect("the broker listens");
    socket.set_read_timeout(Some(DEADLINE)).expect("a valid timeout");
    let session = ClientConnection::new(Arc::clone(client), "localhost".try_into().expect("a name"));
    StreamOwned::new(session.expect("a session"), socket)
}

/// Sends a request to the console. Returns the start of the response's status line, and the kind of
/// handshake.
fn console_login(client: &Arc<ClientConfig>, broker: &RunningBroker) -> (String, Option<HandshakeKind>) {
    let (mut stream, mut status) = (connect(client, broker.admin), [0; 12]);
    stream.write_all(b"GET /v1/session HTTP/1.1\r\nHost: localhost\r\n\r\n").expect("sent");
    stream.read_exact(&mut status).expect("a response");
    (String::from_utf8_lossy(&status).into_owned(), stream.conn.handshake_kind())
}

/// The kind of handshake, if the broker responds to a request after it.
pub(crate) fn handshake(client: &Arc<ClientConfig>, address: SocketAddr) -> Option<HandshakeKind> {
    let mut stream = connect(client, address);
    let request = encode_request(1, Some("test"), &ApiVersionsRequest::default(), 0).expect("encodable");
    stream.write_all(&request.concat()).ok()?;
    stream.read_exact(&mut [0; 4]).ok()?;
    stream.conn.handshake_kind()
}

/// A client certificate and its key in PEM.
pub(crate) fn issue(ca: &Authority, serial: u64, not_after: OffsetDateTime) -> String {
    let mut params = CertificateParams::default();
    (params.serial_number, params.not_after) = (Some(serial.into()), not_after);
    let key = KeyPair::generate().expect("a key");
    params.signed_by(&key, ca).expect("signed").pem() + &key.serialize_pem()
}

pub(crate) fn crl(ca: &Authority, number: u64, serials: &[u64]) -> String {
    let revoked = |serial: &u64| RevokedCertParams {
        serial_number: (*serial).into(),
        revocation_time: date_time_ymd(2020, 1, 1),
        reason_code: None,
        invalidity_date: None,
    };
    let params = CertificateRevocationListParams {
        this_update: date_time_ymd(2020, 1, 1),
        next_update: far_future(),
        crl_number: number.into(),
        issuing_distribution_point: None,
        revoked_certs: serials.iter().map(revoked).collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    params.signed_by(ca).expect("signed").pem().expect("encodable")
}

pub(crate) fn far_future() -> OffsetDateTime {
    date_time_ymd(4000, 1, 1)
}

/// A broker whose listeners A and B require certificates of their own CA, and whose third listener has
/// SASL_SSL.
fn start(dir: &Path, [first, second]: [&Authority; 2]) -> (RunningBroker, [SocketAddr; 3]) {
    let file = |name: &str, text: String| write_private(dir, name, &text).display().to_string();
    let settings = [
        "listeners=A://127.0.0.1:0,B://127.0.0.1:0,SASL_SSL://127.0.0.1:0".to_owned(),
        "listener.security.protocol.map=A:SSL,B:SSL,SASL_SSL:SASL_SSL".to_owned(),
        format!("ssl.keystore.location={}", certificate(dir, "broker", first, 4000).display()),
        "http_listener_name=A".to_owned(),
        "listener.name.a.ssl.client.auth=required".to_owned(),
        "listener.name.b.ssl.client.auth=required".to_owned(),
        format!("listener.name.a.ssl.truststore.location={}", file("a.pem", first.pem())),
        format!("listener.name.b.ssl.truststore.location={}", file("b.pem", second.pem())),
        format!("listener.name.a.ssl.crl.location={}", file("a.crl", crl(first, 1, &[]))),
    ];
    let broker = launch(dir, &settings);
    let addresses = [0, 1, 2].map(|index| listener_address(&broker, index));
    (broker, addresses)
}

#[test]
fn a_session_is_resumed_only_on_the_listener_that_issued_it() {
    let (dir, first, second) = (temp_dir(), authority("first"), authority("second"));
    let (_broker, [a, b, sasl]) = start(dir.path(), [&first, &second]);
    let identity = issue(&first, 1, far_future());
    for version in ALL_VERSIONS {
        for (identity, allowed, other) in [(None, sasl, a), (Some(identity.as_str()), a, b)] {
            let client = client(version, &first, identity);
            assert_eq!([(); 2].map(|()| handshake(&client, allowed)), [Some(Full), Some(Resumed)]);
            assert_eq!(handshake(&client, other), None, "{version:?}");
        }
    }
}

#[test]
fn sessions_are_not_resumed_after_the_crl_or_the_truststore_changes() {
    let (dir, first, second) = (temp_dir(), authority("first"), authority("second"));
    let (_broker, [a, b, sasl]) = start(dir.path(), [&first, &second]);
    let connected = |ca: &Authority, serial, address| {
        let identity = issue(ca, serial, far_future());
        let clients = ALL_VERSIONS.iter().map(|version| (client(version, &first, Some(&identity)), address));
        clients.inspect(|(client, _)| assert_eq!(handshake(client, address), Some(Full))).collect::<Vec<_>>()
    };
    let (revoked, distrusted) = (connected(&first, 1, a), connected(&second, 2, b));
    let (still_trusted, unaffected) = (connected(&first, 3, a), connected(&first, 4, sasl));
    // The new CRL is appended, and the truststore keeps its modification time.
    std::fs::write(dir.path().join("a.crl"), crl(&first, 1, &[]) + &crl(&first, 2, &[1])).expect("written");
    let mut truststore = std::fs::File::options().write(true).open(dir.path().join("b.pem")).expect("opened");
    let modified = truststore.metadata().and_then(|metadata| metadata.modified()).expect("a time");
    truststore.set_len(0).and_then(|()| truststore.write_all(first.pem().as_bytes())).expect("written");
    truststore.set_modified(modified).expect("set");
    for (client, address) in revoked.iter().chain(&distrusted) {
        wait_until(|| handshake(client, *address).is_none());
    }
    for (client, address) in &still_trusted {
        assert!(handshake(client, *address).is_some());
    }
    for (client, address) in &unaffected {
        assert_eq!(handshake(client, *address), Some(Resumed));
    }
}

#[test]
fn resumption_grants_no_access_after_the_client_certificate_expires() {
    let (dir, first, second) = (temp_dir(), authority("first"), authority("second"));
    let (broker, [a, ..]) = start(dir.path(), [&first, &second]);
    let identity = issue(&first, 1, OffsetDateTime::now_utc() + Duration::seconds(8));
    let clients: Vec<_> =
        ALL_VERSIONS.iter().map(|version| client(version, &first, Some(&identity))).collect();
    clients.iter().for_each(|client| assert_eq!(handshake(client, a), Some(Full)));
    let browser = client(&rustls::version::TLS13, &first, Some(&identity));
    assert_eq!(console_login(&browser, &broker), ("HTTP/1.1 200".to_owned(), Some(Full)));
    clients.iter().for_each(|client| wait_until(|| handshake(client, a).is_none()));
    assert_eq!(console_login(&browser, &broker), ("HTTP/1.1 401".to_owned(), Some(Resumed)));
}
