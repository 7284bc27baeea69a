//! The log of one partition: appends, reads, segments, recovery, retention and compaction.
//!
//! | module | subject |
//! |---|---|
//! | `write` | the write path of a log |
//! | `read` | the read path of a log |
//! | `recovery` | recovery of a log at startup, and the state that a new replica starts from |
//! | `repair` | detection, quarantine and repair of damaged segments |
//! | `cleanup` | removal of records: retention, DeleteRecords and compaction |
//! | `log` | [`PartitionLog`], the broker's handle; offsets, epochs |
//! | `state` | the in-memory state and its transitions |
//! | `replica` | follower appends, the high watermark and other operations for replication |
//! | `cut` | pinning a log's records for a restore point |
//! | [`producer_state`] | sequence numbers and epochs of producers |
//! | `aborted` | the aborted transaction index, for `read_committed` consumers |
//! | `transactions` | open transactions, the last stable offset, and rollback on truncation |
//! | [`leader_epoch`] | the start offset of each leader epoch |
//! | `tail` | the locations of recent batches in commit buffers |
//! | [`error`] | append and read errors |
//! | `tier` | the tiering state of a log |
//! | [`segment`], [`index`] | segment names, metadata and roll policy; sparse indexes |
//! | `rollback` | limits compaction and uploads, so that a mirror can truncate the log |
//! | `directory` | creating and deleting the partition directory |

pub(crate) mod aborted;
pub mod cleanup;
mod cut;
pub(crate) mod directory;
pub mod error;
pub mod index;
pub mod leader_epoch;
pub(crate) mod log;
pub mod producer_state;
pub(crate) mod read;
pub(crate) mod recovery;
pub(crate) mod repair;
mod replica;
mod rollback;
pub mod segment;
pub(crate) mod state;
pub(crate) mod tail;
pub(crate) mod tier;
pub(crate) mod transactions;
pub(crate) mod write;

pub use aborted::AbortedTransaction;
pub use cut::Cut;
pub use error::{AppendError, ReadError};
pub use log::{ActiveProducer, PartitionLog};
pub use read::lookup::TimestampedOffset;
pub use recovery::seed::Seed;
pub use recovery::stash::Stash;
pub use repair::damage::LogDamage;
pub use repair::rewrite::{RecordSource, RepairFetch};
pub use replica::ReplicaAppend;
pub use state::LogOffsets;
pub use transactions::OpenTransaction;
pub use write::append::{AppendContext, AppendOutcome};
