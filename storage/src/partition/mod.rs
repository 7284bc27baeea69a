//! The log of one partition: appends, reads, segments, recovery, retention and compaction.
//!
//! | module | subject |
//! |---|---|
//! | `log` | [`PartitionLog`], the broker's handle; offsets, epochs |
//! | `append` | validation of client batches, and the append path shared with replication |
//! | `state` | the in-memory state and all of its transitions |
//! | `replica` | follower appends, the high watermark and other operations for replication |
//! | `read`, `read_cold` | reads from memory and from segment files |
//! | `tier`, `read_remote` | the tiering state of a log; reads from tiered storage |
//! | `cut` | pinning a log's records for a restore point |
//! | `lookup` | offset lookup by timestamp |
//! | `write` | flushing batches to segment files; rolling segments |
//! | `large_batch`, `bypass`, `backlog` | journal bypass for large batches and busy logs |
//! | `preallocation` | preallocated space in the active segment |
//! | `recycle` | reuse of deleted segment files |
//! | `recover` | segment recovery at startup |
//! | `damage`, `damaged_files`, `recover_damage` | damage tracking; quarantined files; damage found at startup |
//! | `intact_batches`, `scrub`, `repair` | reading a damaged segment; verifying segments; rewriting them from other replicas |
//! | `truncate` | truncation of a follower's log |
//! | `stash` | a copy of a dropped log, kept while the log is replicated again |
//! | [`cleaner`] | log compaction |
//! | `log_start`, [`retention`] | DeleteRecords; the retention policy |
//! | `seed` | the initial epochs and producers of a new replica of a tiered log |
//! | [`producer_state`] | sequence numbers and epochs of producers |
//! | `aborted` | the aborted transaction index, for `read_committed` consumers |
//! | `transactions` | open transactions, the last stable offset, and rollback on truncation |
//! | [`leader_epoch`] | the start offset of each leader epoch |
//! | [`segment`], `projection` | segment names, metadata and roll policy; the projected segments after the next flush |
//! | [`index`], `load_index` | sparse indexes; loading and rebuilding them |
//! | `tail` | the locations of recent batches in commit buffers |
//! | `flush_policy` | `flush.messages` and `flush.ms` |
//! | `directory`, `scan` | creating and deleting the partition directory; iterating over a segment's batches |
//! | [`error`] | append and read errors |

pub(crate) mod aborted;
mod append;
pub(crate) mod backlog;
mod bypass;
pub mod cleaner;
mod cut;
pub(crate) mod damage;
pub(crate) mod damaged_files;
pub(crate) mod directory;
pub mod error;
pub(crate) mod flush_policy;
pub mod index;
mod intact_batches;
pub(crate) mod large_batch;
pub mod leader_epoch;
mod load_index;
pub(crate) mod log;
mod log_start;
mod lookup;
mod preallocation;
pub mod producer_state;
mod projection;
mod read;
pub(crate) mod read_cold;
mod read_remote;
pub(crate) mod recover;
mod recover_damage;
pub(crate) mod recycle;
mod repair;
mod replica;
pub mod retention;
pub(crate) mod scan;
mod scrub;
mod seed;
pub mod segment;
mod stash;
pub(crate) mod state;
pub(crate) mod tail;
pub(crate) mod tier;
pub(crate) mod transactions;
mod truncate;
pub(crate) mod write;

pub use aborted::AbortedTransaction;
pub use append::{AppendContext, AppendOutcome};
pub use cut::Cut;
pub use damage::LogDamage;
pub use error::{AppendError, ReadError};
pub use log::{ActiveProducer, PartitionLog};
pub use lookup::TimestampedOffset;
pub use repair::{RecordSource, RepairFetch};
pub use replica::ReplicaAppend;
pub use seed::Seed;
pub use stash::Stash;
pub use state::LogOffsets;
pub use transactions::OpenTransaction;
