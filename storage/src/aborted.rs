//! Entries of the aborted transaction index, shared by segments and chunks.

use protocol::records::iter_batches;

use crate::ReadOutcome;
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

/// A reader skips a producer's batches until it sees the abort marker, so without that marker it would skip
/// committed ones too. Ends `read` before the first marker of `entries` that it lacks, and drops the entries
/// whose markers precede its first batch.
pub(crate) fn stop_at_lost_marker(read: &mut ReadOutcome, entries: &mut Vec<AbortedTxnEntry>) {
    let (mut kept_bytes, mut kept_end, mut passed) = (0, None, 0);
    let batches = read.slices.iter().flat_map(|slice| iter_batches(slice).map_while(Result::ok));
    let mut lost_after = None;
    for batch in batches {
        let end = Offset(batch.next_offset());
        let reached = entries.partition_point(|entry| entry.marker_offset < end);
        let is_marker = batch.is_control() && reached > 0 && entries[reached - 1].marker_offset.next() == end;
        let lost = reached - passed - usize::from(is_marker);
        if lost > 0 && kept_end.is_some() {
            lost_after = kept_end;
            break;
        }
        entries.drain(..lost);
        (kept_bytes, kept_end, passed) = (kept_bytes + batch.size(), Some(end), reached - lost);
    }
    if let Some(end) = lost_after {
        read.truncate(kept_bytes, end);
        entries.retain(|entry| entry.first_offset < end);
    }
}
