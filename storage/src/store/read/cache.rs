//! The shard's tail cache: the journal's commit buffers, kept after their write, and the buffers of batches
//! that bypassed the journal. Performs no I/O.
//!
//! Recent batches are read from here. A commit is pinned until all its batches are in synced segments or
//! retained files. After that it can be evicted, oldest first, when the cache exceeds its limit.
//!
//! Cold reads are never cached here, so a consumer that reads from the beginning cannot evict the hot tail.
//! Small batches of many partitions share a commit's buffer, so no small batch occupies a large buffer alone.

use crate::{disk::FrozenBuf, journal::FileSeq, partition::tail::bypass_number};
use bytes::Bytes;
use std::collections::VecDeque;

/// The index of a log in its shard's table.
pub type LogIndex = u32;

#[derive(Debug)]
struct CachedCommit {
    seq: u64,
    /// `None` until the journal has frozen the buffer.
    data: Option<Bytes>,
    /// The commit's file and position in the journal. `None` for a replayed commit.
    location: Option<(FileSeq, u32)>,
    /// Batches that bypassed the journal. The commit holds only references to them.
    large_batches: Vec<BypassedBatch>,
    /// The memory charged for `data` and `large_batches`: the full capacity of a dedicated buffer, or their
    /// share of a shared one.
    charged_bytes: usize,
    /// Logs with a batch or a new log start offset in this commit, each once.
    touched: Vec<LogIndex>,
}

/// A large batch, aligned as in the blocks of its segment.
#[derive(Debug, Clone)]
pub struct LargeBatchBuffer {
    /// The whole blocks that contain the batch.
    pub data: FrozenBuf,
    /// The position of the batch within the first block.
    pub block_offset: usize,
    /// The size of the batch.
    pub bytes: usize,
    /// The position of the batch in the segment; `None` if the preceding bytes of the first block do not
    /// match the segment.
    pub position: Option<u64>,
}

impl LargeBatchBuffer {
    /// The batch without the surrounding padding.
    pub fn batch(&self) -> Bytes {
        self.data.slice(self.block_offset..self.block_offset + self.bytes)
    }
}

/// The bytes of a batch that bypassed the journal.
#[derive(Debug)]
pub enum BypassedBatch {
    /// In a buffer of its own.
    Aligned(LargeBatchBuffer),
    /// In a buffer that it shares with the batches appended before and after it.
    Packed {
        batch: Bytes,
        /// The space left unused in the previous buffer because the batch did not fit.
        skipped_bytes: usize,
    },
}

impl BypassedBatch {
    pub fn batch(&self) -> Bytes {
        match self {
            Self::Aligned(buffer) => buffer.batch(),
            Self::Packed { batch, .. } => batch.clone(),
        }
    }

    fn charged_bytes(&self) -> usize {
        match self {
            Self::Aligned(buffer) => buffer.data.capacity(),
            Self::Packed { batch, skipped_bytes } => batch.len() + skipped_bytes,
        }
    }
}

/// Reports that a log's batches in all commits up to `up_to` have been evicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Eviction {
    pub log: LogIndex,
    /// The newest evicted commit.
    pub up_to: u64,
}

/// The cached commits, from the oldest in memory to the open commit.
#[derive(Debug, Default)]
pub struct CommitCache {
    commits: VecDeque<CachedCommit>,
    charged_bytes: usize,
    pinned_bytes: usize,
    released: u64,
}

impl CommitCache {
    /// Records that commit `seq` changes `log`. Sequence numbers must not decrease, and each log is recorded
    /// once per commit.
    pub fn touch(&mut self, seq: u64, log: LogIndex) {
        match self.commits.back_mut() {
            Some(c) if c.seq == seq => c.touched.push(log),
            last => {
                assert!(last.is_none_or(|c| c.seq < seq), "commit sequences only grow");
                self.commits.push_back(CachedCommit {
                    seq,
                    data: None,
                    location: None,
                    large_batches: Vec::new(),
                    charged_bytes: 0,
                    touched: vec![log],
                });
            }
        }
    }

    /// Stores the final bytes of commit `seq`, which makes them readable. A commit that touched no log is not
    /// cached.
    pub fn freeze(&mut self, seq: u64, data: Bytes, charged_bytes: usize) {
        if let Some(i) = self.find(seq) {
            let commit = &mut self.commits[i];
            assert!(commit.data.is_none(), "a commit is frozen once");
            commit.data = Some(data);
            commit.charged_bytes += charged_bytes;
            self.charged_bytes += charged_bytes;
            self.pinned_bytes += charged_bytes;
        }
    }

    /// Records that commit `seq` is written at `position` of a journal file.
    pub fn set_location(&mut self, seq: u64, file: FileSeq, position: u32) {
        if let Some(i) = self.find(seq) {
            self.commits[i].location = Some((file, position));
        }
    }

    /// The position of commit `seq` in `file`, if it is known to be in that file.
    pub fn position_in(&self, seq: u64, file: FileSeq) -> Option<u32> {
        self.commits[self.find(seq)?]
            .location
            .filter(|(found, _)| *found == file)
            .map(|(_, position)| position)
    }

    /// The number of bypassed batches that commit `seq` references.
    pub fn bypassed_batch_count(&self, seq: u64) -> usize {
        self.find(seq).map_or(0, |i| self.commits[i].large_batches.len())
    }

    /// Caches a bypassed batch that commit `seq` references. `touch` must have been called for its log.
    pub fn put_bypassed_batch(&mut self, seq: u64, batch: BypassedBatch) {
        let i = self.find(seq).expect("a log was touched by the commit");
        let bytes = batch.charged_bytes();
        self.commits[i].charged_bytes += bytes;
        self.charged_bytes += bytes;
        self.pinned_bytes += bytes;
        self.commits[i].large_batches.push(batch);
    }

    fn bypassed_batch(&self, seq: u64, at: u32) -> Option<&BypassedBatch> {
        let number = bypass_number(at)?;
        self.commits[self.find(seq)?].large_batches.get(number)
    }

    /// The batch at location `at` of commit `seq`, if it has a buffer of its own.
    pub fn large_batch(&self, seq: u64, at: u32) -> Option<&LargeBatchBuffer> {
        match self.bypassed_batch(seq, at)? {
            BypassedBatch::Aligned(buffer) => Some(buffer),
            BypassedBatch::Packed { .. } => None,
        }
    }

    /// A slice of commit `seq`, if it is frozen and still cached, or the bypassed batch that `at` refers to.
    pub fn slice(&self, seq: u64, at: u32, len: u32) -> Option<Bytes> {
        if bypass_number(at).is_some() {
            return self.bypassed_batch(seq, at).map(BypassedBatch::batch);
        }
        let data = self.commits[self.find(seq)?].data.as_ref()?;
        Some(data.slice(at as usize..at as usize + len as usize))
    }

    /// Estimates the cached bytes of commit `seq` and all later commits.
    pub fn bytes_from(&self, seq: u64) -> usize {
        self.find(seq).map_or(0, |i| self.charged_bytes / self.commits.len() * (self.commits.len() - i))
    }

    /// The logs that commit `seq` touched.
    pub fn touched(&self, seq: u64) -> &[LogIndex] {
        self.find(seq).map_or(&[], |i| &self.commits[i].touched)
    }

    /// The last commit of the shortest prefix of pinned commits that totals at least `bytes`; `None` if less
    /// is pinned.
    pub fn pinned_prefix(&self, bytes: usize) -> Option<u64> {
        let mut sum = 0;
        let pinned = self.commits.iter().skip_while(|c| c.seq <= self.released);
        pinned
            .map(|c| {
                sum += c.charged_bytes;
                (c.seq, sum)
            })
            .find(|(_, sum)| *sum >= bytes)
            .map(|(seq, _)| seq)
    }

    /// Unpins all commits up to `up_to`, whose batches are now durable in segments or retained files.
    pub fn release(&mut self, up_to: u64) {
        let newly_released =
            self.commits.iter().skip_while(|c| c.seq <= self.released).take_while(|c| c.seq <= up_to);
        self.pinned_bytes -= newly_released.map(|c| c.charged_bytes).sum::<usize>();
        self.released = self.released.max(up_to);
    }

    /// Evicts released commits, oldest first, until at most `limit_bytes` remain. Returns the affected logs.
    pub fn evict(&mut self, limit_bytes: usize) -> Vec<Eviction> {
        let mut evicted = Vec::new();
        while self.charged_bytes > limit_bytes
            && let Some(front) = self.commits.front()
            && front.seq <= self.released
        {
            let commit = self.commits.pop_front().expect("front exists");
            self.charged_bytes -= commit.charged_bytes;
            evicted.extend(commit.touched.into_iter().map(|log| Eviction { log, up_to: commit.seq }));
        }
        evicted
    }

    /// The total size of the cached buffers.
    pub fn charged_bytes(&self) -> usize {
        self.charged_bytes
    }

    /// The size of the buffers that cannot be evicted because their batches are not in segments yet.
    pub fn pinned_bytes(&self) -> usize {
        self.pinned_bytes
    }

    pub fn len(&self) -> usize {
        self.commits.len()
    }

    pub fn is_empty(&self) -> bool {
        self.commits.is_empty()
    }

    fn find(&self, seq: u64) -> Option<usize> {
        let first = self.commits.front()?.seq;
        // Sequences are contiguous unless a commit held no batch: guess, then search.
        let guess = seq.checked_sub(first)? as usize;
        if self.commits.get(guess).is_some_and(|c| c.seq == seq) {
            return Some(guess);
        }
        self.commits.binary_search_by_key(&seq, |c| c.seq).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled() -> CommitCache {
        let mut c = CommitCache::default();
        for seq in [1, 2, 4, 5] {
            c.touch(seq, seq as u32);
            c.touch(seq, 9);
            c.freeze(seq, Bytes::from(vec![seq as u8; 100]), 128);
        }
        c
    }

    #[test]
    fn a_frozen_commit_is_found_by_its_sequence() {
        let mut c = filled();
        assert_eq!(c.slice(4, 10, 3).unwrap(), Bytes::from_static(&[4, 4, 4]));
        assert_eq!(c.touched(5), [5, 9]);
        assert!(c.slice(3, 0, 1).is_none());
        c.touch(6, 1);
        assert!(c.slice(6, 0, 1).is_none(), "not frozen yet");
        c.freeze(7, Bytes::new(), 1000);
        assert_eq!(c.charged_bytes(), 512, "a commit without batches is not kept");
    }

    #[test]
    fn only_released_commits_are_evicted_and_oldest_first() {
        let mut c = filled();
        assert!(c.evict(0).is_empty());
        assert_eq!((c.pinned_prefix(129), c.pinned_prefix(600)), (Some(2), None));
        c.release(2);
        assert_eq!(c.pinned_prefix(128), Some(4));
        assert_eq!(c.pinned_bytes(), 256);
        assert_eq!(c.evict(400), [Eviction { log: 1, up_to: 1 }, Eviction { log: 9, up_to: 1 }]);
        assert_eq!(c.evict(0), [Eviction { log: 2, up_to: 2 }, Eviction { log: 9, up_to: 2 }]);
        assert_eq!((c.charged_bytes(), c.len()), (256, 2));
        c.release(5);
        assert_eq!(c.pinned_bytes(), 0);
        c.release(5);
        assert_eq!(c.pinned_bytes(), 0);
    }
}
