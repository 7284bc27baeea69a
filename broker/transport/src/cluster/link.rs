//! An open link, which sends and receives frames concurrently.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use broker_runtime::TcpStream;
use broker_runtime::budget::{Budget, Charge, charged};
use bytes::Bytes;
use coord::types::BrokerId;
use tokio::sync::Mutex;

use super::cipher::Sealed;
use super::error::LinkError;
use super::frame::{self, Announced, HEADER_BYTES, Limits};
use super::purpose::Purpose;
use crate::net::send::Outgoing;
use crate::net::socket;

/// The size of the receive buffer that small frames share. It fits a 64 KiB batch, as busy producers send,
/// with its header.
const RECEIVE_BYTES: usize = 96 << 10;
/// A frame of at least this size takes over the buffer if it is the only one in it. Smaller frames are
/// copied, so that they do not pin the buffer.
const KEEPS_BUFFER_FROM: usize = RECEIVE_BYTES / 3;
/// The initial capacity for a large frame, which then doubles. Replication stops adding partitions to a frame
/// at 1 MiB.
const FIRST_STEP_BYTES: usize = 1 << 20;

/// An authenticated link to another node.
///
/// Any number of tasks may send, but only one at a time may receive. Both futures may be dropped: the next
/// call continues a partial frame.
pub struct Link {
    peer: BrokerId,
    purpose: Purpose,
    limits: Limits,
    stream: RefCell<TcpStream>,
    /// `None` without encryption.
    sealed: Option<RefCell<Sealed>>,
    /// Ciphertext that has not been sent yet, and the size of its plaintext.
    sealed_outgoing: RefCell<Outgoing>,
    sealed_bytes: Cell<usize>,
    is_closed: Cell<bool>,
    /// Held by the task that writes to the socket.
    sending: Mutex<()>,
    outgoing: RefCell<Outgoing>,
    /// The total number of bytes ever queued.
    queued: Cell<u64>,
    incoming: RefCell<Incoming>,
    budget: Budget,
}

/// Received data that has not been returned as frames yet.
#[derive(Default)]
struct Incoming {
    /// Always starts at a frame header.
    received: Vec<u8>,
    large: Option<Large>,
}

/// A frame that is too large for the shared buffer.
struct Large {
    announced: Announced,
    payload: Vec<u8>,
    /// The peer controls the size, so the buffer is charged to the budget. Waiting for the budget could
    /// deadlock: requests hold their memory until followers respond, and the responses arrive over links.
    charge: Charge,
}

impl Link {
    pub(super) fn new(
        stream: TcpStream,
        sealed: Option<Sealed>,
        peer: BrokerId,
        purpose: Purpose,
        limits: Limits,
        budget: Budget,
    ) -> Link {
        Link {
            peer,
            purpose,
            limits,
            stream: RefCell::new(stream),
            sealed: sealed.map(RefCell::new),
            sealed_outgoing: RefCell::default(),
            sealed_bytes: Cell::new(0),
            is_closed: Cell::new(false),
            sending: Mutex::new(()),
            outgoing: RefCell::default(),
            queued: Cell::new(0),
            incoming: RefCell::default(),
            budget,
        }
    }

    pub fn peer(&self) -> BrokerId {
        self.peer
    }

    pub fn purpose(&self) -> Purpose {
        self.purpose
    }

    pub fn limits(&self) -> Limits {
        self.limits
    }

    /// Bytes passed to [`Link::send`] but not yet written to the socket.
    pub fn queued_bytes(&self) -> u64 {
        (self.outgoing.borrow().bytes() + self.sealed_bytes.get()) as u64
    }

    /// Closes the link. Pending operations fail on both sides.
    pub fn close(&self) {
        if !self.is_closed.replace(true) {
            socket::end_connection(&*self.stream.borrow());
        }
    }

    /// Whether the link has been closed on this side.
    pub fn is_closed(&self) -> bool {
        self.is_closed.get()
    }

    /// Sends the segments as one frame, without copying them.
    ///
    /// Frames are sent in the order in which their futures were first polled. The future completes when the
    /// kernel has accepted the frame, so a caller that awaits it has at most one frame queued. A frame above
    /// the peer's limit fails with [`LinkError::TooLarge`] and leaves the link open.
    pub async fn send(&self, payload: Vec<Bytes>) -> Result<(), LinkError> {
        let length: usize = payload.iter().map(Bytes::len).sum();
        if length > self.limits.there {
            return Err(LinkError::TooLarge { bytes: length, bytes_max: self.limits.there });
        }
        let end = self.queue(payload);
        let _turn = self.sending.lock().await;
        while self.queued.get() - self.queued_bytes() < end {
            if self.is_closed.get() {
                return Err(LinkError::Closed);
            }
            if let Err(error) = poll_fn(|cx| self.poll_send(cx)).await {
                self.close();
                return Err(error.into());
            }
        }
        Ok(())
    }

    fn queue(&self, payload: Vec<Bytes>) -> u64 {
        let header = Bytes::copy_from_slice(&frame::header(&payload));
        let length = header.len() + payload.iter().map(Bytes::len).sum::<usize>();
        self.outgoing.borrow_mut().push(std::iter::once(header).chain(payload));
        self.queued.set(self.queued.get() + length as u64);
        self.queued.get()
    }

    fn poll_send(&self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let (mut outgoing, mut stream) = (self.outgoing.borrow_mut(), self.stream.borrow_mut());
        let Some(sealed) = &self.sealed else {
            return outgoing.poll_send_copied(&mut stream, usize::MAX, cx);
        };
        let mut ready = self.sealed_outgoing.borrow_mut();
        if ready.bytes() == 0 {
            let before = outgoing.bytes();
            ready.push([sealed.borrow_mut().seal(&mut outgoing)?]);
            self.sealed_bytes.set(before - outgoing.bytes());
        }
        let sent = ready!(ready.poll_send_copied(&mut stream, usize::MAX, cx))?;
        if ready.bytes() == 0 {
            self.sealed_bytes.set(0);
        }
        Poll::Ready(Ok(sent))
    }

    /// The payload of the next frame. After an error the link is closed.
    pub async fn recv(&self) -> Result<Bytes, LinkError> {
        let received = self.receive().await;
        if received.is_err() {
            self.close();
        }
        received
    }

    async fn receive(&self) -> Result<Bytes, LinkError> {
        loop {
            if let Some(payload) = self.incoming.borrow_mut().take(self.limits.here, &self.budget)? {
                return Ok(payload);
            }
            if self.is_closed.get() {
                return Err(LinkError::Closed);
            }
            let received = match &self.sealed {
                None => poll_fn(|cx| self.poll_receive(cx)).await?,
                Some(sealed) => self.receive_sealed(sealed).await?,
            };
            if received == 0 {
                return Err(LinkError::Closed);
            }
        }
    }

    /// Moves plaintext into the frame buffer, first receiving and decrypting more if there is none. Returns 0
    /// at EOF.
    async fn receive_sealed(&self, sealed: &RefCell<Sealed>) -> Result<usize, LinkError> {
        loop {
            {
                let mut sealed = sealed.borrow_mut();
                let mut incoming = self.incoming.borrow_mut();
                let opened = sealed.opened();
                if !opened.is_empty() {
                    let (buffer, wanted) = incoming.room();
                    let taken = opened.len().min(wanted);
                    buffer.extend_from_slice(&opened[..taken]);
                    incoming.note_memory();
                    sealed.taken(taken);
                    return Ok(taken);
                }
            }
            let received = poll_fn(|cx| {
                let (mut sealed, mut stream) = (sealed.borrow_mut(), self.stream.borrow_mut());
                let (buffer, wanted) = sealed.room();
                socket::poll_receive(&mut stream, buffer, wanted, cx)
            });
            if received.await? == 0 {
                return Ok(0);
            }
            sealed.borrow_mut().open()?;
        }
    }

    fn poll_receive(&self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let mut incoming = self.incoming.borrow_mut();
        let mut stream = self.stream.borrow_mut();
        let (buffer, wanted) = incoming.room();
        let received = ready!(socket::poll_receive(&mut stream, buffer, wanted, cx))?;
        incoming.note_memory();
        Poll::Ready(Ok(received))
    }
}

impl Incoming {
    /// Returns the next payload, if it is complete.
    fn take(&mut self, limit: usize, budget: &Budget) -> Result<Option<Bytes>, LinkError> {
        if self.large.is_none() {
            let Some(header) = self.received.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
            let announced = Announced::read(header, limit)?;
            let whole = HEADER_BYTES + announced.length;
            if let Some(payload) = self.received.get(HEADER_BYTES..whole) {
                announced.check(payload)?;
                if whole == self.received.len() && whole >= KEEPS_BUFFER_FROM {
                    let frame = Bytes::from(std::mem::take(&mut self.received));
                    return Ok(Some(frame.slice(HEADER_BYTES..)));
                }
                let payload = Bytes::copy_from_slice(payload);
                self.received.drain(..whole);
                return Ok(Some(payload));
            }
            if whole <= RECEIVE_BYTES {
                return Ok(None);
            }
            // Most large frames fit in the initial capacity.
            let mut payload = Vec::with_capacity(announced.length.min(FIRST_STEP_BYTES));
            payload.extend_from_slice(&self.received[HEADER_BYTES..]);
            self.received.clear();
            self.large = Some(Large { announced, payload, charge: budget.charge() });
        }
        let is_whole = |large: &mut Large| large.payload.len() == large.announced.length;
        let Some(Large { announced, payload, charge }) = self.large.take_if(is_whole) else {
            return Ok(None);
        };
        announced.check(&payload)?;
        Ok(Some(charged(payload, charge)))
    }

    /// Returns the buffer to receive into, with spare capacity, and the maximum number of bytes to receive.
    fn room(&mut self) -> (&mut Vec<u8>, usize) {
        let Some(Large { announced, payload, .. }) = &mut self.large else {
            let wanted = RECEIVE_BYTES - self.received.len();
            self.received.reserve_exact(wanted);
            return (&mut self.received, wanted);
        };
        let missing = announced.length - payload.len();
        if payload.capacity() == payload.len() {
            payload.reserve_exact(missing.min(payload.len()));
        }
        let room = payload.capacity() - payload.len();
        (payload, room.min(missing))
    }

    fn note_memory(&mut self) {
        if let Some(Large { payload, charge, .. }) = &mut self.large {
            charge.grow_to(payload.capacity());
        }
    }
}

/// How long sent data may remain unacknowledged before the kernel aborts the connection.
const UNACKNOWLEDGED: Duration = Duration::from_secs(10);

/// Sets `TCP_NODELAY`, keepalive and `TCP_USER_TIMEOUT` on a link's socket.
pub(super) fn set_up(stream: &TcpStream) -> Result<(), LinkError> {
    socket::set_up(stream)?;
    socket::give_up_after(stream, UNACKNOWLEDGED)?;
    Ok(())
}
