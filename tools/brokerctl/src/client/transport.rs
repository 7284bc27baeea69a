//! Blocking TCP and TLS streams. Their futures do the I/O when first polled and never wait for a waker.

use std::io::{self, Read, Write};
use std::time::{Duration, Instant};

use bytes::Bytes;
use client_security::Connector;
use kafka_client::{ClientError, Stream, Transport};
use protocol::wire::Few;

use crate::socket::Socket;

const MAX_RESPONSE_BYTES: usize = 128 << 20;

#[derive(Clone)]
pub(crate) struct BlockingTransport {
    connector: Connector,
    origin: Instant,
}

impl BlockingTransport {
    pub(super) fn new(connector: Connector) -> BlockingTransport {
        BlockingTransport { connector, origin: Instant::now() }
    }
}

impl Transport for BlockingTransport {
    type Stream = BlockingStream;

    async fn connect(&self, address: &str, timeout: Duration) -> Result<BlockingStream, ClientError> {
        let address = address.to_owned();
        match Socket::open(&self.connector, &address, timeout) {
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

pub(crate) struct BlockingStream {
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
