//! Link encryption: TLS 1.3 with raw public keys and no certificate authority.
//!
//! Each process generates a key at startup. The dialer does not know that key in advance, but the handshake's
//! proofs ([`super::handshake`]) cover it. A man in the middle presents a different key, and cannot produce
//! matching proofs without the cluster secret.
//!
//! The acceptor detects TLS from the first byte, so a cluster can migrate one node at a time; see
//! `cluster_tls`.

use std::io;
use std::sync::Arc;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use broker_runtime::TcpStream;
use bytes::Bytes;
use futures::{AsyncReadExt, AsyncWriteExt};
use rustls::client::UnbufferedClientConnection;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, aws_lc_rs as provider, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::{AlwaysResolvesServerRawPublicKeys, UnbufferedServerConnection};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, DigitallySignedStruct, Error, ServerConfig, SignatureScheme, version};

use super::error::LinkError;
use crate::net::send::Outgoing;
use crate::net::tls::{self, Opened, Session, Side};

/// The content type of a TLS handshake record, which is the first byte of an encrypted link.
pub const FIRST_BYTE: u8 = 0x16;
/// The maximum size of one socket read.
const RECEIVE_BYTES: usize = 32 << 10;

/// This process's key and TLS configurations for links.
#[derive(Debug, Clone)]
pub struct LinkKeys {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    /// The public key that dialers see.
    public: Arc<[u8]>,
}

impl LinkKeys {
    /// Generates a key pair.
    ///
    /// # Errors
    /// The system's random number generator failed.
    pub fn new() -> Result<LinkKeys, String> {
        let failed =
            |error: &dyn std::fmt::Display| format!("cannot generate a TLS key for cluster links: {error}");
        let key = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &SystemRandom::new())
            .map_err(|error| failed(&error))?;
        let key = PrivatePkcs8KeyDer::from(key.as_ref().to_vec()).into();
        let key = provider::sign::any_ecdsa_type(&key).map_err(|error| failed(&error))?;
        let public = key.public_key().ok_or_else(|| failed(&"missing public key"))?;
        let public: Arc<[u8]> = public.as_ref().into();
        let certified = CertifiedKey::new(vec![CertificateDer::from(public.to_vec())], key);
        let resolver = AlwaysResolvesServerRawPublicKeys::new(Arc::new(certified));
        let crypto = Arc::new(kafka_tls::ciphers::provider());
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&crypto))
            .with_protocol_versions(&[&version::TLS13])
            .map_err(|error| failed(&error))?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(resolver));
        // Links are long-lived, so session resumption is not needed.
        server.send_tls13_tickets = 0;
        let verifier = AnyKey(crypto.signature_verification_algorithms);
        let client = ClientConfig::builder_with_provider(crypto)
            .with_protocol_versions(&[&version::TLS13])
            .map_err(|error| failed(&error))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        Ok(LinkKeys { server: Arc::new(server), client: Arc::new(client), public })
    }

    /// Returns a server and a client session, before their handshake.
    #[cfg(test)]
    pub fn sessions(&self) -> (Session<UnbufferedServerConnection>, Session<UnbufferedClientConnection>) {
        let name = ServerName::try_from("node.cluster").expect("a name");
        let client = UnbufferedClientConnection::new(Arc::clone(&self.client), name).expect("a session");
        let server = UnbufferedServerConnection::new(Arc::clone(&self.server)).expect("a session");
        (Session::of(server), Session::of(client))
    }
}

/// Accepts any key that the peer proves it holds. The link handshake authenticates the key afterwards.
#[derive(Debug)]
struct AnyKey(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyKey {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("cluster links require TLS 1.3".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature_with_raw_key(
            message,
            &SubjectPublicKeyInfoDer::from(key.as_ref()),
            signed,
            &self.0,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}

/// An object-safe interface to a client or server TLS session.
pub trait Cipher: Send {
    /// Appends the decrypted data to `plaintext`; see [`Session::open`].
    fn open(&mut self, received: &mut [u8], content: &mut Vec<u8>) -> Result<Opened, LinkError>;
    /// See [`tls::encrypt`].
    fn seal(&mut self, content: &mut Outgoing) -> Option<Bytes>;
    /// See [`Session::receive_limit`].
    fn receive_limit(&self, room: usize) -> usize;
    fn is_handshaking(&self) -> bool;
    /// The public key that the peer presented.
    fn key(&self) -> Option<&[u8]>;
}

impl<S: Side> Cipher for Session<S> {
    fn open(&mut self, received: &mut [u8], content: &mut Vec<u8>) -> Result<Opened, LinkError> {
        let opened = Session::open(self, received, |piece| content.extend_from_slice(piece));
        opened.map_err(|broken| LinkError::Garbage(broken.reason()))
    }
    fn seal(&mut self, content: &mut Outgoing) -> Option<Bytes> {
        tls::seal(self, content)
    }
    fn receive_limit(&self, room: usize) -> usize {
        Session::receive_limit(self, room)
    }
    fn is_handshaking(&self) -> bool {
        Session::is_handshaking(self)
    }
    fn key(&self) -> Option<&[u8]> {
        self.certificate()
    }
}

/// The TLS session of a link, with its buffers.
pub struct Sealed {
    cipher: Box<dyn Cipher>,
    opened: Vec<u8>,
    received: Vec<u8>,
    /// TLS protocol messages, which are sent with the next frame.
    reply: Vec<u8>,
}

impl Sealed {
    fn new(cipher: impl Cipher + 'static) -> Sealed {
        Sealed { cipher: Box::new(cipher), opened: Vec::new(), received: Vec::new(), reply: Vec::new() }
    }

    /// Returns the buffer for ciphertext and the maximum number of bytes to receive into it.
    pub fn room(&mut self) -> (&mut Vec<u8>, usize) {
        let limit = self.cipher.receive_limit(RECEIVE_BYTES).max(1);
        self.received.reserve_exact(limit);
        (&mut self.received, limit)
    }

    /// Decrypts the received ciphertext.
    pub fn open(&mut self) -> Result<(), LinkError> {
        let opened = self.cipher.open(&mut self.received, &mut self.opened);
        self.received.clear();
        self.reply.extend(opened?.reply);
        Ok(())
    }

    /// The decrypted data that has not been consumed yet.
    pub fn opened(&self) -> &[u8] {
        &self.opened
    }

    /// Discards the first `bytes` of the plaintext.
    pub fn taken(&mut self, bytes: usize) {
        self.opened.drain(..bytes);
    }

    /// Encrypts and removes a prefix of `plaintext`.
    pub fn seal(&mut self, content: &mut Outgoing) -> io::Result<Bytes> {
        let sealed = self
            .cipher
            .seal(content)
            .ok_or_else(|| io::Error::other("the TLS session cannot encrypt any more data"))?;
        if self.reply.is_empty() {
            return Ok(sealed);
        }
        let mut both = std::mem::take(&mut self.reply);
        both.extend_from_slice(&sealed);
        Ok(both.into())
    }
}

/// A connection during the link handshake, with or without TLS.
pub struct Wire {
    pub stream: TcpStream,
    /// `None` without encryption.
    pub sealed: Option<Sealed>,
    /// The acceptor's public key, which the proofs cover. Empty without encryption.
    pub key: Vec<u8>,
}

impl Wire {
    pub fn plain(stream: TcpStream) -> Wire {
        Wire { stream, sealed: None, key: Vec::new() }
    }

    /// Performs the TLS handshake as the client.
    pub async fn dialing(stream: TcpStream, keys: &LinkKeys) -> Result<Wire, LinkError> {
        // rustls requires a server name, but it is not verified.
        let name = ServerName::try_from("node.cluster").expect("a name");
        let session = UnbufferedClientConnection::new(Arc::clone(&keys.client), name);
        let session = session.map_err(|error| LinkError::Garbage(error.to_string()))?;
        let mut wire = Wire { stream, sealed: Some(Sealed::new(Session::of(session))), key: Vec::new() };
        wire.agree(&[]).await?;
        wire.key = wire.sealed.as_ref().and_then(|sealed| sealed.cipher.key()).unwrap_or_default().to_vec();
        Ok(wire)
    }

    /// Performs the TLS handshake as the server. The caller has already consumed the first byte.
    pub async fn accepting(stream: TcpStream, keys: &LinkKeys) -> Result<Wire, LinkError> {
        let session = UnbufferedServerConnection::new(Arc::clone(&keys.server));
        let session = session.map_err(|error| LinkError::Garbage(error.to_string()))?;
        let key = keys.public.to_vec();
        let mut wire = Wire { stream, sealed: Some(Sealed::new(Session::of(session))), key };
        wire.agree(&[FIRST_BYTE]).await?;
        Ok(wire)
    }

    async fn agree(&mut self, received: &[u8]) -> Result<(), LinkError> {
        let Wire { stream, sealed: Some(sealed), .. } = self else { return Ok(()) };
        sealed.received.extend_from_slice(received);
        loop {
            sealed.open()?;
            stream.write_all(&std::mem::take(&mut sealed.reply)).await?;
            if !sealed.cipher.is_handshaking() {
                return Ok(());
            }
            receive(stream, sealed).await?;
        }
    }

    pub async fn read_exact(&mut self, buffer: &mut [u8]) -> Result<(), LinkError> {
        let Some(sealed) = &mut self.sealed else { return Ok(self.stream.read_exact(buffer).await?) };
        while sealed.opened.len() < buffer.len() {
            receive(&mut self.stream, sealed).await?;
            sealed.open()?;
        }
        buffer.copy_from_slice(&sealed.opened[..buffer.len()]);
        sealed.taken(buffer.len());
        Ok(())
    }

    pub async fn write_all(&mut self, bytes: &[u8]) -> Result<(), LinkError> {
        let Some(sealed) = &mut self.sealed else { return Ok(self.stream.write_all(bytes).await?) };
        let mut content = Outgoing::default();
        content.push([Bytes::copy_from_slice(bytes)]);
        while content.bytes() > 0 {
            let sealed = sealed.seal(&mut content)?;
            self.stream.write_all(&sealed).await?;
        }
        Ok(())
    }
}

async fn receive(stream: &mut TcpStream, sealed: &mut Sealed) -> Result<(), LinkError> {
    let mut buffer = vec![0; sealed.cipher.receive_limit(RECEIVE_BYTES).clamp(1, 4096)];
    match stream.read(&mut buffer).await? {
        0 => Err(LinkError::Closed),
        received => {
            sealed.received.extend_from_slice(&buffer[..received]);
            Ok(())
        }
    }
}
