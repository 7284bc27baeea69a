//! The requests that are sent to every shard of the brokers, and their merged reports. The active controller
//! sends them, except `AbortTransactions`, which the leader of a recovered partition sends.

use storage::remote::PackId;
use storage::remote::codec::Document;
use storage::{LeaderEpoch, ProducerId, TopicIdPartition, wire_enum, wire_struct};
use uuid::Uuid;

/// A request to all shards, sent with a random token that identifies the operation, such as a clone or a
/// *round* (one attempt to take a restore point); `AbortTransactions` uses token 0. A step whose report
/// [is busy](Report::is_busy) is retried.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Begins a round, and reports the broker's settings and whether there are znodes. It is also sent
    /// outside of a round to obtain that report, for example before a restore.
    Prepare,
    /// Makes transaction coordinators hold back responses and markers, for at most the given number of
    /// milliseconds.
    Pause(u32),
    /// Captures the end offsets (*cuts*) of the group, znode and schema logs for the restore point.
    CutInternal,
    /// Captures the end offsets of the logs of non-internal topics.
    CutData,
    /// Ends the pause, and fails if it has expired.
    Resume,
    /// Uploads the logs as packs, up to the captured end offsets.
    Pack(PackRequest),
    /// Ends a round that has failed.
    Abandon,
    /// Restores the replicas' logs, once the metadata has reached the given offset.
    Fill(i64),
    /// Uploads the given topic's records up to each partition's high watermark as of the first attempt.
    Flush(Uuid),
    /// Aborts the open transactions that have written to the given partition, which has lost the tail of its
    /// log.
    AbortTransactions(TopicIdPartition),
}
wire_enum!(Step: 0 Prepare, 1 Pause(ms), 2 CutInternal, 3 CutData, 4 Resume, 5 Pack(request), 6 Abandon, 7 Fill(offset), 8 Flush(topic), 9 AbortTransactions(id));

impl Document for Step {
    const MAGIC: [u8; 4] = *b"STEP";
}

/// The parameters of [`Step::Pack`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PackRequest {
    /// The id of the [`Backup`](crate::metadata::Backup).
    pub backup: u64,
    /// This cluster's id among the backup's owners.
    pub owner: u64,
    /// The sequence number of the restore point.
    pub sequence: u64,
    /// The offset of the restore point's metadata snapshot.
    pub metadata_offset: i64,
    /// Whether earlier packs must not be reused, because the owner has no restore points or a pack is
    /// damaged.
    pub repacks_all: bool,
}
wire_struct!(PackRequest: backup, owner, sequence, metadata_offset, repacks_all);

/// A partition as reported by its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Leadership {
    pub id: TopicIdPartition,
    pub epoch: LeaderEpoch,
    pub is_tiered: bool,
}
wire_struct!(Leadership: id, epoch, is_tiered);

/// The outcome of a step.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// The step is still in progress.
    pub is_busy: bool,
    /// The error of a shard on which the step failed.
    pub error: Option<String>,
    /// The logs for which the step is complete.
    pub logs: Vec<Leadership>,
    /// See [`RestorePoint::committing`](storage::remote::RestorePoint::committing).
    pub committing: Vec<ProducerId>,
    /// The packs that contain the logs.
    pub packs: Vec<PackId>,
    /// See [`RestorePoint::discarded`](storage::remote::RestorePoint::discarded).
    pub discarded: Vec<storage::remote::DiscardedGeneration>,
    /// Whether clients have stored znodes. Set only by the shard that hosts the tree.
    pub has_znodes: Option<bool>,
    /// See [`RestorePoint::topic_defaults`](storage::remote::RestorePoint::topic_defaults).
    pub topic_defaults: Vec<String>,
    /// A sample encrypted with the broker's key, if it has one.
    pub key_sample: Option<bytes::Bytes>,
    /// Bytes that a restore has written.
    pub done_bytes: u64,
    /// Bytes that the restore writes in total.
    pub total_bytes: u64,
}
wire_struct!(Report: is_busy, error, logs, committing, packs, discarded, has_znodes, topic_defaults, key_sample, done_bytes, total_bytes);

impl Document for Report {
    const MAGIC: [u8; 4] = *b"REPO";
}

impl Report {
    /// The report of a step in progress.
    pub fn busy() -> Self {
        Report { is_busy: true, ..Report::default() }
    }

    pub fn failed(error: impl ToString) -> Self {
        Report { error: Some(error.to_string()), ..Report::default() }
    }

    pub fn merge(mut self, other: Report) -> Self {
        self.is_busy |= other.is_busy;
        self.error = self.error.or(other.error);
        self.logs.extend(other.logs);
        self.committing.extend(other.committing);
        self.packs.extend(other.packs);
        self.discarded.extend(other.discarded);
        self.has_znodes = self.has_znodes.max(other.has_znodes);
        self.topic_defaults.extend(other.topic_defaults);
        self.topic_defaults.sort();
        self.topic_defaults.dedup();
        self.key_sample = self.key_sample.or(other.key_sample);
        self.done_bytes += other.done_bytes;
        self.total_bytes += other.total_bytes;
        self
    }
}
