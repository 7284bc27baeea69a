//! A TCP or TLS connection to a broker on the executor, carrying whole frames.
//!
//! Two futures of one executor may read and write concurrently. TLS costs one extra copy in each direction.

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::io;
use std::net::ToSocketAddrs;
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use broker_runtime::TcpStream;
use bytes::Bytes;
use client_security::{Connector, tls};
use futures::io::{AsyncRead, AsyncWrite};
use kafka_client::ClientError;
use kafka_tls::session::SessionError;
use protocol::wire::Few;
use rustls::CipherSuite;

use super::tls::{SEND_BYTES, Tls};
use crate::{executor, sys};

/// The response size limit; fetches request less. No smaller length prefix starts like a TLS record.
const MAX_RESPONSE_BYTES: usize = (TLS_ALERT as usize) << 24;
/// The first byte that a TLS listener sends to a plaintext client.
const TLS_ALERT: u8 = 0x15;
/// The initial size of the receive buffer.
const RECEIVE_BYTES: usize = 64 << 10;
/// Limits the TCP and the TLS handshake each, so that an unreachable broker does not delay a failover.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Socket {
    /// The broker's `host:port`, for error messages.
    address: String,
    stream: RefCell<TcpStream>,
    tls: Option<Box<Tls>>,
}

impl Socket {
    /// Connects to `host:port`, and performs the TLS handshake if `connector` requires one.
    pub(crate) async fn connect(
        connector: &Connector,
        address: &str,
        timeout: Duration,
    ) -> Result<Socket, ClientError> {
        let timeout = timeout.min(CONNECT_TIMEOUT);
        let mut socket = Self::connect_plain(address, timeout).await?;
        let tls_error = |reason: String| ClientError::Tls { address: address.to_owned(), reason };
        if let Some((config, name)) =
            connector.tls_for(address).map_err(|error| tls_error(error.to_string()))?
        {
            let session = Tls::new(config, name).map_err(|error| tls_error(error.to_string()))?;
            socket.with_timeout(timeout, socket.handshake(&session)).await?;
            socket.tls = Some(Box::new(session));
        }
        Ok(socket)
    }

    async fn connect_plain(address: &str, timeout: Duration) -> Result<Socket, ClientError> {
        let connect_error = |source| ClientError::Connect { address: address.to_owned(), source };
        let mut last_error =
            io::Error::new(io::ErrorKind::NotFound, "the host name did not resolve to any address");
        // Name resolution blocks the executor. Connections are normally opened before or at the start of a
        // run.
        for target in address.to_socket_addrs().map_err(connect_error)? {
            match TcpStream::connect(target, timeout).await {
                Ok(stream) => {
                    stream.set_nodelay().map_err(connect_error)?;
                    return Ok(Socket {
                        address: address.to_owned(),
                        stream: RefCell::new(stream),
                        tls: None,
                    });
                }
                Err(error) => last_error = error,
            }
        }
        Err(connect_error(last_error))
    }

    /// The error for a lost connection.
    fn io_error(&self, source: io::Error) -> ClientError {
        ClientError::Connection { address: self.address.clone(), source }
    }

    /// The error for a malformed response.
    pub(crate) fn protocol_error(&self, reason: impl ToString) -> ClientError {
        ClientError::Protocol { address: self.address.clone(), reason: reason.to_string() }
    }

    /// Waits up to `timeout` for a response. After a timeout the socket must not be used again.
    pub(crate) async fn with_timeout<T>(
        &self,
        timeout: Duration,
        response: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        executor::with_timeout(timeout, response).await.unwrap_or_else(|| {
            let message = format!("no response within {timeout:?}");
            Err(self.io_error(io::Error::new(io::ErrorKind::TimedOut, message)))
        })
    }

    /// The negotiated cipher suite, if the connection uses TLS.
    pub(crate) fn cipher(&self) -> Option<CipherSuite> {
        self.tls.as_ref()?.cipher()
    }

    async fn handshake(&self, session: &Tls) -> Result<(), ClientError> {
        let mut received = 0;
        let mut buffer = session.take_receive_buffer();
        loop {
            if let Err(failure) = session.decrypt(buffer, received, &mut []) {
                return Err(self.fail_session(failure).await);
            }
            self.send_all(&session.take_control_messages()).await?;
            if !session.is_handshaking() {
                return Ok(());
            }
            buffer = session.take_receive_buffer();
            received = match self.receive_some(&mut buffer).await {
                Err(ClientError::Connection { source, .. })
                    if source.kind() == io::ErrorKind::UnexpectedEof =>
                {
                    let reason = "the broker closed the connection during the handshake; check that this is a TLS listener".to_owned();
                    return Err(ClientError::Tls { address: self.address.clone(), reason });
                }
                outcome => outcome?,
            };
        }
    }

    /// Sends the TLS alert to the broker and returns the error.
    async fn fail_session(&self, SessionError { error, alert }: SessionError) -> ClientError {
        // The broker may have closed the connection already.
        let _ = self.send_all(&alert).await;
        ClientError::Tls { address: self.address.clone(), reason: tls::describe_error(&error) }
    }

    /// Writes an encoded request.
    pub(crate) async fn write_frame(&self, frame: Few<Bytes>) -> Result<(), ClientError> {
        for segment in frame {
            self.write_all(&segment).await?;
        }
        Ok(())
    }

    /// Writes all of `bytes`, encrypted if the connection uses TLS.
    pub(crate) async fn write_all(&self, bytes: &[u8]) -> Result<(), ClientError> {
        let Some(tls) = &self.tls else { return self.send_all(bytes).await };
        for chunk in bytes.chunks(SEND_BYTES) {
            let exhausted = || self.io_error(io::Error::other("the TLS session cannot encrypt more data"));
            let (buffer, filled) = tls.encrypt(chunk).ok_or_else(exhausted)?;
            self.send_all(&buffer[..filled]).await?;
            tls.recycle_send_buffer(buffer);
        }
        Ok(())
    }

    async fn send_all(&self, bytes: &[u8]) -> Result<(), ClientError> {
        let mut rest = bytes;
        while !rest.is_empty() {
            match poll_fn(|cx| self.poll_write(cx, rest)).await {
                Ok(0) => return Err(self.io_error(io::ErrorKind::WriteZero.into())),
                Ok(written) => rest = &rest[written..],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(self.io_error(error)),
            }
        }
        Ok(())
    }

    async fn read_some(&self, out: &mut [u8]) -> Result<usize, ClientError> {
        let Some(tls) = &self.tls else { return self.receive_some(out).await };
        let mut read = tls.read_buffered(out);
        // TLS control records carry no application data.
        while read == 0 {
            let mut buffer = tls.take_receive_buffer();
            let received = self.receive_some(&mut buffer).await?;
            read = match tls.decrypt(buffer, received, out) {
                Ok(read) => read,
                Err(failure) => return Err(self.fail_session(failure).await),
            };
        }
        Ok(read)
    }

    async fn receive_some(&self, out: &mut [u8]) -> Result<usize, ClientError> {
        loop {
            match poll_fn(|cx| self.poll_read(cx, out)).await {
                Ok(0) => return Err(self.io_error(io::ErrorKind::UnexpectedEof.into())),
                Ok(read) => return Ok(read),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(self.io_error(error)),
            }
        }
    }

    fn poll_write(&self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.stream.borrow_mut()).poll_write(cx, bytes)
    }

    fn poll_read(&self, cx: &mut Context<'_>, out: &mut [u8]) -> Poll<io::Result<usize>> {
        if executor::is_spinning() {
            return match sys::try_receive(self.stream.borrow().as_raw_fd(), out) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    cx.waker().wake_by_ref();
                    Poll::Pending
                }
                received => Poll::Ready(received),
            };
        }
        Pin::new(&mut *self.stream.borrow_mut()).poll_read(cx, out)
    }
}

/// The receiving side of a connection: a buffer from which whole frames are taken.
pub(crate) struct FrameReader {
    buffer: Vec<u8>,
    /// `start..end` is the range of received bytes that have not been returned yet.
    start: usize,
    end: usize,
}

impl FrameReader {
    pub(crate) fn new() -> FrameReader {
        FrameReader { buffer: vec![0; RECEIVE_BYTES], start: 0, end: 0 }
    }

    /// Waits for the next complete frame and returns it without the length prefix. The slice is valid until
    /// the next call.
    pub(crate) async fn next(&mut self, socket: &Socket) -> Result<&[u8], ClientError> {
        self.fill(socket, 4).await?;
        let prefix = &self.buffer[self.start..self.start + 4];
        let len = i32::from_be_bytes([prefix[0], prefix[1], prefix[2], prefix[3]]);
        let len = usize::try_from(len).ok().filter(|len| *len < MAX_RESPONSE_BYTES).ok_or_else(|| {
            socket.protocol_error(match prefix[0] {
                TLS_ALERT => {
                    "the listener requires TLS; set security.protocol in the --command-config file".to_owned()
                }
                _ => format!("invalid response size {len}"),
            })
        })?;
        self.fill(socket, 4 + len).await?;
        let frame = self.start + 4..self.start + 4 + len;
        self.start = frame.end;
        Ok(&self.buffer[frame])
    }

    /// Reads until at least `min_bytes` are buffered.
    async fn fill(&mut self, socket: &Socket, min_bytes: usize) -> Result<(), ClientError> {
        while self.end - self.start < min_bytes {
            if self.start + min_bytes > self.buffer.len() || self.start == self.end {
                self.buffer.copy_within(self.start..self.end, 0);
                self.end -= self.start;
                self.start = 0;
            }
            if self.buffer.len() < min_bytes {
                self.buffer.resize(min_bytes.next_power_of_two(), 0);
            }
            self.end += socket.read_some(&mut self.buffer[self.end..]).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_read_from_a_silent_broker_times_out() {
        let silent_listener = TcpListener::bind(("127.0.0.1", 0)).expect("a free port");
        let address = silent_listener.local_addr().expect("bound").to_string();
        for spins in [false, true] {
            let address = address.clone();
            let thread =
                executor::spawn(executor::choose_cores(None).expect("a core")[0], spins, || async move {
                    let socket = Socket::connect(&Connector::default(), &address, CONNECT_TIMEOUT).await?;
                    let mut reader = FrameReader::new();
                    socket
                        .with_timeout(Duration::from_millis(50), reader.next(&socket))
                        .await
                        .map(<[u8]>::len)
                });
            let outcome = thread.expect("an executor").join().expect("no panic");
            let error = outcome.expect_err("a timeout").to_string();
            assert!(error.contains("no response within 50ms"), "{error}");
        }
    }
}
