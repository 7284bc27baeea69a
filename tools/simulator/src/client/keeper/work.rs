//! The requests of a session: it competes for a lock, and reads and changes a few shared znodes.

use bytes::Bytes;
use protocol::zookeeper::{Acl, ErrorCode, Event, Op, OpCode, Reply, Request, xid};

use super::frame_of;
use crate::client::ClientEnv;
use crate::random::Random;
use crate::znodes::{Answer, stamp};

/// The owner of the child with the lowest sequence number holds the lock.
const LOCK: &str = "/lock";
const SHARED: [&str; 4] = ["/a", "/b", "/c", "/d"];
const PERSISTENT: i32 = 0;
const EPHEMERAL: i32 = 1;
const EPHEMERAL_SEQUENTIAL: i32 = 3;

/// The next step of the lock recipe.
#[derive(Debug, Default)]
pub(super) enum Work {
    /// List the lock's queue.
    #[default]
    Look,
    CreateQueue,
    Enqueue,
    /// A request is in flight.
    AwaitAnswer,
    /// Other sessions are ahead in the queue, so wait for a watch event.
    AwaitEvent,
    /// Release the lock by deleting this znode.
    Unlock(String),
}

fn create<'a>(path: &'a str, data: &'a [u8], flags: i32) -> Op<'a> {
    Op::Create { kind: OpCode::CREATE, path, data: Some(data), acl: vec![Acl::OPEN], flags, ttl_ms: None }
}

fn any_change<'a>(path: &'a str, data: &'a [u8], random: &mut Random) -> Op<'a> {
    let version = if random.one_in(4) { random.below(3) as i32 } else { -1 };
    match random.below(7) {
        0 => create(path, data, PERSISTENT),
        1 => create(path, data, EPHEMERAL),
        2 => Op::Delete { path, version },
        _ => Op::SetData { path, data: Some(data), version },
    }
}

fn any_request<'a>(data: &'a [u8], random: &mut Random) -> Request<'a> {
    let at = random.below(SHARED.len() as u64) as usize;
    let (path, other) = (SHARED[at], SHARED[(at + 1) % SHARED.len()]);
    match random.below(10) {
        0..=2 => Request::Op(any_change(path, data, random)),
        3..=4 => Request::Multi(vec![any_change(path, data, random), any_change(other, data, random)]),
        5..=6 => Request::GetData { path, watch: !random.one_in(4) },
        7..=8 => Request::Exists { path, watch: !random.one_in(4) },
        _ => Request::Sync { path },
    }
}

impl Work {
    /// Encodes the session's next request.
    pub(super) fn next(&mut self, session: i64, number: i32, env: &mut ClientEnv<'_>) -> Bytes {
        let (data, own) = (stamp(session, number), format!("{LOCK}/{session}-"));
        if !env.is_ending && !env.random.one_in(3) {
            return frame_of(number, &any_request(&data, env.random));
        }
        let request = match self {
            Work::Look => Request::GetChildren { path: LOCK, watch: true, with_stat: true },
            Work::CreateQueue => Request::Op(create(LOCK, &data, PERSISTENT)),
            Work::Enqueue => Request::Op(create(&own, &data, EPHEMERAL_SEQUENTIAL)),
            Work::Unlock(path) => Request::Op(Op::Delete { path, version: -1 }),
            Work::AwaitAnswer | Work::AwaitEvent => return frame_of(xid::PING, &Request::Ping),
        };
        let frame = frame_of(number, &request);
        *self = Work::AwaitAnswer;
        frame
    }

    /// Restarts the recipe if a request was in flight, because its outcome is unknown.
    pub(super) fn connection_lost(&mut self) {
        if let Work::AwaitAnswer = self {
            *self = Work::Look;
        }
    }

    pub(super) fn event(&mut self, event: &Event<'_>) {
        if matches!(self, Work::AwaitEvent) && event.path == LOCK {
            *self = Work::Look;
        }
    }

    /// Advances the recipe. Returns whether the lock was released.
    pub(super) fn answered(&mut self, answer: &Answer<'_>, env: &mut ClientEnv<'_>) -> Result<bool, String> {
        match (&answer.request, &answer.reply) {
            (Request::GetChildren { .. }, Ok(Reply::Children(names, _))) => {
                let own = format!("{}-", answer.session);
                let first = names.iter().min_by_key(|name| name.rsplit('-').next());
                *self = match first.filter(|name| name.starts_with(&own)) {
                    Some(name) => {
                        let node = format!("{LOCK}/{name}");
                        env.oracle.count("locks held", 1);
                        env.oracle.znodes.holds_lock(&node, answer.zxid)?;
                        Work::Unlock(node)
                    }
                    None if names.iter().any(|name| name.starts_with(&own)) => Work::AwaitEvent,
                    None => Work::Enqueue,
                };
            }
            (Request::GetChildren { .. }, Err(ErrorCode::NO_NODE)) => *self = Work::CreateQueue,
            (Request::Op(op), reply) if op.path().starts_with(LOCK) => {
                *self = Work::Look;
                return Ok(matches!(op, Op::Delete { .. }) && reply.is_ok());
            }
            _ => {}
        }
        Ok(false)
    }
}
