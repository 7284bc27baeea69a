//! Open and sealed commits, and the buffers that entries are copied into.

use super::{
    checksum,
    config::Durability,
    entry::{CommitSeq, EntryHeader, Location},
    format::{self, COMMIT_HEADER_BYTES, CommitHeader, ENTRY_HEADER_BYTES, Identity},
    ring::RingFile,
};
use crate::disk::{CHUNK_BYTES, Disk, IoBuf, Packer, block_align};
use bytes::Bytes;
use std::{ops::RangeInclusive, rc::Rc};

/// A commit that accepts entries. Its position on disk is reserved, so an added entry can always be written.
pub(super) struct OpenCommit<F> {
    pub seq: CommitSeq,
    pub file: Rc<RingFile<F>>,
    pub pos: u64,
    pub durability: Durability,
    /// The maximum size in bytes, including the header.
    limit: usize,
    buffer: IoBuf,
    is_in_chunk: bool,
    used: usize,
    entry_count: u32,
    entries_checksum: u32,
}

/// A commit that accepts no more entries and is queued for writing. `buffer` lacks only the commit header.
pub(super) struct SealedCommit<F> {
    pub seq: CommitSeq,
    pub file: Rc<RingFile<F>>,
    pub pos: u64,
    pub durability: Durability,
    pub buffer: IoBuf,
    /// See [`Commit::packed`](super::Commit::packed).
    pub packed: Option<Bytes>,
    /// The size, rounded up to whole blocks.
    pub bytes: usize,
    entries_bytes: u32,
    entry_count: u32,
    entries_checksum: u32,
}

/// The minimum size of a large commit. While any recent commit was large, new commits take their buffers from
/// a chunk (a shared buffer of `CHUNK_BYTES`), if `uses_chunks` is set.
const LARGE_COMMIT_BYTES: usize = 32 << 10;
/// A chunk is used until fewer bytes than this remain.
const CHUNK_REMAINDER_BYTES_MIN: usize = 256 << 10;
/// Outside a chunk, a commit up to this size is cached as a copy without its padding, and its buffer is
/// reused once written. Separate aligned buffers would touch several times as many new pages.
const PACKED_COMMIT_BYTES_MAX: usize = 8 << 10;
/// The size of each shared buffer that small commits are packed into.
const PACK_BYTES: usize = 64 << 10;
/// The size of a commit buffer until there are recent sizes to predict from.
const INITIAL_BUFFER_BYTES: usize = 16 * 1024;

/// The allocator of commit buffers. Large commits are laid out consecutively in a [chunk](CHUNK_BYTES), so
/// they need no size prediction.
#[derive(Debug)]
pub(super) struct CommitBuffers {
    uses_chunks: bool,
    /// The unused part of the last chunk.
    remainder: Option<IoBuf>,
    packer: Packer,
    pub sizes: RecentSizes,
}

impl CommitBuffers {
    pub(crate) fn new(uses_chunks: bool) -> Self {
        Self { uses_chunks, remainder: None, packer: Packer::new(PACK_BYTES), sizes: RecentSizes::default() }
    }

    /// Returns the unused part of a chunk for a commit of at least `bytes`. `None` if chunks are disabled,
    /// recent commits were small, or `bytes` exceeds a quarter of a chunk.
    fn take_chunk(&mut self, disk: &impl Disk, bytes: usize) -> Option<IoBuf> {
        let is_large = self.sizes.newest_first.iter().any(|recent| *recent >= LARGE_COMMIT_BYTES);
        (self.uses_chunks && is_large && bytes <= CHUNK_BYTES / 4).then(|| {
            let remainder = self
                .remainder
                .take()
                .filter(|remainder| remainder.len() >= bytes.max(CHUNK_REMAINDER_BYTES_MIN));
            remainder.unwrap_or_else(|| disk.alloc(CHUNK_BYTES))
        })
    }
}

/// The block-aligned sizes of the last commits, used to predict the size of the next buffer.
#[derive(Debug)]
pub(super) struct RecentSizes {
    newest_first: [usize; 4],
}

impl Default for RecentSizes {
    fn default() -> Self {
        Self { newest_first: [INITIAL_BUFFER_BYTES; 4] }
    }
}

impl RecentSizes {
    pub(crate) fn record(&mut self, bytes: usize) {
        self.newest_first.rotate_right(1);
        self.newest_first[0] = bytes;
    }

    /// Predicts the next size as the larger of the second and fourth most recent ones. The most recent size
    /// is a poor predictor: entries that arrive during a write go into the next commit, so large and small
    /// commits alternate under load. Using the maximum of the last four or eight usually copies more bytes.
    pub(crate) fn expected(&self) -> usize {
        self.newest_first[1].max(self.newest_first[3])
    }
}

impl<F> OpenCommit<F> {
    /// An empty commit that can hold at least `bytes.start()` and at most `bytes.end()`.
    pub(crate) fn new<D: Disk<File = F>>(
        disk: &D,
        seq: CommitSeq,
        file: Rc<RingFile<F>>,
        pos: u64,
        bytes: RangeInclusive<usize>,
        buffers: &mut CommitBuffers,
    ) -> Self {
        let (min_bytes, max_bytes) = bytes.into_inner();
        let chunk = buffers.take_chunk(disk, min_bytes);
        let (limit, is_in_chunk) =
            (chunk.as_ref().map_or(max_bytes, |chunk| max_bytes.min(chunk.len())), chunk.is_some());
        let buffer =
            chunk.unwrap_or_else(|| disk.alloc(buffers.sizes.expected().clamp(min_bytes, max_bytes)));
        Self {
            seq,
            file,
            pos,
            durability: Durability::Write,
            limit,
            buffer,
            is_in_chunk,
            used: COMMIT_HEADER_BYTES,
            entry_count: 0,
            entries_checksum: 0,
        }
    }

    pub(crate) fn used(&self) -> usize {
        self.used
    }

    /// Whether an entry of `entry_bytes`, including its header, still fits.
    pub(crate) fn has_capacity(&self, entry_bytes: usize) -> bool {
        self.used + entry_bytes <= self.limit
    }

    /// Copies an entry into the buffer. The caller must have checked [`OpenCommit::has_capacity`].
    pub(crate) fn add_entry<D: Disk<File = F>>(
        &mut self,
        disk: &D,
        header: &EntryHeader,
        parts: &[&[u8]],
        patch: impl FnOnce(&mut [u8]),
    ) -> Location {
        assert!(header.base_offset <= header.last_offset, "recovery requires ordered offsets: {header:?}");
        let payload_bytes: usize = parts.iter().map(|part| part.len()).sum();
        let entry_bytes = ENTRY_HEADER_BYTES + payload_bytes;
        assert!(
            self.has_capacity(entry_bytes),
            "an entry of {entry_bytes} bytes after {} of {}",
            self.used,
            self.limit
        );
        self.reserve(disk, entry_bytes);

        let (header_start, payload_start) = (self.used, self.used + ENTRY_HEADER_BYTES);
        let entry = &mut self.buffer[header_start..header_start + entry_bytes];
        let (entry_header, payload) = entry.split_at_mut(ENTRY_HEADER_BYTES);
        let mut at = 0;
        for part in parts {
            payload[at..at + part.len()].copy_from_slice(part);
            at += part.len();
        }
        patch(payload);
        let payload_checksum = checksum::for_payload(header.kind, payload);
        format::encode_entry_header(entry_header, self.seq, header, payload_bytes as u32, payload_checksum);
        self.entries_checksum = crc32c::crc32c_append(self.entries_checksum, entry_header);
        self.entry_count += 1;
        self.used += entry_bytes;
        Location { start: payload_start as u32, len: payload_bytes as u32 }
    }

    /// Grows the buffer if necessary. This is rare, because [`RecentSizes`] predicted its size.
    fn reserve<D: Disk<File = F>>(&mut self, disk: &D, additional: usize) {
        let needed = self.used + additional;
        if needed > self.buffer.len() {
            let mut larger = disk.alloc(needed.max((self.buffer.len() * 2).min(self.limit)));
            larger[..self.used].copy_from_slice(&self.buffer[..self.used]);
            self.buffer = larger;
        }
    }

    /// Closes the commit to new entries. Unless the commit is packed or in a chunk, a buffer that is at most
    /// half full is replaced by a smaller one, because cached batches will pin it.
    pub(crate) fn seal<D: Disk<File = F>>(
        mut self,
        disk: &D,
        buffers: &mut CommitBuffers,
    ) -> SealedCommit<F> {
        let bytes = block_align(self.used);
        buffers.sizes.record(bytes);
        let mut packed = None;
        if self.is_in_chunk {
            let used = self.buffer.split_to(bytes);
            buffers.remainder = Some(std::mem::replace(&mut self.buffer, used));
        } else if bytes <= PACKED_COMMIT_BYTES_MAX {
            packed = Some(buffers.packer.copy(disk, &self.buffer[..self.used], |_| ()).0);
        } else if bytes * 2 <= self.buffer.len() {
            let mut smaller = disk.alloc(bytes);
            smaller[..self.used].copy_from_slice(&self.buffer[..self.used]);
            self.buffer = smaller;
        }
        self.buffer[self.used..bytes].fill(0);
        SealedCommit {
            seq: self.seq,
            file: self.file,
            pos: self.pos,
            durability: self.durability,
            buffer: self.buffer,
            packed,
            bytes,
            entries_bytes: (self.used - COMMIT_HEADER_BYTES) as u32,
            entry_count: self.entry_count,
            entries_checksum: self.entries_checksum,
        }
    }
}

impl<F> SealedCommit<F> {
    /// Writes the commit header, after which the buffer is final.
    pub(crate) fn finish(&mut self, identity: Identity, released: CommitSeq, synced: CommitSeq) {
        let header = CommitHeader {
            identity,
            file_seq: self.file.seq,
            seq: self.seq,
            released,
            synced,
            is_sync: self.durability == Durability::Sync,
            entries_bytes: self.entries_bytes,
            entry_count: self.entry_count,
            entries_checksum: self.entries_checksum,
        };
        header.encode(&mut self.buffer);
        assert_eq!(header.commit_bytes(), self.bytes as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alternating_large_and_small_commits_are_both_predicted() {
        let mut sizes = RecentSizes::default();
        let (large, small) = (448 << 10, 192 << 10);
        for _ in 0..2 {
            sizes.record(large);
            sizes.record(small);
        }
        assert_eq!(sizes.expected(), large);
        sizes.record(large);
        assert_eq!(sizes.expected(), small);
    }

    #[test]
    fn the_prediction_shrinks_only_after_several_small_commits() {
        let mut sizes = RecentSizes::default();
        for bytes in [1 << 20, 1 << 20, 1 << 20, 4096] {
            sizes.record(bytes);
        }
        assert_eq!(sizes.expected(), 1 << 20);
        sizes.record(1 << 20);
        assert_eq!(sizes.expected(), 1 << 20, "the fourth most recent commit was large");
        for _ in 0..4 {
            sizes.record(4096);
        }
        assert_eq!(sizes.expected(), 4096);
    }
}
