//! Truncation of a follower's log where it diverges from the leader's (KIP-101).
//!
//! The log is first flushed to segments. A checkpoint with the new end then commits the truncation, although
//! the removed data is still in segment files and in the journal. This checkpoint has the `is_truncated`
//! flag, so that recovery truncates the files after a crash, and the commit up to which journal entries are
//! ignored, so that replay does not resurrect the data. Once the files are truncated, a second checkpoint
//! clears the flag, and only then do appends resume. Truncations follow elections and cost several syncs.

use std::{collections::VecDeque, ops::ControlFlow, rc::Rc};

use crate::disk::{Disk, DiskFile};
use crate::error::StorageError;
use crate::partition::Seed;
use crate::partition::directory::{remove_index, remove_segment};
use crate::partition::error::ReadError;
use crate::partition::leader_epoch::LeaderEpochCache;
use crate::partition::log::LogInner;
use crate::partition::producer_state::{ProducerBatch, ProducerStates};
use crate::partition::read::scan::{ScanEnd, scan_batches};
use crate::partition::recovery::segments::RecoveryError;
use crate::partition::recovery::stash::StashContents;
use crate::partition::repair::damage::Corruption;
use crate::partition::segment::SegmentMeta;
use crate::partition::transactions::{Transactions, UndoEntry};
use crate::planted::PlantedBug;
use crate::retained::SegmentPosition;
use crate::store::ShardStore;
use crate::store::checkpoint::{Integrity, PartitionCheckpoint, RecordBuilder};
use crate::types::{Offset, ProducerId, TopicIdPartition};

const LOGGER: &str = "storage::partition::truncate";

/// The new end of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TruncationTarget<'a> {
    /// Removes the records from this offset on.
    At(Offset),
    /// The log ends with its last batch below `limit`, but not before `floor`.
    LastBatch { floor: Offset, limit: Offset },
    /// Removes all records, and restarts the log at this offset.
    RestartAt(Offset, &'a Seed),
    /// Replaces the whole log with the stash.
    Stash,
}

/// The state of a log after a truncation.
#[derive(Debug)]
pub(crate) struct Truncation {
    pub end: Offset,
    pub log_start: Offset,
    pub segments: Vec<SegmentMeta>,
    /// Whether the last remaining segment is shortened.
    pub is_last_shorter: bool,
    pub epochs: LeaderEpochCache,
    pub producers: ProducerStates,
    pub transactions: Option<Box<Transactions>>,
}

impl Truncation {
    /// An empty log that starts at `offset`.
    fn empty(offset: Offset) -> Self {
        Truncation {
            end: offset,
            log_start: offset,
            segments: Vec::new(),
            is_last_shorter: false,
            epochs: LeaderEpochCache::default(),
            producers: ProducerStates::default(),
            transactions: None,
        }
    }
}

/// Blocks appends until it is dropped. Dropping it also unblocks segment reads.
struct TruncationGuard<'a, D: Disk>(&'a LogInner<D>);

impl<'a, D: Disk> TruncationGuard<'a, D> {
    fn begin(log: &'a LogInner<D>) -> Self {
        log.state.borrow_mut().begin_truncation();
        Self(log)
    }
}

impl<D: Disk> Drop for TruncationGuard<'_, D> {
    fn drop(&mut self) {
        self.0.state.borrow_mut().end_truncation();
        self.0.shared.swap_completed.notify_all();
    }
}

impl<D: Disk> ShardStore<D> {
    /// Durably removes the records from `to` on, which must be a batch boundary. Rolls back the producer
    /// state and leader epochs, and caps the high watermark at the new end. Appends are rejected during the
    /// truncation.
    ///
    /// # Errors
    /// The partition is unknown or offline, `to` is outside the log or inside a batch, or the disk fails.
    pub async fn truncate_to(&self, id: &TopicIdPartition, to: Offset) -> Result<(), ReadError> {
        self.truncate(id, TruncationTarget::At(to)).await.map(drop)
    }

    /// Like [`truncate_to`](Self::truncate_to), with `limit` as the target. If compaction has left a gap
    /// there, truncates to the start of the gap, but not below `floor`, because readers could not reach the
    /// end of a log that ends in a gap. Does nothing if retention has passed `limit`. Returns the log end
    /// offset.
    ///
    /// # Errors
    /// As [`truncate_to`](Self::truncate_to).
    pub async fn truncate_to_last_batch(
        &self,
        id: &TopicIdPartition,
        floor: Offset,
        limit: Offset,
    ) -> Result<Offset, ReadError> {
        self.truncate(id, TruncationTarget::LastBatch { floor, limit }).await
    }

    /// Reads what [`truncate_to_last_batch`](Self::truncate_to_last_batch) would, and changes nothing. Damage that
    /// this finds can still be repaired from another replica. Appends may continue. Like a truncation, it flushes the
    /// log and must not be canceled.
    ///
    /// # Errors
    /// As [`truncate_to`](Self::truncate_to).
    pub async fn check_truncation(&self, id: &TopicIdPartition, limit: Offset) -> Result<(), ReadError> {
        let log = self.shared.log_by_id(id).ok_or(ReadError::Deleted)?;
        self.all_durable().await?;
        let _lock = self.shared.lock_maintenance().await;
        self.shared.check_healthy()?;
        log.flush(self.shared.durable.get()).await?;
        log.state.borrow().check_available()?;
        let planned = async {
            match log.last_batch_end(limit).await? {
                to if to > limit => Ok(()),
                to => log.plan_truncation(to).await.map(drop),
            }
        };
        planned.await.inspect_err(|error| log.on_read_error(error))
    }

    /// Durably removes all records and restarts the log at `offset`, because the leader has nothing older.
    ///
    /// # Errors
    /// As [`truncate_to`](Self::truncate_to).
    pub async fn restart_at(&self, id: &TopicIdPartition, offset: Offset) -> Result<(), ReadError> {
        self.restart_with(id, offset, &Seed::default()).await
    }

    /// Like [`restart_at`](Self::restart_at), for a log whose earlier records are in the bucket.
    pub async fn restart_with(
        &self,
        id: &TopicIdPartition,
        offset: Offset,
        seed: &Seed,
    ) -> Result<(), ReadError> {
        self.truncate(id, TruncationTarget::RestartAt(offset, seed)).await.map(drop)
    }

    /// Replaces a log with its [stash](crate::PartitionLog::create_stash), if it has one. A crash during the
    /// restore leaves an empty log and an intact stash.
    ///
    /// # Errors
    /// As [`truncate_to`](Self::truncate_to), or the stash is incomplete, in which case nothing changes.
    pub async fn restore_stash(&self, id: &TopicIdPartition) -> Result<(), ReadError> {
        self.truncate(id, TruncationTarget::Stash).await.map(drop)
    }

    async fn truncate(
        &self,
        id: &TopicIdPartition,
        target: TruncationTarget<'_>,
    ) -> Result<Offset, ReadError> {
        let shared = &self.shared;
        let log = shared.log_by_id(id).ok_or(ReadError::Deleted)?;
        {
            let state = log.state.borrow();
            state.check_available()?;
            if let TruncationTarget::At(to) = target {
                state.check_stored(to)?;
                if to == state.log_end {
                    return Ok(to);
                }
            }
        }
        let guard = TruncationGuard::begin(&log);
        let _lock = log.lock_flushed().await?;
        let _write_guard = log.lock_writes().await;
        log.state.borrow().check_available()?;
        // The log may be moving to another directory, and the copy may already be complete.
        if log.state.borrow().is_sealed {
            return Err(ReadError::Deleted);
        }
        assert!(
            !log.state.borrow().has_pending_large_batch(),
            "large batches are written before their commits"
        );
        let (mut stash, on_error) = (None, |error: &ReadError| log.on_read_error(error));
        let truncation = match target {
            TruncationTarget::At(to) => log.plan_truncation(to).await.inspect_err(on_error)?,
            // Under the lock, so that the cleaner cannot remove the batch that was found.
            TruncationTarget::LastBatch { floor, limit } => {
                match log.last_batch_end(limit).await.inspect_err(on_error)?.max(floor) {
                    to if to > limit => return Ok(log.state.borrow().log_end),
                    to => log.plan_truncation(to).await.inspect_err(on_error)?,
                }
            }
            TruncationTarget::RestartAt(offset, seed) => Truncation {
                epochs: LeaderEpochCache::from_entries(seed.epochs.iter().copied()),
                producers: ProducerStates::from_entries(seed.producers.iter().cloned()),
                ..Truncation::empty(offset)
            },
            TruncationTarget::Stash => match log.load_stash().await? {
                Some(found) => Truncation::empty(stash.insert(found).segments[0].base_offset),
                None => return Ok(log.state.borrow().log_end),
            },
        };
        let removed = SegmentPosition::end_of(&truncation.segments)..SegmentPosition::MAX;
        shared.retained.prepare_discard(log.id, removed).await?;
        let result = match self.commit_truncation(&log, &truncation).await {
            Ok(checkpoint) => self.apply_truncation(&log, truncation, checkpoint, stash).await,
            // The truncation was not committed, so the log is unchanged.
            Err(error) if error.is_out_of_space() => return Err(error.into()),
            Err(error) => Err(error),
        };
        if let Err(error) = &result {
            // Disk and memory now disagree, and only recovery can reconcile them.
            log.take_offline(format!("log truncation failed: {error}"));
            shared.fail(error);
        }
        drop(guard);
        Ok(result.map(|()| log.state.borrow().log_end)?)
    }

    /// Writes the checkpoint that commits the truncation. From then on, the log ends at `plan.end` regardless
    /// of its files.
    async fn commit_truncation(
        &self,
        log: &Rc<LogInner<D>>,
        plan: &Truncation,
    ) -> Result<PartitionCheckpoint, StorageError> {
        let checkpoint = {
            let mut state = log.state.borrow_mut();
            let checkpoint = PartitionCheckpoint {
                log_start: plan.log_start,
                flushed_end: plan.end,
                high_watermark: state.high_watermark.clamp(plan.log_start, plan.end),
                clean_end: state.clean_end.min(plan.end),
                active: plan.segments.last().copied(),
                epochs: plan.epochs.entries().to_vec(),
                producers: plan.producers.entries().cloned().collect(),
                undo: Transactions::undo_below(&plan.transactions, plan.end),
                aborted: plan
                    .transactions
                    .as_ref()
                    .map_or(Vec::new(), |transactions| transactions.aborted().to_vec()),
                replay_after_commit: self.shared.durable.get(),
                is_truncated: true,
                integrity: state.has_integrity_checkpoints.then(|| {
                    let start = plan.segments.first().map_or(plan.end, |first| first.base_offset);
                    Integrity::new(
                        &plan.segments,
                        state.gaps_below.min(plan.end),
                        state.damage.restricted_to(start..plan.end),
                    )
                }),
            };
            state.prepare_truncation(checkpoint.clone());
            checkpoint
        };
        let result = self.write_checkpoint(log, &checkpoint).await;
        if result.as_ref().is_err_and(StorageError::is_out_of_space) {
            log.state.borrow_mut().set_last_checkpoint(None);
        }
        result.map(|()| checkpoint)
    }

    async fn apply_truncation(
        &self,
        log: &Rc<LogInner<D>>,
        mut plan: Truncation,
        mut checkpoint: PartitionCheckpoint,
        stash: Option<StashContents>,
    ) -> Result<(), StorageError> {
        assert!(checkpoint.is_truncated && checkpoint.flushed_end == plan.end, "{}: not committed", log.id);
        let shared = &self.shared;
        let old_segments = log.state.borrow().segments.clone();
        shared.files.remove_log(log.index);
        shared.read_ahead.borrow_mut().remove_log(log.index);
        let kept = plan.segments.len();
        shared.retained.discard(log.id, SegmentPosition::end_of(&plan.segments)..SegmentPosition::MAX);
        shared.retained.sync_tombstones().await?;
        for segment in old_segments[kept..].iter().rev() {
            assert!(
                kept == 0 || segment.base_offset >= plan.end,
                "{}: a removed segment starts below the new log end",
                log.id
            );
            remove_segment(&shared.disk, &log.directory(), segment.base_offset).await?;
        }
        if let Some(active) = plan.segments.last_mut().filter(|_| plan.is_last_shorter) {
            log.truncate_segment(active).await?;
            active.is_hard_linked = false;
        }
        if log.state.borrow().has_directory {
            shared.disk.sync_dir(&log.directory()).await?;
        }
        if let Some(stash) = &stash {
            log.link_from_stash(stash).await?;
        }
        tracing::info!(
            target: LOGGER,
            partition = %format_args!("{}-{}", log.topic, log.id.partition),
            from = log.state.borrow().log_end.0, to = plan.end.0, log_start = plan.log_start.0, "log truncated"
        );
        // The files are unlinked now, so also drop any handles that were cached during the awaits.
        shared.files.remove_log(log.index);
        if log.state.borrow().is_damaged() {
            shared.damage_changed();
        }
        log.state.borrow_mut().apply_truncation(plan);
        if let Some(stash) = stash {
            log.state.borrow_mut().restore_from_stash(stash);
            checkpoint = PartitionCheckpoint::from_state(&log.state.borrow());
        }
        self.write_checkpoint(log, &PartitionCheckpoint { is_truncated: false, ..checkpoint }).await?;
        log.state.borrow_mut().set_last_checkpoint(None);
        Ok(())
    }

    async fn write_checkpoint(
        &self,
        log: &LogInner<D>,
        checkpoint: &PartitionCheckpoint,
    ) -> Result<(), StorageError> {
        let mut record = RecordBuilder::new();
        record.put(&log.id, checkpoint);
        self.checkpoints.append(record).await
    }
}

impl<D: Disk> LogInner<D> {
    /// The end of the last batch below `limit`, or the start of the log if there is none. Fails if a corrupt batch
    /// may have ended the search early.
    async fn last_batch_end(&self, limit: Offset) -> Result<Offset, ReadError> {
        let segments = self.state.borrow().segments.clone();
        for segment in segments.iter().rev().filter(|segment| segment.base_offset < limit) {
            let (base, is_active) = (segment.base_offset, self.state.borrow().is_active(segment.base_offset));
            let indexed_position =
                self.with_index(segment, is_active, |i| i.position_floor(base, Offset(limit.0 - 1))).await?;
            let file = self.open_segment(segment).await?;
            let offsets = base..self.state.borrow().log_end;
            for from in [indexed_position, 0] {
                let (mut found, mut damage) = (None, None);
                let scanned = scan_batches(&file, from, segment.size, |position, batch| {
                    let previous_end = found.or((from == 0).then_some(base));
                    let checked = self.state.borrow().check_batch(batch, previous_end, &offsets, &[]);
                    damage = damage.or(checked.err().map(|reason| (position, reason)));
                    if batch.last_offset() >= limit.0 {
                        return ControlFlow::Break(());
                    }
                    found = Some(Offset(batch.next_offset()));
                    ControlFlow::Continue(())
                })
                .await?;
                let damage = match scanned.end {
                    ScanEnd::NotABatch(_) => Some((scanned.position, Corruption::NotABatch)),
                    _ => damage.filter(|_| found != Some(limit)),
                };
                match (damage, found) {
                    (Some((position, reason)), _) if from == 0 => {
                        return Err(self.corruption_error(segment, position, &reason.to_string()).into());
                    }
                    (None, Some(end)) => return Ok(end),
                    _ => {}
                }
            }
        }
        Ok(self.state.borrow().first_batch_offset())
    }

    /// Computes the state of the log after a truncation to `to`.
    async fn plan_truncation(&self, to: Offset) -> Result<Truncation, ReadError> {
        let (mut segments, log_start, mut epochs) = {
            let state = self.state.borrow();
            // Batch boundaries in a corrupt segment cannot be trusted until it is repaired.
            if let Some((segment, _)) = state
                .segment_ranges()
                .find(|(s, offsets)| s.is_corrupt && offsets.start < to && to < offsets.end)
            {
                return Err(self.corruption_error(&segment, 0, "the segment awaits repair").into());
            }
            (state.segments.clone(), state.log_start, state.leader_epochs.clone())
        };
        let active = segments.last().map(|active| active.base_offset);
        while segments.last().is_some_and(|segment| segment.base_offset >= to) {
            segments.pop();
        }
        let aborted = self.aborted_after_truncation(to, &segments).await?;
        let mut is_last_shorter = false;
        if let Some(&last) = segments.last() {
            let size = self.position_of(&last, active == Some(last.base_offset), to).await?;
            is_last_shorter = size < last.size;
            let last = segments.last_mut().expect("checked above");
            // A compacted segment may become the active one, which is always cached under revision 0.
            *last = SegmentMeta { size, max_timestamp: None, revision: 0, txn_index_crc: None, ..*last };
        }
        epochs.truncate_from_end(to);
        let (producers, undo) = self.producers_at(to, &segments).await?;
        let transactions = Transactions::restore(&producers, undo, aborted);
        let log_start = log_start.min(to);
        Ok(Truncation { end: to, log_start, segments, is_last_shorter, epochs, producers, transactions })
    }

    /// Returns the producer state as of offset `to`, and the remaining undo entries. `segments` are the
    /// segments after the truncation.
    async fn producers_at(
        &self,
        to: Offset,
        segments: &[SegmentMeta],
    ) -> Result<(ProducerStates, VecDeque<UndoEntry>), ReadError> {
        let (mut producers, transactions, truncates_committed) = {
            let state = self.state.borrow();
            (state.producers.clone(), state.transactions.clone(), to < state.high_watermark)
        };
        let mut transactions = transactions.map_or_else(Transactions::default, |boxed| *boxed);
        match self.state.borrow().config.planted.has(PlantedBug::TruncationForgetsTransactions) {
            true => transactions.roll_back(to, &mut producers.clone()),
            false => transactions.roll_back(to, &mut producers),
        }
        let has_markers = producers.entries().any(|entry| entry.coordinator_epoch.is_some());
        if truncates_committed && (has_markers || !transactions.is_empty()) {
            // After an unclean election, rebuild the state, because markers below the high watermark have no
            // undo entries. Damage may have removed a marker from the segments, so unaffected entries stay.
            let before = std::mem::take(&mut producers);
            // A marker may be among the missing records, and a repair does not rebuild this state.
            let check_complete = || {
                let state = self.state.borrow();
                state.check_not_missing(state.log_start..to)
            };
            let mut affected = before.entries().filter(|entry| entry.last_offset >= to);
            if affected.any(|entry| entry.coordinator_epoch.is_some() || entry.transaction_start.is_some()) {
                check_complete()?;
            }
            self.replay_producers(&mut producers, |_| true, segments).await?;
            // The replay also restores expired producers.
            let is_expired = |id| before.get(id).is_none();
            if producers
                .entries()
                .any(|entry| entry.transaction_start.is_some() && is_expired(entry.producer_id))
            {
                check_complete()?;
            }
            for entry in before.entries().filter(|entry| entry.last_offset < to) {
                producers.put(entry.clone());
            }
        } else {
            let unknown = producers.truncate(to);
            if !unknown.is_empty() {
                self.replay_producers(&mut producers, |id| unknown.binary_search(&id).is_ok(), segments)
                    .await?;
            }
        }
        Ok((producers, transactions.into_undo()))
    }

    /// The position in a segment of the batch that starts at `to`, or of the next batch if `to` is in a gap.
    async fn position_of(
        &self,
        segment: &SegmentMeta,
        is_active: bool,
        to: Offset,
    ) -> Result<u64, ReadError> {
        let indexed_position =
            self.with_index(segment, is_active, |i| i.position_floor(segment.base_offset, to)).await?;
        let file = self.open_segment(segment).await?;
        for from in [indexed_position, 0] {
            let (mut found, mut is_inside_batch, mut is_corrupt) = (None, false, false);
            let scanned = scan_batches(&file, from, segment.size, |position, batch| {
                if found.is_some() {
                    // No checksum covers a base offset, but the next batch contradicts one that is too high.
                    is_corrupt |= batch.base_offset() <= to.0;
                    return ControlFlow::Break(());
                }
                if batch.last_offset() >= to.0 {
                    (found, is_inside_batch) = (Some(position), batch.base_offset() < to.0);
                    is_corrupt = is_inside_batch && batch.check_crc().is_err();
                }
                ControlFlow::Continue(())
            })
            .await?;
            match (found, scanned.end) {
                (Some(position), _) if is_corrupt => {
                    return Err(self.corruption_error(segment, position, "a batch has wrong offsets").into());
                }
                (Some(position), _) if is_inside_batch => {
                    let reason = format!("cannot truncate to offset {to}, which is inside a batch");
                    // Report the directory, so that the segment is not marked as corrupt.
                    let path = self.directory();
                    return Err(
                        StorageError::Corrupt { path, position, reason, partitions: vec![self.id] }.into()
                    );
                }
                // The index is wrong, so retry from the start of the segment.
                (None, ScanEnd::NotABatch(_)) => {}
                _ => return Ok(found.unwrap_or(scanned.position)),
            }
        }
        Err(self.corruption_error(segment, 0, "not a record batch").into())
    }

    /// Rebuilds the state of the selected producers by scanning `segments`. Fails at a corrupt batch, which
    /// may be any producer's last batch or transaction marker.
    async fn replay_producers(
        &self,
        producers: &mut ProducerStates,
        is_selected: impl Fn(ProducerId) -> bool,
        segments: &[SegmentMeta],
    ) -> Result<(), ReadError> {
        for segment in segments {
            let file = self.open_segment(segment).await?;
            let offsets = segment.base_offset..self.state.borrow().log_end;
            let (mut previous_end, mut reason) = (offsets.start, Corruption::NotABatch);
            let scanned = scan_batches(&file, 0, segment.size, |_, batch| {
                if let Err(failure) =
                    self.state.borrow().check_batch(batch, Some(previous_end), &offsets, &[])
                {
                    reason = failure;
                    return ControlFlow::Break(());
                }
                previous_end = Offset(batch.next_offset());
                if is_selected(ProducerId(batch.producer_id()))
                    && let Some(batch) = ProducerBatch::from_batch(batch)
                {
                    producers.apply(&batch);
                }
                ControlFlow::Continue(())
            })
            .await?;
            if scanned.end != ScanEnd::Complete {
                return Err(self.corruption_error(segment, scanned.position, &reason.to_string()).into());
            }
        }
        Ok(())
    }

    /// Truncates the file of the segment that becomes active, and removes its outdated indexes.
    async fn truncate_segment(&self, active: &SegmentMeta) -> Result<(), StorageError> {
        let (disk, directory) = (&self.shared.disk, self.directory());
        remove_index(disk, &directory, active.base_offset).await?;
        let file = self.segment_for_writing(active.base_offset).await?;
        if file.is_hard_linked().await? {
            self.copy_segment(active.base_offset, active.size).await?;
            self.shared.files.remove_log(self.index);
            return Ok(());
        }
        self.trim(&file, active).await?;
        Ok(file.sync_data().await?)
    }

    /// Completes an interrupted truncation during recovery. `segments` are the files found on disk.
    pub(crate) async fn truncate_files(
        &self,
        segments: &mut Vec<SegmentMeta>,
        active: Option<&SegmentMeta>,
    ) -> Result<(), RecoveryError> {
        self.shared
            .retained
            .discard(self.id, SegmentPosition::end_of(active.copied().as_slice())..SegmentPosition::MAX);
        if segments.is_empty() {
            return Ok(());
        }
        while let Some(segment) = segments.pop_if(|s| active.is_none_or(|a| s.base_offset > a.base_offset)) {
            remove_segment(&self.shared.disk, &self.directory(), segment.base_offset).await?;
        }
        if let (Some(found), Some(active)) = (segments.last_mut(), active)
            && found.base_offset == active.base_offset
            && found.size > active.size
        {
            self.truncate_segment(&SegmentMeta { modified_ms: found.modified_ms, ..*active }).await?;
            (found.size, found.is_hard_linked) = (active.size, false);
        }
        Ok(self.shared.disk.sync_dir(&self.directory()).await?)
    }
}
