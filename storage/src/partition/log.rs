//! [`PartitionLog`], the broker's handle to one partition, and its queries that need no I/O.

use std::{
    cell::{Cell, RefCell},
    fmt,
    path::PathBuf,
    rc::Rc,
};

use protocol::records::{BatchView, NO_SEQUENCE, ValidatedBatch};

use super::producer_state::SequenceCheck;
use crate::config::LogConfig;
use crate::data_dir::FormatVersion;
use crate::disk::Disk;
use crate::partition::producer_state::ProducerEntry;
use crate::partition::recovery::segments::RecoveryFindings;
use crate::partition::segment::{self, SegmentMeta};
use crate::partition::state::{Availability, LogOffsets, LogState};
use crate::partition::transactions::OpenTransaction;
use crate::partition::write::flush::WriteMode;
use crate::store::config::PartitionSpec;
use crate::store::read::cache::LogIndex;
use crate::store::segment_files::SegmentKey;
use crate::store::shared::Shared;
use crate::types::{LeaderEpoch, Offset, PartitionId, ProducerId, TopicIdPartition};
use crate::wake::WakeSignal;

const LOGGER: &str = "storage::partition::log";

/// A handle to the log of one partition on this shard. Cheap to clone. Operations on a deleted log fail with
/// `Deleted`.
pub struct PartitionLog<D: Disk> {
    pub(crate) inner: Rc<LogInner<D>>,
}

pub(crate) struct LogInner<D: Disk> {
    pub id: TopicIdPartition,
    pub topic: Rc<str>,
    pub index: LogIndex,
    pub shared: Rc<Shared<D>>,
    pub state: RefCell<LogState>,
    /// The mode of the current holder of the write lock; see `LogInner::lock_writes`.
    pub writer: Cell<Option<WriteMode>>,
    /// The number of tasks waiting for the write lock.
    pub waiting_writers: Cell<u32>,
    /// The results of segment recovery that still need processing.
    pub findings: RefCell<Option<Box<RecoveryFindings>>>,
}

impl<D: Disk> Clone for PartitionLog<D> {
    fn clone(&self) -> Self {
        Self { inner: self.inner.clone() }
    }
}

impl<D: Disk> fmt::Debug for PartitionLog<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PartitionLog({}-{}, {:?})", self.inner.topic, self.inner.id.partition, self.offsets())
    }
}

impl<D: Disk> LogInner<D> {
    /// Creates an empty log with this index in the shard's table.
    pub(crate) fn new(shared: &Rc<Shared<D>>, spec: &PartitionSpec, index: LogIndex) -> Self {
        let mut state = LogState::new(spec.config.clone(), spec.high_watermark_mode);
        state.set_has_integrity_checkpoints(shared.format_version.get() >= FormatVersion::V2);
        Self {
            id: spec.id(),
            topic: spec.topic.clone(),
            index,
            shared: shared.clone(),
            state: RefCell::new(state),
            writer: Cell::default(),
            waiting_writers: Cell::default(),
            findings: RefCell::default(),
        }
    }

    /// `topics/<topic>-<partition>`.
    pub(crate) fn directory(&self) -> PathBuf {
        self.shared.topics_dir().join(directory_name(&self.topic, self.id.partition))
    }

    /// A file of the segment with this base offset.
    pub(crate) fn segment_file(&self, base_offset: Offset, suffix: &str) -> PathBuf {
        self.directory().join(segment::file_name(base_offset, suffix))
    }

    /// The cache key of a segment's file.
    pub(crate) fn segment_key(&self, segment: &SegmentMeta) -> SegmentKey {
        (self.index, segment.base_offset, segment.revision)
    }

    /// Takes the log offline, and logs the reason.
    pub(crate) fn take_offline(&self, reason: impl Into<Rc<str>>) {
        let reason = reason.into();
        tracing::error!(target: LOGGER, partition = %format_args!("{}-{}", self.topic, self.id.partition), "taking partition offline: {reason}");
        self.state.borrow_mut().take_offline(reason);
        self.shared.damage_changed();
    }
}

/// Name of a partition's directory.
pub(crate) fn directory_name(topic: &str, partition: PartitionId) -> String {
    format!("{topic}-{partition}")
}

impl<D: Disk> PartitionLog<D> {
    pub fn id(&self) -> TopicIdPartition {
        self.inner.id
    }

    /// Whether both handles refer to the same log instance. Reopening a partition creates a new instance.
    pub fn is_same(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.inner, &other.inner)
    }

    pub fn topic(&self) -> &Rc<str> {
        &self.inner.topic
    }

    /// The topic's configuration as this log uses it.
    pub fn config(&self) -> Rc<LogConfig> {
        self.inner.state.borrow().config.clone()
    }

    /// A consistent snapshot of the log's offsets.
    pub fn offsets(&self) -> LogOffsets {
        self.inner.state.borrow().offsets()
    }

    /// Moves the high watermark forward (never back, never past the durable end) and wakes subscribers if it
    /// moved.
    pub fn advance_high_watermark(&self, to: Offset) -> bool {
        self.inner.state.borrow_mut().advance_high_watermark(to)
    }

    /// Registers a signal that fires once, when the high watermark or the last stable offset next advances,
    /// when the log is deleted or goes offline, or on `wake_readers`.
    pub fn subscribe(&self, signal: &Rc<WakeSignal>) {
        self.inner.state.borrow_mut().subscribe(signal);
    }

    /// Wakes all [subscribers](Self::subscribe).
    pub fn wake_readers(&self) {
        self.inner.state.borrow_mut().wake_waiters();
    }

    /// The newest leader epoch that has a batch.
    pub fn latest_leader_epoch(&self) -> Option<LeaderEpoch> {
        self.inner.state.borrow().leader_epochs.latest()
    }

    /// Returns the largest epoch with batches that is not above `epoch`, and its end offset. For an epoch
    /// that is no longer readable, returns that epoch and the log start offset. `None` is Kafka's undefined
    /// (-1, -1).
    ///
    /// `leadership_epoch` is set if this broker leads the partition. That epoch counts even while it has no
    /// batches.
    pub fn end_offset_for_epoch(
        &self,
        epoch: LeaderEpoch,
        leadership_epoch: Option<LeaderEpoch>,
    ) -> Option<(LeaderEpoch, Offset)> {
        let state = self.inner.state.borrow();
        let epochs = state.leader_epochs.client_view(leadership_epoch, state.log_end);
        epochs.end_offset_for(epoch, state.visible_start(), state.log_end)
    }

    /// The leader epoch of the record at `offset`, or of the next record at the log end. See
    /// [`Self::end_offset_for_epoch`] for `leadership_epoch`.
    pub fn epoch_for_offset(
        &self,
        offset: Offset,
        leadership_epoch: Option<LeaderEpoch>,
    ) -> Option<LeaderEpoch> {
        let state = self.inner.state.borrow();
        state.leader_epochs.client_view(leadership_epoch, state.log_end).epoch_for_offset(offset)
    }

    /// The size of all batches, including those not yet in segments.
    pub fn size_bytes(&self) -> u64 {
        self.inner.state.borrow().size_bytes()
    }

    /// `None` unless the log is offline.
    pub fn offline_reason(&self) -> Option<Rc<str>> {
        match &self.inner.state.borrow().availability {
            Availability::Offline(reason) => Some(reason.clone()),
            _ => None,
        }
    }

    /// Checks that clients can rely on the log's offsets.
    ///
    /// # Errors
    /// The log is deleted, offline, incomplete (its tail may be lost), or still being loaded from tiered
    /// storage.
    pub fn check_readable(&self) -> Result<(), crate::ReadError> {
        let state = self.inner.state.borrow();
        state.check_read(state.log_start)
    }

    /// The active producers, sorted by id.
    pub fn producers(&self) -> Vec<ActiveProducer> {
        self.producers_where(|_| true)
    }

    /// The producers whose last transaction has no marker. Until its producer expires, this includes a
    /// transaction whose records are all deleted. It is still open on a replica that has not applied that.
    pub fn producers_without_marker(&self) -> Vec<ActiveProducer> {
        let log_start = self.local_start_offset();
        self.producers_where(|entry| entry.lacks_marker(log_start))
    }

    fn producers_where(&self, is_selected: impl Fn(&&ProducerEntry) -> bool) -> Vec<ActiveProducer> {
        let state = self.inner.state.borrow();
        let active = |entry: &ProducerEntry| ActiveProducer {
            producer_id: entry.producer_id,
            producer_epoch: entry.producer_epoch,
            last_sequence: entry.batches.back().map_or(NO_SEQUENCE, |last| last.last_sequence),
            last_offset: entry.last_offset,
            last_timestamp_ms: entry.last_timestamp_ms,
            coordinator_epoch: entry.coordinator_epoch,
            transaction_start: entry.transaction_start.map(|start| start.max(state.log_start)),
        };
        state.producers.entries().filter(is_selected).map(active).collect()
    }

    /// The producer's latest epoch, or `None` if the producer is unknown.
    pub fn producer_epoch(&self, producer_id: ProducerId) -> Option<i16> {
        self.inner.state.borrow().producers.get(producer_id).map(|entry| entry.producer_epoch)
    }

    /// Whether `batch` is a duplicate, so that an append would only return the original offsets.
    pub fn is_duplicate(&self, batch: &BatchView<'_>) -> bool {
        let (id, epoch) = (ProducerId(batch.producer_id()), batch.producer_epoch());
        let (sequence, count) = (batch.base_sequence(), batch.record_count());
        // The header may not have been validated.
        sequence >= 0
            && count > 0
            && matches!(
                self.inner.state.borrow().producers.check(id, epoch, sequence, count),
                SequenceCheck::Duplicate(_)
            )
    }

    /// Whether the log may lack the predecessor of an idempotent batch.
    pub fn has_sequence_gap(&self, batch: &ValidatedBatch) -> bool {
        let (id, sequence) = (ProducerId(batch.producer_id), batch.base_sequence);
        id.0 >= 0
            && sequence >= 0
            && self.inner.state.borrow().producers.has_gap(id, batch.producer_epoch, sequence)
    }

    /// The producer's open transaction in this partition, if any.
    pub fn open_transaction(&self, producer_id: ProducerId) -> Option<OpenTransaction> {
        let state = self.inner.state.borrow();
        state.transactions.as_ref()?;
        let entry = state.producers.get(producer_id)?;
        let start = entry.transaction_start?.max(state.log_start);
        Some(OpenTransaction { producer_epoch: entry.producer_epoch, start })
    }
}

/// The state of a producer, for `DescribeProducers`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActiveProducer {
    pub producer_id: ProducerId,
    pub producer_epoch: i16,
    /// Sequence number of the last record under this epoch; -1 if there is none.
    pub last_sequence: i32,
    /// The offset of the producer's last record or marker.
    pub last_offset: Offset,
    /// The timestamp of the producer's last record or marker.
    pub last_timestamp_ms: i64,
    /// The coordinator epoch of the producer's last marker.
    pub coordinator_epoch: Option<i32>,
    /// The first offset of the producer's open transaction, clamped to the log start offset.
    pub transaction_start: Option<Offset>,
}
