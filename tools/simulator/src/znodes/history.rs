//! The tree after each committed transaction, and whether what sessions are told goes together with that.

use std::collections::BTreeMap;

use protocol::zookeeper::{ErrorCode, Op, OpResult, Reply, Request, Stat};

use super::model::{Model, without_times};
use crate::shard::{Content, StoredBatch};

/// The data that a session writes with its request of this number.
pub fn stamp(session: i64, number: i32) -> Vec<u8> {
    [&session.to_be_bytes()[..], &number.to_be_bytes()].concat()
}

fn read_stamp(data: &[u8]) -> Option<(i64, i32)> {
    let (session, number) = data.split_first_chunk()?;
    Some((i64::from_be_bytes(*session), i32::from_be_bytes(number.try_into().ok()?)))
}

/// A request, and what its session was told.
#[derive(Debug)]
pub struct Answer<'a> {
    pub session: i64,
    pub request: Request<'a>,
    /// What was committed when it was sent.
    pub committed_then: i64,
    pub zxid: i64,
    pub reply: Result<Reply<'a>, ErrorCode>,
}

/// See the module. Errors say what does not hold.
#[derive(Debug)]
pub struct ZnodeHistory {
    /// By the zxid that has led to each.
    states: BTreeMap<i64, Model>,
    /// The greatest zxid that anybody may hear of.
    committed: i64,
    /// Of each session, the number of its last request that has written.
    written: BTreeMap<i64, i32>,
    /// Until when each session lasts at least. µs.
    promised_us: BTreeMap<i64, u64>,
    /// Nodes whose sessions have found that they hold the lock, and at which zxid.
    holders: BTreeMap<String, i64>,
}

impl Default for ZnodeHistory {
    fn default() -> Self {
        ZnodeHistory {
            states: [(0, Model::default())].into(),
            committed: 0,
            written: BTreeMap::new(),
            promised_us: BTreeMap::new(),
            holders: BTreeMap::new(),
        }
    }
}

impl ZnodeHistory {
    /// The zxid of the last committed transaction.
    pub fn last_zxid(&self) -> i64 {
        self.states.last_key_value().map_or(0, |(zxid, _)| *zxid)
    }

    fn latest(&self) -> &Model {
        &self.states[&self.last_zxid()]
    }

    fn at(&self, zxid: i64) -> Result<&Model, String> {
        let state = self.states.range(..=zxid).next_back().filter(|_| zxid <= self.committed);
        state
            .map(|(_, state)| state)
            .ok_or_else(|| format!("zxid {zxid} is told, {} is committed", self.committed))
    }

    /// A node at a zxid that a client has heard of.
    pub fn stat(&self, path: &str, zxid: i64) -> Result<Option<Stat>, String> {
        Ok(self.at(zxid)?.stat(path).ok())
    }

    /// Whether a session has begun and not ended.
    pub fn is_alive(&self, session: i64) -> bool {
        self.latest().sessions.contains(&session)
    }

    /// Another transaction is committed.
    pub fn committed(&mut self, batch: &StoredBatch, now_us: u64) -> Result<(), String> {
        let zxid = batch.span.base_offset.0 + 1;
        let mut state = self.latest().clone();
        state.replay(batch);
        for session in self.latest().sessions.difference(&state.sessions) {
            if let Some(until_us) = self.promised_us.get(session).filter(|until_us| now_us < **until_us) {
                return Err(format!("session {session} ends {} µs too early", until_us - now_us));
            }
        }
        for (path, node) in &state.nodes {
            if node.owner != 0 && !state.sessions.contains(&node.owner) {
                return Err(format!("{path} outlives session {}", node.owner));
            }
            if let Some((session, number)) = read_stamp(&node.data).filter(|_| node.modified == zxid)
                && (self.written.insert(session, number) > Some(number) || !state.sessions.contains(&session))
            {
                return Err(format!("request {number} of session {session} is carried out too late"));
            }
        }
        self.committed = batch.span.end_offset.0;
        self.states.insert(zxid, state);
        Ok(())
    }

    /// A session lasts until then at least, because the leader has heard it; 0 if its client ends it.
    pub fn promise(&mut self, session: i64, until_us: u64) {
        self.promised_us.insert(session, until_us);
    }

    /// An answer is what the model says at its zxid. A write has changed what the model changes; it, and `sync`, saw everything that was committed before.
    pub fn answered(&self, answer: &Answer<'_>) -> Result<(), String> {
        let is_write = matches!(answer.request, Request::Op(_) | Request::Multi(_) | Request::Close);
        let has_changed = match &answer.reply {
            Ok(Reply::Multi(results)) => !matches!(results[..], [OpResult::Error(_), ..]),
            reply => is_write && reply.is_ok(),
        };
        let (after, before_zxid) = (self.at(answer.zxid)?, answer.zxid - i64::from(has_changed));
        if (is_write || matches!(answer.request, Request::Sync { .. })) && before_zxid < answer.committed_then
        {
            return Err(format!("it was decided on an old tree: {answer:?}"));
        }
        let before = self.at(before_zxid)?;
        let mut model = before.clone();
        let expected = model.answer(&answer.request, answer.session, answer.zxid);
        if expected != answer.reply.clone().map(without_times) {
            return Err(format!("{expected:?} is expected of {answer:?}"));
        }
        let own = answer.request_data();
        let has_left_data = !has_changed && after.nodes.values().any(|node| Some(&node.data[..]) == own);
        if model != *after || has_left_data {
            return Err(format!("the tree is {after:?} after {answer:?}"));
        }
        Ok(())
    }

    /// A session has found at `zxid` that it holds the lock with this node. It does so until the node is gone.
    pub fn holds_lock(&mut self, node: &str, zxid: i64) -> Result<(), String> {
        for (other, since) in self.holders.iter().filter(|(other, _)| *other != node) {
            let nodes = &self.at(zxid.max(*since))?.nodes;
            if nodes.contains_key(other) && nodes.contains_key(node) {
                return Err(format!("{node} and {other} hold the lock at once"));
            }
        }
        self.holders.entry(node.to_owned()).or_insert(zxid);
        Ok(())
    }

    /// Whether what a replica has of the committed log, compacted or not, gives the tree.
    pub fn is_replayed_from(&self, content: &Content) -> bool {
        let mut model = Model::default();
        let batches = content.from(content.start()).iter();
        batches
            .filter(|batch| batch.span.end_offset.0 <= self.committed)
            .for_each(|batch| model.replay(batch));
        model == *self.latest()
    }
}

impl Answer<'_> {
    /// What a `multi` writes; nobody else writes the same.
    fn request_data(&self) -> Option<&[u8]> {
        let Request::Multi(ops) = &self.request else { return None };
        ops.iter().find_map(|op| match op {
            Op::Create { data, .. } | Op::SetData { data, .. } => *data,
            _ => None,
        })
    }
}
