//! The append path: validates client batches, and adds batches to the journal or directly to their segment.

use protocol::records::{BatchView, EndTxnMarker, Origin, ValidatedBatch};

use crate::clock::WallClockMs;
use crate::config::{TimestampType, WriteAccess};
use crate::disk::Disk;
use crate::journal::{CommitSeq, Durability, EntryHeader, EntryKind};
use crate::partition::error::AppendError;
use crate::partition::log::{LogInner, PartitionLog};
use crate::partition::producer_state::{BatchKind, ProducerBatch, SequenceCheck};
use crate::partition::segment::NextBatch;
use crate::partition::state::{AppendedBatch, Availability, LogState};
use crate::partition::tail::{TailBatch, whole_seconds};
use crate::partition::transactions::{MarkerCheck, TRANSACTION_VERSION_2, check_marker};
use crate::planted::PlantedBug;
use crate::store::shared::add;
use crate::types::{LeaderEpoch, Offset, ProducerId};

/// A batch to append, with the header fields that the log needs.
pub(crate) struct BatchContent<'a> {
    pub bytes: &'a [u8],
    pub record_count: i64,
    pub max_timestamp: i64,
    pub producer: Option<ProducerBatch>,
}

/// The parameters of an append.
#[derive(Debug, Clone, Copy)]
pub struct AppendContext {
    /// The caller's leader epoch, which is written into the batch.
    pub leader_epoch: LeaderEpoch,
    /// The append time, which becomes the batch's timestamp in topics with LogAppendTime.
    pub now_ms: WallClockMs,
    /// Sequence numbers are checked only for clients, and only coordinators end transactions. An
    /// [`Origin::Replication`] batch comes from another cluster and keeps its timestamp.
    pub origin: Origin,
    /// The transaction protocol version of a transactional batch or marker, or 0 if unknown or irrelevant.
    /// From version 2 on, each transaction has its own epoch (KIP-890).
    pub transaction_version: i16,
}

/// The result of a successful append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AppendOutcome {
    pub base_offset: Offset,
    pub last_offset: Offset,
    /// -1 unless the topic uses LogAppendTime. Also -1 for a batch from another cluster.
    pub log_append_time_ms: i64,
    pub log_start_offset: Offset,
    /// Whether the batch was a duplicate. If so, the offsets are those of the original.
    pub duplicate: bool,
    /// The batch is durable when this commit is.
    pub commit: CommitSeq,
}

impl<D: Disk> PartitionLog<D> {
    /// Appends a validated batch, and sets its offsets, leader epoch and append time in the stored copy.
    /// The batch is durable once the returned commit is. `validated` must describe `batch`.
    ///
    /// # Errors
    /// See [`AppendError`]. Nothing is appended on error.
    pub fn append(
        &self,
        batch: &[u8],
        validated: &ValidatedBatch,
        context: AppendContext,
    ) -> Result<AppendOutcome, AppendError> {
        let shared = &self.inner.shared;
        let mut state = self.inner.state.borrow_mut();
        self.check_append(&state, validated, context)?;
        let kind = batch_kind(batch, validated);
        let sequence = check_producer(&state, validated, kind, context);
        if let Ok(Some(duplicate)) = sequence {
            return Ok(duplicate);
        }
        // Report low space before a sequence gap, which an earlier rejected batch may have caused. On a gap,
        // librdkafka takes a new producer id and also resends batches that are appended but not yet
        // acknowledged.
        //
        // A marker may use the reserved space in any log, because the transaction would otherwise stay open.
        shared.check_writable(state.config.uses_reserve || validated.is_control)?;
        sequence?;
        if kind.is_some() && context.origin == Origin::Client {
            shared.admit_producer(self.inner.index, &state.producers, validated)?;
        }

        let base_offset = state.log_end;
        let last_offset = base_offset + i64::from(validated.last_offset_delta);
        let uses_append_time = state.config.timestamp_type == TimestampType::LogAppendTime
            && context.origin != Origin::Replication;
        let append_time = uses_append_time.then_some(context.now_ms.0);
        let entry = EntryHeader {
            kind: EntryKind::Batch,
            partition: self.inner.id,
            base_offset,
            last_offset,
            leader_epoch: context.leader_epoch,
        };
        let max_timestamp = append_time.unwrap_or(validated.max_timestamp);
        let content = BatchContent {
            bytes: batch,
            record_count: validated.record_count.into(),
            max_timestamp,
            producer: kind.map(|kind| ProducerBatch {
                producer_id: ProducerId(validated.producer_id),
                producer_epoch: validated.producer_epoch,
                base_sequence: validated.base_sequence,
                base_offset,
                last_offset,
                timestamp_ms: max_timestamp,
                kind,
            }),
        };
        let commit =
            self.inner.append_entry(&mut state, &entry, content, context.now_ms, |copy: &mut [u8]| {
                validated.assign(copy, base_offset.0, context.leader_epoch.0, append_time);
            })?;
        let log_start_offset = state.visible_start();
        drop(state);
        shared.evict_after_append();
        Ok(AppendOutcome {
            base_offset,
            last_offset,
            log_append_time_ms: append_time.unwrap_or(-1),
            log_start_offset,
            duplicate: false,
            commit,
        })
    }

    fn check_append(
        &self,
        state: &LogState,
        validated: &ValidatedBatch,
        context: AppendContext,
    ) -> Result<(), AppendError> {
        state.check_appendable()?;
        if state.is_unverified() {
            return Err(AppendError::Loading);
        }
        if let Some(reason) = state.unavailable_reason() {
            return Err(AppendError::Offline(reason));
        }
        let access = state.config.access;
        match (access, context.origin) {
            (WriteAccess::Migration, Origin::Client) => return Err(AppendError::Migrating),
            (WriteAccess::Copy, Origin::Client) => return Err(AppendError::Copy),
            (WriteAccess::Fenced, Origin::Client) => return Err(AppendError::Fenced),
            _ => {}
        }
        if let Some(current) = state.leader_epochs.latest()
            && context.leader_epoch < current
        {
            return Err(AppendError::StaleLeaderEpoch { received: context.leader_epoch, current });
        }
        // Like a follower, a mirror cannot skip a batch that was written before `segment.bytes` was lowered.
        if validated.size as u64 > state.config.segment_bytes && access != WriteAccess::Copy {
            let segment_bytes = state.config.segment_bytes;
            return Err(AppendError::LargerThanSegment { size: validated.size, segment_bytes });
        }
        Ok(())
    }
}

/// The batch's role for its producer, or `None` if it has no producer id, or is a control batch without a
/// transaction marker.
fn batch_kind(batch: &[u8], validated: &ValidatedBatch) -> Option<BatchKind> {
    if !validated.has_producer_id() {
        return None;
    }
    match (validated.is_control, validated.is_transactional) {
        (true, _) => Some(BatchKind::Marker(EndTxnMarker::read(&BatchView::parse(batch).ok()?)?)),
        (false, true) => Some(BatchKind::Transactional),
        (false, false) => Some(BatchKind::Plain),
    }
}

/// Validates a batch against the producer state. Returns the original's outcome for a duplicate.
fn check_producer(
    state: &LogState,
    validated: &ValidatedBatch,
    kind: Option<BatchKind>,
    context: AppendContext,
) -> Result<Option<AppendOutcome>, AppendError> {
    match (kind, context.origin) {
        (None, _) | (_, Origin::Replication) => Ok(None),
        (Some(BatchKind::Marker(marker)), _) => check_txn_marker(state, validated, marker, context),
        (Some(kind), Origin::Client) => check_sequence(state, validated, kind, context),
        (Some(_), Origin::Coordinator) => {
            let producer_id = ProducerId(validated.producer_id);
            let current = state.producers.get(producer_id).map_or(-1, |entry| entry.producer_epoch);
            match validated.producer_epoch {
                received if received < current => {
                    Err(AppendError::InvalidProducerEpoch { producer_id, received, current })
                }
                _ => Ok(None),
            }
        }
    }
}

/// Validates the producer epoch and sequence number of a client batch.
fn check_sequence(
    state: &LogState,
    validated: &ValidatedBatch,
    kind: BatchKind,
    context: AppendContext,
) -> Result<Option<AppendOutcome>, AppendError> {
    let producer_id = ProducerId(validated.producer_id);
    let (epoch, sequence) = (validated.producer_epoch, validated.base_sequence);
    match state.producers.check(producer_id, epoch, sequence, validated.record_count) {
        SequenceCheck::Append if kind == BatchKind::Plain => match state.has_open_transaction(producer_id) {
            true => Err(AppendError::InvalidTransactionState { producer_id }),
            false => Ok(None),
        },
        // With an epoch per transaction, a transaction must start at sequence 0, even if the producer is
        // unknown.
        SequenceCheck::Append
            if sequence != 0
                && context.transaction_version >= TRANSACTION_VERSION_2
                && state.producers.get(producer_id).is_none() =>
        {
            Err(AppendError::OutOfOrderSequence { producer_id, got: sequence, expected: 0 })
        }
        SequenceCheck::Append => Ok(None),
        // A producer ends a transaction only after its retries, so this is a new batch. librdkafka reuses
        // sequence numbers after an abort, and acknowledging the batch as a duplicate would lose it.
        SequenceCheck::Duplicate(_) | SequenceCheck::OutOfOrder { .. }
            if kind == BatchKind::Transactional
                && let Some(producer) = state.producers.get(producer_id)
                && producer.producer_epoch == epoch
                && producer.used_before_transaction(sequence) =>
        {
            Err(AppendError::ReusedSequence { producer_id, sequence })
        }
        SequenceCheck::Duplicate(original) => {
            let offsets = (original.first_offset(), original.last_offset);
            Ok(Some(duplicate_outcome(state, offsets, original.timestamp_ms)))
        }
        SequenceCheck::StaleEpoch { current } => {
            Err(AppendError::InvalidProducerEpoch { producer_id, received: epoch, current })
        }
        SequenceCheck::OutOfOrder { expected } => {
            Err(AppendError::OutOfOrderSequence { producer_id, got: sequence, expected })
        }
    }
}

/// Validates the producer epoch and coordinator epoch of a transaction marker.
fn check_txn_marker(
    state: &LogState,
    validated: &ValidatedBatch,
    marker: EndTxnMarker,
    context: AppendContext,
) -> Result<Option<AppendOutcome>, AppendError> {
    let (producer_id, received) = (ProducerId(validated.producer_id), validated.producer_epoch);
    let producer = state.producers.get(producer_id);
    let is_skipped = match state.config.access {
        WriteAccess::Copy => true,
        WriteAccess::Migration => !state.has_open_transaction(producer_id),
        WriteAccess::Open | WriteAccess::Fenced => false,
    };
    if is_skipped {
        // The marker would take an offset that belongs to a record of the source cluster.
        let last_offset = Offset(state.log_end.0 - 1);
        return Ok(Some(duplicate_outcome(state, (last_offset, last_offset), context.now_ms.0)));
    }
    let planted = state.config.planted;
    let marker = match planted.has(PlantedBug::FencedCoordinatorAccepted) {
        true => EndTxnMarker { coordinator_epoch: i32::MAX, ..marker },
        false => marker,
    };
    match check_marker(producer, received, marker, context.transaction_version) {
        MarkerCheck::Append => Ok(None),
        MarkerCheck::Duplicate { .. } if planted.has(PlantedBug::DuplicateMarkerRejected) => {
            Err(AppendError::InvalidProducerEpoch { producer_id, received, current: received })
        }
        MarkerCheck::Duplicate { offset, timestamp_ms } => {
            Ok(Some(duplicate_outcome(state, (offset, offset), timestamp_ms)))
        }
        MarkerCheck::StaleProducerEpoch { current } => {
            Err(AppendError::InvalidProducerEpoch { producer_id, received, current })
        }
        MarkerCheck::StaleCoordinatorEpoch { current } => {
            Err(AppendError::CoordinatorFenced { producer_id, received: marker.coordinator_epoch, current })
        }
    }
}

/// The outcome for a batch that is acknowledged as a duplicate, without being appended.
fn duplicate_outcome(
    state: &LogState,
    (base_offset, last_offset): (Offset, Offset),
    timestamp_ms: i64,
) -> AppendOutcome {
    AppendOutcome {
        base_offset,
        last_offset,
        log_append_time_ms: match state.config.timestamp_type {
            TimestampType::LogAppendTime => timestamp_ms,
            TimestampType::CreateTime => -1,
        },
        log_start_offset: state.visible_start(),
        duplicate: true,
        // The original may not be durable yet. The log's last commit covers it.
        commit: CommitSeq(state.last_commit),
    }
}

impl<D: Disk> LogInner<D> {
    /// Adds a batch with assigned offsets to the journal, or directly to its segment, and updates the log
    /// state. `patch` may edit the copy.
    pub(crate) fn append_entry(
        &self,
        state: &mut LogState,
        entry: &EntryHeader,
        batch: BatchContent<'_>,
        now_ms: WallClockMs,
        patch: impl FnOnce(&mut [u8]),
    ) -> Result<CommitSeq, AppendError> {
        let shared = &self.shared;
        let (min_durability, synced) = (shared.config.durability, shared.journal.synced_end().0);
        let now = (now_ms, shared.now_ms.get());
        let durability = state.prepare_append(batch.record_count, min_durability, synced, now);
        let BatchContent { bytes, max_timestamp, producer, .. } = batch;
        // Batches too large for a regular journal file are always synced, as a direct segment write requires.
        // So are markers: if one were lost after the coordinator has completed the transaction, that
        // transaction would stay open forever.
        let needs_segment = bytes.len() as u64 > shared.journal.payload_bytes_max();
        let is_marker = producer.as_ref().is_some_and(ProducerBatch::is_marker);
        let durability = if needs_segment || is_marker { Durability::Sync } else { durability };
        let mut patch = Some(patch);
        let mut patch_once = |copy: &mut [u8]| patch.take().expect("a batch is copied once")(copy);
        let next = NextBatch {
            last_offset: entry.last_offset,
            size: bytes.len() as u32,
            max_timestamp,
            appended_ms: now_ms.0,
        };
        let bypass = match entry.kind {
            EntryKind::Batch => self.choose_bypass(state, bytes.len(), durability),
            _ => None,
        };
        let large = match bypass {
            Some(bypass) => self.stage_large_batch(state, entry, bypass, bytes, next, &mut patch_once)?,
            None => None,
        };
        let can_bypass = entry.kind == EntryKind::Batch && !state.has_gaps && !state.config.cleanup_compact;
        let (size, limit_bytes) = (bytes.len(), shared.journal.oversized_payload_bytes_max());
        let added = match &large {
            Some(large) => large.added,
            None if needs_segment && can_bypass => return Err(self.reject_and_prepare(state, next)),
            None if size as u64 > limit_bytes => {
                return Err(AppendError::LargerThanJournal { size, limit_bytes });
            }
            None => shared.journal.add_entry(entry, durability, &[bytes], patch_once)?,
        };
        let tail = TailBatch {
            base_offset: entry.base_offset,
            commit: added.commit.0,
            max_timestamp,
            last_offset_delta: (entry.last_offset - entry.base_offset) as u32,
            location: added.location.start,
            size: added.location.len,
            appended_s: whole_seconds(now_ms),
        };
        let producers_before = state.producers.len();
        state.on_appended(&AppendedBatch { tail, leader_epoch: entry.leader_epoch, producer });
        shared.producers.record_added(state.producers.len() - producers_before);
        shared.schedule_sync(state.unsynced.due_ms(&state.config));
        shared.mark_dirty(self.index, state, added.commit);
        match (large, bypass) {
            (Some(large), _) => self.submit_large_batch(state, &tail, large),
            (None, Some(bypass)) => self.prepare_for_bypass(state, bypass),
            (None, None) => {}
        }
        add(&shared.counters.appended_batches, 1);
        add(&shared.counters.appended_bytes, bytes.len() as u64);
        shared.space.record_used(bytes.len() as u64);
        shared.throttle.on_append(bytes.len(), shared.utilization());
        Ok(added.commit)
    }
}

impl LogState {
    /// Fails unless the log accepts appends.
    pub(crate) fn check_appendable(&self) -> Result<(), AppendError> {
        match &self.availability {
            Availability::Online if self.is_sealed => Err(AppendError::Deleted),
            Availability::Online if self.is_truncating => Err(AppendError::BeingTruncated),
            Availability::Online => Ok(()),
            Availability::Offline(reason) => Err(AppendError::Offline(reason.clone())),
            Availability::Deleted => Err(AppendError::Deleted),
        }
    }
}
