//! Decodes and dispatches the requests of clients that have a session.

use std::borrow::Cow;

use coord_base::coordinator::Now;
use protocol::zookeeper::{
    Acl, ErrorCode, EventKind, NodeCopy, Op, OpResult, Reader, Reply, Request, RequestHeader, Stat,
    WatchMode, WatcherKind,
};
use storage::planted::PlantedBug;

use super::access::{Identities, Identity};
use super::audit::{ZnodeChange, describe_acl};
use super::coordinator::{Output, Timer, ZnodeCoordinator, response_frame};
use super::draft::Draft;
use super::kafka::{self, staged_config_bytes};
use super::limits::STAGED_BYTES_MAX;
use super::record::ZnodeRecord;
use super::settings::ZnodeSettings;
use super::watches::{self, ConnectionId};
use super::write::{self, Context};
use super::{path, read, restore};

/// The approximate limit on the responses buffered for one connection. Small requests can read a large node
/// thousands of times.
const RESPONSE_BYTES_MAX: usize = 32 << 20;

/// Computes the event that a watch has missed, from its node's stat and the last zxid that the client has
/// seen.
type MissedEventFn = fn(Option<Stat>, i64) -> Option<EventKind>;

impl ZnodeCoordinator {
    /// Handles a frame, without its length prefix.
    pub fn handle_frame(&mut self, connection: ConnectionId, frame: &[u8], now: Now) -> Output {
        self.advance_clock(now);
        let Some(client) = self.clients.get_mut(&connection) else { return Output::default() };
        // A deferred frame is counted when it is resubmitted.
        if client.admin_request.is_none() {
            client.received += 1;
            self.received += 1;
            self.packets.entry(client.server).or_default().received += 1;
        }
        let Some(session) = client.session else { return self.connect(connection, frame) };
        let Some(timeout_ms) = self.sessions.get(&session).map(|session| session.timeout_ms) else {
            // The session has ended, and the client has not been notified yet.
            return Output::default();
        };
        self.timers.schedule(Timer::Session(session), now.monotonic + i64::from(timeout_ms));
        if client.admin_request.is_some() {
            client.deferred_frames.push_back(frame.to_vec());
            return Output::default();
        }
        if self.outbox.bytes_for(connection) > RESPONSE_BYTES_MAX {
            // The client receives the queued responses, and retries the rest after reconnecting.
            self.close(connection);
            return Output::default();
        }
        let mut reader = Reader::new(frame);
        let request =
            RequestHeader::read(&mut reader).map(|header| (header, Request::read(header.kind, &mut reader)));
        match request {
            Ok((header, Ok(request))) => self.handle_request(connection, session, header, &request),
            // An unknown opcode from a newer client. If disconnected, it would reconnect and retry forever.
            Ok((header, Err(protocol::zookeeper::JuteError::Kind(_)))) => {
                self.respond_with_frame(
                    connection,
                    0,
                    response_frame(header.xid, -1, &Err(ErrorCode::UNIMPLEMENTED)),
                    false,
                );
                Output::default()
            }
            Ok((_, Err(_))) | Err(_) => {
                self.close(connection);
                Output::default()
            }
        }
    }

    fn handle_request(
        &mut self,
        connection: ConnectionId,
        session: i64,
        header: RequestHeader,
        request: &Request<'_>,
    ) -> Output {
        let xid = header.xid;
        let (watch_bytes, limit) = (self.watches.bytes(), self.settings.memory_bytes);
        match request {
            Request::Exists { watch: true, .. }
            | Request::GetData { watch: true, .. }
            | Request::GetChildren { watch: true, .. }
            | Request::AddWatch { .. }
                if watch_bytes > limit =>
            {
                self.respond(connection, xid, 0, Err(ErrorCode::QUOTA_EXCEEDED));
                Output::default()
            }
            // Restored watches have twice the limit. Beyond it, close the connection: clients ignore this
            // response, so after an error they would wait for events that never come.
            Request::SetWatches { .. } if watch_bytes / 2 > limit => {
                self.close(connection);
                Output::default()
            }
            Request::Ping if xid == protocol::zookeeper::xid::KEEP_ALIVE => Output::default(),
            Request::Op(op) => self.handle_op(connection, session, header, op),
            Request::Multi(ops) => self.handle_multi(connection, session, xid, ops),
            Request::SetAcl { path, acl, version } => {
                self.set_acl(connection, session, xid, path, acl, *version)
            }
            Request::RestoreNode(copy) => self.restore(connection, session, xid, copy),
            Request::Sync { path } => {
                let (zxid, output) = self.confirm_leadership();
                self.respond(connection, xid, zxid, Ok(Reply::Path((*path).into())));
                output
            }
            Request::Close => self.close_session(connection, session, xid),
            Request::Auth { scheme, credentials } => {
                self.authenticate(connection, xid, scheme, credentials);
                Output::default()
            }
            Request::SetWatches { relative_zxid, paths } => {
                self.set_watches(connection, *relative_zxid, paths);
                // The absence of events reveals the tree's state, so the response waits for the commit like a
                // read.
                self.respond(connection, xid, self.last_zxid(), Ok(Reply::Empty));
                Output::default()
            }
            Request::AddWatch { path, mode } => {
                let added = match WatchMode::from_number(*mode) {
                    Some(mode) if path::is_valid(path) => {
                        let kinds = match mode {
                            WatchMode::Persistent => watches::PERSISTENT,
                            WatchMode::PersistentRecursive => watches::RECURSIVE,
                        };
                        self.watch(path, connection, kinds);
                        Ok(Reply::Error(ErrorCode::OK))
                    }
                    _ => Err(ErrorCode::BAD_ARGUMENTS),
                };
                self.respond(connection, xid, 0, added);
                Output::default()
            }
            Request::Watches { path, kind, removes } => {
                let found =
                    WatcherKind::from_number(*kind).ok_or(ErrorCode::BAD_ARGUMENTS).and_then(|kind| {
                        let kinds = watches::kinds_of(kind);
                        let found = match removes {
                            true => self.watches.remove(path, connection, kinds),
                            false => self.watches.has(path, connection, kinds),
                        };
                        if found { Ok(Reply::Empty) } else { Err(ErrorCode::NO_WATCHER) }
                    });
                self.respond(connection, xid, 0, found);
                Output::default()
            }
            Request::Reconfig => {
                self.respond(connection, xid, 0, Err(ErrorCode::RECONFIG_DISABLED));
                Output::default()
            }
            Request::Ping
            | Request::Exists { .. }
            | Request::GetData { .. }
            | Request::GetChildren { .. }
            | Request::GetAcl { .. }
            | Request::MultiRead(_)
            | Request::GetEphemerals { .. }
            | Request::CountDescendants { .. }
            | Request::DescribeNode { .. }
            | Request::WhoAmI => {
                self.read(connection, session, xid, request);
                Output::default()
            }
        }
    }

    /// Handles a single write operation.
    fn handle_op(
        &mut self,
        connection: ConnectionId,
        session: i64,
        header: RequestHeader,
        op: &Op<'_>,
    ) -> Output {
        if self.view.is_virtual(op.path()) {
            return self.write_virtual(connection, session, header, op);
        }
        self.write(connection, session, header.xid, |draft, context| {
            write::apply(draft, context, op).map(|result| match result {
                OpResult::Create(path) => Reply::Path(path),
                OpResult::Create2(path, stat) => Reply::Created(path, stat),
                OpResult::SetData(stat) => Reply::Stat(stat),
                _ => Reply::Empty,
            })
        })
    }

    fn set_acl(
        &mut self,
        connection: ConnectionId,
        session: i64,
        xid: i32,
        path: &str,
        acl: &[Acl<'_>],
        version: i32,
    ) -> Output {
        let requester = self.requester(connection);
        let node = Some(path).filter(|path| path::is_valid(path)).and_then(|path| self.tree.get(path));
        let old = node.map(|node| describe_acl(node.acl())).unwrap_or_default();
        let mut result = Ok(());
        let output = self.write(connection, session, xid, |draft, context| {
            let stat = write::set_acl(draft, context, path, acl, version);
            stat.inspect_err(|code| result = Err(*code)).map(Reply::Stat)
        });
        if result.is_ok() && output.records.is_empty() {
            result = Err(ErrorCode::QUOTA_EXCEEDED);
        }
        let acls = Some([old, describe_acl(acl)]);
        let zxid = self.last_zxid() + 1;
        self.changes.push(ZnodeChange { requester, path: path.to_owned(), acls, result, zxid });
        output
    }

    fn reject_virtual(&mut self, connection: ConnectionId, xid: i32, path: &str, code: ErrorCode) {
        // Kafka's tools cause these two errors in normal operation.
        if ![ErrorCode::NO_NODE, ErrorCode::NODE_EXISTS].contains(&code) {
            let requester = self.requester(connection);
            self.changes.push(ZnodeChange {
                requester,
                path: path.to_owned(),
                acls: None,
                result: Err(code),
                zxid: self.last_zxid(),
            });
        }
        self.respond(connection, xid, self.view.zxid(), Err(code));
    }

    fn restore(&mut self, connection: ConnectionId, session: i64, xid: i32, copy: &NodeCopy<'_>) -> Output {
        let is_reserved = self.view.is_virtual(copy.path);
        let output = self.write(connection, session, xid, |draft, context| match is_reserved {
            true => Err(ErrorCode::BAD_ARGUMENTS),
            false => restore::restore(draft, context, copy).map(|()| Reply::Empty),
        });
        if let Some(ZnodeRecord::Node(_, Some(state))) = output.records.first()
            && let Some(client) = self.clients.get_mut(&connection)
        {
            client.restored.record(copy, state.mzxid);
        }
        output
    }

    /// Handles a write to a virtual node, which may become an admin request.
    fn write_virtual(
        &mut self,
        connection: ConnectionId,
        session: i64,
        header: RequestHeader,
        op: &Op<'_>,
    ) -> Output {
        if !self.view.admits(&self.clients[&connection].identities) {
            self.reject_virtual(connection, header.xid, op.path(), ErrorCode::NO_AUTH);
            return Output::default();
        }
        let staged = &mut self.sessions.get_mut(&session).expect("looked up by the caller").staged_configs;
        let other_sessions_bytes = self.staged_config_bytes - staged_config_bytes(staged);
        let mut outcome = self.view.write(op, staged);
        if other_sessions_bytes + staged_config_bytes(staged) > STAGED_BYTES_MAX
            && let Some((_, topic)) = path::split(op.path())
        {
            staged.remove(topic);
            outcome = Err(ErrorCode::QUOTA_EXCEEDED);
        }
        self.staged_config_bytes = other_sessions_bytes + staged_config_bytes(staged);
        match outcome {
            Ok(kafka::WriteOutcome::Done(reply)) => {
                self.respond(connection, header.xid, self.view.zxid(), Ok(reply));
            }
            Ok(kafka::WriteOutcome::Forward(request)) => {
                let client = self.clients.get_mut(&connection).expect("looked up by the caller");
                client.admin_request = Some((header.xid, header.kind, op.path().to_owned()));
                self.admin_requests.push((connection, self.requester(connection), request));
            }
            Err(code) => self.reject_virtual(connection, header.xid, op.path(), code),
        }
        Output::default()
    }

    /// Responds with the result of a client's admin request. Returns the frames that were deferred behind it,
    /// which the caller must resubmit.
    pub fn on_admin_response(
        &mut self,
        connection: ConnectionId,
        outcome: Result<(), ErrorCode>,
    ) -> Vec<Vec<u8>> {
        let Some(client) = self.clients.get_mut(&connection) else { return Vec::new() };
        let Some((xid, opcode, path)) = client.admin_request.take() else { return Vec::new() };
        let deferred = std::mem::take(&mut client.deferred_frames);
        let reply = outcome.map(|()| self.view.reply(opcode, &path));
        self.respond(connection, xid, self.view.zxid(), reply);
        deferred.into()
    }

    fn write<'a>(
        &mut self,
        connection: ConnectionId,
        session: i64,
        xid: i32,
        write: impl FnOnce(&mut Draft<'_>, Context<'_>) -> Result<Reply<'a>, ErrorCode>,
    ) -> Output {
        let zxid = self.begin();
        let mut draft = Draft::new(&self.tree, zxid, self.now.wall.0);
        let client = &self.clients[&connection];
        let context = Context {
            identities: &client.identities,
            restored: &client.restored,
            session,
            view: &self.view,
            quotas: &self.quotas,
            free_bytes: self.settings.memory_bytes.checked_sub(self.node_bytes()),
            planted: self.settings.planted,
        };
        let reply = write(&mut draft, context);
        let records = if reply.is_ok() { draft.records } else { Vec::new() };
        if !self.reserve.admit(&records) {
            self.respond(connection, xid, self.last_zxid(), Err(ErrorCode::QUOTA_EXCEEDED));
            return Output::default();
        }
        let (depends_on, output) = match records.is_empty() {
            // A stale leader may reject a write that the current leader would accept.
            true => self.confirm_leadership(),
            false => (zxid, Output { records, ..Output::default() }),
        };
        self.respond(connection, xid, depends_on, reply);
        if self.settings.planted.has(PlantedBug::ResponseBeforeWatchEvent) {
            self.flush_responses();
        }
        output
    }

    fn handle_multi(&mut self, connection: ConnectionId, session: i64, xid: i32, ops: &[Op<'_>]) -> Output {
        let is_virtual_path = |path: &str| self.view.is_virtual(path);
        let virtual_flags: Vec<bool> = ops.iter().map(|op| is_virtual_path(op.path())).collect();
        let is_admitted = self.view.admits(&self.clients[&connection].identities);
        self.write(connection, session, xid, |draft, context| {
            let mut results = Vec::with_capacity(ops.len());
            for (op, is_virtual) in ops.iter().zip(virtual_flags) {
                let applied = match (is_virtual, op) {
                    (true, _) if !is_admitted => Err(ErrorCode::NO_AUTH),
                    // Kafka's tools use these checks to verify that the controller has not changed.
                    (true, Op::Check { .. }) => Ok(OpResult::Check),
                    (true, _) => Err(ErrorCode::BAD_ARGUMENTS),
                    (false, op) => write::apply(draft, context, op),
                };
                match applied {
                    Ok(result) => results.push(result),
                    Err(code) => {
                        // Roll back the whole transaction.
                        if !context.planted.has(PlantedBug::MultiNotAtomic) {
                            draft.records.clear();
                        }
                        let failed_index = results.len();
                        let error = |index: usize| match index.cmp(&failed_index) {
                            std::cmp::Ordering::Less => ErrorCode::OK,
                            std::cmp::Ordering::Equal => code,
                            std::cmp::Ordering::Greater => ErrorCode::RUNTIME_INCONSISTENCY,
                        };
                        results = (0..ops.len()).map(|index| OpResult::Error(error(index))).collect();
                        break;
                    }
                }
            }
            Ok(Reply::Multi(results))
        })
    }

    /// Adds an identity authenticated by SASL or TLS. Closes the connection if that exceeds a memory limit.
    pub fn on_authenticated(&mut self, connection: ConnectionId, identity: Identity) {
        if self
            .add_identity(connection, |identities, settings| {
                identities.add_authenticated(identity, &settings.super_users)
            })
            .is_err()
        {
            self.close(connection);
        }
    }

    fn add_identity(
        &mut self,
        connection: ConnectionId,
        add: impl FnOnce(&mut Identities, &ZnodeSettings) -> Result<(), ErrorCode>,
    ) -> Result<(), ErrorCode> {
        let Some(client) = self.clients.get_mut(&connection) else { return Ok(()) };
        let before = client.identities.bytes();
        let added = add(&mut client.identities, &self.settings);
        let added_bytes = client.identities.bytes() - before;
        client.identity_bytes += added_bytes;
        self.identity_bytes += added_bytes;
        let own_bytes = client.identity_bytes;
        let has_capacity = added_bytes == 0 || self.has_capacity_for_identities(own_bytes);
        added.and(if has_capacity { Ok(()) } else { Err(ErrorCode::AUTH_FAILED) })
    }

    fn authenticate(&mut self, connection: ConnectionId, xid: i32, scheme: &str, credentials: &[u8]) {
        match self.add_identity(connection, |identities, settings| {
            identities.add(scheme, credentials, settings.super_digest.as_deref())
        }) {
            Ok(()) => self.respond(connection, xid, 0, Ok(Reply::Empty)),
            Err(code) => {
                let frame = response_frame(xid, 0, &Err(code));
                self.respond_with_frame(connection, 0, frame, true);
            }
        }
    }

    /// Restores the watches of a previous connection, and immediately fires those that missed a change after
    /// `relative_zxid`.
    fn set_watches(&mut self, connection: ConnectionId, relative_zxid: i64, paths: &[Vec<&str>; 5]) {
        use protocol::zookeeper::EventKind::{ChildrenChanged, Created, DataChanged, Deleted};
        let [data, exist, children, persistent, recursive] = paths;
        let relative_zxid = if self.settings.planted.has(PlantedBug::MissedWatchEventsNotSent) {
            i64::MAX
        } else {
            relative_zxid
        };
        // For each list, the kind of its watches and the event that one of them has missed.
        let lists: [(_, _, MissedEventFn); 5] = [
            (data, watches::DATA, |stat, relative_zxid| {
                stat.map_or(Some(Deleted), |stat| (stat.mzxid > relative_zxid).then_some(DataChanged))
            }),
            (exist, watches::DATA, |stat, _| stat.map(|_| Created)),
            (children, watches::CHILDREN, |stat, relative_zxid| {
                stat.map_or(Some(Deleted), |stat| (stat.pzxid > relative_zxid).then_some(ChildrenChanged))
            }),
            (persistent, watches::PERSISTENT, |_, _| None),
            (recursive, watches::RECURSIVE, |_, _| None),
        ];
        for (paths, kinds, missed) in lists {
            for path in paths.iter().filter(|path| path::is_valid(path)) {
                // Skip the watch: whether it is set would reveal to an unauthorized client whether a topic
                // exists.
                if self.view.is_virtual(path) && !self.view.admits(&self.clients[&connection].identities) {
                    continue;
                }
                let is_denied = self.read_context(connection).readable(path) == Err(ErrorCode::NO_AUTH);
                match missed(read::stat(&self.tree, &self.view, path), relative_zxid) {
                    None => self.watch(path, connection, kinds),
                    Some(_) if is_denied => {}
                    Some(event) => self.send_missed_event(connection, path, event),
                }
            }
        }
    }

    fn read_context(&self, connection: ConnectionId) -> read::ReadContext<'_> {
        read::ReadContext {
            tree: &self.tree,
            view: &self.view,
            quotas: &self.quotas,
            identities: &self.clients[&connection].identities,
            acl_zxid: self.acl_zxid,
            last_zxid: self.last_zxid(),
        }
    }

    fn read(&mut self, connection: ConnectionId, session: i64, xid: i32, request: &Request<'_>) {
        let client = &self.clients[&connection];
        let mut depends_on = 0;
        let context = self.read_context(connection);
        let (reply, watch) = match request {
            Request::Ping => (Ok(Reply::Empty), None),
            Request::Exists { path, watch } => {
                depends_on = context.last_change_zxid(path);
                let reply = context.readable(path).map(|found| Reply::Stat(found.stat));
                // `exists` also sets a watch on a missing node.
                let is_watchable = matches!(reply, Ok(_) | Err(ErrorCode::NO_NODE));
                (reply, (*watch && is_watchable).then_some((*path, watches::DATA)))
            }
            Request::GetData { path, watch } => {
                depends_on = context.last_change_zxid(path);
                let found = context.readable(path);
                let watch = (*watch && found.is_ok()).then_some((*path, watches::DATA));
                (found.map(|found| Reply::Data(found.data, found.stat)), watch)
            }
            Request::GetChildren { path, watch, with_stat } => {
                depends_on = context.last_change_zxid(path);
                let found = context.readable(path).map(|found| (context.children(path), found.stat));
                let watch = (*watch && found.is_ok()).then_some((*path, watches::CHILDREN));
                let reply = found.map(|(names, stat)| match with_stat {
                    true => Reply::Children(names, stat),
                    false => Reply::Names(names),
                });
                (reply, watch)
            }
            Request::GetAcl { path } => {
                depends_on = context.last_change_zxid(path);
                (context.acl(path).map(|(acl, stat)| Reply::Acl(acl, stat)), None)
            }
            Request::MultiRead(ops) => {
                let mut bytes = 0;
                let read = |op: &Op<'_>| {
                    if bytes > RESPONSE_BYTES_MAX {
                        return OpResult::Error(ErrorCode::QUOTA_EXCEEDED);
                    }
                    depends_on = depends_on.max(context.last_change_zxid(op.path()));
                    let found = context.readable(op.path());
                    match (found, op) {
                        (Err(code), _) => OpResult::Error(code),
                        (Ok(_), Op::GetChildren { path }) => {
                            // Each name also takes an element of the vector.
                            let names = context.children(path);
                            bytes += names.iter().map(|name| size_of_val(name) + name.len()).sum::<usize>();
                            OpResult::Children(names)
                        }
                        (Ok(found), _) => {
                            bytes += found.data.as_ref().map_or(0, |data| data.len());
                            OpResult::Data(found.data, found.stat)
                        }
                    }
                };
                (Ok(Reply::Multi(ops.iter().map(read).collect())), None)
            }
            Request::GetEphemerals { prefix } => {
                depends_on = self.last_zxid();
                let own = self.sessions[&session].ephemeral.iter().filter(|path| path.starts_with(*prefix));
                (Ok(Reply::Names(own.map(|path| Cow::Borrowed(&**path)).collect())), None)
            }
            Request::CountDescendants { path } => {
                depends_on = self.last_zxid();
                (context.count_descendants(path).map(Reply::Count), None)
            }
            Request::DescribeNode { path } => {
                depends_on = context.last_change_zxid(path);
                (context.describe(path).map(|(kind, creations)| Reply::Description(kind, creations)), None)
            }
            Request::WhoAmI => {
                let name = |id: &'_ str| Cow::Owned(id.split(':').next().unwrap_or_default().to_owned());
                let identities = client.identities.as_slice().iter().map(|identity| {
                    let name = if identity.scheme == "digest" {
                        name(&identity.id)
                    } else {
                        Cow::Borrowed(&*identity.id)
                    };
                    (Cow::Borrowed(identity.scheme), name)
                });
                (Ok(Reply::Identities(identities.collect())), None)
            }
            _ => unreachable!("not a read request"),
        };
        let frame = response_frame(xid, self.zxid_for(connection, depends_on), &reply);
        self.respond_with_frame(connection, depends_on, frame, false);
        if let Some((path, kinds)) = watch {
            self.watch(path, connection, kinds);
        }
    }
}
