//! The encrypted side of a connection, without its socket.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use kafka_tls::session::{Broken, Opened, Records, Session};
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::ServerName;
use rustls::{CipherSuite, ClientConfig, Error};

/// Received at once.
pub const RECEIVE_BYTES: usize = 64 << 10;
/// Sealed and sent at once.
pub const SEAL_BYTES: usize = 64 << 10;

/// A session, and what of it is on its way.
pub struct Tls {
    session: RefCell<Session<UnbufferedClientConnection>>,
    /// Memory to receive into, while nobody does.
    received: RefCell<Vec<u8>>,
    /// Memory to seal into, while nobody sends from it.
    sealed: RefCell<Vec<u8>>,
    /// Content that did not fit where it was wanted; the first `taken` bytes are gone.
    opened: RefCell<Vec<u8>>,
    taken: Cell<usize>,
    /// What the session has to say for itself; it goes before the next content.
    reply: RefCell<Vec<u8>>,
}

impl Tls {
    /// A session that has not begun.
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

    /// Whether the two sides have not agreed yet.
    pub fn is_handshaking(&self) -> bool {
        self.session.borrow().is_handshaking()
    }

    /// What they have agreed on.
    pub fn cipher(&self) -> Option<CipherSuite> {
        self.session.borrow().cipher()
    }

    /// What has to be sent for the session itself.
    pub fn take_reply(&self) -> Vec<u8> {
        self.reply.take()
    }

    /// Memory to receive into; it comes back by [`Tls::open`].
    pub fn memory(&self) -> Vec<u8> {
        let mut memory = self.received.take();
        memory.resize(RECEIVE_BYTES, 0);
        memory
    }

    /// Opens the first `received` bytes of `memory`; as much content as fits goes to the front of `into`. Says how much that is.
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

    /// Content that is there already.
    pub fn take(&self, into: &mut [u8]) -> usize {
        let opened = self.opened.borrow();
        let rest = &opened[self.taken.get()..];
        let bytes = rest.len().min(into.len());
        into[..bytes].copy_from_slice(&rest[..bytes]);
        self.taken.set(self.taken.get() + bytes);
        bytes
    }

    /// Memory with the records of `content`, to be sent and then given back, and how long they are; none if the session is used up.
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

    /// Keeps memory for the next content.
    pub fn give_back(&self, sealed: Vec<u8>) {
        self.sealed.replace(sealed);
    }
}
