//! The socket of a ZooKeeper client, with or without TLS.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll};

use broker_engine::znodes::front::Front;
use broker_runtime::TcpStream;
use broker_transport::net::send::Outgoing;
use broker_transport::net::socket;
use broker_transport::net::tls::{Tls, seal};
use bytes::Bytes;

/// The maximum size of one read.
const RECEIVE_BYTES: usize = 64 << 10;
const RECEIVE_BYTES_MIN: usize = 4 << 10;
/// The connection is closed when its unsent TLS records exceed this size, which means that the client is not
/// reading.
const SEALED_BYTES_MAX: usize = 1 << 20;

/// Shared by the tasks that receive and send.
pub(super) struct Wire {
    pub stream: Rc<RefCell<TcpStream>>,
    pub front: Rc<Front>,
    tls: Option<RefCell<Box<Tls>>>,
    /// TLS records that have not been written to the socket yet.
    sealed: RefCell<Outgoing>,
}

impl Wire {
    pub fn new(stream: Rc<RefCell<TcpStream>>, front: Rc<Front>, tls: Option<Box<Tls>>) -> Wire {
        Wire { stream, front, tls: tls.map(RefCell::new), sealed: RefCell::default() }
    }

    /// The client's verified certificate.
    pub fn certificate(&self) -> Option<Vec<u8>> {
        self.tls.as_ref()?.borrow().certificate().map(<[u8]>::to_vec)
    }

    /// Appends the next plaintext to `buffer`, which is nothing during a TLS handshake. Returns false if the
    /// connection is closed. TLS errors have the kind `InvalidData`.
    pub async fn receive(&self, buffer: &mut Vec<u8>) -> io::Result<bool> {
        let wanted = buffer.len().clamp(RECEIVE_BYTES_MIN, RECEIVE_BYTES);
        let Some(tls) = &self.tls else { return receive(&self.stream, buffer, wanted).await };
        let mut records = Vec::new();
        if !receive(&self.stream, &mut records, wanted).await?
            || self.sealed.borrow().bytes() > SEALED_BYTES_MAX
        {
            return Ok(false);
        }
        let (outcome, reply) = match tls
            .borrow_mut()
            .open(&mut records, |content| buffer.extend_from_slice(content))
        {
            Ok(opened) => (Ok(opened.bytes > 0 || !opened.is_end), opened.reply),
            Err(broken) => (Err(io::Error::new(io::ErrorKind::InvalidData, broken.reason())), broken.alert),
        };
        self.queue(reply);
        outcome
    }

    fn queue(&self, records: Vec<u8>) {
        if !records.is_empty() {
            self.sealed.borrow_mut().push([Bytes::from(records)]);
            self.front.to_send.wake();
        }
    }

    /// Queues TLS's close_notify.
    pub fn close_session(&self) {
        self.queue(self.tls.as_ref().and_then(|tls| tls.borrow_mut().goodbye()).unwrap_or_default());
    }

    pub fn has_unsent(&self) -> bool {
        self.front.outgoing.borrow().bytes() + self.sealed.borrow().bytes() > 0
    }

    /// Writes some of the queued data.
    pub fn poll_send(&self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let (mut plain, mut stream) = (self.front.outgoing.borrow_mut(), self.stream.borrow_mut());
        let Some(tls) = &self.tls else { return plain.poll_send_copied(&mut stream, usize::MAX, cx) };
        let mut sealed = self.sealed.borrow_mut();
        if sealed.bytes() == 0 {
            sealed.push([seal(&mut tls.borrow_mut(), &mut plain).ok_or(io::ErrorKind::BrokenPipe)?]);
        }
        sealed.poll_send_copied(&mut stream, usize::MAX, cx)
    }
}

/// Reserves `reserve_bytes` in `buffer`, and appends the available data. Returns false if the peer has
/// closed.
pub(super) async fn receive(
    stream: &RefCell<TcpStream>,
    buffer: &mut Vec<u8>,
    room: usize,
) -> io::Result<bool> {
    buffer.reserve(room);
    Ok(poll_fn(|cx| socket::poll_receive(&mut stream.borrow_mut(), buffer, RECEIVE_BYTES, cx)).await? > 0)
}
