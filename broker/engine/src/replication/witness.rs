//! What somebody who looks on sees of a replica. In a broker nobody does, and nothing of it is compiled.

use coord::replica::{Append, AppendOutcome, BatchSpan, Effect, Reply};
use coord::types::BrokerId;
use storage::Offset;

/// Something that has happened to a replica, or is about to.
#[derive(Debug)]
pub enum Seen<'a> {
    /// The replica has decided something, which is about to be done.
    Effect(&'a Effect),
    /// A follower has answered.
    Replied {
        /// Who.
        from: BrokerId,
        /// What.
        reply: &'a Reply,
    },
    /// A leader's message has come. The log is about to become what the outcome says.
    Received {
        /// From whom.
        from: BrokerId,
        /// The message.
        append: &'a Append,
        /// Where its batches lie.
        batches: &'a [BatchSpan],
        /// What the replica makes of it.
        outcome: &'a AppendOutcome,
    },
    /// The log is about to be cut, without a message that says so.
    CutBegins,
    /// The log has been cut, durably.
    Cut {
        /// It has dropped everything, and goes on here.
        restart_at: Option<Offset>,
        /// Its end was cut off here.
        truncate_to: Option<Offset>,
    },
    /// A leader's batch is in the journal's hands.
    Stored(&'a [u8]),
    /// A producer's or a coordinator's batch is in the journal's hands.
    Appended {
        /// As it was given.
        batch: &'a [u8],
        /// Offset of its first record.
        base_offset: Offset,
    },
    /// The log cannot be written to any more: the replica is given up.
    OutOfService(&'a str),
}
