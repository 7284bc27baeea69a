//! Reads a segment in pieces of bounded size, each consisting of whole batches.

use crate::disk::{Disk, DiskResult};
use crate::partition::read::scan::MAX_BATCH_BYTES;
use crate::retained::SegmentReader;
use bytes::Bytes;
use protocol::records::{BatchError, BatchView};

/// A sequential reader of a segment file.
pub(crate) struct PieceReader<D: Disk> {
    file: SegmentReader<D>,
    position: u64,
    end: u64,
    piece_bytes: usize,
}

/// The result of one read.
pub(crate) enum Piece {
    /// A file position and the whole batches that start there.
    Batches(u64, Bytes),
    /// The data at this position is not a valid batch.
    NotABatch(u64, BatchError),
    End,
}

impl<D: Disk> PieceReader<D> {
    /// Reads the first `end` bytes of `file`, up to about `piece_bytes` at a time.
    pub(crate) fn new(file: SegmentReader<D>, end: u64, piece_bytes: usize) -> Self {
        Self { file, position: 0, end, piece_bytes: piece_bytes.max(4096) }
    }

    /// Reads the next piece: as many whole batches as fit, at least one.
    pub(crate) async fn next(&mut self) -> DiskResult<Piece> {
        let mut read_bytes = self.file.gates().transfer_bytes(self.piece_bytes);
        loop {
            let remaining = usize::try_from(self.end - self.position).unwrap_or(usize::MAX);
            if remaining == 0 {
                return Ok(Piece::End);
            }
            let len = read_bytes.min(remaining);
            let _permit = self.file.gates().read(len).await;
            let chunk = self.file.read_at(self.position, len).await?;
            let (valid_bytes, error) = whole_batches(&chunk);
            let position = self.position;
            if valid_bytes > 0 {
                self.position += valid_bytes as u64;
                return Ok(Piece::Batches(position, chunk.slice(..valid_bytes)));
            }
            match error {
                BatchError::Truncated { needed, .. }
                    if chunk.len() == len && needed > len && needed <= remaining.min(MAX_BATCH_BYTES) =>
                {
                    read_bytes = needed;
                }
                error => return Ok(Piece::NotABatch(position, error)),
            }
        }
    }
}

/// Returns the length of the leading whole batches, and the parse error that follows them.
fn whole_batches(bytes: &[u8]) -> (usize, BatchError) {
    let mut position = 0;
    loop {
        match BatchView::parse(&bytes[position..]) {
            Ok(batch) => position += batch.size(),
            Err(error) => return (position, error),
        }
    }
}
