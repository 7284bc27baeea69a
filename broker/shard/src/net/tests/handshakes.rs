//! Tests of failed TLS handshakes: the session ends with an error that names the cause, and no input causes a
//! panic.

use std::sync::Arc;

use broker_transport::net::send::Outgoing;
use broker_transport::net::tls::{Broken, Opened, Session, seal, server_session};
use bytes::Bytes;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::client::UnbufferedClientConnection;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

/// Returns the configs of a server that requires client certificates, and of a client without one.
fn sides() -> (Arc<ServerConfig>, Arc<ClientConfig>) {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(authority.der().clone()).unwrap();
    let roots = Arc::new(roots);
    let key = KeyPair::generate().unwrap();
    let own = CertificateParams::new(["localhost".to_owned()]).unwrap().signed_by(&key, &authority).unwrap();
    let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    let provider = Arc::new(aws_lc_rs::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider));
    let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier.build().unwrap())
        .with_single_cert(vec![own.der().clone()], key)
        .unwrap();
    let client = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    (Arc::new(server), Arc::new(client))
}

/// Runs a handshake until either side fails, for at most four flights. `corrupt` modifies each of the
/// client's flights.
fn shake_hands(
    (server, client): &(Arc<ServerConfig>, Arc<ClientConfig>),
    mut damage: impl FnMut(usize, &mut Vec<u8>),
) -> Result<(), Broken> {
    let name = "localhost".try_into().unwrap();
    let mut client = Session::of(UnbufferedClientConnection::new(Arc::clone(client), name).unwrap());
    let mut server = server_session(Arc::clone(server)).unwrap();
    let mut heard = Vec::new();
    for flight in 0..4 {
        // The client may reject the server's reply to corrupted bytes.
        let Ok(Opened { reply: mut said, .. }) = client.open(&mut heard, |_| ()) else { break };
        damage(flight, &mut said);
        match server.open(&mut said, |_| ()) {
            Ok(opened) => heard = opened.reply,
            Err(broken) => {
                // The connection driver makes these calls before it closes the connection.
                let mut answers = Outgoing::default();
                answers.push([Bytes::from_static(b"an answer")]);
                assert_eq!((seal(&mut server, &mut answers), server.goodbye()), (None, None));
                return Err(broken);
            }
        }
    }
    Ok(())
}

#[test]
fn a_client_without_a_certificate_is_told_so() {
    let broken = shake_hands(&sides(), |_, _| {}).expect_err("a certificate is needed");
    assert!(broken.is_about_certificate() && !broken.alert.is_empty(), "{broken:?}");
}

/// A corrupt message shares its record with a complete but unexpected one, which must not be processed after
/// the error.
#[test]
fn a_handshake_that_is_damaged_ends_with_an_error_at_most() {
    let sides = sides();
    let mut refused = 0;
    for flight in 0..2 {
        for place in 0..320 {
            let outcome = shake_hands(&sides, |number, said| {
                if number != flight || said.len() <= 5 {
                    return;
                }
                let place = place % said.len();
                said[place] ^= 1 << (place % 8);
                // Extend the first record with another message: ServerHelloDone, which only servers send.
                let length = usize::from(u16::from_be_bytes([said[3], said[4]]));
                if said.len() >= 5 + length {
                    said.splice(5 + length..5 + length, [14, 0, 0, 0]);
                    said[3..5].copy_from_slice(&(length as u16).wrapping_add(4).to_be_bytes());
                }
            });
            refused += usize::from(outcome.is_err());
        }
    }
    assert!(refused > 320, "{refused} of 640 are rejected");
}
