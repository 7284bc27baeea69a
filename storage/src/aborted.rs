//! Entries of the aborted transaction index, shared by segments and chunks.

use crate::types::{Offset, ProducerId};

/// An aborted transaction and the offset of its abort marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AbortedTxnEntry {
    pub producer_id: ProducerId,
    pub first_offset: Offset,
    pub marker_offset: Offset,
    /// The last stable offset right after the abort: the first offset of the oldest open transaction, or the
    /// offset after the marker. Transactions that are aborted later start at or after it.
    pub last_stable_offset: Offset,
}

/// Appends the entries that overlap the offsets `from..next_offset` to `found`. Returns true if no later
/// entry can overlap.
pub(crate) fn collect_overlapping(
    entries: &[AbortedTxnEntry],
    from: Offset,
    next_offset: Offset,
    found: &mut Vec<AbortedTxnEntry>,
) -> bool {
    let first = entries.partition_point(|entry| entry.marker_offset < from);
    for entry in &entries[first..] {
        if entry.first_offset < next_offset {
            found.push(*entry);
        }
        if entry.last_stable_offset >= next_offset {
            return true;
        }
    }
    false
}
