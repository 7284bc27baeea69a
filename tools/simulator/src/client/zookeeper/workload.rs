//! The requests of a session: it competes for a lock, and reads and changes a few shared znodes.

use bytes::Bytes;
use protocol::zookeeper::{Acl, ErrorCode, Event, Op, OpCode, Reply, Request, xid};

use super::encode_frame;
use crate::client::ClientEnv;
use crate::random::Random;
use crate::znodes::{Exchange, stamp};

/// The owner of the child with the lowest sequence number holds the lock.
const LOCK_PATH: &str = "/lock";
const SHARED_PATHS: [&str; 4] = ["/a", "/b", "/c", "/d"];
const PERSISTENT: i32 = 0;
const EPHEMERAL: i32 = 1;
const EPHEMERAL_SEQUENTIAL: i32 = 3;

/// The next step of the lock recipe.
#[derive(Debug, Default)]
pub(super) enum LockState {
    /// List the lock's queue.
    #[default]
    ListQueue,
    CreateQueue,
    Enqueue,
    /// A request is in flight.
    AwaitResponse,
    /// Other sessions are ahead in the queue, so wait for a watch event.
    AwaitEvent,
    /// Release the lock by deleting this znode.
    Unlock(String),
}

fn create<'a>(path: &'a str, data: &'a [u8], flags: i32) -> Op<'a> {
    Op::Create { kind: OpCode::CREATE, path, data: Some(data), acl: vec![Acl::OPEN], flags, ttl_ms: None }
}

fn random_write<'a>(path: &'a str, data: &'a [u8], random: &mut Random) -> Op<'a> {
    let version = if random.one_in(4) { random.below(3) as i32 } else { -1 };
    match random.below(7) {
        0 => create(path, data, PERSISTENT),
        1 => create(path, data, EPHEMERAL),
        2 => Op::Delete { path, version },
        _ => Op::SetData { path, data: Some(data), version },
    }
}

fn random_request<'a>(data: &'a [u8], random: &mut Random) -> Request<'a> {
    let index = random.below(SHARED_PATHS.len() as u64) as usize;
    let (path, other) = (SHARED_PATHS[index], SHARED_PATHS[(index + 1) % SHARED_PATHS.len()]);
    match random.below(10) {
        0..=2 => Request::Op(random_write(path, data, random)),
        3..=4 => Request::Multi(vec![random_write(path, data, random), random_write(other, data, random)]),
        5..=6 => Request::GetData { path, watch: !random.one_in(4) },
        7..=8 => Request::Exists { path, watch: !random.one_in(4) },
        _ => Request::Sync { path },
    }
}

impl LockState {
    /// Encodes the session's next request.
    pub(super) fn next_request(&mut self, session: i64, request_xid: i32, env: &mut ClientEnv<'_>) -> Bytes {
        let (data, own_prefix) = (stamp(session, request_xid), format!("{LOCK_PATH}/{session}-"));
        if !env.faults_ended && !env.random.one_in(3) {
            return encode_frame(request_xid, &random_request(&data, env.random));
        }
        let request = match self {
            LockState::ListQueue => Request::GetChildren { path: LOCK_PATH, watch: true, with_stat: true },
            LockState::CreateQueue => Request::Op(create(LOCK_PATH, &data, PERSISTENT)),
            LockState::Enqueue => Request::Op(create(&own_prefix, &data, EPHEMERAL_SEQUENTIAL)),
            LockState::Unlock(path) => Request::Op(Op::Delete { path, version: -1 }),
            LockState::AwaitResponse | LockState::AwaitEvent => {
                return encode_frame(xid::PING, &Request::Ping);
            }
        };
        let frame = encode_frame(request_xid, &request);
        *self = LockState::AwaitResponse;
        frame
    }

    /// Restarts the recipe if a request was in flight, because its outcome is unknown.
    pub(super) fn on_connection_lost(&mut self) {
        if let LockState::AwaitResponse = self {
            *self = LockState::ListQueue;
        }
    }

    pub(super) fn on_event(&mut self, event: &Event<'_>) {
        if matches!(self, LockState::AwaitEvent) && event.path == LOCK_PATH {
            *self = LockState::ListQueue;
        }
    }

    /// Advances the recipe. Returns whether the lock was released.
    pub(super) fn on_reply(
        &mut self,
        exchange: &Exchange<'_>,
        env: &mut ClientEnv<'_>,
    ) -> Result<bool, String> {
        match (&exchange.request, &exchange.reply) {
            (Request::GetChildren { .. }, Ok(Reply::Children(names, _))) => {
                let own_prefix = format!("{}-", exchange.session);
                let first = names.iter().min_by_key(|name| name.rsplit('-').next());
                *self = match first.filter(|name| name.starts_with(&own_prefix)) {
                    Some(name) => {
                        let node = format!("{LOCK_PATH}/{name}");
                        env.oracle.count("znode locks acquired", 1);
                        env.oracle.znodes.on_lock_acquired(&node, exchange.zxid)?;
                        LockState::Unlock(node)
                    }
                    None if names.iter().any(|name| name.starts_with(&own_prefix)) => LockState::AwaitEvent,
                    None => LockState::Enqueue,
                };
            }
            (Request::GetChildren { .. }, Err(ErrorCode::NO_NODE)) => *self = LockState::CreateQueue,
            (Request::Op(op), reply) if op.path().starts_with(LOCK_PATH) => {
                *self = LockState::ListQueue;
                return Ok(matches!(op, Op::Delete { .. }) && reply.is_ok());
            }
            _ => {}
        }
        Ok(false)
    }
}
