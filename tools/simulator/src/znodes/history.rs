//! Records the tree after each committed transaction, and checks the responses to sessions against it.

use std::collections::BTreeMap;

use protocol::zookeeper::{ErrorCode, Op, OpResult, Reply, Request, Stat};

use super::model::{Model, without_times};
use crate::shard::{LogContent, StoredBatch};

/// The data that a session writes, which identifies the session and the request.
pub(crate) fn stamp(session: i64, xid: i32) -> Vec<u8> {
    [&session.to_be_bytes()[..], &xid.to_be_bytes()].concat()
}

fn read_stamp(data: &[u8]) -> Option<(i64, i32)> {
    let (session, xid) = data.split_first_chunk()?;
    Some((i64::from_be_bytes(*session), i32::from_be_bytes(xid.try_into().ok()?)))
}

/// A request and its response.
#[derive(Debug)]
pub(crate) struct Exchange<'a> {
    pub session: i64,
    pub request: Request<'a>,
    /// The last committed zxid when the request was sent.
    pub zxid_at_send: i64,
    pub zxid: i64,
    pub reply: Result<Reply<'a>, ErrorCode>,
}

/// The committed states of the tree. The errors of its methods describe violations.
#[derive(Debug)]
pub(crate) struct ZnodeHistory {
    /// The tree after each zxid.
    states: BTreeMap<i64, Model>,
    /// The highest zxid that may be exposed to clients.
    committed_zxid: i64,
    /// The xid of each session's last applied write.
    last_write_xids: BTreeMap<i64, i32>,
    /// The earliest time at which each session may expire.
    earliest_expiry_us: BTreeMap<i64, u64>,
    /// The lock znodes whose sessions have acquired the lock, with the zxid of the acquisition.
    holders: BTreeMap<String, i64>,
}

impl Default for ZnodeHistory {
    fn default() -> Self {
        ZnodeHistory {
            states: [(0, Model::default())].into(),
            committed_zxid: 0,
            last_write_xids: BTreeMap::new(),
            earliest_expiry_us: BTreeMap::new(),
            holders: BTreeMap::new(),
        }
    }
}

impl ZnodeHistory {
    /// The zxid of the last committed transaction.
    pub(crate) fn last_zxid(&self) -> i64 {
        self.states.last_key_value().map_or(0, |(zxid, _)| *zxid)
    }

    fn latest(&self) -> &Model {
        &self.states[&self.last_zxid()]
    }

    fn state_at(&self, zxid: i64) -> Result<&Model, String> {
        let state = self.states.range(..=zxid).next_back().filter(|_| zxid <= self.committed_zxid);
        state
            .map(|(_, state)| state)
            .ok_or_else(|| format!("zxid {zxid} is exposed, but only {} is committed", self.committed_zxid))
    }

    /// The stat of a znode as of a zxid that a client has received.
    pub(crate) fn stat(&self, path: &str, zxid: i64) -> Result<Option<Stat>, String> {
        Ok(self.state_at(zxid)?.stat(path).ok())
    }

    /// Whether a session has begun and not ended.
    pub(crate) fn is_alive(&self, session: i64) -> bool {
        self.latest().sessions.contains(&session)
    }

    /// Checks and records the next committed transaction.
    pub(crate) fn on_committed(&mut self, batch: &StoredBatch, now_us: u64) -> Result<(), String> {
        let zxid = batch.span.base_offset.0 + 1;
        let mut state = self.latest().clone();
        state.replay(batch);
        for session in self.latest().sessions.difference(&state.sessions) {
            if let Some(until_us) =
                self.earliest_expiry_us.get(session).filter(|until_us| now_us < **until_us)
            {
                return Err(format!("session {session} ends {} µs too early", until_us - now_us));
            }
        }
        for (path, node) in &state.nodes {
            if node.ephemeral_owner != 0 && !state.sessions.contains(&node.ephemeral_owner) {
                return Err(format!("{path} outlives session {}", node.ephemeral_owner));
            }
            if let Some((session, xid)) = read_stamp(&node.data).filter(|_| node.mzxid == zxid)
                && (self.last_write_xids.insert(session, xid) > Some(xid)
                    || !state.sessions.contains(&session))
            {
                return Err(format!(
                    "request {xid} of session {session} is applied out of order or after the session ended"
                ));
            }
        }
        self.committed_zxid = batch.span.end_offset.0;
        self.states.insert(zxid, state);
        Ok(())
    }

    /// Sets the earliest time at which a session may expire. The client extends it on each response from the
    /// leader, and sets it to 0 when it closes the session.
    pub(crate) fn set_earliest_expiry(&mut self, session: i64, until_us: u64) {
        self.earliest_expiry_us.insert(session, until_us);
    }

    /// Checks that a response matches the model at its zxid, and that a write had the model's effect. Writes
    /// and `sync` must also see everything that was committed before they were sent.
    pub(crate) fn check_response(&self, exchange: &Exchange<'_>) -> Result<(), String> {
        let is_write = matches!(exchange.request, Request::Op(_) | Request::Multi(_) | Request::Close);
        let has_changed = match &exchange.reply {
            Ok(Reply::Multi(results)) => !matches!(results[..], [OpResult::Error(_), ..]),
            reply => is_write && reply.is_ok(),
        };
        let (after, before_zxid) = (self.state_at(exchange.zxid)?, exchange.zxid - i64::from(has_changed));
        if (is_write || matches!(exchange.request, Request::Sync { .. }))
            && before_zxid < exchange.zxid_at_send
        {
            return Err(format!("the request ran against a stale tree: {exchange:?}"));
        }
        let before = self.state_at(before_zxid)?;
        let mut model = before.clone();
        let expected = model.execute(&exchange.request, exchange.session, exchange.zxid);
        if expected != exchange.reply.clone().map(without_times) {
            return Err(format!("expected {expected:?} in {exchange:?}"));
        }
        let written_data = exchange.request_data();
        let has_partial_write =
            !has_changed && after.nodes.values().any(|node| Some(&node.data[..]) == written_data);
        if model != *after || has_partial_write {
            return Err(format!("the tree is {after:?} after {exchange:?}"));
        }
        Ok(())
    }

    /// Checks mutual exclusion when a session acquires the lock at `zxid`. It holds the lock until `node` is
    /// deleted.
    pub(crate) fn on_lock_acquired(&mut self, node: &str, zxid: i64) -> Result<(), String> {
        for (other, since) in self.holders.iter().filter(|(other, _)| *other != node) {
            let nodes = &self.state_at(zxid.max(*since))?.nodes;
            if nodes.contains_key(other) && nodes.contains_key(node) {
                return Err(format!("{node} and {other} hold the lock concurrently"));
            }
        }
        self.holders.entry(node.to_owned()).or_insert(zxid);
        Ok(())
    }

    /// Whether a replica's committed log, compacted or not, replays to the latest tree.
    pub(crate) fn matches_log(&self, content: &LogContent) -> bool {
        let mut model = Model::default();
        let batches = content.batches_from(content.start()).iter();
        batches
            .filter(|batch| batch.span.end_offset.0 <= self.committed_zxid)
            .for_each(|batch| model.replay(batch));
        model == *self.latest()
    }
}

impl Exchange<'_> {
    /// The data that a `multi` writes, which is unique to the request.
    fn request_data(&self) -> Option<&[u8]> {
        let Request::Multi(ops) = &self.request else { return None };
        ops.iter().find_map(|op| match op {
            Op::Create { data, .. } | Op::SetData { data, .. } => *data,
            _ => None,
        })
    }
}
