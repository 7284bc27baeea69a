//! The metadata quorum: one Raft group of controllers that agrees on the log of metadata entries.
//!
//! | module | owns |
//! |---|---|
//! | [`node`] | [`QuorumNode`]: the state machine of one controller, which turns inputs into [`Output`] |
//! | [`output`] | the records to persist, the messages to send and the entries to replay |
//! | [`journal`] | the records that a controller keeps on disk, and recovery from them |
//! | `log` | entries and snapshot in memory, as Raft reads them |
//! | [`message`] | the messages between controllers, and their encoding |
//! | [`membership`] | adding and removing controllers |
//! | `pre_votes` | preventing the loss of committed entries after a voter was rolled back |
//! | `divergence` | detecting such a loss |
//!
//! The `raft` crate implements the algorithm and is not exposed. It runs with pre-vote (a partitioned
//! controller does not disrupt the others when it rejoins) and check-quorum (a leader without contact to a
//! majority steps down). The caller supplies time as ticks. A sole voter elects itself at its first tick, and
//! commits an entry once it is on the local disk.
//!
//! Entries are replicated while they are being written. The caller makes each [`PersistRequest`] durable and
//! reports that, in order, with [`QuorumNode::on_persisted`]; messages that depend on the write are held
//! until then. `raft` draws election timeouts from a thread-local RNG. To keep simulations deterministic,
//! they are replaced after every input by a function of (seed, node, term, role).

mod divergence;
pub mod journal;
mod log;
pub mod membership;
pub mod message;
pub mod node;
pub mod output;
mod pre_votes;
#[cfg(test)]
mod tests;

pub use journal::{JournalRecord, RecoveredState, bootstrap, recover};
pub use membership::{MemberChange, MemberStatus, Members};
pub use message::{MessageError, QuorumMessage};
pub use node::{QuorumConfig, QuorumError, QuorumNode};
pub use output::{
    CommittedEntry, ConfirmedRead, LeaderChange, LogPosition, Output, PersistRequest, QuorumSnapshot,
};
