//! Loads a segment's index from the cache or from valid index files, or rebuilds it from the segment.

use super::cold::ReadBuffer;
use super::scan::{ScanEnd, scan_batches};
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::error::StorageError;
use crate::partition::directory::remove_index;
use crate::partition::error::ReadError;
use crate::partition::index::{IndexedBatch, SegmentIndex, first_offset, matches_entry};
use crate::partition::log::LogInner;
use crate::partition::segment::SegmentMeta;
use crate::retained::SegmentReader;
use crate::types::Offset;
use std::{ops::ControlFlow, rc::Rc};

const LOGGER: &str = "storage::partition::load_index";

impl<D: Disk> LogInner<D> {
    /// Uses `read_at` to read from a batch at or before the one that contains `offset`. Returns the position
    /// of the read, and the data. An index entry that does not point at its batch causes a rebuild of the
    /// index.
    pub(crate) async fn read_via_index(
        &self,
        segment: &SegmentMeta,
        is_active: bool,
        offset: Offset,
        mut read_at: impl AsyncFnMut(u64) -> Result<ReadBuffer, ReadError>,
    ) -> Result<(u64, ReadBuffer), ReadError> {
        let mut is_retry = false;
        loop {
            let base = segment.base_offset;
            let lookup = self.with_index(segment, is_active, |i| i.lookup(base, offset)).await?;
            if let Some((position, entry_offset)) = lookup.likely_target {
                let buffer = read_at(position).await?;
                let found = buffer.bytes_from(position);
                if matches_entry(entry_offset, found)
                    && first_offset(found).is_some_and(|first| first <= offset)
                {
                    return Ok((position, buffer));
                }
            }
            let position = lookup.position;
            let buffer = read_at(position).await?;
            if is_retry
                || lookup
                    .entry_offset
                    .is_none_or(|entry_offset| matches_entry(entry_offset, buffer.bytes_from(position)))
            {
                return Ok((position, buffer));
            }
            tracing::warn!(target: LOGGER, path = %self.segment_file(base, "index").display(), "index is corrupt; rebuilding it");
            self.discard_index(segment).await?;
            is_retry = true;
        }
    }

    /// Removes a segment's index files, and the cached data derived from them.
    async fn discard_index(&self, segment: &SegmentMeta) -> Result<(), ReadError> {
        let base_offset = segment.base_offset;
        remove_index(&self.shared.disk, &self.directory(), base_offset).await?;
        self.shared.files.remove(self.segment_key(segment));
        self.shared.read_ahead.borrow_mut().remove_log(self.index);
        let mut state = self.state.borrow_mut();
        if state.is_active(base_offset) {
            state.take_active_index();
        }
        Ok(())
    }

    /// Runs `lookup` on the complete index of a segment, loading it if necessary.
    pub(crate) async fn with_index<R>(
        &self,
        segment: &SegmentMeta,
        is_active: bool,
        lookup: impl Fn(&SegmentIndex) -> R,
    ) -> Result<R, ReadError> {
        let swap_count = self.state.borrow().swap_count;
        if is_active {
            let end_position = {
                let state = self.state.borrow();
                match state.is_active(segment.base_offset).then(|| state.active_index.indexed_from()) {
                    Some(0) => return Ok(lookup(&state.active_index)),
                    other => other,
                }
            };
            if let Some(end_position) = end_position {
                let front = self.load_index(segment, end_position).await?;
                let is_outdated = self.files_changed_since(swap_count);
                let mut state = self.state.borrow_mut();
                let is_still_active = !is_outdated && state.is_active(segment.base_offset);
                if is_still_active && state.active_index.indexed_from() == end_position {
                    state.prepend_active_index(front);
                    return Ok(lookup(&state.active_index));
                }
                if is_still_active && state.active_index.indexed_from() == 0 {
                    return Ok(lookup(&state.active_index));
                }
            }
        }
        // The segment may have been active when the caller copied its metadata, and have grown since.
        let closed = self.closed_segment(segment);
        let segment = closed.as_ref().unwrap_or(segment);
        let key = self.segment_key(segment);
        if let Some(index) = self.shared.files.index(key) {
            return Ok(lookup(&index));
        }
        let index = Rc::new(self.load_index(segment, segment.size).await?);
        if closed.is_some() && self.closed_segment(segment).is_some() && !self.files_changed_since(swap_count)
        {
            self.shared.files.put_index(key, index.clone());
        }
        Ok(lookup(&index))
    }

    /// The current metadata of a segment, if it is closed and has not been replaced.
    fn closed_segment(&self, segment: &SegmentMeta) -> Option<SegmentMeta> {
        let state = self.state.borrow();
        let (_, closed) = state.segments.split_last()?;
        let is_same =
            |s: &&SegmentMeta| (s.base_offset, s.revision) == (segment.base_offset, segment.revision);
        closed.iter().find(is_same).copied()
    }

    /// Builds the index of a segment's first `end_position` bytes. Uses the index files if their last entry
    /// is valid, and scans the rest of the segment.
    async fn load_index(&self, segment: &SegmentMeta, end_position: u64) -> Result<SegmentIndex, ReadError> {
        let file = self.open_segment(segment).await?;
        let interval = self.state.borrow().config.index_interval_bytes;
        let (mut index, from) = match self.read_index_files(segment, end_position).await {
            Some(index) => match self.check_last_entry(&file, segment, &index).await? {
                Some(from) => (index, from),
                None => (SegmentIndex::default(), 0),
            },
            None => (SegmentIndex::default(), 0),
        };
        let base = segment.base_offset;
        let scanned = scan_batches(&file, from, end_position, |position, batch| {
            // Skip a batch that starts below the segment or has a negative last offset delta. Reading it
            // reports the damage.
            let is_within = batch.base_offset() >= base.0 && batch.last_offset_delta() >= 0;
            if is_within && index.last_offset_entry().is_none_or(|e| (e.position as u64) < position) {
                index.add_batch(base, IndexedBatch::new(position, batch), interval);
            }
            ControlFlow::Continue(())
        })
        .await?;
        if scanned.end != ScanEnd::Complete {
            return Err(self.corruption_error(segment, scanned.position, "not a record batch").into());
        }
        index.shrink();
        Ok(index)
    }

    async fn read_index_files(&self, segment: &SegmentMeta, end_position: u64) -> Option<SegmentIndex> {
        let disk = &self.shared.disk;
        let mut files = [const { Vec::new() }; 2];
        for (suffix, bytes) in ["index", "timeindex"].into_iter().zip(&mut files) {
            let file =
                disk.open(&self.segment_file(segment.base_offset, suffix), OpenMode::READ).await.ok()?;
            let len = file.len().await.ok()?;
            *bytes = file.read_at(0, usize::try_from(len).ok()?).await.ok()?.to_vec();
        }
        SegmentIndex::parse(&files[0], &files[1], end_position)
    }

    /// Validates the last entry of a loaded index against the segment. If it matches, returns the position
    /// from which to scan.
    async fn check_last_entry(
        &self,
        file: &SegmentReader<D>,
        segment: &SegmentMeta,
        index: &SegmentIndex,
    ) -> Result<Option<u64>, ReadError> {
        let Some(entry) = index.last_offset_entry() else { return Ok(Some(0)) };
        let header = file.read_at(entry.position as u64, protocol::records::BATCH_HEADER_BYTES).await?;
        let entry_offset = Offset(segment.base_offset.0 + entry.relative_offset as i64);
        Ok(matches_entry(entry_offset, &header).then_some(entry.position as u64))
    }

    /// Writes a segment's index files. They are not synced, because they are validated on load and can be
    /// rebuilt.
    pub(crate) async fn write_index_files(
        &self,
        base_offset: Offset,
        index: &SegmentIndex,
    ) -> Result<(), StorageError> {
        for (suffix, bytes) in [("index", index.offset_file()), ("timeindex", index.time_file())] {
            let disk = &self.shared.disk;
            let file = disk.open(&self.segment_file(base_offset, suffix), OpenMode::CREATE).await?;
            if !bytes.is_empty() {
                let mut buffer = disk.alloc(bytes.len());
                let aligned = crate::disk::block_align(bytes.len());
                buffer[..bytes.len()].copy_from_slice(&bytes);
                buffer[bytes.len()..aligned].fill(0);
                file.write_at(0, &buffer.freeze(), aligned).await?;
            }
            file.truncate(bytes.len() as u64).await?;
            file.close().await?;
        }
        Ok(())
    }
}
