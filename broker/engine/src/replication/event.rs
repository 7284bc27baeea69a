//! Replica events for the simulator's checks. A real broker ignores them, so they are optimized away.

use coord::replica::{Append, AppendOutcome, BatchSpan, Effect, Reply};
use coord::types::BrokerId;
use storage::Offset;

/// An event that has happened to a replica, or is about to.
#[derive(Debug)]
pub enum ReplicaEvent<'a> {
    /// The state machine produced an effect, which is about to be applied.
    Effect(&'a Effect),
    /// A follower replied.
    Replied { from: BrokerId, reply: &'a Reply },
    /// A leader's message arrived. `outcome` is about to be applied to the log.
    Received {
        from: BrokerId,
        append: &'a Append,
        /// The offset ranges of the message's batches.
        batches: &'a [BatchSpan],
        outcome: &'a AppendOutcome,
    },
    /// The log is about to be truncated without a leader's message.
    TruncationStarted,
    /// The log was durably truncated.
    Truncated {
        /// The new start offset, if the whole log was discarded.
        restart_at: Option<Offset>,
        /// The new end offset, if the tail was truncated.
        truncate_to: Option<Offset>,
    },
    /// A follower submitted a replicated batch to the journal.
    Stored(&'a [u8]),
    /// A leader submitted a producer's or a coordinator's batch to the journal.
    Appended {
        /// The batch as received, before offsets were assigned.
        batch: &'a [u8],
        base_offset: Offset,
    },
    /// The log is no longer writable, and the replica is being removed.
    Offline(&'a str),
}
