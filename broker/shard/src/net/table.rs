//! The connection table of a shard: shared state, limits, and the sweeper that closes idle and stalled
//! connections.

use std::cell::{Cell, RefCell};
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use ahash::AHashMap;
use broker_config::{Config, ZeroCopy};
use broker_engine::metrics::RequestMetrics;
use broker_runtime::ProgressSignal;
use broker_runtime::budget::Budget;
use broker_runtime::metrics::{Counter, Samples};
use broker_runtime::placement::ShardId;
use broker_transport::net::listener::ListenerId;
use broker_transport::net::tls::{UNCONTENDED_ENCRYPT_CHUNK_BYTES, max_encrypted_bytes};
use broker_transport::net::zero_copy::ZeroCopyCounters;
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use rustls::ServerConfig;

use super::connection::{CloseReason, Connection, DispatchOutcome};
use super::migration::MovedConnection;
use super::per_ip::PerIpLimits;
use super::shared_buffers::{RECEIVE_BUFFER_BYTES, SharedBuffers};
use crate::security::tls::ListenerTls;

const LOGGER: &str = "broker::net::table";

/// How often the sweeper checks all connections.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// How long to wait for connections that are force-closed at shutdown.
const FORCE_CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The limits and settings of client connections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// `socket.request.max.bytes`
    pub frame_bytes_max: usize,
    /// `sasl.server.max.receive.size`
    pub sasl_frame_bytes_max: usize,
    /// Whether each listener requires SASL authentication.
    pub sasl_listeners: Vec<bool>,
    /// `max.connections`, across all shards.
    pub connections_max: usize,
    /// The maximum number of requests in flight per connection.
    pub in_flight_max: usize,
    /// The size of unsent responses above which a connection is not read.
    pub queued_response_bytes: usize,
    /// `connections.max.idle.ms`
    pub idle_timeout: Duration,
    /// The maximum record lock duration of a share group. It extends the idle timeout of a connection with a
    /// share session.
    pub share_lock_max: Duration,
    /// How long a client may stall within a request, or leave responses unread.
    pub stall_timeout: Duration,
    /// Whether connections move to the shard that serves most of their traffic.
    pub moves_enabled: bool,
    /// When responses use zero-copy sends.
    pub zero_copy: ZeroCopy,
}

impl ConnectionLimits {
    pub(super) fn requires_sasl(&self, listener: ListenerId) -> bool {
        self.sasl_listeners.get(usize::from(listener.0)).copied().unwrap_or(false)
    }
}

impl From<&Config> for ConnectionLimits {
    fn from(config: &Config) -> Self {
        ConnectionLimits {
            frame_bytes_max: config.socket_request_max_bytes as usize,
            sasl_frame_bytes_max: config.sasl_server_max_receive_size as usize,
            sasl_listeners: config
                .client_listeners()
                .unwrap_or_default()
                .iter()
                .map(|listener| listener.protocol.has_sasl())
                .collect(),
            connections_max: config.max_connections as usize,
            in_flight_max: config.connection_in_flight_max as usize,
            queued_response_bytes: config.connection_queued_response_bytes.0 as usize,
            idle_timeout: Duration::from_millis(config.connections_max_idle_ms),
            share_lock_max: Duration::from_millis(
                config.group_share_max_record_lock_duration_ms.max(config.group_share_record_lock_duration_ms)
                    as u64,
            ),
            stall_timeout: Duration::from_millis(config.connection_stall_timeout_ms),
            moves_enabled: config.connection_moves,
            zero_copy: config.socket_zero_copy,
        }
    }
}

/// Handles one request. The future is polled once on arrival, in request order.
pub type Dispatch = dyn Fn(&Rc<Connection>, Bytes) -> LocalBoxFuture<'static, DispatchOutcome>;

/// Returns whether connections must stop reading. If so, the calling task is woken when that may have
/// changed.
pub type CongestionCheck = dyn Fn(&mut Context<'_>) -> bool;

/// Sends a connection to another shard, which calls [`MovedConnection::resume`].
pub type HandOver = dyn Fn(ShardId, MovedConnection);

/// Reports a rejected client and the reason.
pub type RejectionCallback = dyn Fn(&Connection, &str);

/// The reason for closing a new connection immediately.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RejectReason {
    /// `max.connections` is reached.
    MaxConnections,
    /// `max.connections.per.ip` is reached.
    MaxConnectionsPerIp,
    /// The remaining file descriptors are reserved for the journal, segments, links and the admin port.
    NoDescriptor,
    /// The broker is shutting down.
    Stopping,
}

/// Callbacks from connections into the rest of the broker.
pub struct Services {
    pub dispatch: Box<Dispatch>,
    pub is_congested: Box<CongestionCheck>,
    /// Records the API key and latency of each request.
    pub record_request: Box<dyn Fn(i16, Duration)>,
    /// Returns the throttle time for a new connection from an address.
    pub connection_throttle_ms: Box<dyn Fn(IpAddr) -> i64>,
    /// Called when a client's certificate is rejected.
    pub on_certificate_rejected: Box<RejectionCallback>,
    pub hand_over: Box<HandOver>,
}

/// The state shared by all connections of a shard.
pub struct Net {
    pub(super) shard: ShardId,
    pub(super) limits: ConnectionLimits,
    pub(super) services: Services,
    pub(super) budget: Budget,
    pub(super) progress_signal: Arc<ProgressSignal>,
    pub(super) receive_buffers: SharedBuffers,
    /// Buffers for encrypted responses.
    pub(super) encrypt_buffers: SharedBuffers,
    pub(super) counters: NetCounters,
    pub(super) zero_copy_counters: ZeroCopyCounters,
    /// The number of closed connections with pending zero-copy sends.
    pub(super) lingering: Cell<usize>,
    /// `max.connections`, which can change while clients are connected.
    connections_max: Cell<usize>,
    connections: RefCell<AHashMap<u64, Rc<Connection>>>,
    broker_connections: Arc<AtomicUsize>,
    /// The per-address connection limits, if any are configured. Set before the first connection.
    pub per_ip: std::cell::OnceCell<Arc<PerIpLimits>>,
    next_id: Cell<u64>,
    started: Instant,
    /// The current TLS configuration of each listener, which new connections use.
    tls: RefCell<Vec<Option<ListenerTls>>>,
    drain_waiters: RefCell<Vec<Waker>>,
    stopping: Cell<bool>,
    force_closing: Cell<bool>,
}

/// One shard's socket counters.
#[derive(Debug, Default)]
pub(super) struct NetCounters {
    pub accepted: Counter,
    pub closed: Counter,
    pub rejected: Counter,
    pub moved_away: Counter,
    pub moved_here: Counter,
    pub closed_invalid_frame: Counter,
    pub closed_idle: Counter,
    pub closed_stalled: Counter,
    pub received_bytes: Counter,
    pub sent_bytes: Counter,
    pub receives: Counter,
    pub copied_bytes: Counter,
    pub sends: Counter,
}

impl Net {
    /// `broker_connections` counts the open connections of all shards.
    pub fn new(
        shard: ShardId,
        limits: ConnectionLimits,
        budget: Budget,
        progress_signal: Arc<ProgressSignal>,
        broker_connections: Arc<AtomicUsize>,
        services: Services,
    ) -> Rc<Net> {
        Rc::new(Net {
            shard,
            connections_max: Cell::new(limits.connections_max),
            limits,
            services,
            budget,
            progress_signal,
            receive_buffers: SharedBuffers::new(RECEIVE_BUFFER_BYTES),
            encrypt_buffers: SharedBuffers::new(max_encrypted_bytes(UNCONTENDED_ENCRYPT_CHUNK_BYTES)),
            counters: NetCounters::default(),
            zero_copy_counters: ZeroCopyCounters::default(),
            lingering: Cell::new(0),
            connections: RefCell::default(),
            broker_connections,
            per_ip: Default::default(),
            next_id: Cell::new(0),
            started: Instant::now(),
            tls: RefCell::default(),
            drain_waiters: RefCell::default(),
            stopping: Cell::new(false),
            force_closing: Cell::new(false),
        })
    }

    /// Sets the TLS configuration for the listener's new connections.
    pub fn set_tls(&self, listener: ListenerId, tls: ListenerTls) {
        let (mut all, index) = (self.tls.borrow_mut(), usize::from(listener.0));
        if all.len() <= index {
            all.resize(index + 1, None);
        }
        all[index] = Some(tls);
    }

    /// The TLS settings of a listener, if it uses TLS.
    pub fn tls(&self, listener: ListenerId) -> Option<Arc<ServerConfig>> {
        let all = self.tls.borrow();
        Some(Arc::clone(&all.get(usize::from(listener.0))?.as_ref()?.config))
    }

    /// The earliest expiry of the listeners' certificates, in seconds since the epoch.
    pub fn certificate_expiry_s(&self) -> Option<i64> {
        self.tls.borrow().iter().flatten().map(|tls| tls.expires_at_s).min()
    }

    /// Updates `max.connections`. Existing connections stay open.
    pub fn set_connections_max(&self, connections_max: usize) {
        self.connections_max.set(connections_max);
    }

    /// Milliseconds since this table was created.
    pub(super) fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    pub(super) fn next_connection_id(&self) -> u64 {
        self.next_id.replace(self.next_id.get() + 1)
    }

    /// Registers a new connection, unless a limit is reached or the broker is stopping.
    pub(super) fn admit(&self, connection: &Rc<Connection>) -> Result<(), RejectReason> {
        if self.stopping.get() {
            return Err(RejectReason::Stopping);
        }
        if self.per_ip.get().is_some_and(|limits| !limits.admit(connection.peer.ip())) {
            return Err(RejectReason::MaxConnectionsPerIp);
        }
        if self.broker_connections.fetch_add(1, Ordering::Relaxed) >= self.connections_max.get() {
            self.release(connection);
            return Err(RejectReason::MaxConnections);
        }
        self.counters.accepted.increment();
        self.connections.borrow_mut().insert(connection.id, connection.clone());
        Ok(())
    }

    /// Counts a rejected connection, and logs it unless the broker is stopping. The log line omits the port,
    /// so that the logger can collapse repeats.
    pub(super) fn record_rejection(&self, peer: SocketAddr, reason: RejectReason) {
        self.counters.rejected.increment();
        if reason == RejectReason::Stopping {
            return;
        }
        let reason = match reason {
            RejectReason::MaxConnections => "max.connections reached",
            RejectReason::MaxConnectionsPerIp => "max.connections.per.ip reached",
            _ => "the remaining file descriptors are reserved for data files; raise LimitNOFILE",
        };
        broker_log::warn!(host = %peer.ip(), why = reason, "rejecting new connections");
    }

    /// Registers a connection moved from another shard, which already counts toward the limits. Returns
    /// `false` if the broker is stopping and the connection must be closed.
    pub(super) fn admit_moved(&self, connection: &Rc<Connection>) -> bool {
        if self.stopping.get() {
            self.release(connection);
            return false;
        }
        self.counters.moved_here.increment();
        self.connections.borrow_mut().insert(connection.id, connection.clone());
        true
    }

    /// Transfers the connection to the shard `target`.
    pub(super) fn hand_over(&self, connection: &Connection, target: ShardId, moved: MovedConnection) {
        broker_log::debug!(peer = %connection.peer, from = %self.shard, to = %target, "moving connection to another shard");
        self.counters.moved_away.increment();
        self.remove(connection);
        (self.services.hand_over)(target, moved);
    }

    pub(super) fn unregister(&self, connection: &Connection) {
        self.counters.closed.increment();
        self.release(connection);
        self.remove(connection);
    }

    fn release(&self, connection: &Connection) {
        self.broker_connections.fetch_sub(1, Ordering::Relaxed);
        if let Some(limits) = self.per_ip.get() {
            limits.release(connection.peer.ip());
        }
    }

    fn remove(&self, connection: &Connection) {
        self.connections.borrow_mut().remove(&connection.id);
        self.notify_if_drained();
    }

    pub(super) fn notify_if_drained(&self) {
        if self.is_drained() {
            self.drain_waiters.take().into_iter().for_each(Waker::wake);
        }
    }

    fn is_drained(&self) -> bool {
        self.connections.borrow().is_empty() && self.lingering.get() == 0
    }

    /// Whether the shutdown timeout has expired.
    pub(super) fn is_force_closing(&self) -> bool {
        self.force_closing.get()
    }

    /// The number of open connections on this shard.
    pub fn connection_count(&self) -> usize {
        self.connections.borrow().len()
    }

    /// The open connections of this shard.
    pub fn connections(&self) -> Vec<Rc<Connection>> {
        self.connections.borrow().values().cloned().collect()
    }

    /// The ids of the open connections, for a scan that yields and must not keep closed ones alive.
    pub fn connection_ids(&self) -> Vec<u64> {
        self.connections.borrow().keys().copied().collect()
    }

    /// A connection, unless it has closed or moved away.
    pub fn connection(&self, id: u64) -> Option<Rc<Connection>> {
        self.connections.borrow().get(&id).cloned()
    }

    /// Periodically closes idle and stalled connections. Spawn it once.
    pub async fn sweep(self: Rc<Self>) {
        loop {
            broker_runtime::sleep(SWEEP_INTERVAL).await;
            self.sweep_once(self.now_ms());
        }
    }

    pub(super) fn sweep_once(&self, now_ms: u64) {
        let (idle_ms, stall_ms) =
            (self.limits.idle_timeout.as_millis() as u64, self.limits.stall_timeout.as_millis() as u64);
        for connection in self.connections.borrow().values() {
            let inactive_ms = now_ms.saturating_sub(connection.last_progress_ms.get());
            // A share consumer may be idle for as long as its records are locked.
            let lock_ms = if connection.has_share_session() {
                self.limits.share_lock_max.as_millis() as u64
            } else {
                0
            };
            if connection.is_waiting_for_client.get() && inactive_ms > stall_ms {
                connection.request_close(CloseReason::Stalled);
            } else if connection.in_flight.get() == 0 && inactive_ms > idle_ms.saturating_add(lock_ms) {
                connection.request_close(CloseReason::Idle);
            }
        }
    }

    /// Stops reading, completes the requests in flight, and closes all connections. Connections that take
    /// longer than `limit` are force-closed.
    pub async fn drain(&self, limit: Duration) {
        self.stopping.set(true);
        let close_all = |reason: fn() -> CloseReason| {
            self.connections.borrow().values().for_each(|connection| connection.request_close(reason()));
        };
        close_all(|| CloseReason::Stopping);
        if broker_runtime::timeout(limit, self.wait_until_drained()).await.is_none() {
            broker_log::warn!(
                connections = self.connection_count(),
                "shutdown timeout expired; abandoning requests in progress"
            );
            self.force_closing.set(true);
            close_all(|| CloseReason::ShutdownTimeout);
            // Buffers that the kernel still holds after this are leaked.
            broker_runtime::timeout(FORCE_CLOSE_TIMEOUT, self.wait_until_drained()).await;
        }
    }

    async fn wait_until_drained(&self) {
        std::future::poll_fn(|cx| {
            if self.is_drained() {
                return std::task::Poll::Ready(());
            }
            self.drain_waiters.borrow_mut().push(cx.waker().clone());
            std::task::Poll::Pending
        })
        .await;
    }

    /// Adds this shard's socket counters.
    pub fn collect(&self, shard: &str, samples: &mut Samples) {
        let labels = [("shard", shard)];
        samples.gauge(
            "kafka_server_socket_server_metrics_connection_count",
            "Open client connections.",
            &labels,
            self.connection_count() as f64,
        );
        if let Some(expiry_s) = self.certificate_expiry_s() {
            let now_s = broker_runtime::clock::wall_clock_ms().0 / 1000;
            samples.gauge(
                "broker_certificate_expiry_seconds",
                "Seconds until the first listener certificate expires.",
                &labels,
                (expiry_s - now_s) as f64,
            );
        }
        let counters = [
            ("connection_creation", "Connections accepted.", &self.counters.accepted),
            ("connection_close", "Connections closed.", &self.counters.closed),
            (
                "connection_refused",
                "Connections rejected because of max.connections, max.connections.per.ip, the open file limit or shutdown.",
                &self.counters.rejected,
            ),
            (
                "connection_garbage",
                "Connections closed because of invalid input.",
                &self.counters.closed_invalid_frame,
            ),
            ("expired_connections_killed", "Connections closed for being idle.", &self.counters.closed_idle),
            (
                "connection_stalled",
                "Connections closed because a request or response stalled.",
                &self.counters.closed_stalled,
            ),
            ("incoming_byte", "Bytes received.", &self.counters.received_bytes),
            ("outgoing_byte", "Bytes sent.", &self.counters.sent_bytes),
            (
                "connection_moved_away",
                "Connections moved to the shard that most of their requests needed.",
                &self.counters.moved_away,
            ),
            ("connection_moved_here", "Connections moved here from other shards.", &self.counters.moved_here),
            ("zero_copy_send_calls", "Zero-copy send calls.", &self.zero_copy_counters.sends),
            ("zero_copy_byte", "Bytes sent with zero-copy.", &self.zero_copy_counters.sent_bytes),
            (
                "zero_copy_completed",
                "Zero-copy sends completed by the kernel.",
                &self.zero_copy_counters.completed,
            ),
            (
                "zero_copy_copied",
                "Zero-copy sends for which the kernel copied the data anyway.",
                &self.zero_copy_counters.copied,
            ),
            (
                "zero_copy_switched_off",
                "Connections that stopped using zero-copy because the kernel copied the data.",
                &self.zero_copy_counters.disabled,
            ),
            ("receive_calls", "Receive system calls.", &self.counters.receives),
            ("copied_byte", "Request bytes copied after they were received.", &self.counters.copied_bytes),
            ("send_calls", "Send system calls.", &self.counters.sends),
        ];
        for (name, help, counter) in counters {
            samples.counter(
                &format!("kafka_server_socket_server_metrics_{name}_total"),
                help,
                &labels,
                counter.get(),
            );
        }
    }
}

/// Returns a `record_request` callback that updates `metrics`.
pub fn request_recorder(metrics: Rc<impl AsRef<RequestMetrics> + 'static>) -> Box<dyn Fn(i16, Duration)> {
    Box::new(move |key, elapsed| (*metrics).as_ref().record(key, elapsed))
}
