//! The typed topic configs that a partition log and the append path need.
//!
//! Names and defaults are Kafka's (`LogConfig.java`). The broker parses the values, resolves synonyms and
//! validates ranges.

pub use protocol::records::TimestampType;

use crate::planted::Planted;

/// `compression.type` of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum TopicCompression {
    /// Keeps the producer's compression.
    #[default]
    Producer,
    Uncompressed,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

/// The configuration of a topic with `remote.storage.enable`. A negative value means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TieringConfig {
    /// `local.retention.ms`.
    pub local_retention_ms: i64,
    /// `local.retention.bytes`.
    pub local_retention_bytes: i64,
    /// `remote.copy.lag.ms`.
    pub copy_lag_ms: i64,
    /// `remote.copy.lag.bytes`.
    pub copy_lag_bytes: i64,
    /// `remote.log.copy.disable`.
    pub is_copy_disabled: bool,
}

/// Who may append to a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteAccess {
    Open,
    /// `brokerctl migrate` copies another cluster's log. Markers end only transactions that are open.
    Migration,
    /// A mirror copies another cluster's log, including its markers. Nothing else is appended.
    Copy,
    /// Another cluster has taken over. Open transactions may end, but producers are rejected.
    Fenced,
}

/// The configuration of one topic, shared by the logs of all its partitions.
#[derive(Debug, Clone, PartialEq)]
pub struct LogConfig {
    /// `segment.bytes`: a segment is rolled before it exceeds this size.
    pub segment_bytes: u64,
    /// `segment.ms`: a segment is rolled when a new batch is more than this much newer than its first.
    pub segment_ms: i64,
    /// `segment.jitter.ms`: the maximum jitter subtracted from `segment_ms`, so that segments do not all roll
    /// together.
    pub segment_jitter_ms: i64,
    /// `segment.index.bytes`: a segment is rolled when its offset index would exceed this size.
    pub segment_index_bytes: u64,
    /// `index.interval.bytes`: the distance between two index entries.
    pub index_interval_bytes: u64,
    /// `cleanup.policy` includes `delete`: retention by time and size applies.
    pub cleanup_delete: bool,
    /// `cleanup.policy` includes `compact`.
    pub cleanup_compact: bool,
    /// `min.cleanable.dirty.ratio`: the fraction of the log, from 0 to 1, that must be dirty before it is
    /// compacted.
    pub min_cleanable_dirty_ratio: f64,
    /// `min.compaction.lag.ms`: a record younger than this is not compacted.
    pub min_compaction_lag_ms: i64,
    /// `max.compaction.lag.ms`: a record older than this makes the log due for compaction, regardless of its
    /// dirty ratio.
    pub max_compaction_lag_ms: i64,
    /// `delete.retention.ms`: how long a compacted log keeps tombstones and transaction markers.
    pub delete_retention_ms: i64,
    /// `retention.ms`; negative means no limit.
    pub retention_ms: i64,
    /// `retention.bytes`, per partition; negative means no limit.
    pub retention_bytes: i64,
    /// `max.message.bytes`: the largest batch that is accepted.
    pub max_message_bytes: u32,
    /// `max.decompressed.message.bytes`: the largest record that is accepted in a compressed batch.
    pub max_decompressed_message_bytes: u32,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: i64,
    /// `compression.type`.
    pub compression: TopicCompression,
    /// `min.insync.replicas`.
    pub min_insync_replicas: u32,
    /// `flush.messages`: the maximum number of records between syncs.
    pub flush_messages: i64,
    /// `flush.ms`: the maximum time between syncs.
    pub flush_ms: i64,
    /// From `migration.source` and `mirror.role`.
    pub access: WriteAccess,
    /// Whether appends may use the space that `low_space_bytes` reserves, unless that space is needed for
    /// acknowledged data.
    pub uses_reserve: bool,
    /// Set if the topic is tiered.
    pub tiering: Option<TieringConfig>,
    /// The number of times that tiering has been disabled.
    pub tiering_epoch: u64,
    /// A planted bug, which verifies that tests detect errors. Not a topic config.
    pub planted: Planted,
}

impl LogConfig {
    pub(crate) fn was_ever_tiered(&self) -> bool {
        self.tiering.is_some() || self.tiering_epoch > 0
    }
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 1 << 30,
            segment_ms: 7 * 24 * 3_600_000,
            segment_jitter_ms: 0,
            segment_index_bytes: 10 << 20,
            index_interval_bytes: 4096,
            cleanup_delete: true,
            cleanup_compact: false,
            min_cleanable_dirty_ratio: 0.5,
            min_compaction_lag_ms: 0,
            max_compaction_lag_ms: i64::MAX,
            delete_retention_ms: 24 * 3_600_000,
            retention_ms: 7 * 24 * 3_600_000,
            retention_bytes: -1,
            max_message_bytes: 1_048_588,
            max_decompressed_message_bytes: 2_147_483_639,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            compression: TopicCompression::Producer,
            min_insync_replicas: 1,
            flush_messages: i64::MAX,
            flush_ms: i64::MAX,
            access: WriteAccess::Open,
            uses_reserve: false,
            tiering: None,
            tiering_epoch: 0,
            planted: Planted::default(),
        }
    }
}
