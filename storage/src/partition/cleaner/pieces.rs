//! Reads a segment in pieces of bounded size, each consisting of whole batches.

use crate::{
    disk::{Disk, DiskResult},
    partition::scan::MAX_BATCH_BYTES,
    retained::SegmentReader,
};
use bytes::Bytes;
use protocol::records::{BatchError, BatchView};

/// A sequential reader of a segment file.
pub(crate) struct Pieces<D: Disk> {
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

impl<D: Disk> Pieces<D> {
    /// Reads the first `end` bytes of `file`, about `piece_bytes` at a time.
    pub fn new(file: SegmentReader<D>, end: u64, piece_bytes: usize) -> Self {
        Self { file, position: 0, end, piece_bytes: piece_bytes.max(4096) }
    }

    /// Reads the next piece: as many whole batches as fit, at least one.
    pub async fn next(&mut self) -> DiskResult<Piece> {
        let mut want = self.piece_bytes;
        loop {
            let rest = usize::try_from(self.end - self.position).unwrap_or(usize::MAX);
            if rest == 0 {
                return Ok(Piece::End);
            }
            let len = want.min(rest);
            let chunk = self.file.read_at(self.position, len).await?;
            let (whole, error) = whole_batches(&chunk);
            let position = self.position;
            if whole > 0 {
                self.position += whole as u64;
                return Ok(Piece::Batches(position, chunk.slice(..whole)));
            }
            match error {
                BatchError::Truncated { needed, .. }
                    if chunk.len() == len && needed > len && needed <= rest.min(MAX_BATCH_BYTES) =>
                {
                    want = needed;
                }
                error => return Ok(Piece::NotABatch(position, error)),
            }
        }
    }
}

/// Returns the length of the leading whole batches, and the parse error that follows them.
fn whole_batches(bytes: &[u8]) -> (usize, BatchError) {
    let mut at = 0;
    loop {
        match BatchView::parse(&bytes[at..]) {
            Ok(batch) => at += batch.size(),
            Err(error) => return (at, error),
        }
    }
}
