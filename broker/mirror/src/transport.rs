//! TCP and TLS streams on the source's thread.

use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::{BufMut, Bytes};
use kafka_client::{ClientError, Stream, Transport};
use kafka_security::tls;
use protocol::wire::Few;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::settings::Endpoint;

/// Limits each step of connecting, so that an unreachable broker leaves time for the next one.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
pub(crate) const RESPONSE_BYTES_MAX: usize = 128 << 20;
/// The first byte that a TLS listener sends to a plaintext client.
const TLS_ALERT: u8 = 0x15;

pub(crate) type Client = kafka_client::Client<Sockets>;
pub(crate) type Connection = kafka_client::Connection<Socket>;

pub(crate) struct Sockets {
    pub endpoint: Rc<Endpoint>,
    pub origin: Instant,
}

trait Io: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

pub(crate) struct Socket {
    io: Box<dyn Io>,
    address: String,
}

impl Transport for Sockets {
    type Stream = Socket;

    async fn connect(&self, address: &str, _: Duration) -> Result<Socket, ClientError> {
        let failed = |source| ClientError::Connect { address: address.to_owned(), source };
        let tcp = connect_tcp(address).await.map_err(failed)?;
        let io: Box<dyn Io> = match self.endpoint.connector.tls_for(address).map_err(failed)? {
            None => Box::new(tcp),
            Some((config, name)) => {
                let stream = within(CONNECT_TIMEOUT, TlsConnector::from(config).connect(name, tcp)).await;
                Box::new(stream.map_err(|error| match error.kind() {
                    io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => {
                        failed(io::Error::other(
                            "closed by peer during the TLS handshake; check that this is a TLS listener",
                        ))
                    }
                    _ => connection_error(address, error),
                })?)
            }
        };
        Ok(Socket { io, address: address.to_owned() })
    }

    fn cluster_id(&self) -> Option<&str> {
        self.endpoint.cluster_id.as_deref()
    }

    fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    async fn sleep(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
    }
}

/// Buffer sizes are left to the kernel, which adapts them to the round-trip time.
async fn connect_tcp(address: &str) -> io::Result<TcpStream> {
    let mut last_error = io::Error::new(io::ErrorKind::NotFound, "the host name resolves to no address");
    for target in within(CONNECT_TIMEOUT, lookup_host(address)).await? {
        match within(CONNECT_TIMEOUT, TcpStream::connect(target)).await {
            Ok(stream) => return stream.set_nodelay(true).map(|()| stream),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

async fn within<T>(limit: Duration, io: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(limit, io).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

fn connection_error(address: &str, source: io::Error) -> ClientError {
    let address = address.to_owned();
    match source.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        Some(error) => ClientError::Tls { address, reason: tls::describe_error(error) },
        None => ClientError::Connection { address, source },
    }
}

impl Socket {
    /// `idle` limits each pause, so that a large response can cross a slow link.
    async fn read(&mut self, size: usize, idle: Duration) -> Result<Vec<u8>, ClientError> {
        let mut bytes = Vec::with_capacity(size);
        while bytes.len() < size {
            let missing = size - bytes.len();
            match within(idle, self.io.read_buf(&mut (&mut bytes).limit(missing))).await {
                Ok(0) => return Err(connection_error(&self.address, io::ErrorKind::UnexpectedEof.into())),
                Ok(_) => {}
                Err(error) => return Err(connection_error(&self.address, error)),
            }
        }
        Ok(bytes)
    }
}

impl Stream for Socket {
    async fn send(&mut self, frame: Few<Bytes>) -> Result<(), ClientError> {
        let sent = within(SEND_TIMEOUT, async {
            self.io.write_all(&frame.concat()).await?;
            self.io.flush().await
        });
        sent.await.map_err(|error| connection_error(&self.address, error))
    }

    async fn receive(&mut self, timeout: Duration) -> Result<Bytes, ClientError> {
        let prefix = self.read(4, timeout).await?;
        let size = prefix.iter().fold(0, |size, byte| size << 8 | usize::from(*byte));
        let reason = match prefix[0] {
            _ if size <= RESPONSE_BYTES_MAX => return Ok(self.read(size, timeout).await?.into()),
            TLS_ALERT => "the listener uses TLS; set security.protocol to SSL or SASL_SSL".to_owned(),
            _ => format!("invalid response size {size}; check that this is a Kafka listener"),
        };
        Err(ClientError::Protocol { address: self.address.clone(), reason })
    }
}
