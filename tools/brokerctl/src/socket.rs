//! A blocking TCP or TLS connection.

use std::io::{self, BufRead, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use client_security::{Connector, tls};
use rustls::{ClientConnection, StreamOwned};

/// Limits one attempt, so that an unreachable broker leaves time for a failover.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) enum Socket {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Socket {
    pub(crate) fn open(connector: &Connector, address: &str, timeout: Duration) -> io::Result<Socket> {
        let stream = connect_tcp(address, timeout)?;
        let Some((config, name)) = connector.tls_for(address)? else {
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

    /// Waits until a read would not block or the read timeout expires. Returns false if the peer has closed
    /// the connection.
    pub(crate) fn wait_for_data(&mut self) -> io::Result<bool> {
        match self {
            Socket::Plain(stream) => Ok(stream.peek(&mut [0])? > 0),
            Socket::Tls(stream) => Ok(!stream.fill_buf()?.is_empty()),
        }
    }

    pub(crate) fn tcp(&self) -> &TcpStream {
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
    match tls_error.map(tls::describe_error) {
        Some(reason) => io::Error::new(error.kind(), reason),
        None => error,
    }
}

fn connect_tcp(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut last_error = io::Error::new(io::ErrorKind::NotFound, "host name resolves to no address");
    for target in address.to_socket_addrs()? {
        match TcpStream::connect_timeout(&target, timeout.min(CONNECT_TIMEOUT)) {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                stream.set_read_timeout(Some(timeout))?;
                stream.set_write_timeout(Some(timeout))?;
                return Ok(stream);
            }
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}
