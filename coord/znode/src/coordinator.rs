//! The coordinator of the single partition of `__znodes`: its tree, replay, timers and connections.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::rc::Rc;

use coord_base::coordinator::{Coordinator, Now, handle_due_timers};
use coord_base::names::ZNODES_TOPIC;
use coord_base::timers::Timers;
use protocol::ErrorCode as KafkaError;
use protocol::zookeeper::{Acl, ErrorCode, Event, EventKind, Reply, ReplyHeader, Writer, permission, xid};
use storage::clock::MonotonicMs;
use storage::planted::PlantedBug;

use super::access::{AclCache, Identities};
use super::audit::{Requester, ZnodeChange};
use super::kafka::{AdminRequest, View, staged_config_bytes};
use super::limits::Reserve;
use super::node::{AclList, Lifetime, NodeState};
use super::outbox::{Delivery, Outbox};
use super::path;
use super::quota::Quotas;
use super::record::{SECRET_BYTES, ZnodeRecord};
use super::restore::RestoredNodes;
use super::settings::ZnodeSettings;
use super::tree::Tree;
use super::watches::{ConnectionId, WatchKinds, Watches};
use super::words::{Packets, Server};

/// The records to append after a request or timer. Responses and events go through the [`Outbox`].
pub type Output = coord_base::coordinator::Output<ZnodeRecord, Infallible, Infallible>;

/// The interval between scans for expired container and TTL nodes.
pub(super) const SWEEP_INTERVAL_MS: i64 = 60_000;
/// The timeout value that marks a closed session whose ephemeral nodes are too many to remove in one
/// transaction.
pub(super) const CLOSING_TIMEOUT_MS: i32 = 0;
/// A timer that fires later than this indicates a process stall, during which pings could not be received.
const STALL_THRESHOLD_MS: i64 = 1_000;
/// The backoff before the removal of a session is retried after a rejected append.
const APPEND_BACKOFF_MS: i64 = 500;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// The expiry of a session.
    Session(i64),
    /// The scan for expired container and TTL nodes.
    Sweep,
}

#[derive(Debug)]
pub(super) struct Session {
    pub(super) timeout_ms: i32,
    pub(super) connection: Option<ConnectionId>,
    /// The paths of the session's ephemeral nodes.
    pub(super) ephemeral: BTreeSet<Rc<str>>,
    /// Configs written for topics that the session has yet to create.
    pub(super) staged_configs: BTreeMap<String, BTreeMap<String, String>>,
}

/// A client connection, with or without a session.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) address: SocketAddr,
    pub(super) server: Server,
    pub(super) identities: Identities,
    /// The memory of the identities that the client has added.
    pub(super) identity_bytes: usize,
    pub(super) restored: RestoredNodes,
    /// The session id, set by the connect request.
    pub(super) session: Option<i64>,
    /// The highest zxid that the client reported when connecting, or that a response to it has depended on.
    pub(super) seen_zxid: i64,
    /// The xid, opcode and path of the admin request in flight. Later frames wait in `deferred_frames`.
    pub(super) admin_request: Option<(i32, i32, String)>,
    pub(super) deferred_frames: VecDeque<Vec<u8>>,
    pub(super) received: u64,
    pub(super) sent: u64,
    pub(super) connected_at_ms: i64,
}

/// Statistics of the tree, for metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TreeStats {
    pub nodes: usize,
    /// The estimated memory of the nodes.
    pub bytes: usize,
    pub sessions: usize,
    /// The number of ephemeral nodes.
    pub ephemeral: usize,
    pub watches: usize,
    /// Requests received since the tree was loaded.
    pub requests: u64,
}

/// A response that enters the outbox once the records of its decision are appended.
#[derive(Debug)]
pub(super) struct PendingResponse {
    pub(super) connection: ConnectionId,
    /// The zxid that must be committed before the response is sent.
    zxid: i64,
    frame: Vec<u8>,
    is_last: bool,
}

/// The znode tree, with its sessions and connections.
///
/// Persistent state changes only in [`Coordinator::replay`]; see [`coord_base::coordinator`].
#[derive(Debug)]
pub struct ZnodeCoordinator {
    pub(super) settings: Rc<ZnodeSettings>,
    pub(super) tree: Tree,
    pub(super) acls: AclCache,
    /// The memory of the path indexes of ephemeral, container and TTL nodes.
    pub(super) indexed_bytes: usize,
    /// The memory of the staged topic configs of all sessions.
    pub(super) staged_config_bytes: usize,
    /// The memory of the identities of all clients.
    pub(super) identity_bytes: usize,
    pub(super) reserve: Reserve,
    pub(super) quotas: Quotas,
    /// The stored key from which session passwords are derived; `None` before the first session.
    pub(super) secret: Option<[u8; SECRET_BYTES]>,
    /// Replaces `secret` when a session opens while no other exists.
    pub(super) next_secret: [u8; SECRET_BYTES],
    pub(super) sessions: BTreeMap<i64, Session>,
    pub(super) clients: BTreeMap<ConnectionId, Client>,
    pub(super) received: u64,
    /// Packet counters, for four-letter words.
    pub(super) packets: BTreeMap<Server, Packets>,
    pub(super) watches: Watches,
    pub(super) outbox: Outbox,
    pub(super) pending: Vec<PendingResponse>,
    /// A session to attach to its connection once the decision's records are replayed.
    pub(super) session_to_attach: Option<(i64, ConnectionId)>,
    /// Connections that await their connect response, each with the zxid that it depends on. Clients send no
    /// pings until then.
    pub(super) connecting: BTreeMap<ConnectionId, i64>,
    pub(super) timers: Timers<Timer>,
    /// The paths of container and TTL nodes.
    pub(super) expirable: BTreeSet<Rc<str>>,
    /// The cluster's metadata as virtual znodes.
    pub(super) view: View,
    /// Admin requests for the caller to execute.
    pub(super) admin_requests: Vec<(ConnectionId, Requester, AdminRequest)>,
    /// Changes for the caller to audit.
    pub(super) changes: Vec<ZnodeChange>,
    /// The offset that the next record gets.
    next_offset: i64,
    /// Whether commits need acknowledgements from other replicas.
    pub(super) is_replicated: bool,
    /// The zxid of the transaction being replayed.
    replay_zxid: i64,
    /// The zxid of the last ACL change, on which permission checks depend.
    pub(super) acl_zxid: i64,
    pub(super) now: Now,
    is_loaded: bool,
}

impl ZnodeCoordinator {
    /// Creates an empty tree. `secret` must be random. Session passwords are derived from it, unless existing
    /// sessions still use a stored secret.
    pub fn new(settings: Rc<ZnodeSettings>, secret: [u8; SECRET_BYTES]) -> Self {
        let open: AclList = Rc::new(vec![Acl::OPEN]);
        let readable: AclList = Rc::new(vec![Acl { permissions: permission::READ, ..Acl::OPEN }]);
        let mut acls = AclCache::default();
        let mut built_in = |acl: &AclList, data: Option<&[u8]>| NodeState {
            data: data.map(Rc::from),
            acl: acls.intern(acl),
            czxid: 0,
            mzxid: 0,
            ctime: 0,
            mtime: 0,
            version: 0,
            aversion: 0,
            lifetime: Lifetime::Persistent,
        };
        let mut tree = Tree::new(&built_in(&open, Some(b"")));
        for path in [path::ZOOKEEPER, path::QUOTA] {
            tree.put(path, &built_in(&open, Some(b"")));
        }
        tree.put(path::CONFIG, &built_in(&readable, Some(b"")));
        let mut view = View::new(settings.exposes_kafka_metadata, &settings.kafka_chroot);
        view.set_protected(settings.restricts_kafka_metadata);
        ZnodeCoordinator {
            quotas: Quotas::new(settings.enforces_quotas),
            view,
            settings,
            tree,
            acls,
            indexed_bytes: 0,
            staged_config_bytes: 0,
            identity_bytes: 0,
            reserve: Reserve::default(),
            secret: None,
            next_secret: secret,
            sessions: BTreeMap::new(),
            clients: BTreeMap::new(),
            received: 0,
            packets: BTreeMap::new(),
            watches: Watches::default(),
            outbox: Outbox::default(),
            pending: Vec::new(),
            session_to_attach: None,
            connecting: BTreeMap::new(),
            timers: Timers::default(),
            expirable: BTreeSet::new(),
            admin_requests: Vec::new(),
            changes: Vec::new(),
            next_offset: 0,
            is_replicated: false,
            replay_zxid: 0,
            acl_zxid: 0,
            now: Now::default(),
            is_loaded: false,
        }
    }

    /// Sets the log end offset, and whether the partition has other replicas. Call it before each decision.
    pub fn prepare(&mut self, next_offset: i64, is_replicated: bool) {
        self.next_offset = next_offset;
        self.is_replicated = is_replicated;
    }

    /// Sets whether the cluster currently enforces Kafka ACLs. Call it before each decision.
    pub fn set_acls_enforced(&mut self, are_enforced: bool) {
        self.view.set_protected(are_enforced || self.settings.restricts_kafka_metadata);
    }

    /// Begins a transaction. Its zxid is one more than the offset of its first record, so it is never used
    /// twice.
    pub(super) fn begin(&mut self) -> i64 {
        self.replay_zxid = self.next_offset + 1;
        self.replay_zxid
    }

    /// The highest zxid that any client can have seen.
    pub(super) fn last_zxid(&self) -> i64 {
        self.next_offset
    }

    /// Releases the responses and events whose records are below `high_watermark`, and restarts the timeouts
    /// of the sessions whose connect responses are among them.
    pub fn on_committed(&mut self, high_watermark: i64, now: Now) {
        self.advance_clock(now);
        self.outbox.commit(high_watermark, now.monotonic);
        let connected: Vec<_> = self.connecting.extract_if(.., |_, zxid| *zxid <= high_watermark).collect();
        for (connection, _) in connected {
            if let Some(id) = self.clients.get(&connection).and_then(|client| client.session) {
                self.renew(id);
            }
        }
    }

    /// Attaches a newly opened or resumed session to its connection, and moves the pending responses to the
    /// outbox. Call it after each decision, once its records are replayed.
    pub fn flush_responses(&mut self) {
        if let Some((id, connection)) = self.session_to_attach.take()
            && let Some(session) = self.sessions.get_mut(&id)
        {
            session.connection = Some(connection);
        }
        for pending in std::mem::take(&mut self.pending) {
            if let Some(client) = self.clients.get_mut(&pending.connection) {
                client.sent += 1;
                self.packets.entry(client.server).or_default().sent += 1;
                client.seen_zxid = client.seen_zxid.max(pending.zxid);
            }
            let is_early = self.settings.planted.has(PlantedBug::ZnodeResponseBeforeCommit);
            let zxid = if is_early { 0 } else { pending.zxid };
            self.outbox.push_response(pending.connection, zxid, pending.frame, self.now.monotonic);
            if pending.is_last {
                self.close(pending.connection);
            } else {
                self.close_if_backlogged(pending.connection);
            }
        }
    }

    /// Takes the frames that are ready to send.
    pub fn take_deliveries(&mut self) -> BTreeMap<ConnectionId, Delivery> {
        self.outbox.take()
    }

    /// Whether any connection waits for records to be committed.
    pub fn awaits_commit(&self) -> bool {
        self.outbox.is_waiting()
    }

    /// Whether the tree has only its built-in nodes, without data.
    pub fn is_empty(&self) -> bool {
        self.tree.count() == ["/", path::ZOOKEEPER, path::QUOTA, path::CONFIG].len()
            && self.tree.data_bytes() == 0
    }

    /// Takes the queued admin requests. Their results go to [`ZnodeCoordinator::on_admin_response`].
    pub fn take_admin_requests(&mut self) -> Vec<(ConnectionId, Requester, AdminRequest)> {
        std::mem::take(&mut self.admin_requests)
    }

    /// Queues a response, to be sent once `zxid` is committed.
    pub(super) fn respond(
        &mut self,
        connection: ConnectionId,
        xid: i32,
        zxid: i64,
        reply: Result<Reply<'_>, ErrorCode>,
    ) {
        let frame = response_frame(xid, self.zxid_for(connection, zxid), &reply);
        self.respond_with_frame(connection, zxid, frame, false);
    }

    /// The header zxid for a response that depends on `zxid`. It never decreases within a session, because
    /// the client restores its watches from it after reconnecting.
    pub(super) fn zxid_for(&self, connection: ConnectionId, zxid: i64) -> i64 {
        let seen = self.clients.get(&connection).map_or(0, |client| client.seen_zxid);
        zxid.max(seen).max(self.outbox.committed())
    }

    /// Like [`ZnodeCoordinator::respond`], for an encoded frame. If `is_last`, the connection is closed after
    /// it.
    pub(super) fn respond_with_frame(
        &mut self,
        connection: ConnectionId,
        zxid: i64,
        frame: Vec<u8>,
        is_last: bool,
    ) {
        self.pending.push(PendingResponse { connection, zxid, frame, is_last });
    }

    /// Closes a connection after its queued frames; the client will reconnect. Its requests that are still in
    /// flight are ignored.
    pub(super) fn close(&mut self, connection: ConnectionId) {
        self.remove_client(connection);
        self.outbox.push_close(connection, 0);
    }

    /// Sends an event to each watcher that has the READ permission on the node.
    fn fire_watches(&mut self, path: &str, kind: EventKind, zxid: i64, acl: &[Acl<'_>]) {
        let watchers = self.watches.fire(path, kind);
        if watchers.is_empty() {
            return;
        }
        let frame = event_frame(path, kind, zxid);
        for connection in watchers {
            if self
                .clients
                .get(&connection)
                .is_some_and(|client| client.identities.has_permission(acl, permission::READ))
            {
                self.outbox.push_event(connection, zxid, frame.clone());
                self.close_if_backlogged(connection);
            }
        }
    }

    /// Updates the view to new cluster metadata, and fires the watches on virtual nodes that changed.
    pub fn metadata_changed(&mut self, image: &Rc<coord_metadata::MetadataImage>, controller: i32) -> Output {
        if !self.view.is_outdated(image, controller) {
            return Output::default();
        }
        let watched = self
            .watches
            .by_path()
            .map(|(path, _)| path)
            .filter(|path| self.view.is_virtual(path) || self.view.is_shared(path));
        let watched: Vec<String> = watched.map(str::to_owned).collect();
        let (needs_zxid, events) = self.view.update(image, controller, &watched);
        if !needs_zxid {
            return Output::default();
        }
        let zxid = self.begin();
        self.view.set_zxid(zxid);
        for (path, kind) in events {
            self.fire_watches(&path, kind, zxid, self.view.acl());
        }
        Output { records: vec![self.view.offset_record()], ..Output::default() }
    }

    /// Sends one client an event that it missed while disconnected.
    pub(super) fn send_missed_event(&mut self, connection: ConnectionId, path: &str, kind: EventKind) {
        let zxid = self.last_zxid();
        self.outbox.push_event(connection, zxid, event_frame(path, kind, zxid));
    }

    pub(super) fn watch(&mut self, path: &str, connection: ConnectionId, kinds: WatchKinds) {
        if self.view.is_virtual(path) || self.view.is_shared(path) || path == "/" {
            self.view.mark_watched();
        }
        self.watches.add(path, connection, kinds);
    }

    pub fn stats(&self) -> TreeStats {
        TreeStats {
            nodes: self.tree.count(),
            bytes: self.node_bytes(),
            sessions: self.sessions.len(),
            ephemeral: self.sessions.values().map(|session| session.ephemeral.len()).sum(),
            watches: self.watches.count().0,
            requests: self.received,
        }
    }

    fn replay_node(&mut self, path: &Rc<str>, state: Option<&NodeState>) {
        let zxid = self.replay_zxid;
        let state = state.map(|state| NodeState { acl: self.acls.intern(&state.acl), ..state.clone() });
        let previous = match &state {
            Some(state) => self.tree.put(path, state),
            None => self.tree.remove(path),
        };
        if let Some(previous) = &previous {
            self.acls.release(&previous.acl);
        }
        let lifetimes =
            (previous.as_ref().map(|node| node.lifetime), state.as_ref().map(|node| node.lifetime));
        if lifetimes.0 != lifetimes.1 {
            self.remove_from_index(path, lifetimes.0.unwrap_or_default());
            self.add_to_index(path, lifetimes.1.unwrap_or_default());
        }
        if !self.is_loaded {
            return;
        }
        let previous_bytes = previous.as_ref().map(|previous| previous.data_bytes);
        self.quotas.on_node_changed(
            &self.tree,
            path,
            previous_bytes,
            state.as_ref().map(NodeState::data_bytes),
        );
        match (previous, state) {
            (None, None) => {}
            (Some(previous), None) => self.fire_watches(path, EventKind::Deleted, zxid, &previous.acl),
            (None, Some(state)) => self.fire_watches(path, EventKind::Created, zxid, &state.acl),
            (Some(previous), Some(state)) => {
                if state.mzxid != zxid || !Rc::ptr_eq(&previous.acl, &state.acl) {
                    self.acl_zxid = zxid;
                }
                if state.mzxid == zxid {
                    self.fire_watches(path, EventKind::DataChanged, zxid, &state.acl);
                }
            }
        }
    }

    fn add_to_index(&mut self, path: &Rc<str>, lifetime: Lifetime) {
        self.indexed_bytes += index_bytes(path, lifetime);
        match lifetime {
            Lifetime::Ephemeral(id) => {
                if let Some(session) = self.sessions.get_mut(&id) {
                    session.ephemeral.insert(Rc::clone(path));
                }
            }
            Lifetime::Container | Lifetime::TimeToLive(_) => {
                self.expirable.insert(Rc::clone(path));
                if self.is_loaded && self.timers.deadline_ms(&Timer::Sweep).is_none() {
                    self.timers.schedule(Timer::Sweep, self.now.monotonic + SWEEP_INTERVAL_MS);
                }
            }
            Lifetime::Persistent => {}
        }
    }

    fn remove_from_index(&mut self, path: &str, lifetime: Lifetime) {
        self.indexed_bytes -= index_bytes(path, lifetime);
        match lifetime {
            Lifetime::Ephemeral(id) => {
                if let Some(session) = self.sessions.get_mut(&id) {
                    session.ephemeral.remove(path);
                }
            }
            Lifetime::Container | Lifetime::TimeToLive(_) => {
                self.expirable.remove(path);
            }
            Lifetime::Persistent => {}
        }
    }

    /// Rebuilds the state that is derived from the whole tree, after loading.
    fn rebuild_indexes(&mut self) {
        self.tree.prune_orphans();
        let mut limits = Vec::new();
        let mut ephemeral = Vec::new();
        self.tree.walk("/", &mut |path, node| {
            if path::is_within(path, path::QUOTA) && node.child_count() == 0 {
                limits.push(path.to_owned());
            }
            if let Lifetime::Ephemeral(id) = node.state.lifetime {
                ephemeral.push((id, Rc::from(path)));
            }
        });
        limits.iter().for_each(|path| self.quotas.on_node_changed(&self.tree, path, None, Some(0)));
        for (id, path) in ephemeral {
            // Finish closing a session whose removal was interrupted by a leader change.
            let session = self.sessions.entry(id).or_insert_with(|| Session::new(CLOSING_TIMEOUT_MS));
            session.ephemeral.insert(path);
        }
    }

    /// Restarts the timeouts of all sessions, after a period in which their pings could not be received.
    fn renew_all_sessions(&mut self) {
        if self.settings.planted.has(PlantedBug::SessionsNotRenewed) {
            return;
        }
        for (id, session) in &self.sessions {
            self.timers.schedule(Timer::Session(*id), self.now.monotonic + i64::from(session.timeout_ms));
        }
    }

    pub(super) fn advance_clock(&mut self, now: Now) {
        debug_assert!(now.monotonic >= self.now.monotonic, "the monotonic clock never goes back");
        self.now = now;
    }
}

impl Session {
    pub(super) fn new(timeout_ms: i32) -> Self {
        Session { timeout_ms, connection: None, ephemeral: BTreeSet::new(), staged_configs: BTreeMap::new() }
    }
}

/// The memory of a node's entry in the index of its session, or in that of container and TTL nodes.
pub(super) fn index_bytes(path: &str, lifetime: Lifetime) -> usize {
    const ENTRY_BYTES: usize = 48;
    if lifetime == Lifetime::Persistent { 0 } else { ENTRY_BYTES + path.len() }
}

/// Encodes a watch event with its header.
fn event_frame(path: &str, kind: EventKind, zxid: i64) -> Vec<u8> {
    let mut writer = Writer::frame();
    ReplyHeader { xid: xid::EVENT, zxid, error: ErrorCode::OK }.write(&mut writer);
    Event { kind, path: path.into() }.write(&mut writer);
    writer.into_frame()
}

/// Encodes a response with its header.
pub(super) fn response_frame(xid: i32, zxid: i64, reply: &Result<Reply<'_>, ErrorCode>) -> Vec<u8> {
    let mut writer = Writer::frame();
    let error = reply.as_ref().err().copied().unwrap_or(ErrorCode::OK);
    ReplyHeader { xid, zxid, error }.write(&mut writer);
    if let Ok(reply) = reply {
        reply.write(&mut writer);
    }
    writer.into_frame()
}

impl Coordinator for ZnodeCoordinator {
    const TOPIC: &'static str = ZNODES_TOPIC;
    type Record<'a> = ZnodeRecord;
    type Reply = Infallible;
    type Message = Infallible;

    fn replay(&mut self, record: &ZnodeRecord) {
        match record {
            ZnodeRecord::Tree { secret } => self.secret = Some(*secret),
            ZnodeRecord::Node(path, state) => self.replay_node(path, state.as_ref()),
            ZnodeRecord::ChildStats(path, stats) => {
                self.tree.set_child_stats(path, *stats);
                if self.is_loaded
                    && stats.is_some_and(|stats| stats.pzxid == self.replay_zxid)
                    && let Some(acl) = self.tree.get(path).map(|node| node.state.acl)
                {
                    self.fire_watches(path, EventKind::ChildrenChanged, self.replay_zxid, &acl);
                }
            }
            ZnodeRecord::Session(id, Some(timeout_ms)) => {
                self.sessions.entry(*id).or_insert_with(|| Session::new(0)).timeout_ms = *timeout_ms;
                self.timers.schedule(Timer::Session(*id), self.now.monotonic + i64::from(*timeout_ms));
            }
            ZnodeRecord::Session(id, None) => {
                self.staged_config_bytes -=
                    self.sessions.remove(id).map_or(0, |ended| staged_config_bytes(&ended.staged_configs));
                self.timers.cancel(&Timer::Session(*id));
            }
            ZnodeRecord::MetadataOffset(_) => {}
        }
        if self.is_loaded {
            self.next_offset += 1;
        }
    }

    fn on_loaded(&mut self, now: Now) -> Output {
        self.advance_clock(now);
        self.rebuild_indexes();
        self.is_loaded = true;
        // The tail of the log may be uncommitted, and any response may depend on it.
        self.acl_zxid = self.last_zxid();
        self.renew_all_sessions();
        if !self.expirable.is_empty() {
            self.timers.schedule(Timer::Sweep, now.monotonic + SWEEP_INTERVAL_MS);
        }
        if self.sessions.is_empty() {
            return Output::default();
        }
        // The metadata may have changed during the failover. A new zxid fires the watches that reconnecting
        // clients restore.
        let zxid = self.begin();
        self.view.set_zxid(zxid);
        Output { records: vec![self.view.offset_record()], ..Output::default() }
    }

    fn next_deadline_ms(&self) -> Option<MonotonicMs> {
        self.timers.next_ms()
    }

    fn tick(&mut self, now: Now) -> Output {
        if self.timers.next_ms().is_some_and(|due| now.monotonic - due > STALL_THRESHOLD_MS) {
            self.advance_clock(now);
            self.renew_all_sessions();
        }
        self.advance_clock(now);
        handle_due_timers(
            self,
            now.monotonic,
            |this| &mut this.timers,
            |this, timer| match timer {
                Timer::Session(id) => this.expire(id),
                Timer::Sweep => this.sweep(),
            },
        )
    }

    fn on_append_rejected(&mut self, output: Output, _code: KafkaError, now: Now) -> Output {
        self.advance_clock(now);
        self.session_to_attach = None;
        self.fail_current_change();
        // Clients treat this as a connection loss, and retry.
        for pending in std::mem::take(&mut self.pending) {
            self.close(pending.connection);
        }
        for record in &output.records {
            if let ZnodeRecord::Session(id, None | Some(CLOSING_TIMEOUT_MS)) = record
                && self.sessions.contains_key(id)
            {
                self.timers.schedule(Timer::Session(*id), now.monotonic + APPEND_BACKOFF_MS);
            }
        }
        Output::default()
    }
}
