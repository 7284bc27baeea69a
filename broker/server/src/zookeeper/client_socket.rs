//! The socket of a ZooKeeper client, with or without TLS.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::rc::Rc;
use std::task::{Context, Poll};

use broker_engine::znodes::connection::ZnodeConnection;
use broker_runtime::TcpStream;
use broker_transport::net::send::SendQueue;
use broker_transport::net::socket;
use broker_transport::net::tls::{Tls, encrypt};
use bytes::Bytes;

use crate::net::service_connections::Registration;

/// The maximum size of one read.
const RECEIVE_BYTES: usize = 64 << 10;
const RECEIVE_BYTES_MIN: usize = 4 << 10;
/// The size of unsent TLS records above which the connection is closed, because the client is not reading.
const ENCRYPTED_BYTES_MAX: usize = 1 << 20;

/// A client's socket and TLS state, shared by the receive and send tasks.
pub(super) struct ClientSocket {
    pub stream: Rc<RefCell<TcpStream>>,
    pub connection: Rc<ZnodeConnection>,
    tls: Option<RefCell<Box<Tls>>>,
    /// TLS records that have not been written to the socket yet.
    encrypted: RefCell<SendQueue>,
}

impl ClientSocket {
    pub(crate) fn new(
        stream: Rc<RefCell<TcpStream>>,
        connection: Rc<ZnodeConnection>,
        tls: Option<Box<Tls>>,
    ) -> ClientSocket {
        ClientSocket { stream, connection, tls: tls.map(RefCell::new), encrypted: RefCell::default() }
    }

    /// The client's verified certificate.
    pub(crate) fn certificate(&self) -> Option<Vec<u8>> {
        self.tls.as_ref()?.borrow().certificate().map(<[u8]>::to_vec)
    }

    /// Adds the client to the connection list.
    pub(crate) fn register(&self, peer: SocketAddr) -> Registration {
        let cipher = self.tls.as_ref().and_then(|tls| tls.borrow().cipher());
        Registration::new("zookeeper", self.stream.borrow().as_raw_fd(), peer, cipher)
    }

    /// Appends the next plaintext to `buffer`; a TLS handshake yields none. Returns false if the connection
    /// is closed, or must be because the client is not reading. TLS errors have the kind `InvalidData`.
    pub(crate) async fn receive(&self, buffer: &mut Vec<u8>) -> io::Result<bool> {
        let reserve_bytes = buffer.len().clamp(RECEIVE_BYTES_MIN, RECEIVE_BYTES);
        let Some(tls) = &self.tls else { return receive(&self.stream, buffer, reserve_bytes).await };
        let mut records = Vec::new();
        if !receive(&self.stream, &mut records, reserve_bytes).await?
            || self.encrypted.borrow().bytes() > ENCRYPTED_BYTES_MAX
        {
            return Ok(false);
        }
        let (outcome, reply) =
            match tls.borrow_mut().decrypt(&mut records, |content| buffer.extend_from_slice(content)) {
                Ok(decrypted) => (Ok(decrypted.bytes > 0 || !decrypted.is_peer_closed), decrypted.reply),
                Err(error) => (Err(io::Error::new(io::ErrorKind::InvalidData, error.reason())), error.alert),
            };
        self.queue(reply);
        outcome
    }

    fn queue(&self, records: Vec<u8>) {
        if !records.is_empty() {
            self.encrypted.borrow_mut().push([Bytes::from(records)]);
            self.connection.send_signal.wake();
        }
    }

    /// Queues TLS's close_notify.
    pub(crate) fn close_tls(&self) {
        self.queue(self.tls.as_ref().and_then(|tls| tls.borrow_mut().close_notify()).unwrap_or_default());
    }

    pub(crate) fn has_unsent(&self) -> bool {
        self.connection.outgoing.borrow().bytes() + self.encrypted.borrow().bytes() > 0
    }

    /// Writes some of the queued data.
    pub(crate) fn poll_send(&self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let (mut plain, mut stream) = (self.connection.outgoing.borrow_mut(), self.stream.borrow_mut());
        let Some(tls) = &self.tls else { return plain.poll_send_copied(&mut stream, usize::MAX, cx) };
        let mut encrypted = self.encrypted.borrow_mut();
        if encrypted.bytes() == 0 {
            encrypted.push([encrypt(&mut tls.borrow_mut(), &mut plain).ok_or(io::ErrorKind::BrokenPipe)?]);
        }
        encrypted.poll_send_copied(&mut stream, usize::MAX, cx)
    }
}

/// Reserves `reserve_bytes` in `buffer`, and appends the available data. Returns false if the peer has
/// closed.
pub(super) async fn receive(
    stream: &RefCell<TcpStream>,
    buffer: &mut Vec<u8>,
    reserve_bytes: usize,
) -> io::Result<bool> {
    buffer.reserve(reserve_bytes);
    Ok(poll_fn(|cx| socket::poll_receive(&mut stream.borrow_mut(), buffer, RECEIVE_BYTES, cx)).await? > 0)
}
