//! The in-memory tail of a partition: the locations of its recent batches in the tail cache. No I/O.

use crate::{clock::WallClockMs, types::Offset};
use std::collections::VecDeque;

/// A batch in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TailBatch {
    /// The offset of the batch's first record.
    pub base_offset: Offset,
    /// The sequence number of the commit that holds the batch.
    pub commit: u64,
    /// The largest timestamp, in milliseconds.
    pub max_timestamp: i64,
    /// The offset of the batch's last record minus `base_offset`.
    pub last_offset_delta: u32,
    /// The byte position in the commit buffer, or a value from [`bypass_location`].
    pub location: u32,
    /// The size in bytes.
    pub size: u32,
    /// The broker's time at the append, in seconds since the epoch, rounded up. Used for the age of open
    /// transactions, and of segments whose records have no timestamps.
    pub appended_s: u32,
}

/// Converts a time to the unit of [`TailBatch::appended_s`].
pub(crate) fn whole_seconds(time: WallClockMs) -> u32 {
    u32::try_from(time.0.max(0).unsigned_abs().div_ceil(1000)).unwrap_or(u32::MAX)
}

/// The flag in [`TailBatch::location`] for a batch that bypassed the journal.
const BYPASS_FLAG: u32 = 1 << 31;

/// Encodes the location of the `number`-th bypassed batch of a commit.
pub(crate) fn bypass_location(number: usize) -> u32 {
    BYPASS_FLAG | number as u32
}

/// The inverse of [`bypass_location`]. `None` for a position in the commit buffer.
pub(crate) fn bypass_number(location: u32) -> Option<usize> {
    (location & BYPASS_FLAG != 0).then_some((location & !BYPASS_FLAG) as usize)
}

impl TailBatch {
    /// Whether the batch bypassed the journal, and is therefore not in its commit's buffer.
    pub(crate) fn bypassed_journal(&self) -> bool {
        bypass_number(self.location).is_some()
    }

    /// The append time, in milliseconds since the epoch.
    pub fn appended_ms(&self) -> i64 {
        i64::from(self.appended_s) * 1000
    }

    pub fn last_offset(&self) -> Offset {
        Offset(self.base_offset.0 + self.last_offset_delta as i64)
    }

    /// The offset after the batch's last record.
    pub fn end_offset(&self) -> Offset {
        Offset(self.last_offset().0 + 1)
    }
}

/// Batches in memory, in order of offset, from the oldest that is cached to the log end.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    batches: VecDeque<TailBatch>,
}

impl Tail {
    /// Adds the newest batch.
    pub(crate) fn push(&mut self, batch: TailBatch) {
        debug_assert!(self.batches.back().is_none_or(|b| b.end_offset() <= batch.base_offset));
        self.batches.push_back(batch);
    }

    /// Offset of the first record in memory.
    pub(crate) fn first_offset(&self) -> Option<Offset> {
        self.batches.front().map(|b| b.base_offset)
    }

    /// The batches whose last offset is at or after `offset`, oldest first.
    pub(crate) fn iter_from(&self, offset: Offset) -> impl ExactSizeIterator<Item = &TailBatch> + '_ {
        self.batches.range(self.count_earlier(|batch| batch.last_offset() < offset)..)
    }

    /// The batches entirely below `offset`, newest first.
    pub(crate) fn iter_before(&self, offset: Offset) -> impl Iterator<Item = &TailBatch> + '_ {
        self.batches.range(..self.count_earlier(|batch| batch.last_offset() < offset)).rev()
    }

    /// Like `partition_point`, but checks the end first. Most lookups are near the end, and a binary search
    /// through a million batches causes CPU cache misses.
    fn count_earlier(&self, is_earlier: impl Fn(&TailBatch) -> bool) -> usize {
        const NEAR_END: usize = 64;
        let near = self.batches.len().saturating_sub(NEAR_END);
        match self.batches.range(near..).rposition(&is_earlier) {
            Some(last) => near + last + 1,
            None => self.batches.partition_point(is_earlier),
        }
    }

    /// The newest batch in memory.
    pub(crate) fn last(&self) -> Option<&TailBatch> {
        self.batches.back()
    }

    /// The number of batches whose last offset is at or after `offset`.
    pub(crate) fn len_from(&self, offset: Offset) -> usize {
        self.iter_from(offset).len()
    }

    /// The end offset of the last batch in the commits up to `commit`.
    pub(crate) fn end_of_commit(&self, commit: u64) -> Option<Offset> {
        let next = self.count_earlier(|batch| batch.commit <= commit);
        Some(self.batches.get(next.checked_sub(1)?)?.end_offset())
    }

    /// Drops the batches of commits up to `commit`, and frees excess capacity.
    pub(crate) fn evict_through(&mut self, commit: u64) {
        while self.batches.front().is_some_and(|b| b.commit <= commit) {
            self.batches.pop_front();
        }
        if self.batches.is_empty() {
            self.batches = VecDeque::new();
        } else if self.batches.len() * 4 < self.batches.capacity() && self.batches.capacity() > 64 {
            self.batches.shrink_to(self.batches.len() * 2);
        }
    }

    /// Drops the batches entirely below `offset`, which must be in segments.
    pub(crate) fn evict_below(&mut self, offset: Offset) {
        while self.batches.front().is_some_and(|b| b.last_offset() < offset) {
            self.batches.pop_front();
        }
    }

    /// Bytes of memory held by the entries.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.batches.capacity() * size_of::<TailBatch>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tail() -> Tail {
        let mut t = Tail::default();
        for (i, (base, delta)) in [(10, 4), (15, 0), (20, 9)].into_iter().enumerate() {
            t.push(TailBatch {
                base_offset: Offset(base),
                commit: i as u64 + 1,
                max_timestamp: 0,
                last_offset_delta: delta,
                location: 0,
                size: 100,
                appended_s: 0,
            });
        }
        t
    }

    fn first_from(t: &Tail, offset: i64) -> Option<i64> {
        t.iter_from(Offset(offset)).next().map(|b| b.base_offset.0)
    }

    #[test]
    fn a_search_finds_the_batch_that_holds_the_offset_or_the_next_after_a_gap() {
        let t = tail();
        for (offset, expected) in [(0, 10), (10, 10), (14, 10), (15, 15), (16, 20), (19, 20), (29, 20)] {
            assert_eq!(first_from(&t, offset), Some(expected), "{offset}");
        }
        assert_eq!(first_from(&t, 30), None);
    }

    #[test]
    fn eviction_drops_the_batches_of_old_commits() {
        let mut t = tail();
        t.evict_through(2);
        assert_eq!(t.first_offset(), Some(Offset(20)));
        t.evict_through(3);
        assert_eq!(t.first_offset(), None);
        assert_eq!(t.heap_bytes(), 0);
    }
}
