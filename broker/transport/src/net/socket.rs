//! System calls on sockets. None of them blocks.

use std::io::{self, IoSlice};
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::task::{Context, Poll};

use broker_runtime::TcpStream;
use bytes::Bytes;
use socket2::SockRef;

/// The maximum number of buffers per `sendmsg`. Linux allows 1,024.
const SEGMENTS_MAX: usize = 256;

fn borrow(socket: &impl AsRawFd) -> BorrowedFd<'_> {
    // SAFETY: the descriptor belongs to `socket`, which is borrowed for as long as the result lives.
    unsafe { BorrowedFd::borrow_raw(socket.as_raw_fd()) }
}

/// Appends up to `max_bytes` to `buffer`, which must have spare capacity. Pending until data arrives.
pub fn poll_receive(
    stream: &mut TcpStream,
    buffer: &mut Vec<u8>,
    max_bytes: usize,
    cx: &mut Context<'_>,
) -> Poll<io::Result<usize>> {
    let capacity = max_bytes.min(buffer.capacity() - buffer.len());
    assert!(capacity > 0, "a receive into no space would look like the end of the stream");
    stream.poll_receive(cx, capacity, |socket| {
        let received = socket.recv(&mut buffer.spare_capacity_mut()[..capacity])?;
        // SAFETY: the kernel has filled `received` bytes of the spare capacity.
        unsafe { buffer.set_len(buffer.len() + received) };
        Ok(received)
    })
}

/// Sends up to `limit` bytes of the segments. Returns `None` if the call would block.
pub fn send<'a>(
    socket: &impl AsRawFd,
    segments: impl Iterator<Item = &'a Bytes>,
    limit: usize,
) -> io::Result<Option<usize>> {
    send_with_flags(socket, segments, limit, 0)
}

fn send_with_flags<'a>(
    socket: &impl AsRawFd,
    segments: impl Iterator<Item = &'a Bytes>,
    limit: usize,
    flags: libc::c_int,
) -> io::Result<Option<usize>> {
    let (borrowed, mut segments) = (borrow(socket), segments.peekable());
    let (socket, flags) = (SockRef::from(&borrowed), flags | libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL);
    let Some(first) = segments.next() else { return Ok(Some(0)) };
    if segments.peek().is_none() {
        // Most responses are a single segment, which needs no iovec array here or in the kernel.
        return none_if_would_block(socket.send_with_flags(&first[..first.len().min(limit)], flags));
    }
    let mut slices = [IoSlice::new(&[]); SEGMENTS_MAX];
    let (mut count, mut remaining) = (0, limit);
    for (segment, slice) in std::iter::once(first).chain(segments).zip(slices.iter_mut()) {
        if remaining == 0 {
            break;
        }
        *slice = IoSlice::new(&segment[..segment.len().min(remaining)]);
        remaining -= slice.len();
        count += 1;
    }
    none_if_would_block(socket.send_vectored_with_flags(&slices[..count], flags))
}

/// Like [`send`], but the kernel reads the segments later. They must stay unchanged until [`next_completion`]
/// reports this send. The kernel numbers each socket's zero-copy sends from 0, counting only those that
/// return `Some`.
pub fn send_zero_copy<'a>(
    socket: &impl AsRawFd,
    segments: impl Iterator<Item = &'a Bytes>,
) -> io::Result<Option<usize>> {
    send_with_flags(socket, segments, usize::MAX, libc::MSG_ZEROCOPY)
}

/// Sets `SO_ZEROCOPY`, which [`send_zero_copy`] requires.
pub fn enable_zero_copy(socket: &impl AsRawFd) -> io::Result<()> {
    let enabled: libc::c_int = 1;
    // SAFETY: the option's value is an int, and lives for the duration of the call.
    let outcome = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            libc::SO_ZEROCOPY,
            (&raw const enabled).cast(),
            size_of_val(&enabled) as libc::socklen_t,
        )
    };
    if outcome == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// A range of completed zero-copy sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Completion {
    /// The sequence number of the first send.
    pub first: u32,
    /// The sequence number of the last send, inclusive. Sequence numbers wrap.
    pub last: u32,
    /// Whether the kernel fell back to copying for any of them.
    pub was_copied: bool,
}

/// Reads the next zero-copy notification from the socket's error queue, if there is one.
pub fn next_completion(socket: &impl AsRawFd) -> io::Result<Option<Completion>> {
    /// The size of the control buffer, in words for alignment. It fits a `sock_extended_err` and the address
    /// after it.
    const CONTROL_WORDS: usize = 32;
    let mut control = [0u64; CONTROL_WORDS];
    loop {
        // SAFETY: zeroed is a valid msghdr without buffers.
        let mut message: libc::msghdr = unsafe { std::mem::zeroed() };
        message.msg_control = control.as_mut_ptr().cast();
        message.msg_controllen = size_of_val(&control) as _;
        // SAFETY: `message` points only to `control`, with the correct size.
        let outcome = unsafe {
            libc::recvmsg(socket.as_raw_fd(), &mut message, libc::MSG_ERRQUEUE | libc::MSG_DONTWAIT)
        };
        if outcome < 0 {
            return none_if_would_block(Err(io::Error::last_os_error())).map(|_: Option<usize>| None);
        }
        // SAFETY: the kernel has filled in the control messages that `message` describes.
        let mut header = unsafe { libc::CMSG_FIRSTHDR(&message) };
        while !header.is_null() {
            // SAFETY: the header lies within `control`; an IP_RECVERR message carries a sock_extended_err.
            let error = unsafe {
                let is_error = matches!(
                    ((*header).cmsg_level, (*header).cmsg_type),
                    (libc::SOL_IP, libc::IP_RECVERR) | (libc::SOL_IPV6, libc::IPV6_RECVERR)
                );
                is_error.then(|| libc::CMSG_DATA(header).cast::<libc::sock_extended_err>().read_unaligned())
            };
            if let Some(error) = error.filter(|error| error.ee_origin == SO_EE_ORIGIN_ZEROCOPY) {
                return Ok(Some(Completion {
                    first: error.ee_info,
                    last: error.ee_data,
                    was_copied: error.ee_code & SO_EE_CODE_ZEROCOPY_COPIED != 0,
                }));
            }
            // SAFETY: as for the first header.
            header = unsafe { libc::CMSG_NXTHDR(&message, header) };
        }
        // Skip messages that are not zero-copy notifications.
    }
}

/// Constants from `linux/errqueue.h`.
const SO_EE_ORIGIN_ZEROCOPY: u8 = 5;
const SO_EE_CODE_ZEROCOPY_COPIED: u8 = 1;

/// Half-closes the connection. Queued data is still delivered.
pub fn shutdown_write(socket: &impl AsRawFd) {
    let _ = SockRef::from(&borrow(socket)).shutdown(std::net::Shutdown::Write);
}

/// Shuts down both directions. Queued data is still delivered, and the descriptor stays open.
pub fn shutdown(socket: &impl AsRawFd) {
    let _ = SockRef::from(&borrow(socket)).shutdown(std::net::Shutdown::Both);
}

/// The kernel's counters of a TCP connection.
#[derive(Debug, Default)]
pub struct Traffic {
    pub received_bytes: u64,
    /// The bytes that the peer has acknowledged.
    pub sent_bytes: u64,
    /// The time since data was last received.
    pub idle_ms: u32,
}

/// Reads `TCP_INFO`. Returns zeros if that fails.
pub fn traffic(socket: RawFd) -> Traffic {
    /// The start of Linux's `struct tcp_info`; libc's definition lacks the byte counters.
    #[repr(C)]
    #[derive(Default)]
    struct TcpInfo {
        _before: [u32; 13],
        last_data_recv: u32,
        _between: [u32; 16],
        bytes_acked: u64,
        bytes_received: u64,
    }
    let (mut info, mut length) = (TcpInfo::default(), size_of::<TcpInfo>() as libc::socklen_t);
    // SAFETY: the kernel writes at most `length` bytes to `info`, for which all values are valid.
    unsafe {
        libc::getsockopt(socket, libc::IPPROTO_TCP, libc::TCP_INFO, (&raw mut info).cast(), &raw mut length)
    };
    Traffic {
        received_bytes: info.bytes_received,
        sent_bytes: info.bytes_acked,
        idle_ms: info.last_data_recv,
    }
}

/// Aborts the connection and discards unsent data. The descriptor stays open, so that its error queue can be
/// read.
pub fn abort(socket: &impl AsRawFd) {
    // SAFETY: zeroed is a valid sockaddr of the family AF_UNSPEC.
    let mut unspecified: libc::sockaddr = unsafe { std::mem::zeroed() };
    unspecified.sa_family = libc::AF_UNSPEC as libc::sa_family_t;
    // SAFETY: the address lives for the duration of the call and has the size given. Connecting to AF_UNSPEC
    // disconnects, see connect(2).
    unsafe {
        libc::connect(socket.as_raw_fd(), &unspecified, size_of_val(&unspecified) as libc::socklen_t);
    }
}

pub fn duplicate(socket: &impl AsRawFd) -> io::Result<OwnedFd> {
    borrow(socket).try_clone_to_owned()
}

/// Makes a listening socket refuse new connections, and fails its pending `accept`.
pub fn stop_listening(listener: &impl AsRawFd) {
    let _ = SockRef::from(&borrow(listener)).shutdown(std::net::Shutdown::Read);
}

/// Sets `TCP_NODELAY`, and enables keepalive to detect dead peers.
pub fn configure(socket: &impl AsRawFd) -> io::Result<()> {
    let borrowed = borrow(socket);
    let socket = SockRef::from(&borrowed);
    socket.set_tcp_nodelay(true)?;
    socket.set_keepalive(true)
}

/// Sets `TCP_USER_TIMEOUT`: the kernel aborts the connection if sent data stays unacknowledged for `timeout`.
pub fn set_user_timeout(socket: &impl AsRawFd, timeout: std::time::Duration) -> io::Result<()> {
    SockRef::from(&borrow(socket)).set_tcp_user_timeout(Some(timeout))
}

pub fn local_address(socket: &impl AsRawFd) -> io::Result<std::net::SocketAddr> {
    let address = SockRef::from(&borrow(socket)).local_addr()?;
    address.as_socket().ok_or_else(|| io::Error::from(io::ErrorKind::AddrNotAvailable))
}

/// The source address that the kernel chooses for packets to `target`. Nothing is sent.
pub fn source_address_for(target: std::net::SocketAddr) -> io::Result<std::net::IpAddr> {
    let probe = socket2::Socket::new(socket2::Domain::for_address(target), socket2::Type::DGRAM, None)?;
    probe.connect(&target.into())?;
    Ok(local_address(&probe)?.ip())
}

fn none_if_would_block(result: io::Result<usize>) -> io::Result<Option<usize>> {
    match result {
        Ok(count) => Ok(Some(count)),
        Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}
