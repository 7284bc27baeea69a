//! Sessions: they begin with the first request of a connection, go on over others, and end when the client says so or is silent for too long.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::rc::Rc;

use coord_base::coordinator::Now;
use protocol::crypto::{constant_time_eq, hmac_sha256};
use protocol::zookeeper::reply::PASSWORD_BYTES;
use protocol::zookeeper::{ConnectRequest, ConnectResponse, Reader, Reply, Writer};
use storage::planted::PlantedBug;

use super::access::Identities;
use super::coordinator::{Client, ENDING, Output, Timer, ZnodeCoordinator};
use super::draft::Draft;
use super::node::Lifetime;
use super::record::{SECRET_BYTES, ZnodeRecord};
use super::watches::ConnectionId;

/// Bytes of records that remove nodes in one transaction, at most, beside those of the last node: half of what a batch of `__znodes` may have.
const REMOVALS_BYTES_MAX: usize = 4 << 20;

/// Deletes nodes as long as the transaction stays within a batch. Whether these were all.
fn delete_some<'p>(draft: &mut Draft<'_>, paths: impl Iterator<Item = &'p Rc<str>>) -> bool {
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

/// What proves that a session is the client's own: any leader can check it.
fn password(secret: &[u8; SECRET_BYTES], session: i64) -> [u8; PASSWORD_BYTES] {
    let whole = hmac_sha256(secret, &[&session.to_be_bytes()]);
    whole[..PASSWORD_BYTES].try_into().expect("a digest is longer")
}

/// Compares in constant time.
fn is_password(secret: &[u8; SECRET_BYTES], session: i64, given: &[u8]) -> bool {
    constant_time_eq(&password(secret, session), given)
}

impl ZnodeCoordinator {
    /// A client has connected.
    pub fn connected(&mut self, connection: ConnectionId, address: SocketAddr, now: Now) {
        let client = Client {
            address: SocketAddr::new(address.ip().to_canonical(), address.port()),
            server: None,
            who: Identities::new(address.ip()),
            identity_bytes: 0,
            restored: Default::default(),
            session: None,
            seen_zxid: 0,
            asked: None,
            later: Default::default(),
            received: 0,
            sent: 0,
            since_ms: now.wall.0,
        };
        self.clients.insert(connection, client);
    }

    /// A connection is gone. Its session waits for the client to come back.
    pub fn disconnected(&mut self, connection: ConnectionId) {
        self.outbox.disconnected(connection);
        self.forget(connection);
    }

    /// Nothing that comes from a connection counts any more, and it hears of no further changes.
    pub(super) fn forget(&mut self, connection: ConnectionId) {
        self.watches.disconnected(connection);
        self.welcomed.remove(&connection);
        let Some(client) = self.clients.remove(&connection) else { return };
        self.identity_bytes -= client.identity_bytes;
        if let Some(session) = client.session.and_then(|id| self.sessions.get_mut(&id))
            && session.connection == Some(connection)
        {
            session.connection = None;
        }
    }

    /// The first request of a connection.
    pub(super) fn connect(&mut self, connection: ConnectionId, frame: &[u8]) -> Output {
        let Ok(request) = ConnectRequest::read(&mut Reader::new(frame)) else {
            self.close(connection);
            return Output::default();
        };
        // It has seen a later state than there is: what it believes does not fit to what it would read here.
        if request.last_zxid_seen > self.last_zxid() {
            self.close(connection);
            return Output::default();
        }
        if let Some(client) = self.clients.get_mut(&connection) {
            client.seen_zxid = request.last_zxid_seen;
        }
        let timeout_ms = self.settings.granted_timeout_ms(request.timeout_ms);
        if request.session_id == 0 {
            return self.open(connection, timeout_ms, request.read_only);
        }
        let known = self.sessions.get(&request.session_id).filter(|session| session.timeout_ms != ENDING);
        let known = known.map(|session| (session.timeout_ms, session.connection));
        let is_own = is_password(self.secret(), request.session_id, request.password);
        let (Some((former_ms, former)), true) = (known, is_own) else {
            return self.refuse_session(connection, request.read_only);
        };
        if let Some(former) = former.filter(|former| *former != connection) {
            self.close(former);
        }
        // A write of the former connection may lie in another replica's log. Once this leader has committed something, that write is either here or will never
        // count: a client that looks whether its lock's node was made can rely on what it finds.
        let (zxid, output) = if former_ms == timeout_ms {
            self.renew(request.session_id);
            self.confirm()
        } else {
            let records = vec![ZnodeRecord::Session(request.session_id, Some(timeout_ms))];
            (self.begin(), Output { records, ..Output::default() })
        };
        self.welcome(connection, request.session_id, timeout_ms, zxid, request.read_only);
        output
    }

    fn open(&mut self, connection: ConnectionId, timeout_ms: i32, read_only: Option<bool>) -> Output {
        if !self.has_room_for_session() {
            // The client tries again, as after any lost connection.
            self.close(connection);
            return Output::default();
        }
        let zxid = self.begin();
        let mut records = Vec::new();
        if self.secret.as_ref() != Some(self.secret()) {
            records.push(ZnodeRecord::Tree { secret: self.spare_secret });
        }
        records.push(ZnodeRecord::Session(zxid, Some(timeout_ms)));
        self.welcome(connection, zxid, timeout_ms, zxid, read_only);
        Output { records, ..Output::default() }
    }

    /// The connection has the session from now on, and its client hears of it.
    fn welcome(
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
            // There are no servers that take no writes.
            read_only: read_only.map(|_| false),
        };
        let mut writer = Writer::frame();
        response.write(&mut writer);
        self.answer_with(connection, depends_on, writer.into_frame(), false);
        if let Some(client) = self.clients.get_mut(&connection) {
            client.session = Some(id);
        }
        self.opened = Some((id, connection));
        if depends_on > self.outbox.committed() {
            self.welcomed.insert(connection, depends_on);
        }
    }

    /// A session has its whole timeout from now on.
    pub(super) fn renew(&mut self, id: i64) {
        if let Some(session) = self.sessions.get(&id) {
            self.timers.schedule(Timer::Session(id), self.now.monotonic + i64::from(session.timeout_ms));
        }
    }

    /// The stored secret is replaced when no session depends on it, so one that has leaked does not stay valid for ever.
    fn secret(&self) -> &[u8; SECRET_BYTES] {
        self.secret.as_ref().filter(|_| !self.sessions.is_empty()).unwrap_or(&self.spare_secret)
    }

    /// Says that a session is over. That is final for the client, so it is said by a leader that can still commit something.
    fn refuse_session(&mut self, connection: ConnectionId, read_only: Option<bool>) -> Output {
        let (zxid, output) = match self.settings.planted.has(PlantedBug::ExpiredWithoutCommit) {
            true => (0, Output::default()),
            false => self.confirm(),
        };
        let mut writer = Writer::frame();
        ConnectResponse::expired(read_only).write(&mut writer);
        self.answer_with(connection, zxid, writer.into_frame(), true);
        output
    }

    /// What is said now is true only if this is still the leader: others find out by a record that has to be committed. The zxid that an answer has to wait for.
    pub(super) fn confirm(&mut self) -> (i64, Output) {
        if !self.is_replicated {
            return (self.last_zxid(), Output::default());
        }
        let zxid = self.begin();
        (zxid, Output { records: vec![self.view.seen()], ..Output::default() })
    }

    /// The client ends its session.
    pub(super) fn end(&mut self, connection: ConnectionId, id: i64, xid: i32) -> Output {
        let output = self.remove_session(id);
        let zxid = self.last_zxid() + i64::from(!output.records.is_empty());
        let frame = super::coordinator::answer_frame(xid, zxid, &Ok(Reply::Nothing));
        self.answer_with(connection, zxid, frame, true);
        output
    }

    /// A session was not heard of for too long.
    pub(super) fn expire(&mut self, id: i64) -> Output {
        let Some(connection) = self.sessions.get(&id).map(|session| session.connection) else {
            return Output::default();
        };
        if let Some(connection) = connection {
            if self.welcomed.contains_key(&connection) {
                self.renew(id);
                return Output::default();
            }
            self.close(connection);
        }
        self.remove_session(id)
    }

    /// The end of a session and of its nodes: together, so that the next owner of a lock does not see some of them.
    fn remove_session(&mut self, id: i64) -> Output {
        let zxid = self.begin();
        let Some(session) = self.sessions.get(&id) else { return Output::default() };
        let mut draft = Draft::new(&self.tree, zxid, self.now.wall.0);
        let is_own = |path: &&Rc<str>| {
            self.tree.get(path).is_some_and(|node| node.state.lifetime == Lifetime::Session(id))
        };
        let is_all = delete_some(&mut draft, session.ephemeral.iter().filter(is_own));
        let mut records = draft.records;
        // The rest is due at once, also for the next leader.
        records.push(ZnodeRecord::Session(id, (!is_all).then_some(ENDING)));
        Output { records, ..Output::default() }
    }

    /// Removes containers that have lost their children, and nodes whose time to live is over.
    pub(super) fn sweep(&mut self) -> Output {
        let zxid = self.begin();
        // A wall clock that has jumped ahead deletes nothing.
        let now_ms = self.now.proven.0;
        // The children of these may be about to be imported.
        let restored: BTreeSet<i64> =
            self.clients.values().flat_map(|client| client.restored.zxids()).collect();
        let is_over = |path: &&Rc<str>| {
            let childless = self
                .tree
                .get(path)
                .filter(|node| node.child_count() == 0 && !restored.contains(&node.state.modified));
            childless.is_some_and(|node| match node.state.lifetime {
                Lifetime::Container => node.family().creations != 0,
                Lifetime::TimeToLive(ms) => now_ms.saturating_sub(node.state.modified_ms) > ms,
                Lifetime::Persistent | Lifetime::Session(_) => false,
            })
        };
        let mut draft = Draft::new(&self.tree, zxid, self.now.wall.0);
        let is_all = delete_some(&mut draft, self.passing.iter().filter(is_over));
        let records = draft.records;
        let pause_ms = if is_all { super::coordinator::SWEEP_MS } else { 0 };
        if !self.passing.is_empty() {
            self.timers.schedule(Timer::Sweep, self.now.monotonic + pause_ms);
        }
        Output { records, ..Output::default() }
    }
}
