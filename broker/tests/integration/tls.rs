//! Tests of TLS: client certificates, cipher suites, and fetching OAuth keys over HTTPS. Each test generates
//! its own certificates.

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use crate::client::Client;
use crate::harness::{DEADLINE, RunningBroker, broker_command, wait_until};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use brokerctl::client::{Connection, Connector};
use client_security::ClientSecurity;
use client_security::settings::Tls;
use protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use protocol::sasl::bearer;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{CipherSuite, ClientConnection, ServerConfig, ServerConnection, StreamOwned};
use serde_json::json;

pub(crate) type Authority = CertifiedIssuer<'static, KeyPair>;

pub(crate) fn authority(name: &str) -> Authority {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().expect("a key")).expect("signed")
}

/// Writes a PEM file with a certificate for `name` and its key, and returns its path.
pub(crate) fn certificate(dir: &Path, name: &str, authority: &Authority, expiry_year: i32) -> PathBuf {
    let mut params = CertificateParams::new(["localhost".to_owned(), "127.0.0.1".to_owned()]).expect("names");
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_after = date_time_ymd(expiry_year, 12, 31);
    let key = KeyPair::generate().expect("a key");
    let signed = params.signed_by(&key, authority).expect("signed");
    write_private(dir, &format!("{name}.pem"), &(signed.pem() + &key.serialize_pem()))
}

/// Creates a file with mode 0600, since it may hold a private key.
pub(crate) fn write_private(dir: &Path, name: &str, text: &str) -> PathBuf {
    let path = dir.join(name);
    let file = std::fs::File::options().write(true).create_new(true).mode(0o600).open(&path);
    file.and_then(|mut file| file.write_all(text.as_bytes())).expect("written");
    path
}

pub(crate) fn temp_dir() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory on disk")
}

#[test]
fn a_rejected_client_certificate_is_counted_and_logged_with_its_cause() {
    let dir = temp_dir();
    let (trusted, untrusted) = (authority("known"), authority("untrusted"));
    let authorities = write_private(dir.path(), "ca.pem", &trusted.pem());
    let settings = [
        "listeners=SSL://127.0.0.1:0".to_owned(),
        "ssl.client.auth=required".to_owned(),
        format!("ssl.truststore.location={}", authorities.display()),
        format!("ssl.keystore.location={}", certificate(dir.path(), "broker", &trusted, 4000).display()),
    ];
    let flags: Vec<&str> = settings.iter().flat_map(|setting| ["--set", setting]).collect();
    let log = dir.path().join("log");
    let mut broker = RunningBroker::launch_logging(dir.path(), &flags, &log);
    broker.wait_until_ready();
    let connect = |certificate: Option<PathBuf>| {
        let tls = Tls { authorities: Some(authorities.clone()), certificate, ..Tls::default() };
        let security = ClientSecurity { tls: Some(tls), credentials: None };
        let connector = Connector::new(security).expect("files that can be read");
        Connection::open(&connector, &broker.kafka.to_string(), DEADLINE).map(drop)
    };
    connect(Some(certificate(dir.path(), "carol", &trusted, 4000))).expect("authenticated");
    assert_eq!(failed_authentications(&broker), 0.0);
    let causes = [
        (None, "the client sent no certificate"),
        (
            Some(certificate(dir.path(), "eve", &untrusted, 4000)),
            "not signed by a CA in ssl.truststore.location",
        ),
        (Some(certificate(dir.path(), "old", &trusted, 2001)), "it has expired"),
    ];
    for (index, (presented, cause)) in causes.into_iter().enumerate() {
        assert!(connect(presented).is_err(), "{cause}");
        wait_until(|| failed_authentications(&broker) == index as f64 + 1.0);
        let text = std::fs::read_to_string(&log).expect("readable");
        let lines: Vec<&str> = text.lines().filter(|line| line.contains(cause)).collect();
        assert!(lines.len() == 1 && lines[0].contains("127.0.0.1"), "{cause}: {lines:?}");
    }
}

fn failed_authentications(broker: &RunningBroker) -> f64 {
    broker.metric("kafka_server_socket_server_metrics_failed_authentication_total")
}

/// A local HTTPS JWKS endpoint that returns the same configurable response to every request.
struct KeyServer {
    address: SocketAddr,
    response: Arc<Mutex<String>>,
}

impl KeyServer {
    fn start(certificate: &Path) -> KeyServer {
        let chain = CertificateDer::pem_file_iter(certificate).expect("readable");
        let chain = chain.collect::<Result<Vec<_>, _>>().expect("certificates");
        let key = PrivateKeyDer::from_pem_file(certificate).expect("a key");
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let config = config.expect("versions").with_no_client_auth().with_single_cert(chain, key);
        let config = Arc::new(config.expect("the key matches the certificate"));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let server = KeyServer { address: listener.local_addr().expect("bound"), response: Arc::default() };
        let response = Arc::clone(&server.response);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let session = ServerConnection::new(Arc::clone(&config)).expect("a session");
                // The client may disconnect at any time.
                let _ = respond(StreamOwned::new(session, stream), &response);
            }
        });
        server
    }

    fn set_response(&self, status: &str, body: &str) {
        let head =
            format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len());
        *self.response.lock().expect("not poisoned") = head + body;
    }

    fn serve_keys(&self, keys: &[&Signer]) {
        let keys: Vec<_> = keys.iter().map(|signer| signer.public_key()).collect();
        self.set_response("200 OK", &json!({ "keys": keys }).to_string());
    }
}

fn respond(
    mut stream: StreamOwned<ServerConnection, TcpStream>,
    response: &Mutex<String>,
) -> std::io::Result<()> {
    let mut lines = BufReader::new(&mut stream).lines();
    while !lines.next().transpose()?.unwrap_or_default().is_empty() {}
    drop(lines);
    let response = response.lock().expect("not poisoned").clone();
    stream.write_all(response.as_bytes())?;
    stream.conn.send_close_notify();
    stream.flush()
}

/// An ES256 key that signs tokens. `name` is its key id.
struct Signer {
    name: &'static str,
    key: EcdsaKeyPair,
}

impl Signer {
    fn new(name: &'static str) -> Signer {
        Signer { name, key: EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).expect("a key") }
    }

    fn public_key(&self) -> serde_json::Value {
        let (x, y) = self.key.public_key().as_ref()[1..].split_at(32);
        json!({ "kty": "EC", "crv": "P-256", "kid": self.name, "x": BASE64.encode(x), "y": BASE64.encode(y) })
    }

    /// Whether the broker accepts a login with a token signed by this key.
    fn is_accepted_by(&self, broker: &RunningBroker) -> bool {
        let now = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
        let parts =
            [json!({ "alg": "ES256", "kid": self.name }), json!({ "sub": "alice", "exp": now + 600 })];
        let signed = parts.map(|part| BASE64.encode(part.to_string())).join(".");
        let signature = self.key.sign(&SystemRandom::new(), signed.as_bytes()).expect("a signature");
        let message = bearer::message(&format!("{signed}.{}", BASE64.encode(signature)));
        let mut client = Client::new(broker);
        let handshake = SaslHandshakeRequest { mechanism: bearer::NAME.into() };
        assert_eq!(client.call(&handshake, 1, |response| response.error_code), 0);
        let login = SaslAuthenticateRequest { auth_bytes: message.as_slice().into(), ..Default::default() };
        client.call(&login, 2, |response| response.error_code) == 0
    }
}

/// Starts a broker that uses `server` as its JWKS endpoint.
fn start_with_key_server(
    dir: &Path,
    server: &KeyServer,
    authorities: &Path,
    settings: &[&str],
) -> RunningBroker {
    let mut command = broker_command(dir);
    let truststore = "sasl_oauthbearer_jwks_endpoint_truststore_location";
    for setting in [
        "listeners=SASL_PLAINTEXT://127.0.0.1:0",
        "sasl_plain_without_tls=true",
        "connection_failed_authentication_delay_ms=1",
        &format!("sasl.oauthbearer.jwks.endpoint.url=https://{}/keys", server.address),
        &format!("{truststore}={}", authorities.display()),
    ]
    .iter()
    .chain(settings)
    {
        command.args(["--set", setting]);
    }
    // The server is local, so the broker must not use a proxy.
    for proxy in ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"] {
        command.env_remove(proxy);
    }
    let mut broker = RunningBroker::launch(&mut command, dir);
    broker.wait_until_ready();
    broker
}

#[test]
fn token_keys_are_fetched_from_the_jwks_endpoint_and_kept_while_it_fails() {
    let dir = temp_dir();
    let trusted = authority("known");
    let authorities = write_private(dir.path(), "ca.pem", &trusted.pem());
    let server = KeyServer::start(&certificate(dir.path(), "keys", &trusted, 4000));
    let (first, second) = (Signer::new("first"), Signer::new("second"));
    server.serve_keys(&[&first]);
    let broker = start_with_key_server(dir.path(), &server, &authorities, &[]);
    assert!(first.is_accepted_by(&broker));
    // The next refresh is due in an hour, but a token with an unknown key triggers one early.
    server.serve_keys(&[&second]);
    wait_until(|| second.is_accepted_by(&broker));
    assert!(!first.is_accepted_by(&broker), "its key was removed");
    drop(broker);

    let frequent_refresh = [
        "sasl.oauthbearer.jwks.endpoint.refresh.ms=20",
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms=20",
    ];
    let broker = start_with_key_server(dir.path(), &server, &authorities, &frequent_refresh);
    let failures = || broker.metric("broker_token_key_fetches_failed_total");
    let too_long = format!("{{\"keys\": [], \"more\": \"{}\"}}", "x".repeat(2 << 20));
    for (status, body) in [
        ("503 Service Unavailable", ""),
        ("200 OK", "<html>"),
        ("200 OK", "{\"keys\": []}"),
        ("200 OK", &too_long),
    ] {
        let before = failures();
        server.set_response(status, body);
        // Wait for two failures, because only the second fetch is certain to have started after the change.
        wait_until(|| failures() >= before + 2.0);
        assert!(second.is_accepted_by(&broker), "the former keys are in use after {status}");
    }
    server.serve_keys(&[&first]);
    wait_until(|| first.is_accepted_by(&broker));
}

#[test]
fn keys_from_a_jwks_endpoint_with_an_untrusted_certificate_are_not_used() {
    let dir = temp_dir();
    let (trusted, untrusted) = (authority("known"), authority("untrusted"));
    let authorities = write_private(dir.path(), "ca.pem", &trusted.pem());
    let server = KeyServer::start(&certificate(dir.path(), "keys", &untrusted, 4000));
    let signer = Signer::new("mallory");
    server.serve_keys(&[&signer]);
    let broker = start_with_key_server(dir.path(), &server, &authorities, &[]);
    assert!(broker.metric("broker_token_key_fetches_failed_total") >= 1.0);
    assert!(!signer.is_accepted_by(&broker));
}

#[test]
fn only_the_configured_cipher_suites_are_negotiated() {
    let (dir, ca) = (temp_dir(), authority("ca"));
    let keystore =
        format!("--set=ssl.keystore.location={}", certificate(dir.path(), "broker", &ca, 4000).display());
    let flags = [
        "--set=listeners=SSL://127.0.0.1:0",
        "--set=ssl.cipher.suites=TLS_CHACHA20_POLY1305_SHA256",
        &keystore,
    ];
    let broker = RunningBroker::start_in(dir, &flags);
    let config = crate::identities::resumption::client(&rustls::version::TLS13, &ca, None);
    let mut session =
        ClientConnection::new(config, "localhost".try_into().expect("a name")).expect("a session");
    session
        .complete_io(&mut TcpStream::connect(broker.kafka).expect("the broker listens"))
        .expect("a handshake");
    let suite = session.negotiated_cipher_suite().map(|suite| suite.suite());
    assert_eq!(suite, Some(CipherSuite::TLS13_CHACHA20_POLY1305_SHA256));
}
