//! Writes a cleaned or repaired segment to a temporary file in large aligned writes, and builds its index in
//! memory.

use super::filter::FilterResult;
use crate::{
    disk::{Disk, DiskFile, DiskResult, OpenMode, block_align},
    partition::{
        index::{IndexedBatch, SegmentIndex},
        segment::SegmentMeta,
    },
    store::disk_gates::DiskGates,
    types::Offset,
};
use protocol::records::BatchView;
use std::path::Path;

/// A cleaned or repaired segment that is being written.
pub(crate) struct SegmentWriter<D: Disk> {
    disk: D,
    file: D::File,
    segment: SegmentMeta,
    index: SegmentIndex,
    index_interval_bytes: u64,
    /// The bytes written to the file, a multiple of the block size.
    written: u64,
    /// Bytes that are not in the file yet.
    pending: Vec<u8>,
    write_bytes: usize,
}

impl<D: Disk> SegmentWriter<D> {
    /// Creates the file for a new segment, overwriting any that a crash left behind.
    pub(crate) async fn create(
        disk: &D,
        path: &Path,
        base_offset: Offset,
        index_interval_bytes: u64,
        write_bytes: usize,
    ) -> DiskResult<Self> {
        let file = disk.open(path, OpenMode::CREATE).await?;
        file.truncate(0).await?;
        Ok(Self {
            disk: disk.clone(),
            file,
            segment: SegmentMeta::new(base_offset),
            index: SegmentIndex::default(),
            index_interval_bytes,
            written: 0,
            pending: Vec::new(),
            write_bytes: block_align(write_bytes.max(1)),
        })
    }

    /// The size of the segment so far, in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.segment.size
    }

    /// Appends the filtered batches. `gates` limits the writes in flight.
    pub(crate) async fn add(&mut self, filtered: &FilterResult, gates: &DiskGates) -> DiskResult<()> {
        self.add_bytes(&filtered.batches, &filtered.bytes, gates).await
    }

    /// Appends one batch unchanged.
    pub(crate) async fn add_batch(&mut self, batch: &BatchView<'_>, gates: &DiskGates) -> DiskResult<()> {
        self.add_bytes(&[IndexedBatch::new(0, batch)], batch.bytes(), gates).await
    }

    async fn add_bytes(
        &mut self,
        batches: &[IndexedBatch],
        bytes: &[u8],
        gates: &DiskGates,
    ) -> DiskResult<()> {
        for batch in batches {
            let indexed = IndexedBatch { position: self.segment.size, ..*batch };
            self.index.add_batch(self.segment.base_offset, indexed, self.index_interval_bytes);
            // The caller copies `created_ms` and `modified_ms` from the source segments.
            self.segment.add_batch(batch.size, batch.max_timestamp, 0);
        }
        self.pending.extend_from_slice(bytes);
        while let len = gates.transfer_bytes(self.write_bytes)
            && self.pending.len() >= len
        {
            self.write(len, gates).await?;
        }
        Ok(())
    }

    /// Writes the remaining bytes and syncs the file, but not its directory entry.
    pub(crate) async fn finish(mut self, gates: &DiskGates) -> DiskResult<(SegmentMeta, SegmentIndex)> {
        if !self.pending.is_empty() {
            self.write(self.pending.len(), gates).await?;
        }
        self.file.truncate(self.segment.size).await?;
        self.file.sync_data().await?;
        self.file.close().await?;
        self.index.shrink();
        Ok((self.segment, self.index))
    }

    /// Writes the first `len` pending bytes, which end a block or the segment.
    async fn write(&mut self, len: usize, gates: &DiskGates) -> DiskResult<()> {
        let aligned = block_align(len);
        gates.pace(&self.disk, aligned).await;
        let _permit = gates.write(aligned).await;
        let mut buffer = self.disk.alloc(aligned);
        buffer[..len].copy_from_slice(&self.pending[..len]);
        buffer[len..aligned].fill(0);
        self.file.write_at(self.written, &buffer.freeze(), aligned).await?;
        self.written += aligned as u64;
        self.pending.drain(..len);
        Ok(())
    }
}
