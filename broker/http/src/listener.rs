//! The connections of one port, with a limit on everything that a client can take.

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_runtime::clock::monotonic_ms;
use broker_runtime::{RecentMap, descriptors};
use coord::security::rate::Rate;
use futures::future::LocalBoxFuture;
use futures::{FutureExt, StreamExt};
use http_body_util::{Either, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;

use crate::access::Port;
use crate::body::{self, Body};
use crate::http::{Channel, Reply, Request, Response, spawn};
use crate::state::Admin;

const LOGGER: &str = "broker::admin::server";

/// Further connections are closed at once.
const CONNECTIONS_MAX: usize = 1000;
const ADMIN_CONNECTIONS_MAX: usize = 256;
/// A cursor or a token may be long.
const HEAD_BYTES_MAX: usize = 32 << 10;
/// For a TLS handshake, the next request, and a response that the client does not read.
const TIMEOUT: Duration = Duration::from_secs(15);
/// Longer than clients and load balancers keep an idle connection, so that they close it first.
const KEEP_ALIVE: Duration = Duration::from_secs(120);
/// How long to wait when there is no file descriptor left for a new connection.
const OUT_OF_DESCRIPTORS_PAUSE: Duration = Duration::from_millis(100);
const BODIES_BYTES_MAX: usize = 4 * body::BYTES_MAX;
const TLS_HANDSHAKE: u8 = 22;

pub type Handler = Box<dyn Fn(Request) -> LocalBoxFuture<'static, Reply>>;

trait Socket: AsyncRead + AsyncWrite + Unpin {}
impl<T: AsyncRead + AsyncWrite + Unpin> Socket for T {}

/// Each connection holds one reference.
pub struct Listener {
    admin: &'static Admin,
    port: Port,
    handler: Handler,
    bodies: Arc<Semaphore>,
}

impl Listener {
    pub fn new(admin: &'static Admin, port: Port, handler: Handler) -> Rc<Listener> {
        Rc::new(Listener { admin, port, handler, bodies: Semaphore::new(BODIES_BYTES_MAX).into() })
    }

    pub async fn accept_all(self: Rc<Self>, socket: TcpListener) {
        let (most, reserved) = match self.port {
            Port::Admin => (ADMIN_CONNECTIONS_MAX, descriptors::ADMIN_RESERVED),
            _ => (CONNECTIONS_MAX, 0),
        };
        let mut rates = RecentMap::default();
        loop {
            let Ok((stream, peer)) = socket.accept().await else {
                tokio::time::sleep(OUT_OF_DESCRIPTORS_PAUSE).await;
                continue;
            };
            let (open, peer) =
                (Rc::strong_count(&self) - 1, SocketAddr::new(peer.ip().to_canonical(), peer.port()));
            if open >= most
                || open >= reserved && descriptors::is_reserved(&stream)
                || self.exceeds_rate(&mut rates, peer.ip()).await
            {
                continue;
            }
            let per_ip = self.admin.link.per_ip.get().filter(|_| self.port != Port::Admin);
            if per_ip.is_some_and(|limits| !limits.admit(peer.ip())) {
                continue;
            }
            let listener = Rc::clone(&self);
            spawn(async move {
                if let Err(error) = listener.serve(stream, peer).await {
                    broker_log::debug!(%peer, %error, "HTTP connection failed");
                }
                if let Some(limits) = per_ip {
                    limits.release(peer.ip());
                }
            });
        }
    }

    /// The quota `connection_creation_rate`. Health checks are exempt.
    async fn exceeds_rate(&self, rates: &mut RecentMap<IpAddr, Rate>, address: IpAddr) -> bool {
        if self.port == Port::Admin || !self.admin.is_ready() {
            return false;
        }
        let Some(quota) = self.admin.logins.policy().await.security.quotas.connection_rate(address) else {
            return false;
        };
        let (rate, now_ms) = (rates.get_or_default(&address), monotonic_ms().0);
        let is_over = rate.wait_ms(now_ms, quota) > 0;
        rate.record(now_ms, if is_over { 0.0 } else { 1.0 });
        is_over
    }

    /// The first byte tells whether the client uses TLS.
    async fn open(&self, stream: TcpStream) -> io::Result<(Box<dyn Socket>, Channel)> {
        let mut first = [0];
        stream.peek(&mut first).await?;
        let Some(config) = self.admin.link.tls().filter(|_| first == [TLS_HANDSHAKE]) else {
            return Ok((Box::new(stream), Channel::default()));
        };
        let stream = TlsAcceptor::from(config).accept(stream).await?;
        let certificate =
            stream.get_ref().1.peer_certificates().and_then(<[_]>::first).map(|der| der[..].into());
        Ok((Box::new(stream), Channel { is_encrypted: true, certificate }))
    }

    async fn serve(&self, stream: TcpStream, peer: SocketAddr) -> io::Result<()> {
        let idle_timeout = if self.port == Port::Admin { TIMEOUT } else { KEEP_ALIVE };
        // The kernel ends the connection of a client that does not take what is sent to it.
        let _ = SockRef::from(&stream).set_tcp_user_timeout(Some(idle_timeout));
        let _ = stream.set_nodelay(true);
        let (socket, channel) = tokio::time::timeout(TIMEOUT, self.open(stream)).await??;
        let service = service_fn(|request| {
            self.answer(request, peer, &channel).map(|Reply { response, stream }| {
                let mut response = response.into_hyper().map(Either::Left);
                if let Some(stream) = stream {
                    response.headers_mut().remove(header::CONTENT_LENGTH);
                    *response.body_mut() = Either::Right(StreamBody::new(
                        stream.map(|data| Ok::<_, Infallible>(Frame::data(data))),
                    ));
                }
                Ok::<_, Infallible>(response)
            })
        });
        let mut server = http1::Builder::new();
        server.timer(TokioTimer::new()).header_read_timeout(idle_timeout).max_buf_size(HEAD_BYTES_MAX);
        server.serve_connection(TokioIo::new(socket), service).await.map_err(io::Error::other)
    }

    async fn answer(&self, request: hyper::Request<Incoming>, peer: SocketAddr, channel: &Channel) -> Reply {
        let request =
            request.map(|stream| Body::Incoming { stream, budget: Arc::clone(&self.bodies), charge: None });
        let lacks_tls = self.port != Port::Admin && !channel.is_encrypted && self.admin.link.tls().is_some();
        let mut reply = match Request::new(request, peer, channel.clone()) {
            _ if lacks_tls => Response::coded(400, "this port requires TLS; use https://").into(),
            Ok(request) => (self.handler)(request).await,
            Err(refusal) => refusal.into(),
        };
        // An unauthenticated client must not hold a connection for long.
        if lacks_tls || reply.response.status == 401 && self.port != Port::Admin {
            reply.response = reply.response.with(header::CONNECTION, "close");
        }
        let class = usize::from(reply.response.status / 100).clamp(2, 5) - 2;
        self.admin.responses[self.port as usize][class].fetch_add(1, Ordering::Relaxed);
        reply
    }
}
