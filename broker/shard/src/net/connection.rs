//! The task of one client connection. Requests start in order of arrival, and responses are sent in the same
//! order.
//!
//! Each request is polled once on arrival, so ordered work such as an append must happen in its first poll.
//! It is then queued, and only the front of the queue is polled again. Ready responses are sent together. The
//! socket is not read while too many requests are in flight, too many response bytes are unsent, or the
//! memory budget is exhausted. Requests are dropped when their client disconnects, so work that must complete
//! needs its own task.
//!
//! - `requests`: receives and dispatches requests;
//! - `responses`: sends responses;
//! - `close_reason`: the reasons for closing a connection.

mod close_reason;
mod requests;
mod responses;

pub use close_reason::CloseReason;

use std::cell::{Cell, OnceCell, Ref, RefCell};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};

use broker_runtime::budget::{Charge, Permit};
use broker_runtime::placement::ShardId;
use broker_runtime::{InFlight, TcpStream, Timer, descriptors};
use broker_transport::net::listener::ListenerId;
use broker_transport::net::send::SendQueue;
use broker_transport::net::socket;
use broker_transport::net::tls::{Tls, server_session};
use broker_transport::net::zero_copy::ZeroCopySends;
use bytes::Bytes;
use coord::security::AuthorizationCache;
use futures::FutureExt;
use futures::future::{BoxFuture, LocalBoxFuture};
use protocol::ApiKey;
use protocol::wire::Few;
use tokio::sync::Mutex;
use uuid::Uuid;

use super::activity::{Activity, TopicUse};
use super::affinity::{Affinity, AffinityDecision};
use super::frames::FrameReader;
use super::linger::linger;
use super::migration::MovedConnection;
use super::table::Net;
use crate::security::AuthState;

const LOGGER: &str = "broker::net::connection";

/// The memory charged per request in flight, for its handler's future and the response being built.
pub(super) const REQUEST_OVERHEAD_BYTES: usize = 2048;
/// The number of receive and send rounds before the task yields.
const ROUNDS_MAX: usize = 16;
/// The number of bytes transferred before the task yields, if the shard has other work in flight. A socket
/// may accept megabytes, and copying this much takes 0.1 ms. Without other work the limit does not apply,
/// because yielding would make cache reads a quarter slower.
const YIELD_BYTES: usize = 256 * 1024;

/// The result of handling a request.
#[derive(Debug)]
pub enum DispatchOutcome {
    /// A length-prefixed response, to be sent in request order.
    Respond(Few<Bytes>),
    /// Like [`DispatchOutcome::Respond`], but closes the connection afterwards. The string is logged.
    RespondAndClose(Few<Bytes>, String),
    /// No response is sent (produce with acks=0).
    NoResponse,
    /// Closes the connection once earlier responses are sent. The string is logged.
    Close(String),
}

/// The software name and version that a client reports in ApiVersions (KIP-511).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientSoftware {
    /// Such as `apache-kafka-java`.
    pub name: String,
    /// Such as `4.1.0`.
    pub version: String,
}

impl ClientSoftware {
    /// Whether it is librdkafka or one of its bindings.
    pub fn is_librdkafka(&self) -> bool {
        self.name.contains("rdkafka") || self.name.starts_with("confluent-kafka")
    }
}

/// The connection state that is visible to request handlers.
#[derive(Debug)]
pub struct Connection {
    /// Unique on this shard.
    pub id: u64,
    /// The client's address.
    pub peer: SocketAddr,
    /// The address that the client connected to.
    pub local: SocketAddr,
    /// The listener that accepted the connection.
    pub listener: ListenerId,
    /// The client's authentication state.
    pub auth_state: RefCell<AuthState>,
    /// Operations that have already been authorized on this connection.
    pub authorization_cache: RefCell<AuthorizationCache>,
    /// Set by ApiVersions.
    pub software: OnceCell<ClientSoftware>,
    /// The id of the fetch session last returned to the client, or 0.
    pub fetch_session: Cell<i32>,
    /// Hashes of the groups and topics for which only the first request of a type is audited.
    pub audited_resources: RefCell<Vec<u64>>,
    /// The sender behind `closed`. It moves between shards with the connection, and is dropped when the
    /// connection closes.
    alive: OnceCell<tokio::sync::watch::Sender<()>>,
    conversion_lock: OnceCell<Arc<Mutex<()>>>,
    activity: RefCell<Activity>,
    pub(super) affinity: RefCell<Affinity>,
    pub(super) last_progress_ms: Cell<u64>,
    pub(super) is_waiting_for_client: Cell<bool>,
    pub(super) in_flight: Cell<usize>,
    /// The connection is throttled, and not read, until this long after `started_at`.
    paused_until_ms: Cell<u64>,
    /// The time spent polling this connection. `None` until `take_busy_time` enables the measurement.
    busy_time: Cell<Option<Duration>>,
    /// Whether the client has authenticated. Until then, it may send only small requests, one at a time.
    /// Always true on listeners without SASL.
    is_authenticated: Cell<bool>,
    started_at: Instant,
    close_request: RefCell<Option<CloseReason>>,
    /// The waker of the connection's task.
    waker: Waker,
}

impl Connection {
    /// Whether the client is local: its IP address is either the server address of the connection, or this
    /// host's source address for reaching that server address.
    pub fn is_from_this_host(&self) -> bool {
        let peer = self.peer.ip().to_canonical();
        peer == self.local.ip().to_canonical()
            || socket::source_address_for(self.local).is_ok_and(|source| source.to_canonical() == peer)
    }

    /// Creates the state of a new or moved connection, which the calling task will serve.
    async fn new(net: &Net, local: SocketAddr, peer: SocketAddr, listener: ListenerId) -> Rc<Connection> {
        let waker = std::future::poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
        let connection = Connection {
            id: net.next_connection_id(),
            peer,
            local,
            listener,
            auth_state: RefCell::default(),
            authorization_cache: RefCell::default(),
            software: OnceCell::new(),
            fetch_session: Cell::new(0),
            audited_resources: RefCell::default(),
            alive: OnceCell::new(),
            conversion_lock: OnceCell::new(),
            activity: RefCell::new(Activity::new(Instant::now())),
            affinity: RefCell::default(),
            last_progress_ms: Cell::new(net.now_ms()),
            is_waiting_for_client: Cell::new(false),
            in_flight: Cell::new(0),
            paused_until_ms: Cell::new(0),
            busy_time: Cell::new(None),
            is_authenticated: Cell::new(!net.limits.requires_sasl(listener)),
            started_at: Instant::now(),
            close_request: RefCell::new(None),
            waker,
        };
        Rc::new(connection)
    }

    /// Completes when the connection has closed. Each share session opened on it awaits this.
    pub fn closed(&self) -> impl Future<Output = ()> + use<> {
        let mut alive = self.alive.get_or_init(Default::default).subscribe();
        async move { while alive.changed().await.is_ok() {} }
    }

    /// Whether closing the connection would end a share session.
    pub(super) fn has_share_session(&self) -> bool {
        self.alive.get().is_some_and(|alive| alive.receiver_count() > 0)
    }

    /// A FIFO lock that a request holds during up-conversion, which keeps appends in request order.
    pub fn conversion_lock(&self) -> &Arc<Mutex<()>> {
        self.conversion_lock.get_or_init(Arc::default)
    }

    /// Records that a request needs `shard`, out of `shards`. A connection that mostly needs another shard
    /// moves there.
    pub fn record_affinity(&self, shard: ShardId, shards: usize) {
        if shards > 1 {
            self.affinity.borrow_mut().record(shard, shards);
        }
    }

    /// Records the client id of a request.
    pub fn record_client_id(&self, client_id: &str) {
        self.activity.borrow_mut().record_client_id(client_id);
    }

    /// Records that a request uses a topic, which must exist and be authorized.
    pub fn record_topic(&self, id: Uuid, usage: TopicUse) {
        self.activity.borrow_mut().record_topic(id, usage);
    }

    /// What the connection has done since it was accepted, on any shard.
    pub fn activity(&self) -> Ref<'_, Activity> {
        self.activity.borrow()
    }

    /// Lifts the limits on request size and pipelining that apply before authentication.
    pub fn set_authenticated(&self) {
        self.is_authenticated.set(true);
    }

    /// Stops reading from the client for `ms`. Requests in flight still get their responses.
    pub fn pause(self: &Rc<Self>, ms: i64) {
        let Ok(ms @ 1..) = u64::try_from(ms) else { return };
        let now_ms = self.now_ms();
        let until_ms = now_ms.saturating_add(ms);
        if until_ms <= self.paused_until_ms.get() {
            return;
        }
        let added_ms = until_ms - self.paused_until_ms.replace(until_ms).max(now_ms);
        let mut activity = self.activity.borrow_mut();
        activity.throttled_ms = activity.throttled_ms.saturating_add(added_ms);
        // The timer must not keep the connection alive.
        let connection = Rc::downgrade(self);
        broker_runtime::spawn(async move {
            broker_runtime::sleep(Duration::from_millis(ms)).await;
            if let Some(connection) = connection.upgrade() {
                connection.waker.wake_by_ref();
            }
        });
    }

    /// Returns and resets the time that this connection has kept the shard busy. The first call starts the
    /// measurement.
    pub fn take_busy_time(&self) -> Duration {
        self.busy_time.replace(Some(Duration::ZERO)).unwrap_or_default()
    }

    /// Whether a quota has suspended reading.
    pub fn is_paused(&self) -> bool {
        self.paused_until_ms.get() > 0 && self.now_ms() < self.paused_until_ms.get()
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.started_at.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Signals the connection's task to close.
    pub(super) fn request_close(&self, reason: CloseReason) {
        self.close_request.replace(Some(reason));
        self.waker.wake_by_ref();
    }
}

/// One request in progress.
struct Request {
    state: RequestState,
    received_at: Instant,
    api_key: i16,
    _in_flight: InFlight,
}

enum RequestState {
    Running(LocalBoxFuture<'static, DispatchOutcome>),
    Done(DispatchOutcome),
}

/// The state of a connection's task.
struct Driver {
    net: Rc<Net>,
    connection: Rc<Connection>,
    stream: TcpStream,
    reader: FrameReader,
    pending_permit: Option<BoxFuture<'static, Permit>>,
    /// Whether reading was suspended in the middle of a request at the last poll.
    was_suspended: bool,
    requests: VecDeque<Request>,
    requests_charge: Charge,
    /// The size of the completed responses in `requests`.
    completed_bytes: usize,
    /// Data ready for the socket, which is ciphertext with TLS.
    outgoing: SendQueue,
    zero_copy: ZeroCopySends,
    tls: Option<Box<Tls>>,
    /// Responses that are not encrypted yet.
    plaintext: SendQueue,
    /// Covers the buffered part of an incomplete TLS record.
    tls_charge: Charge,
    /// Covers unsent data and pending zero-copy sends.
    outgoing_charge: Charge,
    last_frame_was_large: bool,
    /// A zero-duration timer that lets the shard poll io_uring when this connection is continuously ready.
    yield_timer: Option<Timer>,
    /// Bytes received and sent since the last yield.
    bytes_since_yield: usize,
    /// The shard to move to once nothing is in flight.
    moving_to: Option<ShardId>,
    /// Once set, no more requests are read, and the connection closes when all responses are sent.
    close_reason: Option<CloseReason>,
}

/// How a connection's task ends.
enum Exit {
    Closed(CloseReason),
    /// The connection is quiescent, and moves to this shard.
    Moved(ShardId),
}

/// Serves a new connection until it closes or moves. The stream must belong to this thread's executor.
pub async fn serve(net: Rc<Net>, stream: TcpStream, peer: SocketAddr, listener: ListenerId) {
    let Ok(local) = socket::local_address(&stream) else { return };
    let connection = Connection::new(&net, local, peer, listener).await;
    if let Err(reason) = net.admit(&connection) {
        return net.record_rejection(peer, reason);
    }
    connection.pause((net.services.connection_throttle_ms)(peer.ip().to_canonical()));
    let zero_copy = ZeroCopySends::new(net.limits.zero_copy, local, peer);
    let tls = net.tls(listener).map(server_session).transpose();
    let mut driver = Driver::new(net, connection, stream, zero_copy);
    match tls {
        Ok(tls) => driver.tls = tls,
        Err(error) => driver.close_reason = Some(CloseReason::Rejected(format!("cannot start TLS: {error}"))),
    }
    drive(driver).await;
}

/// Resumes a connection that has moved from another shard. Call it on the new shard's executor.
pub(super) async fn serve_moved(net: Rc<Net>, moved: MovedConnection) {
    let mut connection = Connection::new(&net, moved.local, moved.peer, moved.listener).await;
    let state = Rc::get_mut(&mut connection).expect("not shared yet");
    state.auth_state = moved.auth_state;
    state.is_authenticated = Cell::new(moved.is_authenticated);
    state.software = moved.software;
    state.fetch_session = Cell::new(moved.fetch_session);
    state.busy_time = Cell::new(moved.busy_time);
    state.alive = moved.alive;
    state.activity = RefCell::new(moved.activity);
    state.affinity = RefCell::new(moved.affinity);
    state.affinity.get_mut().on_moved(net.now_ms());
    if !net.admit_moved(&connection) {
        return;
    }
    let mut driver = Driver::new(net, connection, TcpStream::from_fd(moved.socket), moved.zero_copy);
    driver.reader = moved.reader;
    driver.last_frame_was_large = moved.last_frame_was_large;
    driver.tls = moved.tls;
    driver.update_tls_charge();
    drive(driver).await;
}

async fn drive(driver: Driver) {
    let mut driver = Box::new(driver);
    let net = driver.net.clone();
    loop {
        match std::future::poll_fn(|cx| driver.poll(cx)).await {
            Exit::Closed(reason) => {
                let connection = driver.connection.clone();
                driver.close(&reason);
                net.unregister(&connection);
                log_close(&net, &connection, &reason);
                return;
            }
            Exit::Moved(target) => match socket::duplicate(&driver.stream) {
                Ok(socket) if !descriptors::is_reserved(&socket) => {
                    let connection = driver.connection.clone();
                    let moved = driver.into_moved(socket);
                    net.hand_over(&connection, target, moved);
                    return;
                }
                // Out of descriptors, so the connection stays on this shard.
                _ => driver.moving_to = None,
            },
        }
    }
}

fn log_close(net: &Net, connection: &Connection, reason: &CloseReason) {
    let peer = connection.peer;
    match reason {
        CloseReason::InvalidFrame(_) => net.counters.closed_invalid_frame.increment(),
        CloseReason::Idle => net.counters.closed_idle.increment(),
        CloseReason::Stalled => net.counters.closed_stalled.increment(),
        _ => {}
    }
    match reason {
        CloseReason::InvalidFrame(_) | CloseReason::Rejected(_) | CloseReason::Stalled => {
            broker_log::warn!(%peer, %reason, "connection closed");
        }
        _ => broker_log::debug!(%peer, %reason, "connection closed"),
    }
}

impl Driver {
    fn new(net: Rc<Net>, connection: Rc<Connection>, stream: TcpStream, zero_copy: ZeroCopySends) -> Self {
        Driver {
            requests_charge: net.budget.charge(),
            outgoing_charge: net.budget.charge(),
            tls_charge: net.budget.charge(),
            net,
            connection,
            stream,
            reader: FrameReader::default(),
            pending_permit: None,
            was_suspended: false,
            requests: VecDeque::new(),
            completed_bytes: 0,
            outgoing: SendQueue::default(),
            zero_copy,
            tls: None,
            plaintext: SendQueue::default(),
            last_frame_was_large: false,
            yield_timer: None,
            bytes_since_yield: 0,
            moving_to: None,
            close_reason: None,
        }
    }

    /// Closes the socket once its zero-copy sends have completed.
    fn close(self, reason: &CloseReason) {
        if self.zero_copy.is_idle() {
            return;
        }
        let should_abort = matches!(
            reason,
            CloseReason::Stalled | CloseReason::ShutdownTimeout | CloseReason::SocketError(_)
        );
        linger(self.net, self.stream, self.zero_copy, self.outgoing_charge, should_abort);
    }

    /// Extracts the state that moves to another shard. `socket` is a duplicate of the stream's descriptor.
    fn into_moved(self, socket: OwnedFd) -> MovedConnection {
        assert!(self.requests.is_empty() && self.unsent_bytes() == 0 && self.zero_copy.is_idle());
        let connection = &self.connection;
        MovedConnection {
            socket,
            local: connection.local,
            peer: connection.peer,
            listener: connection.listener,
            auth_state: RefCell::new(connection.auth_state.take()),
            is_authenticated: connection.is_authenticated.get(),
            software: connection.software.clone(),
            fetch_session: connection.fetch_session.get(),
            busy_time: connection.busy_time.get(),
            alive: connection.alive.clone(),
            activity: connection.activity().clone(),
            affinity: connection.affinity.take(),
            reader: self.reader,
            last_frame_was_large: self.last_frame_was_large,
            zero_copy: self.zero_copy,
            tls: self.tls,
        }
    }

    /// Response bytes not yet written to the socket.
    fn unsent_bytes(&self) -> usize {
        self.outgoing.bytes() + self.plaintext.bytes()
    }

    /// Charges the bytes that the TLS session buffers.
    fn update_tls_charge(&mut self) {
        if let Some(tls) = &self.tls {
            self.tls_charge.set(tls.buffered_bytes());
        }
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Exit> {
        let Some(busy_time) = self.connection.busy_time.get() else { return self.poll_io(cx) };
        let started_at = Instant::now();
        let outcome = self.poll_io(cx);
        // A handler may have reset the counter during the poll.
        let busy_time = self.connection.busy_time.get().map_or(busy_time, |current| current.min(busy_time));
        self.connection.busy_time.set(Some(busy_time + started_at.elapsed()));
        outcome
    }

    fn poll_io(&mut self, cx: &mut Context<'_>) -> Poll<Exit> {
        self.net.progress_signal.record_progress();
        self.take_close_request();
        self.reap_zero_copy();
        if let Some(yield_timer) = &mut self.yield_timer {
            ready!(yield_timer.poll_unpin(cx));
            self.yield_timer = None;
        }
        for _ in 0..ROUNDS_MAX {
            let sent = match self.poll_responses(cx) {
                Ok(sent) => sent,
                Err(reason) => return Poll::Ready(Exit::Closed(reason)),
            };
            if self.requests.is_empty()
                && self.unsent_bytes() == 0
                && let Some(reason) = self.close_reason.take()
            {
                if let Some(close_notify) = self.tls.as_mut().and_then(|tls| tls.close_notify()) {
                    self.outgoing.push([Bytes::from(close_notify)]);
                    self.close_reason = Some(reason);
                    continue;
                }
                return Poll::Ready(Exit::Closed(reason));
            }
            if self.close_reason == Some(CloseReason::ShutdownTimeout) {
                return Poll::Ready(Exit::Closed(CloseReason::ShutdownTimeout));
            }
            if let Some(target) = self.move_target() {
                return Poll::Ready(Exit::Moved(target));
            }
            let received = match self.poll_requests(cx) {
                Ok(received) => received,
                Err(
                    reason @ (CloseReason::InvalidFrame(_)
                    | CloseReason::Rejected(_)
                    | CloseReason::CertificateRejected(_)),
                ) => {
                    // Earlier requests still get their responses.
                    self.close_reason = Some(reason);
                    true
                }
                Err(reason) => return Poll::Ready(Exit::Closed(reason)),
            };
            if (sent || received) && self.should_yield() {
                break;
            }
            if !received {
                self.update_stall_state();
                return Poll::Pending;
            }
        }
        self.bytes_since_yield = 0;
        if self.yield_timer.insert(Timer::after(Duration::ZERO)).poll_unpin(cx).is_ready() {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }

    /// Records whether progress depends on the client, for stall detection.
    fn update_stall_state(&mut self) {
        let is_mid_request = self.reader.is_inside_frame()
            || self.tls.as_ref().is_some_and(|tls| tls.is_handshaking() || tls.buffered_bytes() > 0);
        let is_suspended = is_mid_request && (self.pending_permit.is_some() || self.is_read_suspended());
        if std::mem::replace(&mut self.was_suspended, is_suspended) && !is_suspended {
            // The stall timeout restarts when reading resumes.
            self.connection.last_progress_ms.set(self.net.now_ms());
        }
        let has_unsent = self.unsent_bytes() > 0 || !self.zero_copy.is_idle();
        self.connection.is_waiting_for_client.set(has_unsent || (is_mid_request && !is_suspended));
    }

    /// Whether the shard has other work in flight, such as other connections' requests or disk operations.
    fn has_other_work(&self) -> bool {
        self.net.progress_signal.in_flight() > self.requests.len() as u64
    }

    fn should_yield(&self) -> bool {
        self.bytes_since_yield >= YIELD_BYTES && self.has_other_work()
    }

    /// Releases the buffers of completed zero-copy sends.
    fn reap_zero_copy(&mut self) {
        if !self.zero_copy.is_idle() && self.zero_copy.reap(&self.stream, &self.net.zero_copy_counters) {
            self.on_sent();
        }
    }

    fn on_sent(&mut self) {
        self.outgoing_charge.shrink_to(self.unsent_bytes() + self.zero_copy.pending_bytes());
        self.connection.last_progress_ms.set(self.net.now_ms());
    }

    /// Returns the shard to move to, if a move is pending and the connection is quiescent.
    fn move_target(&mut self) -> Option<ShardId> {
        let decision = self.connection.affinity.borrow_mut().evaluate(self.net.shard, || self.net.now_ms());
        match decision {
            AffinityDecision::Undecided => {}
            AffinityDecision::Stay => self.moving_to = None,
            AffinityDecision::Move(shard) => {
                self.moving_to = Some(shard).filter(|_| self.net.limits.moves_enabled)
            }
        }
        let is_quiescent = self.requests.is_empty()
            && self.unsent_bytes() == 0
            && !self.tls.as_ref().is_some_and(|tls| tls.is_handshaking())
            && self.zero_copy.is_idle()
            && self.pending_permit.is_none()
            && self.close_reason.is_none();
        // A pause and its timer belong to this shard, so the move waits for its end.
        self.moving_to.filter(|_| is_quiescent && !self.connection.is_paused())
    }

    /// Whether reading is suspended so that a pipelining client becomes quiescent for a move. Applies only
    /// while all requests in flight are Produce requests, because others may wait for a long time.
    fn is_draining_for_move(&self) -> bool {
        self.moving_to.is_some()
            && !self.requests.is_empty()
            && self.requests.iter().all(|request| request.api_key == ApiKey::Produce as i16)
    }

    fn take_close_request(&mut self) {
        let requested = self.connection.close_request.take();
        match requested {
            Some(CloseReason::Stopping) => {
                self.close_reason = self.close_reason.take().or(Some(CloseReason::Stopping))
            }
            Some(reason) => {
                // Discard all pending requests and responses.
                self.requests.clear();
                self.update_in_flight();
                self.outgoing = SendQueue::default();
                self.plaintext = SendQueue::default();
                self.close_reason = Some(reason);
            }
            None => {}
        }
    }

    /// Updates the count and the memory charge of the requests in flight.
    fn update_in_flight(&mut self) {
        let requests = self.requests.len();
        self.connection.in_flight.set(requests);
        self.requests_charge.set(requests * REQUEST_OVERHEAD_BYTES);
    }

    /// Whether reading is suspended. The task is woken when any of these conditions ends.
    fn is_read_suspended(&self) -> bool {
        let limits = &self.net.limits;
        self.close_reason.is_some()
            || self.connection.is_paused()
            || self.is_draining_for_move()
            || self.requests.len()
                >= if self.connection.is_authenticated.get() { limits.in_flight_max } else { 1 }
            || self.unsent_bytes() + self.completed_bytes > limits.queued_response_bytes
            || (self.net.services.is_congested)(&mut Context::from_waker(&self.connection.waker))
    }
}

impl DispatchOutcome {
    fn bytes(&self) -> usize {
        match self {
            DispatchOutcome::Respond(segments) | DispatchOutcome::RespondAndClose(segments, _) => {
                segments.iter().map(Bytes::len).sum()
            }
            _ => 0,
        }
    }
}
