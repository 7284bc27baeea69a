//! Accepts and serves the connections of one port, with a limit on every resource that a client can use.

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_runtime::clock::monotonic_ms;
use broker_runtime::{RecentMap, descriptors};
use broker_server::net::service_connections::Registration;
use coord::security::rate::Rate;
use futures::{FutureExt, TryStreamExt};
use http_body_util::{Either, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::CipherSuite;

use crate::access::Port;
use crate::dispatch::{self, Handler, IncomingRequest, Job, Output};
use crate::http::{Channel, Response, spawn};
use crate::limits::connections::Connections;
use crate::limits::{CONNECTIONS, PROBES, Tenant, account};
use crate::state::Admin;

const LOGGER: &str = "broker::admin::server";

/// A cursor or a token may be long.
const HEAD_BYTES_MAX: usize = 32 << 10;
/// For a TLS handshake, the next request, and a response that the client does not read.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Longer than clients and load balancers keep an idle connection, so that they close it first.
const KEEP_ALIVE: Duration = Duration::from_secs(120);
/// How long to wait when there is no file descriptor left for a new connection.
const OUT_OF_DESCRIPTORS_PAUSE: Duration = Duration::from_millis(100);
/// How long a client may continue to send a body that was rejected.
const LINGER: Duration = Duration::from_secs(5);
/// Limits the unsent data in the kernel. Otherwise each slow reader would cost megabytes, and the CPU time to
/// generate them.
const UNSENT_BYTES_MAX: u32 = 128 << 10;
/// One TLS record. With the default of 64 KiB, a slow reader would fill its whole allowance with this buffer.
const TLS_SEND_BUFFER_BYTES: usize = 16 << 10;
const TLS_HANDSHAKE: u8 = 22;

trait Socket: AsyncRead + AsyncWrite + Unpin {}
impl<T: AsyncRead + AsyncWrite + Unpin> Socket for T {}

/// Runs a function when it is dropped, which also happens to an evicted connection.
struct OnClose<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnClose<F> {
    fn drop(&mut self) {
        self.0();
    }
}

pub(crate) struct Listener {
    pub admin: &'static Admin,
    pub port: Port,
    pub handler: Handler,
    /// The thread that handles everything but health checks, which must not wait for other work.
    pub console: Option<mpsc::UnboundedSender<Job>>,
}

impl Listener {
    pub(crate) async fn accept_all(self: Rc<Self>, socket: TcpListener) {
        let (connections, mut rates) =
            (Connections::new(&CONNECTIONS[self.port as usize]), RecentMap::default());
        spawn(Rc::clone(&connections).close_idle(self.idle_timeout()));
        loop {
            let Ok((stream, peer)) = self.accept(&socket).await else {
                tokio::time::sleep(OUT_OF_DESCRIPTORS_PAUSE).await;
                continue;
            };
            let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
            if self.exceeds_rate(&mut rates, peer.ip()).await {
                connections.count_rejection();
                continue;
            }
            let per_ip = self.admin.link.per_ip.get().filter(|_| self.port != Port::Admin);
            if per_ip.is_some_and(|limits| !limits.admit(peer.ip())) {
                connections.count_rejection();
                continue;
            }
            let admitted = OnClose(move || per_ip.into_iter().for_each(|limits| limits.release(peer.ip())));
            if !self.ensure_capacity(&connections, &stream) {
                continue;
            }
            let listener = Rc::clone(&self);
            connections.spawn(Tenant::for_address(peer.ip()), async move {
                let _admitted = admitted;
                if let Err(error) = listener.serve(stream, peer).await {
                    broker_log::debug!(%peer, %error, "HTTP connection failed");
                }
            });
            // The new connection must be read before a burst of others can evict it.
            if connections.is_full() {
                tokio::task::yield_now().await;
            }
        }
    }

    async fn accept(&self, socket: &TcpListener) -> io::Result<(TcpStream, SocketAddr)> {
        let (stream, peer) = socket.accept().await?;
        // With so few descriptors, Kafka clients need all that are not reserved.
        if self.port == Port::Admin
            && CONNECTIONS[self.port as usize].usage().capacity == descriptors::ADMIN_RESERVED
        {
            let moved = descriptors::move_to_reserved(stream.into_std()?.into());
            return Ok((TcpStream::from_std(moved.into())?, peer));
        }
        Ok((stream, peer))
    }

    fn idle_timeout(&self) -> Duration {
        if self.port == Port::Admin { TIMEOUT } else { KEEP_ALIVE }
    }

    /// Returns whether a new connection can be accepted, evicting an idle one if necessary. Only the admin
    /// port may use the reserved file descriptors.
    fn ensure_capacity(&self, connections: &Connections, stream: &TcpStream) -> bool {
        let is_reserved = descriptors::is_reserved(stream);
        if is_reserved && self.port != Port::Admin {
            // This frees a descriptor for the client's next attempt.
            connections.evict();
            return false;
        }
        let is_full =
            connections.is_full() || is_reserved && connections.count() >= descriptors::ADMIN_RESERVED;
        !is_full || connections.evict()
    }

    /// Enforces the quota `connection_creation_rate`. The admin port is exempt, because it serves health
    /// checks.
    async fn exceeds_rate(&self, rates: &mut RecentMap<IpAddr, Rate>, address: IpAddr) -> bool {
        if self.port == Port::Admin || !self.admin.is_ready() {
            return false;
        }
        let Some(quota) = self.admin.logins.policy().await.security.quotas.connection_rate(address) else {
            return false;
        };
        let (rate, now_ms) = (rates.get_or_default(&address), monotonic_ms().0);
        let is_over_quota = rate.throttle_time_ms(now_ms, quota) > 0;
        rate.record(now_ms, if is_over_quota { 0.0 } else { 1.0 });
        is_over_quota
    }

    /// Detects TLS from the first byte, and performs the handshake.
    async fn open(&self, stream: TcpStream) -> io::Result<(Box<dyn Socket>, Channel, Option<CipherSuite>)> {
        let mut first = [0];
        stream.peek(&mut first).await?;
        let Some(config) = self.admin.link.tls().filter(|_| first == [TLS_HANDSHAKE]) else {
            return Ok((Box::new(stream), Channel::default(), None));
        };
        let mut stream = TlsAcceptor::from(config).accept(stream).await?;
        stream.get_mut().1.set_buffer_limit(Some(TLS_SEND_BUFFER_BYTES));
        let certificate =
            stream.get_ref().1.peer_certificates().and_then(<[_]>::first).map(|der| der[..].into());
        let cipher = stream.get_ref().1.negotiated_cipher_suite().map(|suite| suite.suite());
        Ok((Box::new(stream), Channel { is_encrypted: true, certificate, listed: None }, cipher))
    }

    async fn serve(&self, stream: TcpStream, peer: SocketAddr) -> io::Result<()> {
        // The kernel closes the connection of a client that stops reading.
        let _ = SockRef::from(&stream).set_tcp_user_timeout(Some(self.idle_timeout()));
        let _ = SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
        let _ = stream.set_nodelay(true);
        let descriptor = stream.as_raw_fd();
        let (mut socket, mut channel, cipher) = tokio::time::timeout(TIMEOUT, self.open(stream)).await??;
        let registration = (self.port != Port::Admin)
            .then(|| Registration::new(self.port.client_id(), descriptor, peer, cipher));
        channel.listed = registration.as_ref().map(|registration| Arc::clone(&registration.connection));
        let service = service_fn(|request| {
            self.handle(request, peer, &channel).map(|(response, stream)| {
                let mut response = response.into_hyper().map(Either::Left);
                if let Some(stream) = stream {
                    response.headers_mut().remove(header::CONTENT_LENGTH);
                    *response.body_mut() = Either::Right(StreamBody::new(stream.map_ok(Frame::data)));
                }
                Ok::<_, Infallible>(response)
            })
        });
        let mut server = http1::Builder::new();
        server.header_read_timeout(None).max_buf_size(HEAD_BYTES_MAX);
        // Otherwise hyper may copy a response, which would release its memory charge early.
        server.writev(true);
        server.serve_connection(TokioIo::new(&mut socket), service).await.map_err(io::Error::other)?;
        drop(registration);
        tokio::time::timeout(LINGER, discard_input(socket)).await?
    }

    async fn handle(&self, request: hyper::Request<Incoming>, peer: SocketAddr, channel: &Channel) -> Output {
        let lacks_tls = self.port != Port::Admin && !channel.is_encrypted && self.admin.link.tls().is_some();
        let is_probe = self.console.is_some() && request.uri().path().starts_with("/health/");
        if is_probe {
            account::protect(&PROBES);
        }
        let incoming = IncomingRequest { port: self.port, request, peer, channel: channel.clone() };
        let (mut response, stream) = match &self.console {
            _ if lacks_tls => (Response::confluent_error(400, "this port requires TLS; use https://"), None),
            Some(console) if !is_probe => dispatch::forward(console, incoming).await,
            _ => dispatch::handle(&self.handler, incoming).await,
        };
        // An unauthenticated client must not hold a connection for long.
        if lacks_tls || response.status == 401 && self.port != Port::Admin {
            response = response.with_header(header::CONNECTION, "close");
        }
        let class = usize::from(response.status / 100).clamp(2, 5) - 2;
        self.admin.responses[self.port as usize][class].fetch_add(1, Ordering::Relaxed);
        (response, stream)
    }
}

/// Reads until the client closes. Closing with unread input resets the connection, and a client that is still
/// sending would miss the response.
async fn discard_input(mut socket: Box<dyn Socket>) -> io::Result<()> {
    let mut buffer = vec![0; 8 << 10];
    loop {
        let mut unread = ReadBuf::new(&mut buffer);
        std::future::poll_fn(|context| std::pin::Pin::new(&mut socket).poll_read(context, &mut unread))
            .await?;
        if unread.filled().is_empty() {
            return Ok(());
        }
    }
}
