//! What a store is opened with, and what it tells about its opening.

use std::{path::PathBuf, rc::Rc, sync::Arc};

use uuid::Uuid;

use crate::clock::WallClockMs;
use crate::config::LogConfig;
use crate::data_dir::FormatVersion;
use crate::journal::{Durability, JournalConfig};
use crate::store::Device;
use crate::types::{LeaderEpoch, Offset, PartitionId, TopicIdPartition};

/// The metadata's view of a partition that the disk holds data of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicStatus {
    /// The partition exists. If it is not wanted here, it has been reassigned, and the data here may go.
    Live,
    /// The partition is tiered, and assigned to other brokers only. Its data waits in `reassigned/`.
    Tiered,
    /// The deletion of its topic is recorded: its data may go.
    Gone,
    /// The metadata does not account for it. Its data is moved to `strays/`, and never deleted.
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
    /// While the disk is saturated, journal files are [retained](crate::retained) instead of being copied. Needs format version 3.
    Auto,
    /// Those of busy logs are written directly to their segments. Needs format version 2.
    Always,
    /// It does not.
    Off,
}

/// Who moves the high watermark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum HighWatermarkMode {
    /// The only replica: committed is what is durable here.
    #[default]
    FollowsDurableEnd,
    /// One of several replicas: replication decides, by [`crate::partition::PartitionLog::advance_high_watermark`].
    Replicated,
}

/// What the shell hears of the journal's commits, in their order. Up to two are in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommitEvent<'a> {
    /// A commit is being written: its batches can be read from now on. None of them is durable.
    Readable,
    /// A commit is as durable as its batches asked for. Writing it took this long.
    Done(std::time::Duration),
    /// It has batches of replicated logs: up to where it makes each of them durable.
    Durable(&'a [(TopicIdPartition, Offset)]),
}

/// How one shard's store is set up.
#[derive(Clone)]
pub struct StoreConfig {
    /// The broker's data directory, common to all shards.
    pub data_dir: PathBuf,
    /// This shard.
    pub shard: u32,
    /// How many shards there are.
    pub shards: u32,
    /// The limits that it shares with the other shards on its disk. With `None`, it has limits of its own.
    pub device: Option<Arc<Device>>,
    /// The shard's journal.
    pub journal: JournalConfig,
    /// What an acknowledgement means, unless a topic's configuration says otherwise.
    pub durability: Durability,
    /// Bound of the tail cache. Bytes of commit buffers.
    pub cache_bytes: usize,
    /// Data is refused while the file system has less free space than this. Bytes.
    pub low_space_bytes: u64,
    /// Batches from this size on are written once, straight to their segment, and only named in the journal. Bytes.
    pub large_batch_bytes: usize,
    /// A log is busy while this much of it waits for the disk on average. Bytes.
    pub busy_log_bytes: u64,
    /// How smaller batches are written only once.
    pub journal_bypass: JournalBypass,
    /// The disk always counts as saturated, and any file is worth retaining. For tests.
    pub retains_eagerly: bool,
    /// A log keeps as many files of deleted segments, to write them again, as it has filled segments within this time. Milliseconds.
    pub recycle_ms: i64,
    /// Smaller files are not worth that. Bytes.
    pub recycle_from_bytes: u64,
    /// From so many logs in a round on the flusher has the file system synced as a whole, where that can be, and not each log's segment.
    pub sync_together_from: usize,
    /// The most logs that a round of the flusher takes.
    pub round_logs: usize,
    /// Open segment files kept. Those who write, and who recover logs, have at most as many again open for a moment.
    pub max_open_files: usize,
    /// Loaded indexes of closed segments kept. Bytes.
    pub index_cache_bytes: usize,
    /// Cold data kept for sequential readers. Bytes.
    pub read_ahead_bytes: usize,
    /// Data that has been waiting this long in the journal is flushed although nothing asks for room. Milliseconds.
    pub idle_flush_ms: i64,
    /// Where the start keeps what the journal holds of partitions that are not wanted; without it, that is dropped.
    pub strays: Option<PathBuf>,
    /// An earlier start has opened all shards, so absent checkpoints are lost ones.
    pub was_opened: bool,
    /// The format version at the start; see [`ShardStore::set_format_version`](crate::ShardStore::set_format_version).
    pub format_version: FormatVersion,
    /// `producer.id.expiration.ms`.
    pub producer_expiration_ms: i64,
    /// Producer entries, one per producer and partition, from which on new producers are refused.
    pub max_producers: usize,
    /// When the store is opened: what a crash has left in the journal counts as appended then, for segments whose records have no timestamps. Unless it is
    /// given they are kept.
    pub opened: WallClockMs,
    /// The metadata's view of a partition.
    pub topic_status: Rc<dyn Fn(TopicIdPartition) -> TopicStatus>,
}

impl StoreConfig {
    /// The defaults for shard `shard` of `shards`. The metadata is taken to know nothing: data of partitions that are not wanted is set aside.
    pub fn new(data_dir: impl Into<PathBuf>, shard: u32, shards: u32, new_journal_id: Uuid) -> Self {
        Self {
            data_dir: data_dir.into(),
            shard,
            shards,
            device: None,
            journal: JournalConfig::new(new_journal_id, shard),
            durability: Durability::Sync,
            cache_bytes: 256 << 20,
            low_space_bytes: 1 << 30,
            large_batch_bytes: 256 << 10,
            busy_log_bytes: 24 << 10,
            journal_bypass: JournalBypass::Auto,
            retains_eagerly: false,
            recycle_ms: 300_000,
            recycle_from_bytes: 16 << 20,
            sync_together_from: 64,
            round_logs: 512,
            max_open_files: 512,
            index_cache_bytes: 32 << 20,
            read_ahead_bytes: 16 << 20,
            idle_flush_ms: 30_000,
            producer_expiration_ms: 24 * 3_600_000,
            max_producers: 1 << 20,
            strays: None,
            was_opened: false,
            format_version: FormatVersion::NEWEST,
            opened: WallClockMs(i64::MAX),
            topic_status: Rc::new(|_| TopicStatus::Unknown),
        }
    }
}

impl StoreConfig {
    /// How many logs may be written to or opened at once, of the `most` that are worth it: each takes up to three files, and who has one must not wait for
    /// another that the rest of them hold.
    pub(crate) fn logs_at_once(&self, most: usize) -> usize {
        most.min(self.max_open_files / 4).max(LOGS_AT_ONCE_MIN)
    }
}

const LOGS_AT_ONCE_MIN: usize = 4;

/// A partition that the store is to hold.
#[derive(Debug, Clone)]
pub struct PartitionSpec {
    /// Id of its topic.
    pub topic_id: Uuid,
    /// Name of its topic: part of the directory's name.
    pub topic: Rc<str>,
    /// Its number.
    pub partition: PartitionId,
    /// The leader epoch at present; what is in the log may be older.
    pub leader_epoch: LeaderEpoch,
    /// Configuration of its topic.
    pub config: Rc<LogConfig>,
    /// Who moves its high watermark.
    pub high_watermark: HighWatermarkMode,
}

impl PartitionSpec {
    /// The partition by its topic's id.
    pub fn id(&self) -> TopicIdPartition {
        TopicIdPartition::new(self.topic_id, self.partition)
    }
}

/// What the opening of a store found.
#[derive(Debug, Clone, Default)]
pub struct RecoveryReport {
    /// Whether the store had been shut down cleanly: nothing had to be replayed.
    pub was_clean: bool,
    /// Whether the number of shards has changed; the broker calls [`crate::store::ShardStore::finish_migration`] once all shards are open.
    pub is_migrating: bool,
    /// Partitions that are served.
    pub partitions: usize,
    /// Batches of the journal that the segments lacked.
    pub replayed_batches: u64,
    /// Their size. Bytes.
    pub replayed_bytes: u64,
    /// Bytes of segment files that were checked by CRC.
    pub scanned_bytes: u64,
    /// Partitions that are damaged and therefore offline, and why.
    pub offline: Vec<(TopicIdPartition, String)>,
    /// Journal entries of topics that the metadata says are gone, and of partitions that it has given to other brokers.
    pub dropped_entries: u64,
}

/// Figures of a store at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct StoreStats {
    /// Partitions that are served or offline.
    pub partitions: usize,
    /// Partitions that are damaged.
    pub offline_partitions: usize,
    /// See [`ShardStore::stray_partitions`](crate::ShardStore::stray_partitions).
    pub stray_partitions: usize,
    /// Bytes of all logs.
    pub log_bytes: u64,
    /// Bytes of commit buffers in memory.
    pub cache_bytes: usize,
    /// Those of them that segments do not have yet.
    pub pinned_bytes: usize,
    /// Memory of the partitions themselves, without the cache. Bytes.
    pub partition_heap_bytes: usize,
    /// Producer entries: one per producer and partition.
    pub producers: usize,
    /// The limit on them.
    pub max_producers: usize,
    /// Batches refused because of that limit.
    pub refused_producer_batches: u64,
    /// Open segment files.
    pub open_files: usize,
    /// Batches appended.
    pub appended_batches: u64,
    /// Bytes appended.
    pub appended_bytes: u64,
    /// Flush rounds completed.
    pub flush_rounds: u64,
    /// Bytes of batches written to segment files.
    pub flushed_bytes: u64,
    /// Bytes that went to the disk for that: whole blocks, a segment's last one each time that it is written.
    pub segment_written_bytes: u64,
    /// Bytes of batches that went straight to segments, and not through the journal.
    pub direct_bytes: u64,
    /// Whether the small batches of busy logs do so at present.
    pub is_bypassing_journal: bool,
    /// Bytes of batches that were left in retained journal files instead of being copied.
    pub retained_bytes: u64,
    /// Those of them that are still there.
    pub undrained_bytes: u64,
    /// Retained journal files.
    pub retained_files: usize,
    /// Segments that were begun in the file of a deleted one.
    pub recycled_segments: u64,
    /// Bytes of commits written to the journal, in whole blocks.
    pub journal_written_bytes: u64,
    /// Segment files synced.
    pub segment_syncs: u64,
    /// Reads answered from memory.
    pub cache_reads: u64,
    /// Reads that went to a segment file or to what was read ahead.
    pub cold_reads: u64,
    /// Bytes that were read from segment files for readers, ahead of them or not.
    pub cold_read_bytes: u64,
    /// Cold data in memory or on its way there. Bytes.
    pub read_ahead_bytes: usize,
    /// Cold reads that found what they wanted in memory.
    pub read_ahead_hits: u64,
    /// Bytes that were read ahead and dropped before anybody wanted them.
    pub read_ahead_wasted_bytes: u64,
    /// Logs that lack records or have a corrupt segment.
    pub damaged_partitions: usize,
    /// Verified by scrubbing. Bytes.
    pub scrubbed_bytes: u64,
    /// Segments that repair has rewritten.
    pub repaired_segments: u64,
    /// Passes of compaction completed.
    pub cleaner_runs: u64,
    /// Bytes of batches that compaction has read.
    pub cleaner_read_bytes: u64,
    /// Bytes of batches that compaction has written.
    pub cleaner_written_bytes: u64,
    /// The dirty share of the compacted log where it is largest. 0 to 1.
    pub max_dirty_ratio: f64,
    /// Time since compaction last looked for work, or since the store was opened. Milliseconds.
    pub ms_since_cleaner_look: i64,
    /// Logs that compaction leaves alone because they are damaged.
    pub uncleanable_partitions: usize,
    /// Whether data is refused because the file system is short of space.
    pub is_low_on_space: bool,
    /// Free space of the file system when it was last looked at. Bytes.
    pub free_bytes: u64,
    /// Space that preallocated segments and spare files hold without records. Bytes.
    pub reserved_bytes: u64,
    /// Share of the journal, grown to its full size, that holds data which segments do not have yet. 0 to 1.
    pub journal_used_ratio: f64,
}
