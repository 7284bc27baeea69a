//! The store of one shard: its partition logs, its journal, and the background loops that maintain them.
//!
//! | module | owns |
//! |---|---|
//! | `write` | the write path of a store, from journal commits to segments |
//! | `read` | the caches that the readers of a store share |
//! | `recovery` | recovery of a store at startup |
//! | `cleanup` | removal of expired records, producer state and partition directories |
//! | `shard_store` | [`ShardStore`]: opening, partitions, closing |
//! | `config` | settings, partition specs, reports, statistics |
//! | `shared` | the state that all logs share |
//! | `segment_files` | open segment files and loaded indexes |
//! | `checkpoint`, `checkpoint_log` | the offsets up to which partitions are durable in segments |
//! | `unstable` | logs with open transactions |
//! | `disk_gates`, `device` | limits on background I/O, for one shard and for all shards on a disk |
//! | `pacer` | pauses between background writes |
//! | `space` | free disk space, and the reserve |
//! | `reservations` | the limit on preallocated space and spare files, and their release |
//! | `format` | the format version, and the guard against older releases |
//! | `move_out`, `move_in` | copying a log to another data directory, and adopting it there |

pub(crate) mod checkpoint;
mod checkpoint_log;
pub(crate) mod cleanup;
pub(crate) mod config;
mod device;
pub(crate) mod disk_gates;
mod format;
mod move_in;
mod move_out;
pub(crate) mod pacer;
pub mod read;
pub(crate) mod recovery;
pub(crate) mod reservations;
pub(crate) mod segment_files;
mod shard_store;
pub(crate) mod shared;
mod space;
mod unstable;
pub(crate) mod write;

pub use cleanup::producers::PRODUCER_STATE_BYTES;
pub use cleanup::reassigned::ReassignedReplica;
pub use cleanup::retention::RetentionReport;
pub use cleanup::strays::{
    StrayReport, has_partitions, move_unassigned_to_strays, next_strays_number, remove_deleted_partitions,
    strays_directory,
};
pub use config::{
    CommitEvent, HighWatermarkMode, JournalBypass, PartitionSpec, RecoveryReport, Sleep, StoreConfig,
    StoreStats, TopicStatus,
};
pub use device::Device;
pub use move_in::{StagedLog, remove_staged, staged_logs};
pub use move_out::{LogMove, MoveError};
pub use recovery::layout::reusable_journal_file_bytes;
pub use shard_store::ShardStore;
pub use unstable::UnstablePartition;
