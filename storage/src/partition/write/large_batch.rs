//! The per-log state of batches that bypass the journal and are written directly to the segment. No I/O.
//!
//! Here, "large batch" also covers the small batches of a busy log, which take the same path.

use crate::{
    disk::BLOCK,
    partition::{
        segment::{self, NextBatch, SegmentMeta},
        state::LogState,
        tail::TailBatch,
    },
    types::Offset,
};
use bytes::Bytes;
use std::collections::VecDeque;

/// Why a batch bypasses the journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bypass {
    /// The batch is large enough for its own write.
    Large,
    /// The log is busy, so its batches of one commit share a write.
    Grouped,
}

/// A batch that is not durable in the segment yet.
#[derive(Debug, Clone, Copy)]
struct PendingBatch {
    last_offset: Offset,
    /// The commit that is held until the batch is durable.
    commit: u64,
    bypass: Bypass,
}

/// Identifies the end of the active segment by its base offset, its size and the log's swap count.
type SegmentEnd = (Offset, u64, u64);

/// The pending direct writes of one log.
#[derive(Debug, Default)]
pub(crate) struct LargeBatches {
    /// Oldest first.
    pending: VecDeque<PendingBatch>,
    /// The segment's last, partial block, which the next write must rewrite.
    last_block: Option<(SegmentEnd, Bytes)>,
    /// The planned end of the latest large batch, if known. Valid only while that batch ends the log.
    end: Option<LargeBatchEnd>,
    /// Whether the log is queued for direct writes, or they are in progress.
    is_queued: bool,
    /// A batch that was rejected because the segment was not ready, and will be retried.
    rejected: Option<NextBatch>,
}

/// The planned end, in the segment, of a large batch at the end of the log.
#[derive(Debug, Clone)]
pub(crate) struct LargeBatchEnd {
    pub offset: Offset,
    pub position: u64,
    /// The segment's bytes between the preceding block boundary and `position`.
    pub block: Vec<u8>,
}

impl LargeBatches {
    /// Records an appended large batch. `end` is set if the contents of its last block are known.
    pub(crate) fn on_appended(&mut self, batch: &TailBatch, bypass: Bypass, end: Option<LargeBatchEnd>) {
        assert!(
            self.pending.back().is_none_or(|last| last.last_offset < batch.base_offset),
            "batches are in order"
        );
        self.pending.push_back(PendingBatch {
            last_offset: batch.last_offset(),
            commit: batch.commit,
            bypass,
        });
        self.end = end;
    }

    /// Marks the log as queued for direct writes. Returns false if it already was.
    pub(crate) fn mark_queued(&mut self) -> bool {
        !std::mem::replace(&mut self.is_queued, true)
    }

    /// Records a batch that was rejected because the segment is not ready.
    pub(crate) fn on_rejected(&mut self, batch: NextBatch) {
        self.rejected = Some(batch);
    }

    /// Removes the batches below `written_end`, which are now durable. Returns the commits whose holds can be
    /// released, one per batch.
    pub(crate) fn on_written(&mut self, written_end: Offset) -> Vec<u64> {
        let mut commits = Vec::new();
        while let Some(batch) = self.pending.pop_front_if(|batch| batch.last_offset < written_end) {
            commits.push(batch.commit);
        }
        commits
    }

    /// Records that no direct write is pending, and the segment is ready for the next one.
    pub(crate) fn on_segment_prepared(&mut self) {
        (self.is_queued, self.rejected) = (false, None);
    }

    /// Records that the segment could not be prepared. No commit may be waiting for it.
    pub(crate) fn on_preparation_failed(&mut self) {
        self.is_queued = false;
    }

    /// Whether no write or retry is pending.
    pub(crate) fn is_idle(&self) -> bool {
        !self.is_queued && self.pending.is_empty() && self.rejected.is_none()
    }

    /// Invalidates the cached end after a truncation.
    pub(crate) fn on_truncated(&mut self) {
        assert!(self.pending.is_empty(), "large batches are written before their commits");
        self.end = None;
    }
}

/// The planned position of the next batch in the active segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PlannedPosition {
    pub position: u64,
}

impl PlannedPosition {
    /// The offset of the position within its block.
    pub(crate) fn block_offset(self) -> usize {
        (self.position % BLOCK as u64) as usize
    }
}

impl LogState {
    /// Plans the position of a direct write, after all batches already in the log. Returns `None` if the log
    /// has gaps, or if the active segment does not exist, must be rolled first, or lacks preallocated space.
    pub(crate) fn plan_large_batch(&self, next: NextBatch, jitter_seed: u64) -> Option<PlannedPosition> {
        if self.has_gaps {
            // Recovery accepts data from segments only if it continues the log without a gap.
            return None;
        }
        let mut active = *self.segments.last()?;
        active.size += self.unwritten_bytes;
        // At worst, the index grows by one entry per batch.
        let index_entries = self.active_index.len() + self.tail.len_from(self.written_end);
        let is_full = segment::should_roll(&active, index_entries, next, &self.config, jitter_seed);
        let end = active.size + u64::from(next.size);
        (!is_full && end <= self.preallocated).then_some(PlannedPosition { position: active.size })
    }

    /// Whether the batch to be retried needs a new segment, and the log is fully written so that it can be
    /// rolled.
    pub(crate) fn needs_roll_for_retry(&self, jitter_seed: u64) -> bool {
        let Some(next) = self.rejected_large_batch() else { return false };
        let is_due = |active: &SegmentMeta| {
            segment::should_roll(active, self.active_index.len(), next, &self.config, jitter_seed)
        };
        self.written_end == self.log_end && self.segments.last().is_none_or(is_due)
    }

    /// The segment's bytes between the preceding block boundary and `planned`. Known only at a block
    /// boundary, or if a large batch ends there.
    pub(crate) fn block_before(&self, planned: PlannedPosition) -> Option<&[u8]> {
        if planned.block_offset() == 0 {
            return Some(&[]);
        }
        let end = self.large_batches.as_ref()?.end.as_ref()?;
        (end.offset == self.log_end && end.position == planned.position).then_some(&end.block)
    }

    fn segment_end(&self) -> Option<SegmentEnd> {
        self.segments.last().map(|active| (active.base_offset, active.size, self.swap_count))
    }

    /// Caches the active segment's last, partial block after a write.
    pub(crate) fn cache_last_block(&mut self, block: Bytes) {
        self.large_batches_mut().last_block = self.segment_end().map(|end| (end, block));
    }

    /// The cached last block, if the segment still ends with it.
    pub(crate) fn last_block(&self) -> Option<Bytes> {
        let (end, block) = self.large_batches.as_ref()?.last_block.as_ref()?;
        (Some(*end) == self.segment_end()).then(|| block.clone())
    }

    /// The commit of the oldest pending batch, if that batch waits for others to share a write with.
    pub(crate) fn grouping_commit(&self) -> Option<u64> {
        let oldest = self.large_batches.as_ref()?.pending.front()?;
        (oldest.bypass == Bypass::Grouped).then_some(oldest.commit)
    }

    /// Whether any direct write is pending.
    pub(crate) fn has_pending_large_batch(&self) -> bool {
        self.large_batches.as_ref().is_some_and(|large| !large.pending.is_empty())
    }

    /// The batch that was rejected because the segment was not ready, and will be retried.
    pub(crate) fn rejected_large_batch(&self) -> Option<NextBatch> {
        self.large_batches.as_ref()?.rejected
    }
}
