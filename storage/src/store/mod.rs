//! The store of one shard: its partition logs, its journal, and the background loops that maintain them.
//!
//! | module | owns |
//! |---|---|
//! | `shard_store` | [`ShardStore`]: opening, partitions, closing |
//! | `config` | settings, partition specs, reports, statistics |
//! | `shared` | the state that all logs share |
//! | `commits` | handling the start and the completion of journal commits |
//! | [`cache`], `cache_demand` | the tail cache over the journal's commit buffers; its adaptive size |
//! | `segment_files` | open segment files and loaded indexes |
//! | `read_ahead` | read-ahead for sequential readers of cold data |
//! | `flusher`, `dirty`, `group_sync` | flush rounds; the queue of dirty logs; syncing many logs with one `syncfs` |
//! | `new_logs` | creating the files of many logs gradually |
//! | `saturation`, `retain` | whether the disk can write each byte twice; keeping journal files if it cannot |
//! | `drain`, `retained_recovery` | copying retained files to segments: in the background, and at startup |
//! | `large_batches` | batches that are written directly to segments |
//! | `checkpoint`, `checkpoint_log` | the offsets up to which partitions are durable in segments |
//! | `recovery`, `journal_summary` | rebuilding the logs from checkpoints, segments and the journal |
//! | `retention`, `spares` | deleting old segments; keeping their files for recycling |
//! | `compaction` | choosing the next log to compact |
//! | `unstable` | logs with open transactions |
//! | `disk_gates`, `device` | limits on background I/O, for one shard and for all shards on a disk |
//! | `producers` | expiry of producer state, and the limit on it |
//! | `space` | free disk space, and the reserve |
//! | `reservations` | the limit on space that is held without records, and its release |
//! | `pacing` | throttling appends when the journal or the cache fills up |
//! | `format` | the format version, and the guard against older releases |
//! | `layout` | generations of shards |
//! | `move_out`, `move_in` | copying a log to another data directory, and adopting it there |
//! | `moved`, `strays` | leftover data of reassigned partitions, and of deleted or unknown ones |
//! | `reassigned` | removed replicas of tiered partitions, until their chunks are verified |

pub mod cache;
mod cache_demand;
pub(crate) mod checkpoint;
mod checkpoint_log;
mod commits;
mod compaction;
pub(crate) mod config;
mod device;
mod dirty;
pub(crate) mod disk_gates;
mod drain;
pub(crate) mod flusher;
mod format;
mod group_sync;
mod journal_summary;
pub(crate) mod large_batches;
pub(crate) mod layout;
mod move_in;
mod move_out;
mod moved;
mod new_logs;
mod pacing;
mod producers;
pub(crate) mod read_ahead;
mod reassigned;
mod recovery;
pub(crate) mod reservations;
mod retain;
mod retained_recovery;
mod retention;
mod saturation;
pub(crate) mod segment_files;
mod shard_store;
pub(crate) mod shared;
mod space;
pub(crate) mod spares;
pub(crate) mod strays;
mod unstable;

pub use config::{
    CommitEvent, HighWatermarkMode, JournalBypass, PartitionSpec, RecoveryReport, StoreConfig, StoreStats,
    TopicStatus,
};
pub use device::Device;
pub use layout::reusable_journal_file_bytes;
pub use move_in::{StagedLog, remove_staged, staged_logs};
pub use move_out::{LogMove, MoveError};
pub use producers::PRODUCER_STATE_BYTES;
pub use reassigned::ReassignedReplica;
pub use retention::RetentionReport;
pub use shard_store::ShardStore;
pub use strays::{
    StrayReport, has_partitions, next_strays_number, remove_deleted_partitions, set_aside_strays,
    strays_directory,
};
pub use unstable::UnstablePartition;
