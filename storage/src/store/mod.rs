//! One shard's store: the table of its partition logs over its journal, and the loops that keep both in shape.
//!
//! | module | owns |
//! |---|---|
//! | `shard_store` | [`ShardStore`]: opening, partitions, closing |
//! | `config` | settings, partition specs, reports, figures |
//! | `shared` | what all logs share |
//! | `commits` | what happens when the journal begins to write a commit, and when its sync returns |
//! | [`cache`], `cache_demand` | the tail cache over the journal's commit buffers; how much of it readers need |
//! | `segment_files` | open segment files and loaded indexes |
//! | `read_ahead` | what readers of cold data will want next |
//! | `flusher`, `dirty`, `together` | rounds of flushing; which logs are next; many logs synced with the file system as a whole |
//! | `new_logs` | creating the files of many logs gradually |
//! | `saturation`, `retain` | whether the disk can write each byte twice; keeping journal files if it cannot |
//! | `drain`, `retained_recovery` | copying retained files to segments: later, and at a start |
//! | `large_batches` | batches that are written straight to segments |
//! | `checkpoint`, `checkpoint_log` | up to where partitions are safe in segments |
//! | `recovery`, `journal_summary` | from checkpoints, segments and journal to logs that can be served |
//! | `retention`, `spares` | the segments that retention lets go of; which of their files are written again |
//! | `compaction` | which log is compacted next |
//! | `unstable` | logs with transactions that have not ended |
//! | `disk_gates`, `device` | limits on background I/O, for one shard and for all shards on a disk |
//! | `producers` | expiry of producer state, and the limit on it |
//! | `space` | free disk space, and the reserve |
//! | `reservations` | the limit on space that is held without records, and its release |
//! | `pacing` | how fast appends go on when there is little room |
//! | `format` | the format version; keeping older releases out |
//! | `layout` | generations of shards |
//! | `move_out`, `move_in` | copying a log to another data directory, and taking it over there |
//! | `moved`, `strays` | what is left of partitions that other brokers hold now, and of deleted or unknown ones |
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
mod together;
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
    StrayReport, has_partitions, next_strays, remove_gone_partitions, set_aside_strays, strays_directory,
};
pub use unstable::UnstablePartition;
