//! The result of a read, from a log or from its chunks.

use bytes::Bytes;
use protocol::wire::Few;

use crate::types::Offset;

/// Whole batches of a log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReadOutcome {
    /// The batches in wire format. Each slice may hold several.
    pub slices: Few<Bytes>,
    /// Sum of the slices' lengths.
    pub bytes: usize,
    /// The offset for the next read: the end of the last batch, or the requested offset if there is none. If
    /// a gap after that offset was skipped, the end of the gap.
    pub next_offset: Offset,
}

impl ReadOutcome {
    /// Keeps the first `bytes`, whose batches end at `next_offset`.
    pub(crate) fn truncate(&mut self, bytes: usize, next_offset: Offset) {
        let mut remaining = bytes;
        let kept = self.slices.iter().map_while(|slice| {
            let length = slice.len().min(remaining);
            remaining -= length;
            (length > 0).then(|| slice.slice(..length))
        });
        *self = ReadOutcome { slices: kept.collect(), bytes, next_offset };
    }
}
