//! The interface to a mirror's source: another cluster, a bucket, or a simulated cluster.
//!
//! All topic ids, producer ids and leader epochs here are the source's. An implementation verifies the source's
//! cluster id before it returns anything but [`Source::describe`], bounds the time and memory of every call,
//! and never blocks the shard. Dropping a future cancels its call.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use coord::metadata::mirror::{CopiedEntry, Cut, GroupOffsets};
use coord::security::AclBinding;
use coord::security::quotas::{QuotaEntity, QuotaKey};
use futures::future::LocalBoxFuture;
use protocol::ErrorCode;
use protocol::messages::alter_mirror::AlterMirrorRequest;
use storage::{LeaderEpoch, Offset, TopicIdPartition};
use uuid::Uuid;

/// The advice for a source that has another cluster id.
pub const RESTORED_SOURCE: &str =
    "if the source was restored from a backup, pass its location to 'brokerctl mirror update'";

pub type SourceFuture<'a, T> = LocalBoxFuture<'a, Result<T, SourceError>>;

/// One result per requested partition, in order.
pub type PerPartition<T> = Vec<Result<T, ErrorCode>>;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    /// A connection failed or timed out.
    #[error("{0}")]
    Unreachable(String),
    /// The source responded with an error, for example to the mirror's credentials.
    #[error("{1}")]
    Rejected(ErrorCode, String),
    /// The mirror's settings or its file are invalid, or lead to another cluster.
    #[error("{0}")]
    Misconfigured(String),
    /// Kafka has no cuts or mirrors, and a bucket cannot be fenced.
    #[error("the source does not support {0}")]
    Unsupported(&'static str),
}

pub trait Source {
    /// The cluster and its topics. With `topic_ids`, it may omit other topics.
    fn describe(&self, topic_ids: Option<Vec<Uuid>>) -> SourceFuture<'_, SourceCluster>;

    /// Why a topic of the latest description cannot be copied.
    fn skip_reason(&self, _topic_id: Uuid) -> Option<String> {
        None
    }

    /// A fetch session with one of the source's brokers. It connects on first use.
    fn fetch_session(&self, leader: i32) -> Box<dyn FetchSession>;

    /// OffsetForLeaderEpoch: the largest epoch up to the given one, and its end offset. `None` if the source
    /// does not know.
    fn epoch_ends(
        &self,
        leader: i32,
        epochs: Vec<(TopicIdPartition, LeaderEpoch)>,
    ) -> SourceFuture<'_, PerPartition<Option<(LeaderEpoch, Offset)>>>;

    /// The offsets of partitions, from their leaders.
    fn log_ranges(&self, partitions: Vec<TopicIdPartition>) -> SourceFuture<'_, PerPartition<SourceRange>>;

    /// The effective configs of topics, by name.
    fn topic_configs(&self, topics: Vec<String>) -> SourceFuture<'_, PerPartition<Vec<SourceConfig>>>;

    /// The groups that the mirror's definition selects. Fails if their offsets exceed `max_bytes`.
    fn groups(&self, max_bytes: usize) -> SourceFuture<'_, SourceGroups>;

    /// The ACLs; `None` if the source has no authorizer.
    fn acls(&self) -> SourceFuture<'_, Option<Vec<AclBinding>>>;

    fn quotas(&self) -> SourceFuture<'_, BTreeMap<(QuotaEntity, QuotaKey), f64>>;

    /// The names of the SCRAM users.
    fn users(&self) -> SourceFuture<'_, Vec<String>>;

    /// Batches of the log of this broker's schema registry from `offset`, and that log's end offset. `None` if
    /// the source has no such log.
    fn schema_log(&self, offset: Offset) -> SourceFuture<'_, Option<(Bytes, Offset)>>;

    /// A cut of all topics and groups that the mirror may read, taken after this call. Fails if its group offsets
    /// exceed `max_bytes`.
    fn cut(&self, max_bytes: usize) -> SourceFuture<'_, Cut>;

    /// The source's own mirror of this name. [`PeerMirror::copied`] is empty unless `includes_copied`.
    fn peer_mirror(&self, name: String, includes_copied: bool) -> SourceFuture<'_, Option<PeerMirror>>;

    /// Sends `fence` or `unfence`.
    fn alter_peer_mirror(&self, request: AlterMirrorRequest<'static>) -> SourceFuture<'_, ()>;
}

/// Fetches with `read_uncommitted`, so that an open transaction holds nothing back.
pub trait FetchSession {
    /// Fetches the session's partitions, and returns those with records, an error or changed offsets. The
    /// session keeps the partitions across errors and reconnects, but after an error the source may have
    /// replaced records.
    fn fetch(&mut self, request: SourceFetch) -> SourceFuture<'_, Vec<FetchedPartition>>;

    /// For a bucket: the time of the restore point that the latest response came from.
    fn point_ms(&self) -> Option<i64> {
        None
    }
}

#[derive(Debug, Clone, Default)]
pub struct SourceFetch {
    /// The partitions that are new to the session, or whose position has changed.
    pub changed: Vec<FetchPosition>,
    pub removed: Vec<TopicIdPartition>,
    /// The first batch may exceed it.
    pub max_bytes: usize,
    pub max_wait: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchPosition {
    pub id: TopicIdPartition,
    pub offset: Offset,
    /// The source rejects the fetch in any other leader epoch.
    pub current_leader_epoch: LeaderEpoch,
}

#[derive(Debug, Clone)]
pub struct FetchedPartition {
    pub id: TopicIdPartition,
    pub error: ErrorCode,
    pub log_start_offset: Offset,
    pub high_watermark: Offset,
    /// Unvalidated. The first batch may start before the position, and the last may be cut off.
    pub records: Bytes,
}

#[derive(Debug, Clone, Default)]
pub struct SourceCluster {
    pub cluster_id: String,
    pub topics: Vec<SourceTopic>,
    /// For a bucket: the time of its newest restore point, and the interval between points.
    pub point_ms: Option<(i64, i64)>,
}

#[derive(Debug, Clone, Default)]
pub struct SourceGroups {
    pub offsets: Vec<GroupOffsets>,
    /// The groups that the mirror may not describe.
    pub denied: Vec<String>,
}

/// Group offsets exceed the limit that [`Source::groups`] or [`Source::cut`] was given.
#[derive(Debug, thiserror::Error)]
#[error(
    "the source's group offsets exceed {} KiB. Raise the setting memory in the mirror's cluster, or deny the mirror's user DESCRIBE on large groups and exclude them",
    max_bytes >> 10
)]
pub struct TooManyOffsets {
    max_bytes: usize,
}

impl TooManyOffsets {
    /// # Errors
    /// `bytes` exceeds `max_bytes`.
    pub fn check(bytes: usize, max_bytes: usize) -> Result<(), TooManyOffsets> {
        if bytes <= max_bytes { Ok(()) } else { Err(TooManyOffsets { max_bytes }) }
    }
}

#[derive(Debug, Clone)]
pub struct SourceTopic {
    pub name: String,
    pub id: Uuid,
    pub is_internal: bool,
    pub replication_factor: usize,
    /// Each partition's leader, if it has one, and leader epoch.
    pub leaders: Vec<(Option<i32>, LeaderEpoch)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceRange {
    pub log_start_offset: Offset,
    pub last_stable_offset: Offset,
    pub high_watermark: Offset,
}

pub use coord::mirror::SourceConfig;

/// The parts of a DescribeMirrors response that a switch depends on.
#[derive(Debug, Clone, Default)]
pub struct PeerMirror {
    pub state: String,
    pub switch: String,
    pub keeps_source: bool,
    /// The ACLs and quotas that it has copied.
    pub copied: Vec<CopiedEntry>,
    pub generation: i64,
    pub producer_id_key: i64,
    pub source_cluster_id: String,
    pub settings: Vec<(String, String)>,
    pub topics: Vec<PeerTopic>,
}

#[derive(Debug, Clone)]
pub struct PeerTopic {
    /// Its id in the source.
    pub topic_id: Uuid,
    /// Its id in the cluster that the source has mirrored.
    pub source_topic_id: Uuid,
    pub is_writable: bool,
    /// Each partition's fork offset.
    pub fork_offsets: Vec<Option<Offset>>,
    /// Each partition's log start offset when the source took over.
    pub log_starts: Vec<Option<Offset>>,
}
