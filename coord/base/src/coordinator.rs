//! What a coordinator is to whoever hosts it: a state that follows from the records of one partition, and decisions that are such records.
//!
//! The host appends the records of each [`Output`] as one batch, replays them, and sends the answers when everything that was appended so far
//! cannot be lost any more. So a crash never takes back what somebody has been told.

use std::convert::Infallible;

use bytes::Bytes;
use protocol::{EncodeError, ErrorCode};
use storage::clock::{MonotonicMs, ProvenWallClockMs, WallClockMs};

use crate::security::Rights;

/// The time, as a coordinator is told it with each call.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Now {
    /// What sessions, rebalances and all other deadlines go by; never before that of an earlier call.
    pub monotonic: MonotonicMs,
    /// What is written into records. Somebody may set it back.
    pub wall: WallClockMs,
    /// What committed offsets expire by.
    pub proven: ProvenWallClockMs,
}

/// A producer id with its epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Producer {
    /// The id.
    pub id: i64,
    /// The epoch: whoever has an older one is fenced.
    pub epoch: i16,
}

/// Names a request that waits for its answer. The host chooses it, one for each request, and gets it back with the answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplyToken(pub u64);

/// What a request brings along besides its body.
#[derive(Debug, Clone, Copy)]
pub struct RequestContext<'a> {
    /// Version of the request.
    pub api_version: i16,
    /// Name the client gives itself; may be empty.
    pub client_id: &'a str,
    /// Address the client connects from, `/` in front as Kafka writes it.
    pub client_host: &'a str,
    /// What the client may do; none if it may do everything.
    pub rights: Option<Rights<'a>>,
    /// The time.
    pub now: Now,
    /// Where the answer goes.
    pub token: ReplyToken,
}

/// What a call wants done: the records appended as one batch and replayed, and then, when all that was appended is durable, the replies
/// and messages sent.
#[derive(Debug)]
#[must_use = "records have to be appended, and replies sent"]
pub struct Output<Record, Reply, Message = Infallible> {
    /// Records to append, in order.
    pub records: Vec<Record>,
    /// The transaction that all of the records belong to, if any: they count when it is committed.
    pub transaction: Option<Producer>,
    /// Answers to send, in order. They may answer requests that came earlier.
    pub replies: Vec<(ReplyToken, Reply)>,
    /// What others have to hear without having asked, in order.
    pub messages: Vec<Message>,
}

impl<Record, Reply, Message> Default for Output<Record, Reply, Message> {
    fn default() -> Self {
        Output { records: Vec::new(), transaction: None, replies: Vec::new(), messages: Vec::new() }
    }
}

impl<Record, Reply, Message> Output<Record, Reply, Message> {
    /// An output that appends nothing and answers one request.
    pub fn reply(token: ReplyToken, reply: Reply) -> Self {
        Output { replies: vec![(token, reply)], ..Output::default() }
    }

    /// Whether nothing is to be done.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty() && self.replies.is_empty() && self.messages.is_empty()
    }

    /// Adds what another output wants done after this one.
    ///
    /// # Panics
    /// Records of both would be one batch, and belong to different transactions, or one of them to none.
    pub fn extend(&mut self, other: Self) {
        let is_one_batch = self.records.is_empty() || other.records.is_empty();
        assert!(
            is_one_batch || self.transaction == other.transaction,
            "a batch belongs to one transaction or to none"
        );
        self.transaction = self.transaction.or(other.transaction);
        self.records.extend(other.records);
        self.replies.extend(other.replies);
        self.messages.extend(other.messages);
    }
}

/// A record of a coordinator's partition.
pub trait CoordinatorRecord<'a>: Sized {
    /// Why bytes are not a record.
    type Error: std::error::Error + 'static;

    /// Reads a record. A kind that is not known is a record that changes nothing, or an error: as the partition's format says.
    ///
    /// # Errors
    /// The bytes are damaged, or of a later version.
    fn decode(key: &'a [u8], value: Option<&'a [u8]>) -> Result<Self, Self::Error>;

    /// The bytes of key and value.
    ///
    /// # Errors
    /// Something in it is longer than the format allows.
    fn encode(&self) -> Result<(Bytes, Option<Bytes>), EncodeError>;

    /// Whether the record removes its key.
    fn is_tombstone(&self) -> bool;
}

/// The output of a coordinator.
pub type OutputOf<C> =
    Output<<C as Coordinator>::Record<'static>, <C as Coordinator>::Reply, <C as Coordinator>::Message>;

/// Deadlines that one tick looks after.
const DEADLINES_PER_TICK: usize = 1_000;

/// Does what is due, for a coordinator's [`tick`](Coordinator::tick): one thing after the other, until one of them has records. What is decided next may depend on
/// their being replayed.
pub fn do_due<C: Coordinator, Due>(
    coordinator: &mut C,
    next: impl Fn(&mut C) -> Option<Due>,
    act: impl Fn(&mut C, Due) -> OutputOf<C>,
) -> OutputOf<C> {
    let mut output = Output::default();
    for _ in 0..DEADLINES_PER_TICK {
        let Some(due) = next(coordinator) else { break };
        output.extend(act(coordinator, due));
        if !output.records.is_empty() {
            break;
        }
    }
    output
}

/// The coordinator of one partition of an internal topic.
pub trait Coordinator: Sized + 'static {
    /// The topic that has its records.
    const TOPIC: &'static str;

    /// What it writes and reads.
    type Record<'a>: CoordinatorRecord<'a>;

    /// What it answers.
    type Reply: Send + 'static;

    /// What it has to tell others without being asked.
    type Message: Send + 'static;

    /// Applies a record of the partition: one that was just appended, or one that is read at a start. The only code that changes what
    /// must survive.
    fn replay(&mut self, record: &Self::Record<'_>);

    /// As [`Coordinator::replay`], for a record of a transaction that may still be aborted: it counts when [`Coordinator::replay_marker`] says so. A
    /// coordinator whose outputs belong to no transaction has none in its partition.
    fn replay_in_transaction(&mut self, _record: &Self::Record<'_>, _producer_id: i64) {}

    /// The producer's transaction has ended.
    fn replay_marker(&mut self, _producer_id: i64, _is_commit: bool) {}

    /// To be called once when the whole partition has been replayed: what is due, and who is missing, is counted from now on.
    fn loaded(&mut self, now: Now) -> OutputOf<Self>;

    /// When [`Coordinator::tick`] is to be called next, if at all.
    fn next_deadline_ms(&self) -> Option<MonotonicMs>;

    /// Does what is due. It may take several calls: look at [`Coordinator::next_deadline_ms`] again.
    fn tick(&mut self, now: Now) -> OutputOf<Self>;

    /// To be called instead of replaying when an output's records could not be appended: its answers become errors. The result is to be
    /// treated like that of any other call.
    fn append_refused(&mut self, output: OutputOf<Self>, code: ErrorCode, now: Now) -> OutputOf<Self>;
}
