//! What a log knows of its large batches, which go straight to the segment. Pure.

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

/// Why a batch goes straight to the segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bypass {
    /// It is large enough for a write of its own.
    Large,
    /// Its log is busy: it shares a write with the log's other batches in its commit.
    Grouped,
}

/// A batch that is not durable in the segment yet.
#[derive(Debug, Clone, Copy)]
struct Pending {
    last_offset: Offset,
    /// The commit that waits for it.
    commit: u64,
    bypass: Bypass,
}

/// The end of the active segment: its base offset, its size, and how often the log's files have been exchanged.
type SegmentEnd = (Offset, u64, u64);

/// The large batches of one log that are on their way to the segment.
#[derive(Debug, Default)]
pub(crate) struct LargeBatches {
    /// Oldest first.
    pending: VecDeque<Pending>,
    /// The segment's last, partial block as it was written. The next write repeats it.
    last_block: Option<(SegmentEnd, Bytes)>,
    /// The log's end, if a large batch is the last one.
    end: Option<LargeBatchEnd>,
    /// Somebody writes them, or soon will.
    is_queued: bool,
    /// A batch that has been refused because the segment was not ready for it, and will come again.
    awaited: Option<NextBatch>,
}

/// Where a large batch at the log's end ends in the segment, if all goes as planned.
#[derive(Debug, Clone)]
pub(crate) struct LargeBatchEnd {
    pub offset: Offset,
    pub position: u64,
    /// The segment's bytes from the last block boundary below `position` on.
    pub block: Vec<u8>,
}

impl LargeBatches {
    /// A large batch was appended; its end is known if all of the block before it is.
    pub fn appended(&mut self, batch: &TailBatch, bypass: Bypass, end: Option<LargeBatchEnd>) {
        assert!(
            self.pending.back().is_none_or(|last| last.last_offset < batch.base_offset),
            "batches are in order"
        );
        self.pending.push_back(Pending { last_offset: batch.last_offset(), commit: batch.commit, bypass });
        self.end = end;
    }

    /// Somebody is to write to the log's segment. Answers whether that is news.
    pub fn queued(&mut self) -> bool {
        !std::mem::replace(&mut self.is_queued, true)
    }

    /// This batch was refused because the segment is not ready for it.
    pub fn refused(&mut self, batch: NextBatch) {
        self.awaited = Some(batch);
    }

    /// Everything below `written_end` is durable in segments. Answers the commits that need not wait any longer: one for each large batch.
    pub fn written_up_to(&mut self, written_end: Offset) -> Vec<u64> {
        let mut safe = Vec::new();
        while let Some(batch) = self.pending.pop_front_if(|batch| batch.last_offset < written_end) {
            safe.push(batch.commit);
        }
        safe
    }

    /// All is written, and the segment is ready for the next large batch.
    pub fn segment_prepared(&mut self) {
        (self.is_queued, self.awaited) = (false, None);
    }

    /// The segment could not be made ready, and no commit waits for that.
    pub fn given_up(&mut self) {
        self.is_queued = false;
    }

    /// Whether nothing is being written or waited for.
    pub fn is_idle(&self) -> bool {
        !self.is_queued && self.pending.is_empty() && self.awaited.is_none()
    }

    /// The log ends elsewhere.
    pub fn truncated(&mut self) {
        assert!(self.pending.is_empty(), "large batches are written before their commits");
        self.end = None;
    }
}

/// Where the next batch is to lie in the active segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Planned {
    pub position: u64,
}

impl Planned {
    /// How far into a block it begins.
    pub fn lead(self) -> usize {
        (self.position % BLOCK as u64) as usize
    }
}

impl LogState {
    /// The place of a batch that goes straight to the active segment behind all that the log holds already; `None` if the segment is not there, has to be
    /// closed first, or has no space reserved for that much.
    pub fn plan_large_batch(&self, next: NextBatch, jitter_seed: u64) -> Option<Planned> {
        if self.has_gaps {
            // Recovery takes over from segments what continues the log without a gap.
            return None;
        }
        let mut active = *self.segments.last()?;
        active.size += self.unwritten_bytes;
        // An entry for each batch would be the most that the index can grow by.
        let index_entries = self.active_index.len() + self.tail.len_from(self.written_end);
        let is_full = segment::should_roll(&active, index_entries, next, &self.config, jitter_seed);
        let end = active.size + u64::from(next.size);
        (!is_full && end <= self.preallocated).then_some(Planned { position: active.size })
    }

    /// Whether the batch that will come again needs a new segment, and all that the log holds is in segments, so that it can be opened.
    pub fn awaits_segment(&self, jitter_seed: u64) -> bool {
        let Some(next) = self.awaited_large_batch() else { return false };
        let is_due = |active: &SegmentMeta| {
            segment::should_roll(active, self.active_index.len(), next, &self.config, jitter_seed)
        };
        self.written_end == self.log_end && self.segments.last().is_none_or(is_due)
    }

    /// The bytes of the segment in front of `planned` back to the block boundary, if they are known: those of a large batch that ends there.
    pub fn block_before(&self, planned: Planned) -> Option<&[u8]> {
        if planned.lead() == 0 {
            return Some(&[]);
        }
        let end = self.large_batches.as_ref()?.end.as_ref()?;
        (end.offset == self.log_end && end.position == planned.position).then_some(&end.block)
    }

    fn segment_end(&self) -> Option<SegmentEnd> {
        self.segments.last().map(|active| (active.base_offset, active.size, self.swaps))
    }

    /// Keeps the active segment's last, partial block, which was just written.
    pub fn keep_last_block(&mut self, block: Bytes) {
        self.large_batches().last_block = self.segment_end().map(|end| (end, block));
    }

    /// The block that was kept, if the segment still ends with it.
    pub fn last_block(&self) -> Option<Bytes> {
        let (end, block) = self.large_batches.as_ref()?.last_block.as_ref()?;
        (Some(*end) == self.segment_end()).then(|| block.clone())
    }

    /// The commit of the oldest pending batch, if that batch waits for others to share a write with.
    pub fn grouping_commit(&self) -> Option<u64> {
        let oldest = self.large_batches.as_ref()?.pending.front()?;
        (oldest.bypass == Bypass::Grouped).then_some(oldest.commit)
    }

    /// Whether large batches wait for being written.
    pub fn has_pending_large_batch(&self) -> bool {
        self.large_batches.as_ref().is_some_and(|large| !large.pending.is_empty())
    }

    /// The batch that has been refused because the segment was not ready for it, and will come again.
    pub fn awaited_large_batch(&self) -> Option<NextBatch> {
        self.large_batches.as_ref()?.awaited
    }
}
