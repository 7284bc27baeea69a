//! Blocking TCP and TLS streams. Their futures do the I/O when first polled and never wait for a waker.

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use bytes::Bytes;
use client_security::{Connector, tls};
use kafka_client::{ClientError, Stream, Transport};
use protocol::wire::Few;
use rustls::{ClientConnection, StreamOwned};

const MAX_RESPONSE_BYTES: usize = 128 << 20;

pub(super) struct BlockingTransport {
    connector: Connector,
    origin: Instant,
}

impl BlockingTransport {
    pub(super) fn new(connector: Connector) -> BlockingTransport {
        BlockingTransport { connector, origin: Instant::now() }
    }

    fn open(&self, address: &str, timeout: Duration) -> io::Result<Socket> {
        let stream = connect_tcp(address, timeout)?;
        let Some((config, name)) = self.connector.tls_with(address)? else {
            return Ok(Socket::Plain(stream));
        };
        let session = ClientConnection::new(config, name).map_err(io::Error::other)?;
        let mut stream = StreamOwned::new(session, stream);
        // Complete the handshake now, so that a rejected certificate is reported as a connection failure.
        while stream.conn.is_handshaking() {
            stream.conn.complete_io(&mut stream.sock).map_err(explain_tls_error)?;
        }
        Ok(Socket::Tls(Box::new(stream)))
    }
}

impl Transport for BlockingTransport {
    type Stream = BlockingStream;

    async fn connect(&self, address: &str, timeout: Duration) -> Result<BlockingStream, ClientError> {
        let address = address.to_owned();
        match self.open(&address, timeout) {
            Ok(socket) => Ok(BlockingStream { socket, address }),
            Err(source) => Err(ClientError::Connect { address, source }),
        }
    }

    fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    async fn sleep(&self, duration: Duration) {
        std::thread::sleep(duration);
    }
}

pub(super) struct BlockingStream {
    socket: Socket,
    address: String,
}

impl BlockingStream {
    fn connection_error(&self, source: io::Error) -> ClientError {
        let source = match source.kind() {
            io::ErrorKind::WouldBlock => io::Error::new(io::ErrorKind::TimedOut, "request timed out"),
            _ => source,
        };
        ClientError::Connection { address: self.address.clone(), source }
    }
}

impl Stream for BlockingStream {
    async fn send(&mut self, frame: Few<Bytes>) -> Result<(), ClientError> {
        let written = frame.iter().try_for_each(|segment| self.socket.write_all(segment));
        written.and_then(|()| self.socket.flush()).map_err(|error| self.connection_error(error))
    }

    async fn receive(&mut self, timeout: Duration) -> Result<Bytes, ClientError> {
        let mut prefix = [0; 4];
        let read = self
            .socket
            .tcp()
            .set_read_timeout(Some(timeout))
            .and_then(|()| self.socket.read_exact(&mut prefix));
        read.map_err(|error| self.connection_error(error))?;
        let size = i32::from_be_bytes(prefix);
        let Some(size) = usize::try_from(size).ok().filter(|size| *size <= MAX_RESPONSE_BYTES) else {
            return Err(ClientError::Protocol {
                address: self.address.clone(),
                reason: format!("invalid response size {size}"),
            });
        };
        // The buffer grows as bytes arrive, so a false size prefix allocates nothing.
        let mut response = Vec::new();
        match (&mut self.socket).take(size as u64).read_to_end(&mut response) {
            Ok(read) if read == size => Ok(response.into()),
            Ok(_) => Err(self.connection_error(io::ErrorKind::UnexpectedEof.into())),
            Err(error) => Err(self.connection_error(error)),
        }
    }
}

enum Socket {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Socket {
    fn tcp(&self) -> &TcpStream {
        match self {
            Socket::Plain(stream) => stream,
            Socket::Tls(stream) => &stream.sock,
        }
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Socket::Plain(stream) => stream.read(buffer),
            Socket::Tls(stream) => match stream.read(buffer) {
                // Not every broker sends close_notify.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(0),
                outcome => outcome.map_err(explain_tls_error),
            },
        }
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Socket::Plain(stream) => stream.write(bytes),
            Socket::Tls(stream) => stream.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Socket::Plain(stream) => stream.flush(),
            Socket::Tls(stream) => stream.flush(),
        }
    }
}

/// Replaces a rustls error with a description for operators.
fn explain_tls_error(error: io::Error) -> io::Error {
    let tls_error = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match tls_error.map(tls::explained) {
        Some(reason) => io::Error::new(error.kind(), reason),
        None => error,
    }
}

fn connect_tcp(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, "host name resolves to no address");
    for target in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&target, timeout) {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                stream.set_read_timeout(Some(timeout))?;
                stream.set_write_timeout(Some(timeout))?;
                return Ok(stream);
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}
