//! The session lifecycle. A session opens with a connect request, can resume on other connections, and ends
//! when the client closes it or it times out.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::rc::Rc;

use coord_base::coordinator::Now;
use protocol::crypto::{constant_time_eq, hmac_sha256};
use protocol::zookeeper::reply::PASSWORD_BYTES;
use protocol::zookeeper::{ConnectRequest, ConnectResponse, Reader, Reply, Writer};
use storage::planted::PlantedBug;

use super::access::Identities;
use super::coordinator::{CLOSING_TIMEOUT_MS, Client, Output, Timer, ZnodeCoordinator};
use super::draft::Draft;
use super::node::Lifetime;
use super::record::{SECRET_BYTES, ZnodeRecord};
use super::watches::ConnectionId;

/// The size limit on the deletion records of one transaction, which the last node's records may exceed. It is
/// half the maximum batch size of `__znodes`.
const REMOVALS_BYTES_MAX: usize = 4 << 20;

/// Deletes nodes while the transaction fits into a batch. Returns whether all were deleted.
fn delete_batch<'p>(draft: &mut Draft<'_>, paths: impl Iterator<Item = &'p Rc<str>>) -> bool {
    let mut bytes = 0;
    for path in paths {
        if bytes > REMOVALS_BYTES_MAX {
            return false;
        }
        draft.delete(path);
        // Up to three records, each with a path.
        bytes += 3 * (path.len() + 32);
    }
    true
}

/// Derives a session's password from the stored secret, so that any leader can verify it.
fn password(secret: &[u8; SECRET_BYTES], session: i64) -> [u8; PASSWORD_BYTES] {
    let mac = hmac_sha256(secret, &[&session.to_be_bytes()]);
    mac[..PASSWORD_BYTES].try_into().expect("the MAC is at least as long as a password")
}

/// Compares in constant time.
fn verify_password(secret: &[u8; SECRET_BYTES], session: i64, given: &[u8]) -> bool {
    constant_time_eq(&password(secret, session), given)
}

impl ZnodeCoordinator {
    /// Registers a new connection.
    pub fn on_connected(&mut self, connection: ConnectionId, address: SocketAddr, now: Now) {
        let client = Client {
            address: SocketAddr::new(address.ip().to_canonical(), address.port()),
            server: None,
            identities: Identities::new(address.ip()),
            identity_bytes: 0,
            restored: Default::default(),
            session: None,
            seen_zxid: 0,
            admin_request: None,
            deferred_frames: Default::default(),
            received: 0,
            sent: 0,
            connected_at_ms: now.wall.0,
        };
        self.clients.insert(connection, client);
    }

    /// Removes a closed connection. Its session remains until it is resumed or expires.
    pub fn on_disconnected(&mut self, connection: ConnectionId) {
        self.outbox.remove_connection(connection);
        self.remove_client(connection);
    }

    /// Removes a connection's state and watches, so that its further requests are ignored.
    pub(super) fn remove_client(&mut self, connection: ConnectionId) {
        self.watches.remove_connection(connection);
        self.connecting.remove(&connection);
        let Some(client) = self.clients.remove(&connection) else { return };
        self.identity_bytes -= client.identity_bytes;
        if let Some(session) = client.session.and_then(|id| self.sessions.get_mut(&id))
            && session.connection == Some(connection)
        {
            session.connection = None;
        }
    }

    /// Handles the connect request, which is the first frame of a connection.
    pub(super) fn connect(&mut self, connection: ConnectionId, frame: &[u8]) -> Output {
        let Ok(request) = ConnectRequest::read(&mut Reader::new(frame)) else {
            self.close(connection);
            return Output::default();
        };
        // The client has seen a later state than this tree has, so its reads would go back in time.
        if request.last_zxid_seen > self.last_zxid() {
            self.close(connection);
            return Output::default();
        }
        if let Some(client) = self.clients.get_mut(&connection) {
            client.seen_zxid = request.last_zxid_seen;
        }
        let timeout_ms = self.settings.negotiated_timeout_ms(request.timeout_ms);
        if request.session_id == 0 {
            return self.open_session(connection, timeout_ms, request.read_only);
        }
        let existing =
            self.sessions.get(&request.session_id).filter(|session| session.timeout_ms != CLOSING_TIMEOUT_MS);
        let existing = existing.map(|session| (session.timeout_ms, session.connection));
        let is_authenticated = verify_password(self.secret(), request.session_id, request.password);
        let (Some((previous_timeout_ms, previous)), true) = (existing, is_authenticated) else {
            return self.reject_session(connection, request.read_only);
        };
        if let Some(previous) = previous.filter(|previous| *previous != connection) {
            self.close(previous);
        }
        // A write from the previous connection may be in another replica's log. Once this leader has
        // committed a record, that write is either in its log or can never commit. A client that checks
        // whether its lock node was created can thus rely on the result.
        let (zxid, output) = if previous_timeout_ms == timeout_ms {
            self.renew(request.session_id);
            self.confirm_leadership()
        } else {
            let records = vec![ZnodeRecord::Session(request.session_id, Some(timeout_ms))];
            (self.begin(), Output { records, ..Output::default() })
        };
        self.attach_session(connection, request.session_id, timeout_ms, zxid, request.read_only);
        output
    }

    fn open_session(&mut self, connection: ConnectionId, timeout_ms: i32, read_only: Option<bool>) -> Output {
        if !self.has_capacity_for_session() {
            // The client retries, as after any connection loss.
            self.close(connection);
            return Output::default();
        }
        let zxid = self.begin();
        let mut records = Vec::new();
        if self.secret.as_ref() != Some(self.secret()) {
            records.push(ZnodeRecord::Tree { secret: self.next_secret });
        }
        records.push(ZnodeRecord::Session(zxid, Some(timeout_ms)));
        self.attach_session(connection, zxid, timeout_ms, zxid, read_only);
        Output { records, ..Output::default() }
    }

    /// Attaches a session to a connection, and queues the connect response.
    fn attach_session(
        &mut self,
        connection: ConnectionId,
        id: i64,
        timeout_ms: i32,
        depends_on: i64,
        read_only: Option<bool>,
    ) {
        let response = ConnectResponse {
            timeout_ms,
            session_id: id,
            password: &password(self.secret(), id),
            // Servers are never read-only.
            read_only: read_only.map(|_| false),
        };
        let mut writer = Writer::frame();
        response.write(&mut writer);
        self.respond_with_frame(connection, depends_on, writer.into_frame(), false);
        if let Some(client) = self.clients.get_mut(&connection) {
            client.session = Some(id);
        }
        self.session_to_attach = Some((id, connection));
        if depends_on > self.outbox.committed() {
            self.connecting.insert(connection, depends_on);
        }
    }

    /// Restarts a session's timeout.
    pub(super) fn renew(&mut self, id: i64) {
        if let Some(session) = self.sessions.get(&id) {
            self.timers.schedule(Timer::Session(id), self.now.monotonic + i64::from(session.timeout_ms));
        }
    }

    /// The secret for session passwords. The stored secret is replaced when no session depends on it, so that
    /// a leaked secret does not stay valid forever.
    fn secret(&self) -> &[u8; SECRET_BYTES] {
        self.secret.as_ref().filter(|_| !self.sessions.is_empty()).unwrap_or(&self.next_secret)
    }

    /// Responds that the session has expired. That is final for the client, so leadership is confirmed first.
    fn reject_session(&mut self, connection: ConnectionId, read_only: Option<bool>) -> Output {
        let (zxid, output) = match self.settings.planted.has(PlantedBug::ExpiredWithoutCommit) {
            true => (0, Output::default()),
            false => self.confirm_leadership(),
        };
        let mut writer = Writer::frame();
        ConnectResponse::expired(read_only).write(&mut writer);
        self.respond_with_frame(connection, zxid, writer.into_frame(), true);
        output
    }

    /// Returns the zxid that a response must wait for to prove that this broker is still the leader. With
    /// other replicas, that requires committing a no-op record.
    pub(super) fn confirm_leadership(&mut self) -> (i64, Output) {
        if !self.is_replicated {
            return (self.last_zxid(), Output::default());
        }
        let zxid = self.begin();
        (zxid, Output { records: vec![self.view.offset_record()], ..Output::default() })
    }

    /// Handles a client's close request.
    pub(super) fn close_session(&mut self, connection: ConnectionId, id: i64, xid: i32) -> Output {
        let output = self.remove_session(id);
        let zxid = self.last_zxid() + i64::from(!output.records.is_empty());
        let frame = super::coordinator::response_frame(xid, zxid, &Ok(Reply::Empty));
        self.respond_with_frame(connection, zxid, frame, true);
        output
    }

    /// Expires a session that has timed out, unless its connect response is still pending.
    pub(super) fn expire(&mut self, id: i64) -> Output {
        let Some(connection) = self.sessions.get(&id).map(|session| session.connection) else {
            return Output::default();
        };
        if let Some(connection) = connection {
            if self.connecting.contains_key(&connection) {
                self.renew(id);
                return Output::default();
            }
            self.close(connection);
        }
        self.remove_session(id)
    }

    /// Removes a session and its ephemeral nodes, atomically if they fit into a batch, so that the next owner
    /// of a lock sees no partial state.
    fn remove_session(&mut self, id: i64) -> Output {
        let zxid = self.begin();
        let Some(session) = self.sessions.get(&id) else { return Output::default() };
        let mut draft = Draft::new(&self.tree, zxid, self.now.wall.0);
        let is_owned = |path: &&Rc<str>| {
            self.tree.get(path).is_some_and(|node| node.state.lifetime == Lifetime::Ephemeral(id))
        };
        let is_complete = delete_batch(&mut draft, session.ephemeral.iter().filter(is_owned));
        let mut records = draft.records;
        // `CLOSING_TIMEOUT_MS` makes the removal of the remaining nodes due immediately, also on the next
        // leader.
        records.push(ZnodeRecord::Session(id, (!is_complete).then_some(CLOSING_TIMEOUT_MS)));
        Output { records, ..Output::default() }
    }

    /// Removes emptied containers and expired TTL nodes.
    pub(super) fn sweep(&mut self) -> Output {
        let zxid = self.begin();
        // Use the validated clock, so that a forward jump of the wall clock does not expire nodes
        // immediately.
        let now_ms = self.now.validated.0;
        // Skip the nodes most recently restored by connections that are still open: their children may be
        // about to be imported.
        let restored: BTreeSet<i64> =
            self.clients.values().flat_map(|client| client.restored.zxids()).collect();
        let is_expired = |path: &&Rc<str>| {
            let childless = self
                .tree
                .get(path)
                .filter(|node| node.child_count() == 0 && !restored.contains(&node.state.mzxid));
            childless.is_some_and(|node| match node.state.lifetime {
                Lifetime::Container => node.child_stats().creations != 0,
                Lifetime::TimeToLive(ms) => now_ms.saturating_sub(node.state.mtime) > ms,
                Lifetime::Persistent | Lifetime::Ephemeral(_) => false,
            })
        };
        let mut draft = Draft::new(&self.tree, zxid, self.now.wall.0);
        let is_complete = delete_batch(&mut draft, self.expirable.iter().filter(is_expired));
        let records = draft.records;
        let delay_ms = if is_complete { super::coordinator::SWEEP_INTERVAL_MS } else { 0 };
        if !self.expirable.is_empty() {
            self.timers.schedule(Timer::Sweep, self.now.monotonic + delay_ms);
        }
        Output { records, ..Output::default() }
    }
}
