//! Journal entries, their locations, and commit events.

use super::{checksum, config::Durability};
use crate::{
    disk::FrozenBuf,
    error::DiskError,
    types::{LeaderEpoch, Offset, TopicIdPartition},
};
use std::{fmt, ops::Range, path::PathBuf};

/// The sequence number of a commit. Starts at 1 and has no gaps, even across restarts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommitSeq(pub u64);

impl CommitSeq {
    /// Before the first commit.
    pub const NONE: CommitSeq = CommitSeq(0);

    pub const fn next(self) -> CommitSeq {
        CommitSeq(self.0 + 1)
    }
}

impl fmt::Display for CommitSeq {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The sequence number of a ring file. A file gets a higher one each time it is recycled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileSeq(pub u64);

impl fmt::Display for FileSeq {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum EntryKind {
    /// A record batch; the payload is the batch as consumers receive it.
    Batch = 1,
    /// The log was truncated to `base_offset`, its new end offset. Never written; recovery rejects it.
    Truncate = 2,
    /// The log start offset moved to `base_offset`.
    LogStartOffset = 3,
    /// The high watermark was `base_offset`. Replayed, but never written.
    HighWatermark = 4,
    /// The partition was deleted, which invalidates all of its earlier entries.
    PartitionDeleted = 5,
    /// A reference to a record batch that was durable in its segment before this commit was written. The
    /// payload is its `batch_summary`.
    BatchInSegment = 6,
    /// Like `Batch`, but preceded by a gap in the offsets, such as one that compaction left on the leader.
    BatchAfterGap = 7,
}

/// The payload of a `BatchInSegment` entry: the length and CRC-32C of the whole batch, both little-endian.
pub(crate) fn batch_summary(batch: &[u8]) -> [u8; 8] {
    let mut summary = [0; 8];
    summary[..4].copy_from_slice(&(batch.len() as u32).to_le_bytes());
    summary[4..].copy_from_slice(&checksum::for_payload(EntryKind::Batch, batch).to_le_bytes());
    summary
}

impl EntryKind {
    /// Whether the entry contains or references a record batch.
    pub(crate) fn is_batch(self) -> bool {
        matches!(self, Self::Batch | Self::BatchAfterGap | Self::BatchInSegment)
    }

    pub fn from_u8(kind: u8) -> Option<Self> {
        [
            Self::Batch,
            Self::Truncate,
            Self::LogStartOffset,
            Self::HighWatermark,
            Self::PartitionDeleted,
            Self::BatchInSegment,
            Self::BatchAfterGap,
        ]
        .into_iter()
        .find(|known| *known as u8 == kind)
    }
}

/// An entry without its payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryHeader {
    pub kind: EntryKind,
    pub partition: TopicIdPartition,
    /// The first offset of a batch, or the offset that another kind of entry records.
    pub base_offset: Offset,
    /// A batch's last offset; equal to `base_offset` in the other kinds.
    pub last_offset: Offset,
    /// The leader epoch in which the entry was written.
    pub leader_epoch: LeaderEpoch,
}

/// The location of an entry's payload in the commit buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location {
    /// The first byte, from the start of the commit.
    pub start: u32,
    /// Length in bytes.
    pub len: u32,
}

impl Location {
    /// The byte range of the payload in the commit buffer, for [`FrozenBuf::slice`].
    pub fn range(self) -> Range<usize> {
        self.start as usize..self.start as usize + self.len as usize
    }
}

/// The commit and location of a new entry. The entry is durable once `commit` is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "the commit must be waited for before anything is acknowledged"]
pub struct AddedEntry {
    /// The commit that carries the entry.
    pub commit: CommitSeq,
    /// The location of the payload in the commit buffer.
    pub location: Location,
}

/// A commit whose content is final.
#[derive(Clone, Debug)]
pub struct Commit {
    pub seq: CommitSeq,
    /// The file that the commit is written to.
    pub file_seq: FileSeq,
    /// The byte position in that file.
    pub position: u32,
    /// The encoded commit, possibly followed by padding and unused capacity. An entry's [`Location`] indexes
    /// into it.
    pub buffer: FrozenBuf,
    /// For a small commit, a copy to keep instead of `buffer`, with the entries at the same positions.
    pub packed: Option<bytes::Bytes>,
    /// The used part of the buffer, rounded up to whole blocks.
    pub bytes: usize,
    /// The start time of the write, according to [`Disk::elapsed`](crate::disk::Disk::elapsed).
    pub started: std::time::Duration,
    /// The durability that [`JournalEvent::Done`] guarantees for this commit.
    pub durability: Durability,
}

/// A notification to the journal's observer. Each commit produces `Started` and then `Done`, in commit order,
/// and may start before the previous one is done. `Failed` is sent once and is final.
#[derive(Clone, Debug)]
pub enum JournalEvent {
    /// The commit is being written: its buffer is final and may be sliced. Nothing in it is durable yet.
    Started(Commit),
    /// The commit and all earlier ones have reached their requested durability. Waiters of
    /// [`super::Journal::durable`] are woken after the observer returns.
    Done(Commit),
    /// A file is ready, so appends that were rejected with `Full` can be retried. May be sent at any time.
    FileReady,
    /// A write or sync failed. No further commit will complete.
    Failed(DiskError),
}

/// A journal file that accepts no more commits.
#[derive(Clone, Debug)]
pub struct FullFile {
    pub seq: FileSeq,
    /// Valid until the file is released.
    pub path: PathBuf,
    pub bytes: u64,
    pub last_commit: CommitSeq,
}

/// The space usage of the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pressure {
    /// Files with unreleased commits, including the current file.
    pub used_files: usize,
    /// Files that are ready, or are being recycled or created.
    pub free_files: usize,
    /// The free space in the current file and the ready files.
    pub ready_bytes: u64,
    pub max_files: usize,
    /// Bytes of commits in the used files.
    pub used_bytes: u64,
    /// The capacity of a ring with `max_files` files.
    pub capacity_bytes: u64,
    /// Bytes waiting to be written: the open commit and the sealed ones that are not yet in flight.
    pub waiting_bytes: u64,
    /// The oldest commit that was not released. Releasing through [`Pressure::oldest_file_last_commit`]
    /// frees a file.
    pub oldest_unreleased: CommitSeq,
    /// The last commit of the oldest used file, if that file is full.
    pub oldest_file_last_commit: Option<CommitSeq>,
}

impl Pressure {
    /// The fraction of the existing files that are in use, from 0 to 1. At 1, there is no next file yet.
    pub fn utilization(&self) -> f64 {
        self.used_files as f64 / (self.used_files + self.free_files).max(1) as f64
    }
}
