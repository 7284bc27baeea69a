//! The TLS state of a connection, without I/O.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use kafka_tls::session::{DecryptOutcome, RecordBuffer, Session, SessionError};
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::ServerName;
use rustls::{CipherSuite, ClientConfig, Error};

/// Maximum ciphertext per socket read.
pub(crate) const RECEIVE_BYTES: usize = 64 << 10;
/// Maximum plaintext per socket write.
pub(crate) const SEND_BYTES: usize = 64 << 10;

/// A TLS session and its buffers.
pub(crate) struct Tls {
    session: RefCell<Session<UnbufferedClientConnection>>,
    /// Reused for ciphertext. A read in progress takes it.
    receive_buffer: RefCell<Vec<u8>>,
    /// Reused for ciphertext. A write in progress takes it.
    send_buffer: RefCell<Vec<u8>>,
    /// Plaintext that did not fit into the caller's buffer. The first `consumed` bytes have been read.
    plaintext: RefCell<Vec<u8>>,
    consumed: Cell<usize>,
    /// TLS control messages, which must be sent before the next application data.
    control_messages: RefCell<Vec<u8>>,
}

impl Tls {
    pub(crate) fn new(config: Arc<ClientConfig>, name: ServerName<'static>) -> Result<Tls, Error> {
        let session = Session::new(UnbufferedClientConnection::new(config, name)?);
        Ok(Tls {
            session: RefCell::new(session),
            receive_buffer: RefCell::default(),
            send_buffer: RefCell::default(),
            plaintext: RefCell::default(),
            consumed: Cell::new(0),
            control_messages: RefCell::default(),
        })
    }

    pub(crate) fn is_handshaking(&self) -> bool {
        self.session.borrow().is_handshaking()
    }

    /// The negotiated cipher suite.
    pub(crate) fn cipher(&self) -> Option<CipherSuite> {
        self.session.borrow().cipher()
    }

    /// Takes the pending TLS control messages.
    pub(crate) fn take_control_messages(&self) -> Vec<u8> {
        self.control_messages.take()
    }

    /// Takes the receive buffer. Return it with [`Tls::decrypt`].
    pub(crate) fn take_receive_buffer(&self) -> Vec<u8> {
        let mut buffer = self.receive_buffer.take();
        buffer.resize(RECEIVE_BYTES, 0);
        buffer
    }

    /// Decrypts the first `received` bytes of `buffer` into `out`, and keeps the plaintext that does not fit.
    /// Returns the bytes written.
    pub(crate) fn decrypt(
        &self,
        mut buffer: Vec<u8>,
        received: usize,
        out: &mut [u8],
    ) -> Result<usize, SessionError> {
        let mut overflow = self.plaintext.borrow_mut();
        overflow.clear();
        self.consumed.set(0);
        let mut filled = 0;
        let result = self.session.borrow_mut().decrypt(&mut buffer[..received], |plaintext| {
            let (prefix, rest) = plaintext.split_at(plaintext.len().min(out.len() - filled));
            out[filled..filled + prefix.len()].copy_from_slice(prefix);
            filled += prefix.len();
            overflow.extend_from_slice(rest);
        });
        let DecryptOutcome { reply, .. } = result?;
        self.control_messages.borrow_mut().extend(reply);
        self.receive_buffer.replace(buffer);
        Ok(filled)
    }

    /// Copies buffered plaintext into `out` and returns its length.
    pub(crate) fn read_buffered(&self, out: &mut [u8]) -> usize {
        let plaintext = self.plaintext.borrow();
        let rest = &plaintext[self.consumed.get()..];
        let bytes = rest.len().min(out.len());
        out[..bytes].copy_from_slice(&rest[..bytes]);
        self.consumed.set(self.consumed.get() + bytes);
        bytes
    }

    /// Returns the send buffer and the length of the TLS records in it, or `None` if the session cannot
    /// encrypt more data. Recycle the buffer after sending.
    pub(crate) fn encrypt(&self, plaintext: &[u8]) -> Option<(Vec<u8>, usize)> {
        let mut buffer = self.send_buffer.take();
        let reply = self.control_messages.take();
        if buffer.len() < reply.len() {
            buffer.resize(reply.len(), 0);
        }
        buffer[..reply.len()].copy_from_slice(&reply);
        let mut records = RecordBuffer { buffer: &mut buffer, filled: reply.len() };
        self.session.borrow_mut().encrypt(plaintext, &mut records)?;
        let filled = records.filled;
        Some((buffer, filled))
    }

    /// Keeps the send buffer for the next write.
    pub(crate) fn recycle_send_buffer(&self, send_buffer: Vec<u8>) {
        self.send_buffer.replace(send_buffer);
    }
}
