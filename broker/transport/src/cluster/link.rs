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

use super::cipher::LinkTls;
use super::error::LinkError;
use super::frame::{self, FrameHeader, FrameLimits, HEADER_BYTES};
use super::purpose::Purpose;
use crate::net::send::SendQueue;
use crate::net::socket;

/// The size of the receive buffer that small frames share. It fits a 64 KiB batch, typical of busy producers,
/// and its header.
pub(super) const RECEIVE_BYTES: usize = 96 << 10;
/// A frame of at least this size takes ownership of the receive buffer if that holds nothing else. Smaller
/// frames are copied, so that they do not pin the buffer.
const BUFFER_HANDOFF_BYTES_MIN: usize = RECEIVE_BYTES / 3;
/// The initial capacity for a large frame, which then doubles. Replication stops adding partitions to a frame
/// at 1 MiB.
const LARGE_FRAME_INITIAL_BYTES: usize = 1 << 20;

/// An authenticated link to another node.
///
/// Any number of tasks may send, but only one at a time may receive. Both futures may be dropped: the next
/// call continues a partial frame.
pub struct Link {
    peer: BrokerId,
    purpose: Purpose,
    limits: FrameLimits,
    stream: RefCell<TcpStream>,
    /// `None` without encryption.
    tls: Option<RefCell<LinkTls>>,
    /// The unsent rest of the last encrypted chunk.
    encrypted_outgoing: RefCell<SendQueue>,
    /// The plaintext size of that whole chunk, or 0 once it has been sent.
    unsent_chunk_plaintext_bytes: Cell<usize>,
    is_closed: Cell<bool>,
    /// Held by the task that writes to the socket.
    send_lock: Mutex<()>,
    outgoing: RefCell<SendQueue>,
    /// The total number of bytes ever queued.
    total_queued_bytes: Cell<u64>,
    incoming: RefCell<Incoming>,
    budget: Budget,
}

/// Received data that has not been returned as frames yet.
#[derive(Default)]
struct Incoming {
    /// Always starts at a frame header.
    received: Vec<u8>,
    large: Option<LargeFrame>,
}

/// A frame that is too large for the shared buffer.
struct LargeFrame {
    frame_header: FrameHeader,
    payload: Vec<u8>,
    /// The peer controls the size, so the buffer is charged to the budget, but without waiting. Waiting could
    /// deadlock: requests hold their memory until followers respond, and the responses arrive over links.
    charge: Charge,
}

impl Link {
    pub(super) fn new(
        stream: TcpStream,
        tls: Option<LinkTls>,
        peer: BrokerId,
        purpose: Purpose,
        limits: FrameLimits,
        budget: Budget,
    ) -> Link {
        Link {
            peer,
            purpose,
            limits,
            stream: RefCell::new(stream),
            tls: tls.map(RefCell::new),
            encrypted_outgoing: RefCell::default(),
            unsent_chunk_plaintext_bytes: Cell::new(0),
            is_closed: Cell::new(false),
            send_lock: Mutex::new(()),
            outgoing: RefCell::default(),
            total_queued_bytes: Cell::new(0),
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

    pub fn limits(&self) -> FrameLimits {
        self.limits
    }

    /// Bytes passed to [`Link::send`] but not yet written to the socket.
    pub fn queued_bytes(&self) -> u64 {
        (self.outgoing.borrow().bytes() + self.unsent_chunk_plaintext_bytes.get()) as u64
    }

    /// Closes the link. Pending operations fail on both sides.
    pub fn close(&self) {
        if !self.is_closed.replace(true) {
            socket::shutdown(&*self.stream.borrow());
        }
    }

    /// Whether the link has been closed on this side.
    pub fn is_closed(&self) -> bool {
        self.is_closed.get()
    }

    /// Sends the segments as one frame. They are not copied in user space, except by encryption.
    ///
    /// Frames are sent in the order in which their futures were first polled. The future completes when the
    /// kernel has accepted the frame, so a caller that awaits it has at most one frame queued. A frame above
    /// the peer's limit fails with [`LinkError::TooLarge`] and leaves the link open.
    pub async fn send(&self, payload: Vec<Bytes>) -> Result<(), LinkError> {
        let length: usize = payload.iter().map(Bytes::len).sum();
        if length > self.limits.peer {
            return Err(LinkError::TooLarge { bytes: length, bytes_max: self.limits.peer });
        }
        let end = self.enqueue(payload);
        let _guard = self.send_lock.lock().await;
        while self.total_queued_bytes.get() - self.queued_bytes() < end {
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

    fn enqueue(&self, payload: Vec<Bytes>) -> u64 {
        let header = Bytes::copy_from_slice(&frame::header(&payload));
        let length = header.len() + payload.iter().map(Bytes::len).sum::<usize>();
        self.outgoing.borrow_mut().push(std::iter::once(header).chain(payload));
        self.total_queued_bytes.set(self.total_queued_bytes.get() + length as u64);
        self.total_queued_bytes.get()
    }

    fn poll_send(&self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let (mut outgoing, mut stream) = (self.outgoing.borrow_mut(), self.stream.borrow_mut());
        let Some(tls) = &self.tls else {
            return outgoing.poll_send_copied(&mut stream, usize::MAX, cx);
        };
        let mut ciphertext = self.encrypted_outgoing.borrow_mut();
        if ciphertext.bytes() == 0 {
            let before = outgoing.bytes();
            ciphertext.push([tls.borrow_mut().encrypt(&mut outgoing)?]);
            self.unsent_chunk_plaintext_bytes.set(before - outgoing.bytes());
        }
        let sent = ready!(ciphertext.poll_send_copied(&mut stream, usize::MAX, cx))?;
        if ciphertext.bytes() == 0 {
            self.unsent_chunk_plaintext_bytes.set(0);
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
            if let Some(payload) = self.incoming.borrow_mut().next_frame(self.limits.local, &self.budget)? {
                return Ok(payload);
            }
            if self.is_closed.get() {
                return Err(LinkError::Closed);
            }
            let received = match &self.tls {
                None => poll_fn(|cx| self.poll_receive(cx)).await?,
                Some(tls) => self.receive_tls(tls).await?,
            };
            if received == 0 {
                return Err(LinkError::Closed);
            }
        }
    }

    /// Moves plaintext into the frame buffer, first receiving and decrypting more if there is none. Returns 0
    /// at EOF.
    async fn receive_tls(&self, tls: &RefCell<LinkTls>) -> Result<usize, LinkError> {
        loop {
            {
                let mut tls = tls.borrow_mut();
                let mut incoming = self.incoming.borrow_mut();
                let plaintext = tls.plaintext();
                if !plaintext.is_empty() {
                    let (buffer, max_bytes) = incoming.receive_buffer();
                    let copied = plaintext.len().min(max_bytes);
                    buffer.extend_from_slice(&plaintext[..copied]);
                    incoming.update_charge();
                    tls.consume(copied);
                    return Ok(copied);
                }
            }
            let received = poll_fn(|cx| {
                let (mut tls, mut stream) = (tls.borrow_mut(), self.stream.borrow_mut());
                let (buffer, max_bytes) = tls.receive_buffer();
                socket::poll_receive(&mut stream, buffer, max_bytes, cx)
            });
            if received.await? == 0 {
                return Ok(0);
            }
            tls.borrow_mut().decrypt()?;
        }
    }

    fn poll_receive(&self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let mut incoming = self.incoming.borrow_mut();
        let mut stream = self.stream.borrow_mut();
        let (buffer, max_bytes) = incoming.receive_buffer();
        let received = ready!(socket::poll_receive(&mut stream, buffer, max_bytes, cx))?;
        incoming.update_charge();
        Poll::Ready(Ok(received))
    }
}

impl Incoming {
    /// Returns the next payload, if it is complete.
    fn next_frame(&mut self, limit: usize, budget: &Budget) -> Result<Option<Bytes>, LinkError> {
        if self.large.is_none() {
            let Some(header) = self.received.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
            let frame_header = FrameHeader::decode(header, limit)?;
            let frame_bytes = HEADER_BYTES + frame_header.length;
            if let Some(payload) = self.received.get(HEADER_BYTES..frame_bytes) {
                frame_header.verify_checksum(payload)?;
                if frame_bytes == self.received.len() && frame_bytes >= BUFFER_HANDOFF_BYTES_MIN {
                    let frame = Bytes::from(std::mem::take(&mut self.received));
                    return Ok(Some(frame.slice(HEADER_BYTES..)));
                }
                let payload = Bytes::copy_from_slice(payload);
                self.received.drain(..frame_bytes);
                return Ok(Some(payload));
            }
            if frame_bytes <= RECEIVE_BYTES {
                return Ok(None);
            }
            // Most large frames fit in the initial capacity.
            let mut payload = Vec::with_capacity(frame_header.length.min(LARGE_FRAME_INITIAL_BYTES));
            payload.extend_from_slice(&self.received[HEADER_BYTES..]);
            self.received.clear();
            self.large = Some(LargeFrame { frame_header, payload, charge: budget.charge() });
        }
        let is_complete = |large: &mut LargeFrame| large.payload.len() == large.frame_header.length;
        let Some(LargeFrame { frame_header, payload, charge }) = self.large.take_if(is_complete) else {
            return Ok(None);
        };
        frame_header.verify_checksum(&payload)?;
        Ok(Some(charged(payload, charge)))
    }

    /// Returns the buffer to receive into, with spare capacity, and the maximum number of bytes to receive.
    fn receive_buffer(&mut self) -> (&mut Vec<u8>, usize) {
        let Some(LargeFrame { frame_header, payload, .. }) = &mut self.large else {
            let max_bytes = RECEIVE_BYTES - self.received.len();
            self.received.reserve_exact(max_bytes);
            return (&mut self.received, max_bytes);
        };
        let missing = frame_header.length - payload.len();
        if payload.capacity() == payload.len() {
            payload.reserve_exact(missing.min(payload.len()));
        }
        let spare = payload.capacity() - payload.len();
        (payload, spare.min(missing))
    }

    fn update_charge(&mut self) {
        if let Some(LargeFrame { payload, charge, .. }) = &mut self.large {
            charge.grow_to(payload.capacity());
        }
    }
}

/// How long sent data may remain unacknowledged before the kernel aborts the connection.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(10);

/// Sets `TCP_NODELAY`, keepalive and `TCP_USER_TIMEOUT` on a link's socket.
pub(super) fn configure_socket(stream: &TcpStream) -> Result<(), LinkError> {
    socket::configure(stream)?;
    socket::set_user_timeout(stream, TCP_USER_TIMEOUT)?;
    Ok(())
}
