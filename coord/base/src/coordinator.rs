//! The interface between a coordinator and its host. A coordinator's state is the replay of one partition,
//! and its decisions are records for that partition.
//!
//! The host appends the records of each [`Output`] as one batch, replays them, and sends the replies once
//! everything appended so far is committed. A crash therefore never undoes a change that a client has
//! observed. An oversized output that has only tombstones is split into several batches.

use std::convert::Infallible;

use bytes::Bytes;
use protocol::{EncodeError, ErrorCode};
use storage::clock::{MonotonicMs, ValidatedWallClockMs, WallClockMs};

use crate::security::AccessRights;
use crate::timers::Timers;

/// The current time, passed to a coordinator with each call.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Now {
    /// The clock for sessions, rebalances and all other deadlines. Never decreases between calls.
    pub monotonic: MonotonicMs,
    /// The clock for timestamps in records. May jump backwards.
    pub wall: WallClockMs,
    /// The clock for time-based deletion, such as offset expiration and record TTLs: the wall clock,
    /// validated against the monotonic clock so that a forward jump takes effect only after a delay.
    pub validated: ValidatedWallClockMs,
}

/// A producer id with its epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Producer {
    pub id: i64,
    /// Producers with an older epoch are fenced.
    pub epoch: i16,
}

/// Identifies a pending request. The host assigns a unique token to each request and gets it back with the
/// reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplyToken(pub u64);

/// The context of a request, apart from its body.
#[derive(Debug, Clone, Copy)]
pub struct RequestContext<'a> {
    pub api_version: i16,
    /// The client's `client.id`; may be empty.
    pub client_id: &'a str,
    /// The client's address, with a leading `/` as in Kafka.
    pub client_host: &'a str,
    /// The client's access rights, or `None` if it is unrestricted.
    pub rights: Option<AccessRights<'a>>,
    pub now: Now,
    /// Routes the reply to this request.
    pub token: ReplyToken,
}

/// The effects of a call. The host appends and replays the records, then sends the replies and messages once
/// everything appended is committed.
#[derive(Debug)]
#[must_use = "records have to be appended, and replies sent"]
pub struct Output<Record, Reply, Message = Infallible> {
    /// Records to append, in order.
    pub records: Vec<Record>,
    /// The transaction that all the records belong to, if any. They take effect when it commits.
    pub transaction: Option<Producer>,
    /// Replies to send, in order. They may complete earlier requests.
    pub replies: Vec<(ReplyToken, Reply)>,
    /// Unsolicited messages to send, in order.
    pub messages: Vec<Message>,
}

impl<Record, Reply, Message> Default for Output<Record, Reply, Message> {
    fn default() -> Self {
        Output { records: Vec::new(), transaction: None, replies: Vec::new(), messages: Vec::new() }
    }
}

impl<Record, Reply, Message> Output<Record, Reply, Message> {
    /// An output with one reply and no records.
    pub fn reply(token: ReplyToken, reply: Reply) -> Self {
        Output { replies: vec![(token, reply)], ..Output::default() }
    }

    pub fn is_empty(&self) -> bool {
        self.records.is_empty() && self.replies.is_empty() && self.messages.is_empty()
    }

    /// Appends the effects of `other`.
    ///
    /// # Panics
    /// If both outputs have records and their `transaction` differs, because the records form one batch.
    pub fn extend(&mut self, other: Self) {
        let either_is_empty = self.records.is_empty() || other.records.is_empty();
        assert!(
            either_is_empty || self.transaction == other.transaction,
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
    type Error: std::error::Error + 'static;

    /// Decodes a record. Depending on the partition's format, an unknown type yields a no-op record or an
    /// error.
    ///
    /// # Errors
    /// The bytes are corrupt or have a newer version.
    fn decode(key: &'a [u8], value: Option<&'a [u8]>) -> Result<Self, Self::Error>;

    /// Encodes the key and the value.
    ///
    /// # Errors
    /// A field is longer than the format allows.
    fn encode(&self) -> Result<(Bytes, Option<Bytes>), EncodeError>;

    /// Whether the record removes its key.
    fn is_tombstone(&self) -> bool;
}

/// The output of a coordinator.
pub type OutputOf<C> =
    Output<<C as Coordinator>::Record<'static>, <C as Coordinator>::Reply, <C as Coordinator>::Message>;

/// The maximum number of deadlines handled per tick.
const DEADLINES_PER_TICK: usize = 1_000;

/// Handles expired deadlines for a coordinator's [`tick`](Coordinator::tick). Stops at the first one that
/// produces records, because the next decision may depend on their replay. Also stops at a timer that its
/// handler makes due again, so that a long scan yields between its steps.
pub fn handle_due_timers<C: Coordinator, Timer: Ord + Clone>(
    coordinator: &mut C,
    now_ms: MonotonicMs,
    timers: impl Fn(&mut C) -> &mut Timers<Timer>,
    handle: impl Fn(&mut C, Timer) -> OutputOf<C>,
) -> OutputOf<C> {
    let mut output = Output::default();
    for _ in 0..DEADLINES_PER_TICK {
        let Some(timer) = timers(coordinator).pop_due(now_ms) else { break };
        output.extend(handle(coordinator, timer.clone()));
        let is_due_again = timers(coordinator).deadline_ms(&timer).is_some_and(|due_ms| due_ms <= now_ms);
        if is_due_again || !output.records.is_empty() {
            break;
        }
    }
    output
}

/// The coordinator of one partition of an internal topic.
pub trait Coordinator: Sized + 'static {
    /// The internal topic that stores the coordinator's records.
    const TOPIC: &'static str;

    type Record<'a>: CoordinatorRecord<'a>;

    /// The response to a request.
    type Reply: Send + 'static;

    /// An unsolicited message to another component.
    type Message: Send + 'static;

    /// Applies a record that was just appended or is being loaded. Only the replay methods change persistent
    /// state.
    fn replay(&mut self, record: &Self::Record<'_>);

    /// Like [`Coordinator::replay`], for a record of an open transaction. The record takes effect when
    /// [`Coordinator::replay_marker`] commits it. Never called for a coordinator without transactional
    /// outputs.
    fn replay_in_transaction(&mut self, _record: &Self::Record<'_>, _producer_id: i64) {}

    /// Commits or aborts the producer's transaction.
    fn replay_marker(&mut self, _producer_id: i64, _is_commit: bool) {}

    /// Called once after the whole partition has been replayed. Deadlines and session timeouts start at
    /// `now`.
    fn on_loaded(&mut self, now: Now) -> OutputOf<Self>;

    /// The time of the next call to [`Coordinator::tick`], if one is needed.
    fn next_deadline_ms(&self) -> Option<MonotonicMs>;

    /// Handles expired deadlines. This may take several calls, so check [`Coordinator::next_deadline_ms`]
    /// afterwards.
    fn tick(&mut self, now: Now) -> OutputOf<Self>;

    /// Called instead of replaying when an output's records could not be appended. Fails the affected
    /// requests. The host handles the result like any other output.
    fn on_append_rejected(&mut self, output: OutputOf<Self>, code: ErrorCode, now: Now) -> OutputOf<Self>;
}
