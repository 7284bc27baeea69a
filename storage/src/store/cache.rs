//! The shard's tail cache: the journal's commit buffers, kept after their write, and those of large batches that went straight to segments.
//!
//! Recent batches are read from here. A commit is pinned until all its batches are in synced segments; after that it may go, oldest first,
//! when the bound is passed. Cold reads never enter, so a consumer that reads from the beginning cannot evict the hot tail.
//! Small batches of many partitions share a commit's buffer, so no small batch keeps a large buffer for itself.
//! Pure: knows bytes, sequences and the indexes of the logs that a commit touched, and where it was written.

use crate::{disk::FrozenBuf, journal::FileSeq, partition::tail::own_buffer_number};
use bytes::Bytes;
use std::collections::VecDeque;

/// The number of a log in its shard's table.
pub type LogIndex = u32;

#[derive(Debug)]
struct CachedCommit {
    seq: u64,
    /// `None` until the journal has frozen the buffer.
    data: Option<Bytes>,
    /// Where it is in the journal. `None` for a commit that was replayed.
    place: Option<(FileSeq, u32)>,
    /// Batches that bypassed the journal: the commit only names them.
    large_batches: Vec<BypassedBatch>,
    /// What keeping `data` and the others costs: the capacity of the whole buffers.
    retained_bytes: usize,
    /// Logs with a batch in this commit, each once.
    touched: Vec<LogIndex>,
}

/// A large batch, laid out as it lies in the blocks of its segment.
#[derive(Debug, Clone)]
pub struct LargeBatchBuffer {
    /// The blocks.
    pub data: FrozenBuf,
    /// Where in the first block the batch begins.
    pub lead: usize,
    /// Its size.
    pub bytes: usize,
    /// Where in the segment it begins; `None` if what is before it in the first block is not the segment's.
    pub position: Option<u64>,
}

impl LargeBatchBuffer {
    /// The batch itself.
    pub fn batch(&self) -> Bytes {
        self.data.slice(self.lead..self.lead + self.bytes)
    }
}

/// The bytes of a batch that bypassed the journal.
#[derive(Debug)]
pub enum BypassedBatch {
    /// In a buffer of its own.
    LaidOut(LargeBatchBuffer),
    /// In a buffer that it shares with the batches appended before and after it.
    Packed {
        /// The batch.
        batch: Bytes,
        /// What was left unused in the previous buffer because the batch did not fit. Bytes.
        skipped_bytes: usize,
    },
}

impl BypassedBatch {
    /// The batch itself.
    pub fn batch(&self) -> Bytes {
        match self {
            Self::LaidOut(buffer) => buffer.batch(),
            Self::Packed { batch, .. } => batch.clone(),
        }
    }

    fn retained_bytes(&self) -> usize {
        match self {
            Self::LaidOut(buffer) => buffer.data.capacity(),
            Self::Packed { batch, skipped_bytes } => batch.len() + skipped_bytes,
        }
    }
}

/// A log that lost cached batches: everything of commits up to `up_to` is gone from memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Evicted {
    /// The log.
    pub log: LogIndex,
    /// The newest evicted commit.
    pub up_to: u64,
}

/// Commits from the oldest still in memory to the one that is being filled.
#[derive(Debug, Default)]
pub struct CommitCache {
    commits: VecDeque<CachedCommit>,
    retained_bytes: usize,
    pinned_bytes: usize,
    released: u64,
}

impl CommitCache {
    /// Notes that `log` has a batch in commit `seq`. Sequences never decrease; a log is noted once per commit.
    pub fn touch(&mut self, seq: u64, log: LogIndex) {
        match self.commits.back_mut() {
            Some(c) if c.seq == seq => c.touched.push(log),
            last => {
                assert!(last.is_none_or(|c| c.seq < seq), "commit sequences only grow");
                self.commits.push_back(CachedCommit {
                    seq,
                    data: None,
                    place: None,
                    large_batches: Vec::new(),
                    retained_bytes: 0,
                    touched: vec![log],
                });
            }
        }
    }

    /// The journal has frozen commit `seq`: its bytes can be read from now on. A commit that touched no log is not kept.
    pub fn freeze(&mut self, seq: u64, data: Bytes, retained_bytes: usize) {
        if let Some(i) = self.find(seq) {
            let commit = &mut self.commits[i];
            assert!(commit.data.is_none(), "a commit is frozen once");
            commit.data = Some(data);
            commit.retained_bytes += retained_bytes;
            self.retained_bytes += retained_bytes;
            self.pinned_bytes += retained_bytes;
        }
    }

    /// Commit `seq` is written at `position` of a journal file.
    pub fn place(&mut self, seq: u64, file: FileSeq, position: u32) {
        if let Some(i) = self.find(seq) {
            self.commits[i].place = Some((file, position));
        }
    }

    /// Where commit `seq` begins in this journal file, if it is known to be there.
    pub fn position_in(&self, seq: u64, file: FileSeq) -> Option<u32> {
        self.commits[self.find(seq)?].place.filter(|(found, _)| *found == file).map(|(_, position)| position)
    }

    /// How many large batches commit `seq` names.
    pub fn large_batches_of(&self, seq: u64) -> usize {
        self.find(seq).map_or(0, |i| self.commits[i].large_batches.len())
    }

    /// Keeps a large batch that commit `seq` names; the log was noted before.
    pub fn put_large_batch(&mut self, seq: u64, batch: BypassedBatch) {
        let i = self.find(seq).expect("a log was touched by the commit");
        let bytes = batch.retained_bytes();
        self.commits[i].retained_bytes += bytes;
        self.retained_bytes += bytes;
        self.pinned_bytes += bytes;
        self.commits[i].large_batches.push(batch);
    }

    fn bypassed_batch(&self, seq: u64, at: u32) -> Option<&BypassedBatch> {
        let number = own_buffer_number(at)?;
        self.commits[self.find(seq)?].large_batches.get(number)
    }

    /// The batch at this place of commit `seq`, if it has a buffer of its own.
    pub fn large_batch(&self, seq: u64, at: u32) -> Option<&LargeBatchBuffer> {
        match self.bypassed_batch(seq, at)? {
            BypassedBatch::LaidOut(buffer) => Some(buffer),
            BypassedBatch::Packed { .. } => None,
        }
    }

    /// Part of commit `seq`, if it is frozen and still in memory; or a large batch.
    pub fn slice(&self, seq: u64, at: u32, len: u32) -> Option<Bytes> {
        if own_buffer_number(at).is_some() {
            return self.bypassed_batch(seq, at).map(BypassedBatch::batch);
        }
        let data = self.commits[self.find(seq)?].data.as_ref()?;
        Some(data.slice(at as usize..at as usize + len as usize))
    }

    /// About how many bytes are kept of commit `seq` and the later ones.
    pub fn bytes_from(&self, seq: u64) -> usize {
        self.find(seq).map_or(0, |i| self.retained_bytes / self.commits.len() * (self.commits.len() - i))
    }

    /// The logs that commit `seq` touched.
    pub fn touched(&self, seq: u64) -> &[LogIndex] {
        self.find(seq).map_or(&[], |i| &self.commits[i].touched)
    }

    /// The commit at which the oldest pinned ones come to `bytes`; `None` if all together are less.
    pub fn pinned_prefix(&self, bytes: usize) -> Option<u64> {
        let mut sum = 0;
        let pinned = self.commits.iter().skip_while(|c| c.seq <= self.released);
        pinned
            .map(|c| {
                sum += c.retained_bytes;
                (c.seq, sum)
            })
            .find(|(_, sum)| *sum >= bytes)
            .map(|(seq, _)| seq)
    }

    /// Everything up to commit `up_to` is in synced segments and no longer pinned.
    pub fn release(&mut self, up_to: u64) {
        let newly = self.commits.iter().skip_while(|c| c.seq <= self.released).take_while(|c| c.seq <= up_to);
        self.pinned_bytes -= newly.map(|c| c.retained_bytes).sum::<usize>();
        self.released = self.released.max(up_to);
    }

    /// Drops released commits, oldest first, until at most `limit_bytes` are kept. Tells which logs lost batches.
    pub fn evict(&mut self, limit_bytes: usize) -> Vec<Evicted> {
        let mut evicted = Vec::new();
        while self.retained_bytes > limit_bytes
            && let Some(front) = self.commits.front()
            && front.seq <= self.released
        {
            let commit = self.commits.pop_front().expect("front exists");
            self.retained_bytes -= commit.retained_bytes;
            evicted.extend(commit.touched.into_iter().map(|log| Evicted { log, up_to: commit.seq }));
        }
        evicted
    }

    /// Bytes of buffers that are kept.
    pub fn retained_bytes(&self) -> usize {
        self.retained_bytes
    }

    /// Bytes of buffers that must be kept because the segments do not have them yet.
    pub fn pinned_bytes(&self) -> usize {
        self.pinned_bytes
    }

    /// Number of commits kept.
    pub fn len(&self) -> usize {
        self.commits.len()
    }

    /// Whether nothing is kept.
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
        assert_eq!(c.retained_bytes(), 512, "a commit without batches is not kept");
    }

    #[test]
    fn only_released_commits_are_evicted_and_oldest_first() {
        let mut c = filled();
        assert!(c.evict(0).is_empty());
        assert_eq!((c.pinned_prefix(129), c.pinned_prefix(600)), (Some(2), None));
        c.release(2);
        assert_eq!(c.pinned_prefix(128), Some(4));
        assert_eq!(c.pinned_bytes(), 256);
        assert_eq!(c.evict(400), [Evicted { log: 1, up_to: 1 }, Evicted { log: 9, up_to: 1 }]);
        assert_eq!(c.evict(0), [Evicted { log: 2, up_to: 2 }, Evicted { log: 9, up_to: 2 }]);
        assert_eq!((c.retained_bytes(), c.len()), (256, 2));
        c.release(5);
        assert_eq!(c.pinned_bytes(), 0);
        c.release(5);
        assert_eq!(c.pinned_bytes(), 0);
    }
}
