//! One shard's data on disk. Opens no sockets, and only the real disk reads a clock or depends on an
//! executor.
//!
//! | module | owns |
//! |---|---|
//! | [`clock`] | distinct types for wall clock and monotonic time; protecting deletion from clock jumps |
//! | [`types`] | newtypes for offsets, epochs and ids |
//! | [`error`] | the crate's errors |
//! | [`config`] | a topic's configuration, typed |
//! | `aborted`, `read_outcome` | result types that local logs and tiered chunks share |
//! | [`disk`] | the [`disk::Disk`] trait; the real disk (direct or buffered I/O) and the simulated one |
//! | [`journal`] | the ring of preallocated files that makes appends of all partitions durable |
//! | [`retained`] | journal files that are kept instead of being copied, while the disk is saturated |
//! | [`record_log`] | a small durable log of opaque records with snapshots |
//! | [`partition`] | one partition's log: segments, indexes, producer state, epochs, recovery, compaction |
//! | [`store`] | a shard's partitions and journal; tail cache, flusher, checkpoints, recovery, retention |
//! | [`data_dir`] | lock and format of the data directory |
//! | [`wake`] | wakeups between the tasks of one executor |
//! | [`window`] | how much I/O a disk can have in flight without delaying commits |
//! | [`remote`] | tiered storage: the objects in a bucket, and reading them |
//! | [`planted`], [`sweep`] | test support for all crates: planted bugs, and the number of seeds to run |

mod aborted;
pub mod clock;
pub mod config;
pub mod data_dir;
pub mod disk;
pub mod error;
pub mod journal;
pub mod partition;
pub mod planted;
mod read_outcome;
pub mod record_log;
pub mod remote;
pub mod retained;
pub mod store;
pub mod sweep;
pub mod types;
pub mod wake;
pub mod window;

pub use clock::{MonotonicMs, ValidatedWallClockMs, WallClockMs};
pub use config::LogConfig;
pub use error::{DiskError, DiskOperation, JournalError, StorageError};
pub use read_outcome::ReadOutcome;
pub use types::{LeaderEpoch, Offset, PartitionId, ProducerId, TopicIdPartition};

pub use partition::cleanup::cleaner;
pub use partition::{
    AbortedTransaction, ActiveProducer, AppendContext, AppendError, AppendOutcome, LogOffsets,
    OpenTransaction, PartitionLog, ReadError,
};
pub use store::{PartitionSpec, RecoveryReport, ShardStore, StoreConfig, StoreStats};
pub use wake::WakeSignal;
