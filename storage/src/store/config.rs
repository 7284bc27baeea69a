//! The configuration of a store, its recovery report and its statistics.

use std::{path::PathBuf, rc::Rc, sync::Arc, time::Duration};

use futures::future::LocalBoxFuture;
use uuid::Uuid;

use crate::clock::WallClockMs;
use crate::config::LogConfig;
use crate::data_dir::FormatVersion;
use crate::journal::{Durability, JournalConfig};
use crate::store::Device;
use crate::types::{LeaderEpoch, Offset, PartitionId, TopicIdPartition};

/// The status in the cluster metadata of a partition that has data on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicStatus {
    /// The partition exists. If it is not assigned to this broker, it has been reassigned, and its local data
    /// may be deleted.
    Live,
    /// The partition is tiered, and assigned to other brokers only. Its data is kept in `reassigned/` until
    /// its chunks are verified.
    Tiered,
    /// The deletion of the topic is recorded, so the data may be deleted.
    Deleted,
    /// The partition is unknown to the metadata, or assigned to an offline data directory of this broker. Its
    /// data is moved to `strays/`, where only an operator deletes it.
    Unknown,
}

impl TopicStatus {
    pub(crate) fn is_live(self) -> bool {
        matches!(self, Self::Live | Self::Tiered)
    }
}

/// How the store avoids writing small batches twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JournalBypass {
    /// While the disk is saturated, journal files are [retained](crate::retained) instead of being copied.
    /// Needs format version 3.
    Auto,
    /// The small batches of busy logs are written directly to their segments. Needs format version 2.
    Always,
    /// Small batches are always written twice.
    Off,
}

/// How the high watermark of a log advances.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum HighWatermarkMode {
    /// For a single replica: records are committed once they are durable locally.
    #[default]
    FollowsDurableEnd,
    /// For one of several replicas: replication calls
    /// [`crate::partition::PartitionLog::advance_high_watermark`].
    Replicated,
}

/// A notification about a journal commit, delivered in commit order. Up to two commits are in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommitEvent<'a> {
    /// The write of a commit has started. Its batches are readable, but not yet durable.
    Readable,
    /// A commit has reached the durability that its batches requested, with this latency.
    Done(Duration),
    /// The new durable ends of the replicated logs that have batches in the completed commit.
    Durable(&'a [(TopicIdPartition, Offset)]),
}

/// A timer of the shard's executor.
pub type Sleep = Rc<dyn Fn(Duration) -> LocalBoxFuture<'static, ()>>;

/// The configuration of one shard's store.
#[derive(Clone)]
pub struct StoreConfig {
    /// The data directory that holds this shard. Other shards may share it.
    pub data_dir: PathBuf,
    /// The index of this shard among the shards of `data_dir`.
    pub shard: u32,
    /// The number of shards in `data_dir`.
    pub shards: u32,
    /// The I/O limits shared with the other shards on the disk. With `None`, the shard has its own.
    pub device: Option<Arc<Device>>,
    /// For the pauses between background writes. With `None`, there are none.
    pub sleep: Option<Sleep>,
    pub journal: JournalConfig,
    /// The minimum durability of acknowledged appends. A topic's `flush.messages` and `flush.ms` can force a
    /// sync.
    pub durability: Durability,
    /// The size limit of the tail cache.
    pub cache_bytes: usize,
    /// Appends are rejected while the file system has less free space than this, except those that may use
    /// the reserve.
    pub low_space_bytes: u64,
    /// Batches of at least this size are written directly to their segment where possible. The journal then
    /// holds only a reference.
    pub large_batch_bytes: usize,
    /// A log is busy while, on average, this much of its data is waiting for the disk.
    pub busy_log_bytes: u64,
    /// How batches below `large_batch_bytes` avoid being written twice.
    pub journal_bypass: JournalBypass,
    /// The disk always counts as saturated, and any file is worth retaining. For tests.
    pub retains_eagerly: bool,
    /// A log keeps one deleted segment file for recycling per segment that it filled within this time.
    pub recycle_window_ms: i64,
    /// The minimum size of a segment file that is recycled.
    pub recycle_min_bytes: u64,
    /// A flush round with at least this many logs syncs the whole file system, where supported, instead of
    /// each segment.
    pub group_sync_min_logs: usize,
    /// The maximum number of logs in a flush round. Does not apply to explicit flushes, or to rounds that
    /// retain a journal file.
    pub max_round_logs: usize,
    /// The maximum number of cached open segment files. Writers and recovery may briefly open up to as many
    /// again.
    pub max_open_files: usize,
    /// The size limit of the cached indexes of closed segments.
    pub index_cache_bytes: usize,
    /// The size limit of the cold data that is cached for sequential readers.
    pub read_ahead_bytes: usize,
    /// Data that has been in the journal this long is flushed even if the space is not needed.
    pub idle_flush_ms: i64,
    /// The directory in which recovery saves the journaled batches of partitions that are not assigned to the
    /// store, unless their topic is deleted. With `None`, `topic_status` decides whether they are dropped or
    /// preserved.
    pub strays: Option<PathBuf>,
    /// Whether an earlier start opened all shards, so that absent checkpoints must have been lost.
    pub was_opened: bool,
    /// The initial format version; see
    /// [`ShardStore::set_format_version`](crate::ShardStore::set_format_version).
    pub format_version: FormatVersion,
    /// `producer.id.expiration.ms`.
    pub producer_expiration_ms: i64,
    /// The number of producer entries, one per producer and partition, at which new producers are rejected.
    pub max_producers: usize,
    /// The time at which the store is opened. Replayed batches count as appended at this time, for the
    /// retention of segments whose records have no timestamps. With the default value such segments are kept.
    pub opened_ms: WallClockMs,
    /// Looks up the status of a partition in the cluster metadata.
    pub topic_status: Rc<dyn Fn(TopicIdPartition) -> TopicStatus>,
}

impl StoreConfig {
    /// The defaults for shard `shard` of `shards`. Every topic status is `Unknown`, so the data of unassigned
    /// partitions is moved to `strays/`.
    pub fn new(data_dir: impl Into<PathBuf>, shard: u32, shards: u32, new_journal_id: Uuid) -> Self {
        Self {
            data_dir: data_dir.into(),
            shard,
            shards,
            device: None,
            sleep: None,
            journal: JournalConfig::new(new_journal_id, shard),
            durability: Durability::Sync,
            cache_bytes: 256 << 20,
            low_space_bytes: 1 << 30,
            large_batch_bytes: 256 << 10,
            busy_log_bytes: 24 << 10,
            journal_bypass: JournalBypass::Auto,
            retains_eagerly: false,
            recycle_window_ms: 300_000,
            recycle_min_bytes: 16 << 20,
            group_sync_min_logs: 64,
            max_round_logs: 512,
            max_open_files: 512,
            index_cache_bytes: 32 << 20,
            read_ahead_bytes: 16 << 20,
            idle_flush_ms: 30_000,
            producer_expiration_ms: 24 * 3_600_000,
            max_producers: 1 << 20,
            strays: None,
            was_opened: false,
            format_version: FormatVersion::NEWEST,
            opened_ms: WallClockMs(i64::MAX),
            topic_status: Rc::new(|_| TopicStatus::Unknown),
        }
    }
}

impl StoreConfig {
    /// The number of logs that may be written or opened concurrently, given that up to `useful_max` would
    /// help. Each log needs up to three file descriptors, so too many logs could deadlock waiting for each
    /// other's descriptors.
    pub(crate) fn log_concurrency(&self, useful_max: usize) -> usize {
        useful_max.min(self.max_open_files / 4).max(LOG_CONCURRENCY_MIN)
    }
}

const LOG_CONCURRENCY_MIN: usize = 4;

/// A partition that is assigned to the store.
#[derive(Debug, Clone)]
pub struct PartitionSpec {
    pub topic_id: Uuid,
    /// The topic name, which is part of the directory name.
    pub topic: Rc<str>,
    pub partition: PartitionId,
    /// The current leader epoch. The batches in the log may have older ones.
    pub leader_epoch: LeaderEpoch,
    pub config: Rc<LogConfig>,
    pub high_watermark_mode: HighWatermarkMode,
}

impl PartitionSpec {
    pub fn id(&self) -> TopicIdPartition {
        TopicIdPartition::new(self.topic_id, self.partition)
    }
}

/// The outcome of opening a store.
#[derive(Debug, Clone, Default)]
pub struct RecoveryReport {
    /// Whether the store had been shut down cleanly: nothing had to be replayed. False if `is_migrating`.
    pub was_clean: bool,
    /// Whether the number of shards has changed; the broker calls
    /// [`crate::store::ShardStore::finish_migration`] once all shards are open.
    pub is_migrating: bool,
    /// Partitions that are served.
    pub partitions: usize,
    /// Journaled batches that were not yet in segments.
    pub replayed_batches: u64,
    /// The total size of the replayed batches.
    pub replayed_bytes: u64,
    /// Bytes of segment files that were checked by CRC.
    pub scanned_bytes: u64,
    /// Partitions that are damaged and therefore offline, and why.
    pub offline: Vec<(TopicIdPartition, String)>,
    /// Journal entries that were not replayed because their partitions are deleted, reassigned or unknown.
    pub dropped_entries: u64,
}

/// A snapshot of a store's statistics.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct StoreStats {
    /// Partitions that are served or offline.
    pub partitions: usize,
    /// Partitions that are offline because of damage.
    pub offline_partitions: usize,
    /// See [`ShardStore::stray_partitions`](crate::ShardStore::stray_partitions).
    pub stray_partitions: usize,
    /// Bytes of all logs.
    pub log_bytes: u64,
    /// Bytes of commit buffers in memory.
    pub cache_bytes: usize,
    /// The part of `cache_bytes` that is not in segments yet.
    pub pinned_bytes: usize,
    /// The memory used by partition state, excluding the cache.
    pub partition_heap_bytes: usize,
    /// Producer entries: one per producer and partition.
    pub producers: usize,
    /// The limit on `producers`.
    pub max_producers: usize,
    /// Batches rejected because of `max_producers`.
    pub rejected_producer_batches: u64,
    /// Open segment files.
    pub open_files: usize,
    pub appended_batches: u64,
    pub appended_bytes: u64,
    /// Flush rounds completed.
    pub flush_rounds: u64,
    /// Bytes of batches added to segments, including `direct_bytes` and `retained_bytes`.
    pub flushed_bytes: u64,
    /// Bytes physically written to segments by flushes, direct writes and drains. A segment's last block
    /// counts each time it is written.
    pub segment_written_bytes: u64,
    /// Bytes of batches written directly to segments, bypassing the journal.
    pub direct_bytes: u64,
    /// Whether the small batches of busy logs currently bypass the journal.
    pub is_bypassing_journal: bool,
    /// Bytes of batches that were left in retained journal files instead of being copied.
    pub retained_bytes: u64,
    /// Bytes of batches that are still in retained files, including those retained before this start.
    pub undrained_bytes: u64,
    /// Retained journal files.
    pub retained_files: usize,
    /// Segments that reused the file of a deleted segment.
    pub recycled_segments: u64,
    /// Bytes of commits written to the journal, in whole blocks.
    pub journal_written_bytes: u64,
    /// Syncs of a segment file, or of the whole file system.
    pub segment_syncs: u64,
    /// Reads served from the tail cache.
    pub cache_reads: u64,
    /// Reads served from a segment file or from read-ahead.
    pub cold_reads: u64,
    /// Bytes read from segment files for cold reads, including read-ahead.
    pub cold_read_bytes: u64,
    /// Cold data that is in memory or being read.
    pub read_ahead_bytes: usize,
    /// Cold reads served from memory.
    pub read_ahead_hits: u64,
    /// Bytes that were read ahead and evicted unread.
    pub read_ahead_wasted_bytes: u64,
    /// Logs with damage, such as missing records or a corrupt segment, or a repair not yet checkpointed.
    pub damaged_partitions: usize,
    /// Bytes verified by scrubbing.
    pub scrubbed_bytes: u64,
    /// Segments that repair has rewritten.
    pub repaired_segments: u64,
    /// Completed compaction passes.
    pub cleaner_runs: u64,
    /// Bytes of batches that compaction has read.
    pub cleaner_read_bytes: u64,
    /// Bytes of batches that compaction has written.
    pub cleaner_written_bytes: u64,
    /// The highest dirty ratio of any compacted log, from 0 to 1.
    pub max_dirty_ratio: f64,
    /// The time since compaction last checked for work, or since the store was opened.
    pub ms_since_cleaner_check: i64,
    /// Logs that compaction skips because their files are damaged or unreadable.
    pub uncleanable_partitions: usize,
    /// Whether appends are rejected because the file system is low on space.
    pub is_low_on_space: bool,
    /// The free space of the file system at the last measurement.
    pub free_bytes: u64,
    /// Disk space used by spare files and by the preallocated ends of segments.
    pub reserved_bytes: u64,
    /// The fraction of the journal's maximum size that holds unflushed data, from 0 to 1.
    pub journal_used_ratio: f64,
}
