//! Iterates over the batches of a segment file, with reads of bounded size.

use crate::disk::{Disk, DiskResult};
use crate::retained::SegmentReader;
use protocol::records::{BATCH_HEADER_BYTES, BatchError, BatchView, CRC_START, LOG_OVERHEAD_BYTES};
use std::ops::ControlFlow;

/// The size of one read, unless a single batch is larger.
pub(crate) const CHUNK_BYTES: usize = 512 * 1024;
/// The upper bound on a batch's size, which protects against a corrupt length field.
pub(crate) const MAX_BATCH_BYTES: usize = 1 << 30;
/// The largest batch that is read into memory before its checksum has confirmed its length.
pub(crate) const UNVERIFIED_BYTES_MAX: usize = 32 << 20;

/// Why a scan ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ScanEnd {
    /// The scan reached the end position exactly.
    Complete,
    /// The visitor stopped the scan.
    Stopped,
    /// The data at the position is not a complete batch.
    NotABatch(BatchError),
}

/// Where a scan ended, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ScanResult {
    /// The byte position after the last batch that the visitor accepted.
    pub position: u64,
    pub end: ScanEnd,
}

/// Visits the batches between two file positions. `from` must be a batch boundary.
pub(crate) async fn scan_batches<D: Disk>(
    file: &SegmentReader<D>,
    from: u64,
    to: u64,
    mut visit: impl FnMut(u64, &BatchView<'_>) -> ControlFlow<()>,
) -> DiskResult<ScanResult> {
    let mut position = from;
    let mut read_bytes = CHUNK_BYTES;
    while position < to {
        let len = read_bytes.min((to - position) as usize);
        // Held as long as the chunk, so that concurrent scans do not each keep a large batch in memory.
        let _permit = if len > CHUNK_BYTES { Some(file.gates().read(len).await) } else { None };
        let chunk = file.read_at(position, len).await?;
        let mut at = 0;
        let mut needed_bytes = 0;
        while at < chunk.len() {
            match BatchView::parse(&chunk[at..]) {
                Ok(batch) => {
                    if visit(position + at as u64, &batch).is_break() {
                        return Ok(ScanResult { position: position + at as u64, end: ScanEnd::Stopped });
                    }
                    at += batch.size();
                }
                Err(BatchError::Truncated { needed, .. }) if needed <= MAX_BATCH_BYTES => {
                    needed_bytes = needed;
                    break;
                }
                Err(error) => {
                    return Ok(ScanResult { position: position + at as u64, end: ScanEnd::NotABatch(error) });
                }
            }
        }
        let is_short = chunk.len() < len;
        position += at as u64;
        let is_truncated = at == 0 && is_short || position + needed_bytes as u64 > to;
        if is_truncated || !may_allocate(file, position, needed_bytes).await? {
            let error = BatchError::Truncated { needed: needed_bytes, available: chunk.len() };
            return Ok(ScanResult { position, end: ScanEnd::NotABatch(error) });
        }
        read_bytes = CHUNK_BYTES.max(needed_bytes);
    }
    Ok(ScanResult { position, end: ScanEnd::Complete })
}

/// Whether memory may be allocated for the batch at `position`, whose header declares `size` bytes. Without
/// this check, a corrupt length field could cause an allocation as large as the segment.
pub(crate) async fn may_allocate<D: Disk>(
    file: &SegmentReader<D>,
    position: u64,
    size: usize,
) -> DiskResult<bool> {
    if size <= UNVERIFIED_BYTES_MAX {
        return Ok(true);
    }
    let verify = async {
        let (header, mut crc) = (file.read_at(position, CRC_START).await?, 0);
        for at in (CRC_START..size).step_by(CHUNK_BYTES) {
            let len = CHUNK_BYTES.min(size - at);
            crc = crc32c::crc32c_append(crc, &file.read_at(position + at as u64, len).await?);
        }
        DiskResult::Ok(header.ends_with(&crc.to_be_bytes()))
    };
    match Box::pin(verify).await {
        Err(error) if error.is_unreadable() => Ok(false),
        verified => verified,
    }
}

/// The size of the batch that begins with `bytes`, if its header is complete and the size is plausible.
pub(crate) fn batch_size_at(bytes: &[u8]) -> Option<usize> {
    match BatchView::parse(bytes) {
        Ok(batch) => Some(batch.size()),
        Err(BatchError::Truncated { needed, .. }) if bytes.len() >= BATCH_HEADER_BYTES => {
            (LOG_OVERHEAD_BYTES..=MAX_BATCH_BYTES).contains(&needed).then_some(needed)
        }
        Err(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::rc::Rc;

    use protocol::records::{BatchBuilder, BatchOptions};

    use super::*;
    use crate::disk::{OpenMode, SimDisk};
    use crate::partition::directory::write_file;
    use crate::retained::RetainedFiles;
    use crate::store::disk_gates::DiskGates;
    use crate::types::{Offset, PartitionId, TopicIdPartition};

    #[test]
    fn a_huge_length_is_trusted_only_if_the_checksum_confirms_it() {
        futures::executor::block_on(async {
            let mut builder = BatchBuilder::new(BatchOptions::default());
            builder.append(0, None, Some(&vec![7; UNVERIFIED_BYTES_MAX]), &[]);
            let (batch, disk, directory) = (builder.build().unwrap(), SimDisk::new(1), Path::new("/data"));
            disk.create_dir_all(directory).await.unwrap();
            write_file(&disk, &directory.join("log"), &batch).await.unwrap();
            let file = Rc::new(disk.open(&directory.join("log"), OpenMode::READ).await.unwrap());
            let retained = RetainedFiles::load(
                disk,
                directory,
                None,
                Rc::new(DiskGates::new(None)),
                0,
                Default::default(),
            );
            let id = TopicIdPartition::new(uuid::Uuid::nil(), PartitionId(0));
            let file = SegmentReader::new(file, retained.await.unwrap(), id, Offset::ZERO);
            assert!(may_allocate(&file, 0, batch.len()).await.unwrap());
            assert!(!may_allocate(&file, 0, batch.len() - 1).await.unwrap());
        });
    }
}
