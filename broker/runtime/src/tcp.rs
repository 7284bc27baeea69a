//! TCP sockets that wait for readiness in the shard's ring. Data is transferred by ordinary system calls, so
//! an idle connection holds no buffer.
//!
//! Sends and multishot receives through the ring gain little. For an echo server with 64 connections, they
//! save nothing at 10,000 requests per second, and 2.6 of 14 µs on a saturated core. They would also let the
//! kernel receive data beyond the shard's budget, and from connections that are moving to another shard.

use std::future::poll_fn;
use std::io::{self, Read};
use std::net::{Shutdown, SocketAddr};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::{AsyncRead, AsyncWrite, FutureExt};
use socket2::{Domain, Socket, Type};

use crate::reactor::event_loop;
use crate::reactor::ring::Operation;
use crate::reactor::timer::Timer;
use crate::task::{timeout, yield_now};

/// Bounds of the backoff between I/O attempts on a socket that cannot be polled; see `Readiness::backoff`.
const RETRY_BACKOFF_MIN: Duration = Duration::from_millis(1);
const RETRY_BACKOFF_MAX: Duration = Duration::from_millis(500);

/// The readiness of one direction of a socket. No I/O is attempted while a poll is pending.
struct Readiness {
    events: libc::c_short,
    pending_poll: Option<Operation>,
    /// Replaces the ring's poll if epoll cannot register the socket, or for a writer once the peer has
    /// half-closed it: io_uring always reports POLLRDHUP, so every poll would complete immediately.
    backoff: Option<Box<Backoff>>,
}

struct Backoff {
    timer: Option<Timer>,
    next: Duration,
}

impl Readiness {
    fn new(events: libc::c_short) -> Self {
        Readiness { events, pending_poll: None, backoff: None }
    }

    /// Retries the non-blocking `attempt` whenever the socket is ready.
    fn poll<R>(
        &mut self,
        socket: &Socket,
        cx: &mut Context<'_>,
        mut attempt: impl FnMut(&Socket) -> io::Result<R>,
    ) -> Poll<io::Result<R>> {
        loop {
            if let Some(pending_poll) = &mut self.pending_poll {
                // The attempt below reports any socket error.
                let events = ready!(pending_poll.poll_unpin(cx));
                self.pending_poll = None;
                let needs_backoff = match events {
                    Ok(events) => {
                        self.events == libc::POLLOUT && events as libc::c_short & libc::POLLRDHUP != 0
                    }
                    // epoll cannot register more sockets (fs.epoll.max_user_watches).
                    Err(error) => matches!(error.raw_os_error(), Some(libc::ENOSPC | libc::ENOMEM)),
                };
                if needs_backoff {
                    self.backoff = Some(Box::new(Backoff { timer: None, next: RETRY_BACKOFF_MIN }));
                }
            }
            if let Some(timer) = self.backoff.as_mut().and_then(|backoff| backoff.timer.as_mut()) {
                ready!(timer.poll_unpin(cx));
            }
            match attempt(socket) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.wait(socket),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                outcome => {
                    self.reset_backoff();
                    return Poll::Ready(outcome);
                }
            }
        }
    }

    fn wait(&mut self, socket: &Socket) {
        match &mut self.backoff {
            None => {
                self.pending_poll = Some(event_loop::current().ring.ready(socket.as_raw_fd(), self.events))
            }
            Some(backoff) => {
                backoff.timer = Some(Timer::after(backoff.next));
                backoff.next = (backoff.next * 2).min(RETRY_BACKOFF_MAX);
            }
        }
    }

    fn reset_backoff(&mut self) {
        if let Some(backoff) = &mut self.backoff {
            **backoff = Backoff { timer: None, next: RETRY_BACKOFF_MIN };
        }
    }
}

/// A TCP connection on this thread's executor.
pub struct TcpStream {
    readable: Readiness,
    writable: Readiness,
    socket: Socket,
}

impl TcpStream {
    /// `socket` must be non-blocking, as are those from [`TcpListener`] and [`TcpStream::connect`], and their
    /// duplicates.
    pub fn from_fd(socket: OwnedFd) -> TcpStream {
        let (readable, writable) = (Readiness::new(libc::POLLIN), Readiness::new(libc::POLLOUT));
        TcpStream { readable, writable, socket: socket.into() }
    }

    /// Connects to `address`, or times out after `limit`.
    pub async fn connect(address: SocketAddr, limit: Duration) -> io::Result<TcpStream> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM.nonblocking(), None)?;
        match socket.connect(&address.into()) {
            Err(error) if error.raw_os_error() == Some(libc::EINPROGRESS) => {
                let connected = event_loop::current().ring.ready(socket.as_raw_fd(), libc::POLLOUT);
                timeout(limit, connected).await.ok_or(io::ErrorKind::TimedOut)??;
                socket.take_error()?.map_or(Ok(()), Err)?;
            }
            outcome => outcome?,
        }
        Ok(TcpStream::from_fd(socket.into()))
    }

    /// Disables Nagle's algorithm.
    pub fn set_nodelay(&self) -> io::Result<()> {
        self.socket.set_tcp_nodelay(true)
    }

    /// Whether the socket is known to have no data. If so, the task is woken when data arrives.
    pub fn is_read_pending(&mut self, cx: &mut Context<'_>) -> bool {
        self.readable
            .pending_poll
            .as_mut()
            .is_some_and(|pending_poll| pending_poll.poll_unpin(cx).is_pending())
    }

    /// Records that a send on the raw descriptor has made progress.
    pub fn record_send_progress(&mut self) {
        self.writable.reset_backoff();
    }

    /// Polls until `receive`, whose buffer holds `capacity` bytes, returns data or EOF.
    pub fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        capacity: usize,
        receive: impl FnMut(&Socket) -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        let received = ready!(self.readable.poll(&self.socket, cx, receive))?;
        if (1..capacity).contains(&received) {
            // A short read has drained the socket, so another attempt would waste a system call.
            self.readable.wait(&self.socket);
        }
        Poll::Ready(Ok(received))
    }
}

impl AsRawFd for TcpStream {
    fn as_raw_fd(&self) -> RawFd {
        self.socket.as_raw_fd()
    }
}

impl AsyncRead for TcpStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        self.get_mut().poll_receive(cx, buffer.len(), |mut socket| socket.read(buffer))
    }
}

impl AsyncWrite for TcpStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let TcpStream { writable, socket, .. } = self.get_mut();
        writable.poll(socket, cx, |socket| socket.send_with_flags(bytes, libc::MSG_NOSIGNAL))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.socket.shutdown(Shutdown::Write))
    }
}

/// A socket that this thread's executor accepts connections from.
pub struct TcpListener {
    readable: Readiness,
    socket: Socket,
}

impl TcpListener {
    /// Listens on a bound socket.
    pub fn listen(socket: Socket, backlog: u32) -> io::Result<TcpListener> {
        socket.set_nonblocking(true)?;
        socket.listen(i32::try_from(backlog).unwrap_or(i32::MAX))?;
        Ok(TcpListener { readable: Readiness::new(libc::POLLIN), socket })
    }

    /// Returns the next connection and its peer address.
    pub async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        // Keeps a flood of new connections from starving the established ones.
        yield_now().await;
        let accept = |socket: &Socket| socket.accept4(libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK);
        let (socket, peer) = poll_fn(|cx| self.readable.poll(&self.socket, cx, accept)).await?;
        Ok((TcpStream::from_fd(socket.into()), peer.as_socket().ok_or(io::ErrorKind::AddrNotAvailable)?))
    }
}
