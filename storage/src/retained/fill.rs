//! Unaligned writes into a segment file, for filling holes.

use crate::disk::{BLOCK, Disk, DiskFile, DiskResult, block_align};

/// Writes `bytes` at `position`, preserving the rest of the first and last blocks. The file does not grow
/// beyond the end of `bytes`. The caller must prevent concurrent writes to the file.
pub(crate) async fn fill<D: Disk>(disk: &D, file: &D::File, position: u64, bytes: &[u8]) -> DiskResult<()> {
    let block_offset = (position % BLOCK as u64) as usize;
    let (start, end) = (position - block_offset as u64, block_offset + bytes.len());
    let (last_block, mut len) = (end - end % BLOCK, block_align(end));
    let (mut buffer, file_bytes) = (disk.alloc(len), file.len().await?);
    buffer[..block_offset].fill(0);
    buffer[end..len].fill(0);
    if block_offset > 0 {
        let head = file.read_at(start, block_offset).await?;
        buffer[..head.len()].copy_from_slice(&head);
    }
    buffer[block_offset..end].copy_from_slice(bytes);
    if last_block < end {
        let tail = file.read_at(start + last_block as u64, BLOCK).await?;
        let (old, after) = tail.split_at((end - last_block).min(tail.len()));
        buffer[end..end + after.len()].copy_from_slice(after);
        // Skip the last block if it is unchanged. A crash between its write and the truncation below would
        // leave a closed segment with the wrong length.
        if *old == buffer[last_block..end] {
            len = last_block;
        }
    }
    if len > 0 {
        file.write_at(start, &buffer.freeze(), len).await?;
    }
    let file_end = file_bytes.max(start + end as u64);
    if start + len as u64 > file_end {
        file.truncate(file_end).await?;
    }
    Ok(())
}
