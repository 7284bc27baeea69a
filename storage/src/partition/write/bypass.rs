//! The journal bypass, which writes large batches only once, directly to their segment.
//! [`store::write::large_batches`](crate::store::write::large_batches) describes the interaction with the
//! journal.

use super::flush::{WRITE_BYTES, WriteMode, WriteStep};
use super::large_batch::{Bypass, LargeBatchEnd, PlannedPosition};
use crate::disk::{BLOCK, Disk, block_align};
use crate::error::StorageError;
use crate::journal::{AddedEntry, CommitSeq, Durability, EntryHeader, EntryKind, Location, batch_summary};
use crate::partition::error::AppendError;
use crate::partition::log::LogInner;
use crate::partition::segment::NextBatch;
use crate::partition::state::LogState;
use crate::partition::tail::{TailBatch, bypass_location};
use crate::store::read::cache::{BypassedBatch, LargeBatchBuffer};
use crate::store::shared::{StoreFlags, add};
use crate::types::Offset;

/// A log is prepared for direct writes once its unflushed data reaches this multiple of the minimum write
/// size, so that the sync is worthwhile.
const PREPARE_THRESHOLD_WRITES: u64 = 4;

/// A large batch that the journal references and that awaits its segment write.
pub(super) struct StagedLargeBatch {
    /// The commit that references the batch, and the batch's location in the cache.
    pub added: AddedEntry,
    bypass: Bypass,
    end: Option<LargeBatchEnd>,
    buffer: BypassedBatch,
}

/// The outcome of one step of a log's writer.
enum Progress {
    Written,
    /// The data before the next pending batch is in a commit that has not started.
    AwaitsCommit,
    /// Nothing is pending, and the segment is ready for more.
    Finished,
}

impl<D: Disk> LogInner<D> {
    /// Decides whether the next batch should bypass the journal.
    pub(super) fn choose_bypass(
        &self,
        state: &mut LogState,
        size: usize,
        durability: Durability,
    ) -> Option<Bypass> {
        let shared = &self.shared;
        let is_busy =
            shared.is_bypassing_journal() && state.sample_backlog(size, shared.config.busy_log_bytes);
        // Compacted logs are excluded, because segment swaps assume that there is no concurrent writer.
        if durability != Durability::Sync || state.config.cleanup_compact {
            return None;
        }
        let bypass = match size >= shared.config.large_batch_bytes {
            true => Bypass::Large,
            false => Some(Bypass::Grouped).filter(|_| is_busy && !state.has_gaps)?,
        };
        // A segment with holes is not preallocated, so a bypass would fail and only trigger an early write of
        // the log's journaled batches.
        let has_holes = state.segments.last().is_some_and(|active| self.has_spans_from(active, 0));
        (!has_holes || size as u64 > shared.journal.payload_bytes_max()).then_some(bypass)
    }

    /// Plans a direct write and adds a reference to the journal, or returns `None` if a bypass is not
    /// possible now. `patch` sets the offsets in the copy.
    pub(super) fn stage_large_batch(
        &self,
        state: &LogState,
        header: &EntryHeader,
        bypass: Bypass,
        batch: &[u8],
        next: NextBatch,
        patch: impl FnOnce(&mut [u8]),
    ) -> Result<Option<StagedLargeBatch>, AppendError> {
        let shared = &self.shared;
        let fits_journal = batch.len() as u64 <= shared.journal.payload_bytes_max();
        if fits_journal && self.would_stall_commit(state, bypass) {
            return Ok(None);
        }
        let Some(planned) = state.plan_large_batch(next, self.index.into()) else {
            return Ok(None);
        };
        let (buffer, end) = match bypass {
            Bypass::Large => self.align_batch(state, planned, header, batch, patch),
            Bypass::Grouped => (shared.large_batches.pack(&shared.disk, batch, patch), None),
        };
        if let Some(last) = state.tail.last().filter(|last| !last.bypassed_journal()) {
            // The previous batch can be written to the segment only after its commit has started, so that
            // commit must not be the one held for this batch.
            shared.journal.seal_through(CommitSeq(last.commit));
        }
        let summary = batch_summary(&buffer.batch());
        let entry = EntryHeader { kind: EntryKind::BatchInSegment, ..*header };
        let commit = shared.journal.add_entry(&entry, Durability::Sync, &[&summary], |_| {})?.commit;
        shared.journal.hold(commit);
        let number = shared.cache.borrow().bypassed_batch_count(commit.0);
        let location = Location { start: bypass_location(number), len: batch.len() as u32 };
        Ok(Some(StagedLargeBatch { added: AddedEntry { commit, location }, bypass, end, buffer }))
    }

    /// Whether a bypass would make the commit, and thus all logs of the shard, wait for more than the batch's
    /// own write.
    fn would_stall_commit(&self, state: &LogState, bypass: Bypass) -> bool {
        let journaled_bytes = state.unwritten_bytes.saturating_sub(state.backlog.bytes);
        !state.has_pending_large_batch()
            && (self.writer.get() == Some(WriteMode::Flush)
                || bypass == Bypass::Grouped && journaled_bytes > WRITE_BYTES as u64)
    }

    /// Copies a large batch into a buffer that is aligned for its planned position. Also returns the batch's
    /// end, if its last block is known.
    fn align_batch(
        &self,
        state: &LogState,
        planned: PlannedPosition,
        header: &EntryHeader,
        batch: &[u8],
        patch: impl FnOnce(&mut [u8]),
    ) -> (BypassedBatch, Option<LargeBatchEnd>) {
        let block_prefix = state.block_before(planned);
        let block_offset = planned.block_offset();
        let end = block_offset + batch.len();
        let mut buffer = self.shared.disk.alloc(end);
        match block_prefix {
            Some(block) => buffer[..block_offset].copy_from_slice(block),
            None => buffer[..block_offset].fill(0),
        }
        buffer[block_offset..end].copy_from_slice(batch);
        patch(&mut buffer[block_offset..end]);
        buffer[end..block_align(end)].fill(0);
        let buffer = buffer.freeze();

        let last_block = end - end % BLOCK;
        let is_end_known = block_prefix.is_some() || last_block >= block_offset;
        let end = is_end_known.then(|| LargeBatchEnd {
            offset: header.last_offset.next(),
            position: planned.position + batch.len() as u64,
            block: buffer.slice(last_block..end).to_vec(),
        });
        let position = block_prefix.is_some().then_some(planned.position);
        (
            BypassedBatch::Aligned(LargeBatchBuffer {
                data: buffer,
                block_offset,
                bytes: batch.len(),
                position,
            }),
            end,
        )
    }

    /// Caches an appended large batch for readers, and queues its write.
    pub(super) fn submit_large_batch(
        &self,
        state: &mut LogState,
        tail: &TailBatch,
        staged: StagedLargeBatch,
    ) {
        state.on_large_batch_appended(tail, staged.bypass, staged.end);
        self.shared.cache.borrow_mut().put_bypassed_batch(tail.commit, staged.buffer);
        add(&self.shared.counters.direct_bytes, tail.size.into());
        self.queue_large_writes(state);
    }

    /// After a batch has fallen back to the journal, prepares the segment for the next one if enough data has
    /// accumulated.
    pub(super) fn prepare_for_bypass(&self, state: &mut LogState, bypass: Bypass) {
        let write_bytes = match bypass {
            Bypass::Large => self.shared.config.large_batch_bytes as u64,
            Bypass::Grouped => self.shared.config.busy_log_bytes,
        };
        if state.unwritten_bytes >= write_bytes.saturating_mul(PREPARE_THRESHOLD_WRITES) {
            self.queue_large_writes(state);
        }
    }

    /// Rejects a batch that is too large for the journal and cannot be written directly yet, and prepares the
    /// segment for the retry.
    pub(super) fn reject_and_prepare(&self, state: &mut LogState, next: NextBatch) -> AppendError {
        let size = next.size as usize;

        state.large_batches_mut().on_rejected(next);
        self.queue_large_writes(state);
        AppendError::SegmentNotReady { size }
    }

    fn queue_large_writes(&self, state: &mut LogState) {
        if state.large_batches_mut().mark_queued() {
            self.shared.large_batches.push(self.index);
        }
    }

    /// Writes durably to the segment until no large batch is pending, and releases the holds on their
    /// commits. Also writes the log's unwritten journaled batches, so that the segment is ready for the next
    /// large batch.
    pub(crate) async fn write_large_batches(&self) -> Result<(), StorageError> {
        let shared = &self.shared;
        let prepare_to = self.state.borrow().log_end;
        loop {
            let grouping_commit = self.state.borrow().grouping_commit();
            if let Some(commit) = grouping_commit
                && shared.journal.durable(CommitSeq(commit - 1)).await.is_err()
            {
                // The journal reports its own failure.
                return Ok(());
            }
            match self.write_next(prepare_to).await {
                Ok(Progress::Written) => {}
                Ok(Progress::Finished) => return Ok(()),
                Ok(Progress::AwaitsCommit) => {
                    let failed = || shared.flags.failed.borrow().is_some();
                    shared.freeze_notify.wait_until(|| self.has_writable_batch() || failed()).await;
                    if failed() {
                        return Ok(());
                    }
                }
                Err(error) if error.is_out_of_space() => {
                    if !self.wait_for_space(error).await? {
                        return Ok(());
                    }
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Performs one write or roll. The write lock is released between steps, because constant load would
    /// otherwise starve the flusher and retention.
    async fn write_next(&self, prepare_to: Offset) -> Result<Progress, StorageError> {
        let _write_guard = self.lock_writes_for_bypass().await;
        let _permit = self.shared.large_batches.writers.acquire(1).await;
        let (has_pending, is_prepared, needs_roll, last_block) = {
            let state = self.state.borrow();
            let needs_roll = state.needs_roll_for_retry(self.index.into());
            let is_prepared = state.written_end >= prepare_to;
            (state.has_pending_large_batch(), is_prepared, needs_roll, state.last_block())
        };
        if !has_pending && !needs_roll && (is_prepared || !self.has_writable_batch()) {
            self.preallocate_for_bypass().await?;
            let mut state = self.state.borrow_mut();
            if state.has_pending_large_batch() {
                return Ok(Progress::Written);
            }
            state.large_batches_mut().on_segment_prepared();
            return Ok(Progress::Finished);
        }
        let last_block = match self.next_step(WriteMode::Durable, u64::MAX) {
            WriteStep::Idle if !needs_roll => return Ok(Progress::AwaitsCommit),
            WriteStep::Idle | WriteStep::Roll => return self.roll().await.map(|()| Progress::Written),
            WriteStep::Write(batches) => self.write(WriteMode::Durable, &batches, last_block).await?,
            WriteStep::WriteAligned(batch, buffer) => {
                self.write_aligned(WriteMode::Durable, &batch, &buffer).await?
            }
        };
        let unblocked_commits = {
            let mut state = self.state.borrow_mut();
            state.cache_last_block(last_block);
            let written_end = state.written_end;
            state.large_batches_mut().on_written(written_end)
        };
        for commit in unblocked_commits {
            self.shared.journal.release_hold(CommitSeq(commit));
        }
        self.preallocate_for_bypass().await.map(|()| Progress::Written)
    }

    /// Waits until a write that ran out of space can be retried. Returns false if no commit depends on it, or
    /// if the store has failed.
    async fn wait_for_space(&self, error: StorageError) -> Result<bool, StorageError> {
        let shared = &self.shared;
        {
            let mut state = self.state.borrow_mut();
            if !state.has_pending_large_batch() {
                state.large_batches_mut().on_preparation_failed();
                return Ok(false);
            }
        }
        shared.on_out_of_space(&error);
        let StoreFlags { flush_blocked, closing, failed, .. } = &shared.flags;
        let awaiting = &shared.large_batches.awaiting_space;
        awaiting.set(awaiting.get() + 1);
        let is_stopping = || closing.get() || failed.borrow().is_some();
        shared.capacity_available.wait_until(|| is_stopping() || !flush_blocked.get()).await;
        awaiting.set(awaiting.get() - 1);
        if closing.get() { Err(error) } else { Ok(failed.borrow().is_none()) }
    }

    /// Whether the oldest unwritten batch is available in the cache.
    fn has_writable_batch(&self) -> bool {
        let state = self.state.borrow();
        let first = state.tail.iter_from(state.written_end).next();
        first.is_some_and(|b| self.shared.cache.borrow().slice(b.commit, b.location, b.size).is_some())
    }
}
