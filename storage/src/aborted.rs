//! The entries of the indexes of aborted transactions, which segments and chunks both have.

use crate::types::{Offset, ProducerId};

/// An aborted transaction, and where it ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Aborted {
    pub producer_id: ProducerId,
    pub first_offset: Offset,
    pub marker: Offset,
    /// First offset of the oldest transaction that was open when this one had ended, or the offset behind the marker: those that are aborted later begin there or behind.
    pub last_stable_offset: Offset,
}

/// Adds those of `entries` that a reader has to know of who has read from `from` up to `next_offset`. Answers whether later entries are of no interest.
pub(crate) fn gather(
    entries: &[Aborted],
    from: Offset,
    next_offset: Offset,
    found: &mut Vec<Aborted>,
) -> bool {
    let first = entries.partition_point(|entry| entry.marker < from);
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
