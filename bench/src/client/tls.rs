//! The TLS state of a connection, without I/O.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use kafka_tls::session::{Broken, Opened, Records, Session};
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::ServerName;
use rustls::{CipherSuite, ClientConfig, Error};

/// Maximum ciphertext per socket read.
pub const RECEIVE_BYTES: usize = 64 << 10;
/// Maximum plaintext per socket write.
pub const SEAL_BYTES: usize = 64 << 10;

/// A TLS session and its buffers.
pub struct Tls {
    session: RefCell<Session<UnbufferedClientConnection>>,
    /// Reused for ciphertext. A read in progress takes it.
    received: RefCell<Vec<u8>>,
    /// Reused for ciphertext. A write in progress takes it.
    sealed: RefCell<Vec<u8>>,
    /// Plaintext that did not fit into the caller's buffer. The first `consumed` bytes have been read.
    opened: RefCell<Vec<u8>>,
    taken: Cell<usize>,
    /// TLS control messages, which must be sent before the next application data.
    reply: RefCell<Vec<u8>>,
}

impl Tls {
    pub fn new(config: Arc<ClientConfig>, name: ServerName<'static>) -> Result<Tls, Error> {
        let session = Session::of(UnbufferedClientConnection::new(config, name)?);
        Ok(Tls {
            session: RefCell::new(session),
            received: RefCell::default(),
            sealed: RefCell::default(),
            opened: RefCell::default(),
            taken: Cell::new(0),
            reply: RefCell::default(),
        })
    }

    pub fn is_handshaking(&self) -> bool {
        self.session.borrow().is_handshaking()
    }

    /// The negotiated cipher suite.
    pub fn cipher(&self) -> Option<CipherSuite> {
        self.session.borrow().cipher()
    }

    /// Takes the pending TLS control messages.
    pub fn take_reply(&self) -> Vec<u8> {
        self.reply.take()
    }

    /// Takes the receive buffer. Return it with [`Tls::decrypt`].
    pub fn memory(&self) -> Vec<u8> {
        let mut memory = self.received.take();
        memory.resize(RECEIVE_BYTES, 0);
        memory
    }

    /// Decrypts the first `received` bytes of `buffer` into `out`, and keeps the plaintext that does not fit.
    /// Returns the bytes written.
    pub fn open(&self, mut memory: Vec<u8>, received: usize, into: &mut [u8]) -> Result<usize, Broken> {
        let mut later = self.opened.borrow_mut();
        later.clear();
        self.taken.set(0);
        let mut filled = 0;
        let opened = self.session.borrow_mut().open(&mut memory[..received], |content| {
            let (fits, rest) = content.split_at(content.len().min(into.len() - filled));
            into[filled..filled + fits.len()].copy_from_slice(fits);
            filled += fits.len();
            later.extend_from_slice(rest);
        });
        let Opened { reply, .. } = opened?;
        self.reply.borrow_mut().extend(reply);
        self.received.replace(memory);
        Ok(filled)
    }

    /// Copies buffered plaintext into `out` and returns its length.
    pub fn take(&self, into: &mut [u8]) -> usize {
        let opened = self.opened.borrow();
        let rest = &opened[self.taken.get()..];
        let bytes = rest.len().min(into.len());
        into[..bytes].copy_from_slice(&rest[..bytes]);
        self.taken.set(self.taken.get() + bytes);
        bytes
    }

    /// Returns the send buffer and the length of the TLS records in it, or `None` if the session cannot
    /// encrypt more data. Recycle the buffer after sending.
    pub fn seal(&self, content: &[u8]) -> Option<(Vec<u8>, usize)> {
        let mut memory = self.sealed.take();
        let reply = self.reply.take();
        if memory.len() < reply.len() {
            memory.resize(reply.len(), 0);
        }
        memory[..reply.len()].copy_from_slice(&reply);
        let mut records = Records { memory: &mut memory, filled: reply.len() };
        self.session.borrow_mut().encrypt(content, &mut records)?;
        let filled = records.filled;
        Some((memory, filled))
    }

    /// Keeps the send buffer for the next write.
    pub fn give_back(&self, sealed: Vec<u8>) {
        self.sealed.replace(sealed);
    }
}
