//! The result of a read, from a log or from its chunks.

use std::ops::Range;

use bytes::Bytes;
use protocol::records::iter_batches;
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
    /// The first offsets that a read at `from` has skipped, and the bytes before them.
    pub(crate) fn first_gap(&self, from: Offset) -> Option<(usize, Range<Offset>)> {
        let (mut bytes, mut end) = (0, from);
        for batch in self.slices.iter().flat_map(|slice| iter_batches(slice).map_while(Result::ok)) {
            if batch.base_offset() > end.0 {
                return Some((bytes, end..Offset(batch.base_offset())));
            }
            (bytes, end) = (bytes + batch.size(), Offset(batch.next_offset()));
        }
        (end < self.next_offset).then_some((bytes, end..self.next_offset))
    }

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
