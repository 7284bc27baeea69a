//! Tests of failed TLS handshakes: the session ends with an error that names the cause, and no input causes a
//! panic.

use std::sync::Arc;

use broker_transport::net::send::SendQueue;
use broker_transport::net::tls::{DecryptOutcome, Session, SessionError, encrypt, server_session};
use bytes::Bytes;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::client::UnbufferedClientConnection;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

/// Returns the configs of a server that requires client certificates, and of a client without one.
fn tls_configs() -> (Arc<ServerConfig>, Arc<ClientConfig>) {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(authority.der().clone()).unwrap();
    let roots = Arc::new(roots);
    let key = KeyPair::generate().unwrap();
    let certificate =
        CertificateParams::new(["localhost".to_owned()]).unwrap().signed_by(&key, &authority).unwrap();
    let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    let provider = Arc::new(aws_lc_rs::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider));
    let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier.build().unwrap())
        .with_single_cert(vec![certificate.der().clone()], key)
        .unwrap();
    let client = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    (Arc::new(server), Arc::new(client))
}

/// Runs a handshake until either side fails, for at most four round trips. `corrupt` modifies each of the
/// client's flights.
fn run_handshake(
    (server, client): &(Arc<ServerConfig>, Arc<ClientConfig>),
    mut corrupt: impl FnMut(usize, &mut Vec<u8>),
) -> Result<(), SessionError> {
    let name = "localhost".try_into().unwrap();
    let mut client = Session::new(UnbufferedClientConnection::new(Arc::clone(client), name).unwrap());
    let mut server = server_session(Arc::clone(server)).unwrap();
    let mut server_bytes = Vec::new();
    for flight in 0..4 {
        // The client may reject the server's reply to corrupted bytes.
        let Ok(DecryptOutcome { reply: mut client_bytes, .. }) = client.decrypt(&mut server_bytes, |_| ())
        else {
            break;
        };
        corrupt(flight, &mut client_bytes);
        match server.decrypt(&mut client_bytes, |_| ()) {
            Ok(output) => server_bytes = output.reply,
            Err(error) => {
                // The connection driver makes these calls before it closes the connection.
                let mut responses = SendQueue::default();
                responses.push([Bytes::from_static(b"a response")]);
                assert_eq!((encrypt(&mut server, &mut responses), server.close_notify()), (None, None));
                return Err(error);
            }
        }
    }
    Ok(())
}

#[test]
fn a_client_without_a_certificate_gets_an_alert() {
    let error = run_handshake(&tls_configs(), |_, _| {}).expect_err("a certificate is needed");
    assert!(error.is_certificate_error() && !error.alert.is_empty(), "{error:?}");
}

/// A corrupt message shares its record with a complete but unexpected one, which must not be processed after
/// the error.
#[test]
fn a_corrupted_handshake_never_panics() {
    let configs = tls_configs();
    let mut rejected = 0;
    for flight in 0..2 {
        for position in 0..320 {
            let outcome = run_handshake(&configs, |number, client_bytes| {
                if number != flight || client_bytes.len() <= 5 {
                    return;
                }
                let position = position % client_bytes.len();
                client_bytes[position] ^= 1 << (position % 8);
                // Extend the first record with another message: ServerHelloDone, which only servers send.
                let length = usize::from(u16::from_be_bytes([client_bytes[3], client_bytes[4]]));
                if client_bytes.len() >= 5 + length {
                    client_bytes.splice(5 + length..5 + length, [14, 0, 0, 0]);
                    client_bytes[3..5].copy_from_slice(&(length as u16).wrapping_add(4).to_be_bytes());
                }
            });
            rejected += usize::from(outcome.is_err());
        }
    }
    assert!(rejected > 320, "{rejected} of 640 are rejected");
}
