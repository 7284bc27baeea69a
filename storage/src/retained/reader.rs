//! Reads a segment through its spans.
//!
//! If a retained file is missing, truncated or unreadable, or its index is damaged, the bytes are read from
//! the segment, which may have them from an interrupted drain. If it does not, the batch's checksum fails and
//! the segment is repaired as usual.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use protocol::records::CheckedBatch;

use super::blocks::BLOCK_BYTES;
use super::directory::RetainedFiles;
use super::format::{Extent, FileKind};
use super::table::{FileNumber, SegmentPosition, Span};
use crate::disk::{Disk, DiskFile, DiskResult};
use crate::journal::{ENTRY_HEADER_BYTES, is_header_of};
use crate::store::disk_gates::DiskGates;
use crate::types::{Offset, TopicIdPartition};

const LOGGER: &str = "storage::retained::reader";

/// Extents that are at most this far apart are read together.
const GAP_BYTES_MAX: u64 = 16 << 10;
/// Concurrent reads for one call. While commits are frequent, blocks are read one at a time.
const CONCURRENT_READS: usize = 16;

/// How the extents of a span are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// Read only the extents, because nothing else in the file is needed.
    Extents,
    /// Read whole [blocks](super::blocks), and cache them for other partitions.
    Blocks,
}

/// An open segment.
pub(crate) struct SegmentReader<D: Disk> {
    file: Rc<D::File>,
    retained: Rc<RetainedFiles<D>>,
    id: TopicIdPartition,
    segment: Offset,
    is_background: bool,
}

impl<D: Disk> Clone for SegmentReader<D> {
    fn clone(&self) -> Self {
        Self { file: Rc::clone(&self.file), retained: Rc::clone(&self.retained), ..*self }
    }
}

impl<D: Disk> SegmentReader<D> {
    pub(crate) fn new(
        file: Rc<D::File>,
        retained: Rc<RetainedFiles<D>>,
        id: TopicIdPartition,
        segment: Offset,
    ) -> Self {
        Self { file, retained, id, segment, is_background: false }
    }

    /// Marks the reader as a background reader, such as the scrub, which must not postpone the drain.
    pub(crate) fn in_background(self) -> Self {
        Self { is_background: true, ..self }
    }

    /// The shard's I/O limits, which the caller must apply.
    pub(crate) fn gates(&self) -> &DiskGates {
        &self.retained.gates
    }

    /// The length of the file, or the end of the last span if that is further.
    pub(crate) async fn len(&self) -> DiskResult<u64> {
        let spans_end = self.retained.table().segment_end(self.id, self.segment);
        Ok(self.file.len().await?.max(spans_end))
    }

    /// The largest read that lets partitions share blocks, if the segment has spans.
    pub(crate) fn read_bytes_max(&self) -> Option<u64> {
        let table = self.retained.table();
        let span = table
            .spans(self.id, SegmentPosition::segment(self.segment))
            .take(4)
            .max_by_key(|span| span.bytes)?;
        Some(self.retained.blocks.borrow().read_bytes_max(&span, &table.files()[&span.file]))
    }

    /// Reads up to `len` bytes at `position`; fewer only at the end of the segment.
    pub(crate) async fn read_at(&self, position: u64, len: usize) -> DiskResult<Bytes> {
        let range = position..position.saturating_add(len as u64);
        if !self.retained.table().has_spans(self.id, self.positions(&range)) {
            return self.file.read_at(position, len).await;
        }
        loop {
            if let Some(bytes) = self.read_with_spans(range.clone()).boxed_local().await? {
                return Ok(bytes);
            }
        }
    }

    fn positions(&self, range: &Range<u64>) -> Range<SegmentPosition> {
        SegmentPosition::new(self.segment, range.start)..SegmentPosition::new(self.segment, range.end)
    }

    /// Returns `None` if a retained file was deleted during the read, in which case the bytes may be garbage.
    async fn read_with_spans(&self, range: Range<u64>) -> DiskResult<Option<Bytes>> {
        let (start, end) = (range.start, range.end.min(self.len().await?).max(range.start));
        let spans: Vec<_> = self.retained.table().spans(self.id, self.positions(&(start..end))).collect();
        let mut buffer = self.retained.disk.alloc((end - start) as usize);
        let in_buffer = |range: Range<u64>| (range.start - start) as usize..(range.end - start) as usize;
        let mut position = start;
        for span in spans.iter().map(Some).chain([None]) {
            let part = span.map_or(end..end, |span| span.range().start.max(start)..span.range().end.min(end));
            if position < part.start {
                read_or_zeros(&*self.file, position, &mut buffer[in_buffer(position..part.start)]).await?;
            }
            position = part.end;
            let Some(span) = span else { break };
            let Some(access) = self.access(span, end - start) else { return Ok(None) };
            let read = self
                .retained
                .read_span(span, &self.file, part.start, &mut buffer[in_buffer(part)], access)
                .await?;
            if read.is_none() {
                return Ok(None);
            }
        }
        Ok(Some(buffer.freeze().slice(in_buffer(start..end))))
    }

    fn access(&self, span: &Span, bytes: u64) -> Option<Access> {
        let (file, now_ms) = (*self.retained.table().files().get(&span.file)?, self.retained.now_ms.get());
        let uses_blocks = !self.is_background
            && self.retained.blocks.borrow_mut().record_read(self.id, span, &file, bytes, now_ms);
        Some(if uses_blocks { Access::Blocks } else { Access::Extents })
    }
}

/// A range of a file, and the position of its bytes in the target buffer.
type Part = (Range<u64>, usize);

/// The parts of `extents` that hold `wanted`, which is relative to the start of the first extent.
pub(super) fn parts_of(extents: &[Extent], wanted: Range<u64>) -> Vec<Part> {
    let mut end = 0;
    let part = |extent: &Extent| {
        let (extent, start) = (extent.range(), end);
        end += extent.end - extent.start;
        let (from, to) = (start.max(wanted.start), end.min(wanted.end));
        (from < to)
            .then(|| (extent.start + from - start..extent.start + to - start, (from - wanted.start) as usize))
    };
    extents.iter().filter_map(part).collect()
}

impl<D: Disk> RetainedFiles<D> {
    /// Chooses the access mode for a file whose spans will all be copied.
    pub(crate) fn access_for_copying(&self, file: FileNumber) -> Access {
        let table = self.table();
        let uses_blocks = table.files().get(&file).is_some_and(|file| {
            file.spans > 1 && file.live_bytes >= file.initial_bytes / 4 && self.blocks.borrow().can_hold(file)
        });
        if uses_blocks { Access::Blocks } else { Access::Extents }
    }

    /// Fills `target` with a span's bytes from `position` of `segment` on. Returns whether the retained file
    /// had them all, or `None` if it has been deleted.
    pub(crate) async fn read_span(
        &self,
        span: &Span,
        segment: &D::File,
        position: u64,
        target: &mut [u8],
        access: Access,
    ) -> DiskResult<Option<bool>> {
        let is_intact = self.overlay(span, position, target, access).await?;
        if !is_intact && self.table().files().contains_key(&span.file) {
            tracing::error!(target: LOGGER, path = %self.path(span.file, FileKind::Data).display(), "a retained journal file or its index is missing or corrupt");
            read_or_zeros(segment, position, target).await?;
            self.overlay(span, position, target, Access::Extents).await?;
        }
        Ok(self.table().files().contains_key(&span.file).then_some(is_intact))
    }

    /// Overwrites the bytes of `target` that can be read from the retained file. Returns whether all could be
    /// read.
    async fn overlay(
        &self,
        span: &Span,
        position: u64,
        target: &mut [u8],
        access: Access,
    ) -> DiskResult<bool> {
        let Some(extents) = self.extents(span, access).await? else { return Ok(false) };
        let from = position - span.range().start;
        let parts = parts_of(&extents, from..from + target.len() as u64);
        self.read_parts((span.file, FileKind::Data), &parts, target, access).await
    }

    /// The positions in the segment at which a span's batches end. Empty if the index is damaged.
    pub(crate) async fn batch_ends(&self, span: &Span, access: Access) -> DiskResult<Vec<u64>> {
        let (extents, mut end) = (self.extents(span, access).await?.unwrap_or_default(), span.range().start);
        let ends = extents.iter().map(|extent| {
            end += extent.range().end - extent.range().start;
            end
        });
        Ok(ends.collect())
    }

    /// Whether `batch`, read from `position` of the span's segment, is exactly as it was journaled.
    pub(crate) async fn matches_entry(
        &self,
        span: &Span,
        position: u64,
        batch: &[u8],
        access: Access,
    ) -> DiskResult<bool> {
        let (extents, from) = (self.extents(span, access).await?, position - span.range().start);
        let Some((first, _)) = parts_of(&extents.unwrap_or_default(), from..from + 1).pop() else {
            return Ok(false);
        };
        let range = first.start.saturating_sub(ENTRY_HEADER_BYTES as u64)..first.start;
        let mut header = [0; ENTRY_HEADER_BYTES];
        self.read_parts((span.file, FileKind::Data), &[(range, 0)], &mut header, access).await?;
        Ok(is_header_of(&header, batch))
    }

    /// A span's extents, or `None` if the index is damaged.
    async fn extents(&self, span: &Span, access: Access) -> DiskResult<Option<Rc<[Extent]>>> {
        let key = (span.file, span.extents);
        if let Some((_, extents)) = self.last_extents.borrow().as_ref().filter(|(last, _)| *last == key) {
            return Ok(Some(Rc::clone(extents)));
        }
        let range = span.extents.range();
        let mut bytes = vec![0; (range.end - range.start) as usize];
        self.read_parts((span.file, FileKind::Index), &[(range, 0)], &mut bytes, access).await?;
        let extents = span.extents.parse(&bytes).map(Rc::<[Extent]>::from);
        self.last_extents.replace(extents.clone().map(|extents| (key, extents)));
        Ok(extents)
    }

    /// Reads `parts`, which are sorted by file position, into `target`. Returns whether all could be read.
    async fn read_parts(
        &self,
        file: (FileNumber, FileKind),
        parts: &[Part],
        target: &mut [u8],
        access: Access,
    ) -> DiskResult<bool> {
        let parts: Vec<_> = parts.iter().flat_map(split_at_blocks).collect();
        let is_near = |(a, _): &Part, (b, _): &Part| {
            a.start / BLOCK_BYTES == b.start / BLOCK_BYTES
                && a.end <= b.start
                && (access == Access::Blocks || b.start - a.end <= GAP_BYTES_MAX)
        };
        let concurrency =
            if access == Access::Blocks && self.gates.expects_commit() { 1 } else { CONCURRENT_READS };
        let read = async |group: &[Part]| {
            self.read_range(file, group[0].0.start..group[group.len() - 1].0.end, access).await
        };
        let groups: Vec<_> = parts.chunk_by(is_near).collect();
        let (mut reads, mut is_intact) =
            (stream::iter(&groups).map(|group| read(group)).buffered(concurrency), true);
        for group in &groups {
            let Some(bytes) = reads.try_next().await?.expect("each group is read") else {
                is_intact = false;
                continue;
            };
            for (range, at) in *group {
                let (from, len) =
                    ((range.start - group[0].0.start) as usize, (range.end - range.start) as usize);
                target[*at..][..len].copy_from_slice(&bytes[from..][..len]);
            }
        }
        Ok(is_intact)
    }

    /// Reads `range`, which must lie within one block, from the block cache if possible.
    async fn read_range(
        &self,
        file: (FileNumber, FileKind),
        range: Range<u64>,
        access: Access,
    ) -> DiskResult<Option<Bytes>> {
        let key = (file, range.start / BLOCK_BYTES);
        let (start, cached) = (key.1 * BLOCK_BYTES, || self.blocks.borrow_mut().get(key, self.now_ms.get()));
        if access == Access::Blocks
            && cached().is_none()
            && let Ok(opened) = self.open(file.0, file.1).await
            && cached().is_none()
        {
            let read = async move { opened.read_at(start, BLOCK_BYTES as usize).await.unwrap_or_default() };
            self.blocks.borrow_mut().insert(key, read.boxed_local().shared());
        }
        if let Some(block) = cached() {
            let block = block.await;
            if range.end - start <= block.len() as u64 {
                return Ok(Some(block.slice((range.start - start) as usize..(range.end - start) as usize)));
            }
        }
        self.read_exact(file, range).await
    }
}

/// Replaces a corrupt retained `batch` with `copy`, the bytes at its position in the segment, if they are an
/// intact batch of that segment. A recycled segment has the batches of an older one in its holes.
pub(crate) fn replace_with_copy(batch: &mut [u8], copy: &[u8], segment: Offset) {
    if copy.len() == batch.len()
        && CheckedBatch::parse(copy).is_ok_and(|copy| copy.base_offset() >= segment.0)
    {
        batch.copy_from_slice(copy);
    }
}

/// Fills `target` from the file. Bytes beyond the end of the file are a hole too, and read as zeros.
async fn read_or_zeros(file: &impl DiskFile, position: u64, target: &mut [u8]) -> DiskResult<()> {
    let read = file.read_at(position, target.len()).await?;
    target[..read.len()].copy_from_slice(&read);
    target[read.len()..].fill(0);
    Ok(())
}

fn split_at_blocks((range, at): &Part) -> impl Iterator<Item = Part> {
    (range.start / BLOCK_BYTES..range.end.div_ceil(BLOCK_BYTES)).map(move |block| {
        let start = range.start.max(block * BLOCK_BYTES);
        (start..range.end.min((block + 1) * BLOCK_BYTES), at + (start - range.start) as usize)
    })
}
