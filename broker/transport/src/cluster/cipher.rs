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
use crate::net::send::SendQueue;
use crate::net::tls::{self, DecryptOutcome, Session, Side};

/// The content type of a TLS handshake record, which is the first byte of an encrypted link.
pub(crate) const TLS_FIRST_BYTE: u8 = 0x16;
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

/// Why a node has no TLS key for its links.
#[derive(Debug, thiserror::Error)]
pub enum KeyError {
    #[error("{0}")]
    Generation(aws_lc_rs::error::Unspecified),
    #[error("missing public key")]
    NoPublicKey,
    #[error(transparent)]
    Rejected(#[from] Error),
}

impl LinkKeys {
    /// Generates a key pair.
    ///
    /// # Errors
    /// The system's random number generator failed, or rustls rejected the key or the configuration.
    pub fn new() -> Result<LinkKeys, KeyError> {
        let key = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &SystemRandom::new())
            .map_err(KeyError::Generation)?;
        let key = PrivatePkcs8KeyDer::from(key.as_ref().to_vec()).into();
        let key = provider::sign::any_ecdsa_type(&key)?;
        let public = key.public_key().ok_or(KeyError::NoPublicKey)?;
        let public: Arc<[u8]> = public.as_ref().into();
        let certified = CertifiedKey::new(vec![CertificateDer::from(public.to_vec())], key);
        let resolver = AlwaysResolvesServerRawPublicKeys::new(Arc::new(certified));
        let crypto = Arc::new(kafka_tls::ciphers::provider());
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&crypto))
            .with_protocol_versions(&[&version::TLS13])?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(resolver));
        // Links are long-lived, so session resumption is not needed.
        server.send_tls13_tickets = 0;
        let verifier = AnyKeyVerifier(crypto.signature_verification_algorithms);
        let client = ClientConfig::builder_with_provider(crypto)
            .with_protocol_versions(&[&version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_no_client_auth();
        Ok(LinkKeys { server: Arc::new(server), client: Arc::new(client), public })
    }

    /// Returns a server and a client session, before their handshake.
    #[cfg(test)]
    pub fn sessions(&self) -> (Session<UnbufferedServerConnection>, Session<UnbufferedClientConnection>) {
        let name = ServerName::try_from("node.cluster").expect("a valid DNS name");
        let client = UnbufferedClientConnection::new(Arc::clone(&self.client), name).expect("a session");
        let server = UnbufferedServerConnection::new(Arc::clone(&self.server)).expect("a session");
        (Session::new(server), Session::new(client))
    }
}

/// Accepts any key that the peer proves it holds. The link handshake authenticates the key afterwards.
#[derive(Debug)]
struct AnyKeyVerifier(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyKeyVerifier {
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
pub(crate) trait Cipher: Send {
    /// Appends the decrypted data to `plaintext`; see [`Session::decrypt`].
    fn decrypt(&mut self, received: &mut [u8], plaintext: &mut Vec<u8>) -> Result<DecryptOutcome, LinkError>;
    /// See [`tls::encrypt`].
    fn encrypt(&mut self, plaintext: &mut SendQueue) -> Option<Bytes>;
    /// See [`Session::receive_limit`].
    fn receive_limit(&self, capacity: usize) -> usize;
    fn is_handshaking(&self) -> bool;
    /// The public key that the peer presented.
    fn peer_key(&self) -> Option<&[u8]>;
}

impl<S: Side> Cipher for Session<S> {
    fn decrypt(&mut self, received: &mut [u8], plaintext: &mut Vec<u8>) -> Result<DecryptOutcome, LinkError> {
        let result = Session::decrypt(self, received, |chunk| plaintext.extend_from_slice(chunk));
        result.map_err(|error| LinkError::ProtocolViolation(error.reason()))
    }
    fn encrypt(&mut self, plaintext: &mut SendQueue) -> Option<Bytes> {
        tls::encrypt(self, plaintext)
    }
    fn receive_limit(&self, capacity: usize) -> usize {
        Session::receive_limit(self, capacity)
    }
    fn is_handshaking(&self) -> bool {
        Session::is_handshaking(self)
    }
    fn peer_key(&self) -> Option<&[u8]> {
        self.certificate()
    }
}

/// The TLS session of a link, with its buffers.
pub(crate) struct LinkTls {
    cipher: Box<dyn Cipher>,
    plaintext: Vec<u8>,
    ciphertext: Vec<u8>,
    /// TLS protocol messages, which are sent with the next frame.
    reply: Vec<u8>,
}

impl LinkTls {
    fn new(cipher: impl Cipher + 'static) -> LinkTls {
        LinkTls { cipher: Box::new(cipher), plaintext: Vec::new(), ciphertext: Vec::new(), reply: Vec::new() }
    }

    /// Returns the buffer for ciphertext and the maximum number of bytes to receive into it.
    pub(crate) fn receive_buffer(&mut self) -> (&mut Vec<u8>, usize) {
        let limit = self.cipher.receive_limit(RECEIVE_BYTES).max(1);
        self.ciphertext.reserve_exact(limit);
        (&mut self.ciphertext, limit)
    }

    /// Decrypts the received ciphertext.
    pub(crate) fn decrypt(&mut self) -> Result<(), LinkError> {
        let result = self.cipher.decrypt(&mut self.ciphertext, &mut self.plaintext);
        self.ciphertext.clear();
        self.reply.extend(result?.reply);
        Ok(())
    }

    /// The decrypted data that has not been consumed yet.
    pub(crate) fn plaintext(&self) -> &[u8] {
        &self.plaintext
    }

    /// Discards the first `bytes` of the plaintext.
    pub(crate) fn consume(&mut self, bytes: usize) {
        self.plaintext.drain(..bytes);
    }

    /// Encrypts and removes a prefix of `plaintext`.
    pub(crate) fn encrypt(&mut self, plaintext: &mut SendQueue) -> io::Result<Bytes> {
        let ciphertext = self
            .cipher
            .encrypt(plaintext)
            .ok_or_else(|| io::Error::other("the TLS session cannot encrypt any more data"))?;
        if self.reply.is_empty() {
            return Ok(ciphertext);
        }
        let mut output = std::mem::take(&mut self.reply);
        output.extend_from_slice(&ciphertext);
        Ok(output.into())
    }
}

/// A connection during the link handshake, with or without TLS.
pub(crate) struct HandshakeStream {
    pub stream: TcpStream,
    /// `None` without encryption.
    pub tls: Option<LinkTls>,
    /// The acceptor's public key, which the proofs cover. Empty without encryption.
    pub acceptor_key: Vec<u8>,
}

impl HandshakeStream {
    pub(crate) fn plain(stream: TcpStream) -> HandshakeStream {
        HandshakeStream { stream, tls: None, acceptor_key: Vec::new() }
    }

    /// Performs the TLS handshake as the client.
    pub(crate) async fn connect_tls(
        stream: TcpStream,
        keys: &LinkKeys,
    ) -> Result<HandshakeStream, LinkError> {
        // rustls requires a server name, but it is not verified.
        let name = ServerName::try_from("node.cluster").expect("a valid DNS name");
        let session = UnbufferedClientConnection::new(Arc::clone(&keys.client), name);
        let session = session.map_err(|error| LinkError::ProtocolViolation(error.to_string()))?;
        let mut connection = HandshakeStream {
            stream,
            tls: Some(LinkTls::new(Session::new(session))),
            acceptor_key: Vec::new(),
        };
        connection.tls_handshake(&[]).await?;
        connection.acceptor_key =
            connection.tls.as_ref().and_then(|tls| tls.cipher.peer_key()).unwrap_or_default().to_vec();
        Ok(connection)
    }

    /// Performs the TLS handshake as the server. The caller has already consumed the first byte.
    pub(crate) async fn accept_tls(stream: TcpStream, keys: &LinkKeys) -> Result<HandshakeStream, LinkError> {
        let session = UnbufferedServerConnection::new(Arc::clone(&keys.server));
        let session = session.map_err(|error| LinkError::ProtocolViolation(error.to_string()))?;
        let key = keys.public.to_vec();
        let mut connection =
            HandshakeStream { stream, tls: Some(LinkTls::new(Session::new(session))), acceptor_key: key };
        connection.tls_handshake(&[TLS_FIRST_BYTE]).await?;
        Ok(connection)
    }

    async fn tls_handshake(&mut self, received: &[u8]) -> Result<(), LinkError> {
        let HandshakeStream { stream, tls: Some(tls), .. } = self else { return Ok(()) };
        tls.ciphertext.extend_from_slice(received);
        loop {
            tls.decrypt()?;
            stream.write_all(&std::mem::take(&mut tls.reply)).await?;
            if !tls.cipher.is_handshaking() {
                return Ok(());
            }
            receive(stream, tls).await?;
        }
    }

    pub(crate) async fn read_exact(&mut self, buffer: &mut [u8]) -> Result<(), LinkError> {
        let Some(tls) = &mut self.tls else { return Ok(self.stream.read_exact(buffer).await?) };
        while tls.plaintext.len() < buffer.len() {
            receive(&mut self.stream, tls).await?;
            tls.decrypt()?;
        }
        buffer.copy_from_slice(&tls.plaintext[..buffer.len()]);
        tls.consume(buffer.len());
        Ok(())
    }

    pub(crate) async fn write_all(&mut self, bytes: &[u8]) -> Result<(), LinkError> {
        let Some(tls) = &mut self.tls else { return Ok(self.stream.write_all(bytes).await?) };
        let mut plaintext = SendQueue::default();
        plaintext.push([Bytes::copy_from_slice(bytes)]);
        while plaintext.bytes() > 0 {
            let ciphertext = tls.encrypt(&mut plaintext)?;
            self.stream.write_all(&ciphertext).await?;
        }
        Ok(())
    }
}

async fn receive(stream: &mut TcpStream, tls: &mut LinkTls) -> Result<(), LinkError> {
    let mut buffer = vec![0; tls.cipher.receive_limit(RECEIVE_BYTES).clamp(1, 4096)];
    match stream.read(&mut buffer).await? {
        0 => Err(LinkError::Closed),
        received => {
            tls.ciphertext.extend_from_slice(&buffer[..received]);
            Ok(())
        }
    }
}
