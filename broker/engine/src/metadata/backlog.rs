//! Committed entries that this node's shards have not applied yet, in log order.

use std::collections::VecDeque;

use coord::metadata::{MetadataImage, MetadataRecord};

/// The maximum number of entries per batch.
const BATCH_MAX: usize = 1000;

/// A committed entry or snapshot, with its index.
pub enum CommittedChange {
    /// The records of one entry. Empty for the quorum's internal entries.
    Entry(u64, Vec<MetadataRecord>),
    /// The image up to and including the index.
    Snapshot(u64, Box<MetadataImage>),
}

impl CommittedChange {
    /// The index in the metadata log.
    pub fn index(&self) -> u64 {
        match self {
            CommittedChange::Entry(index, _) | CommittedChange::Snapshot(index, _) => *index,
        }
    }
}

/// The unit in which shards apply metadata changes.
pub enum Batch {
    /// The records of one or more entries.
    Records(Vec<MetadataRecord>),
    /// An image that replaces the shard's image.
    Image(Box<MetadataImage>),
}

/// Takes the next batch from the front of the backlog, with the index of its last entry.
pub fn next_batch(backlog: &mut VecDeque<CommittedChange>) -> Option<(u64, Batch)> {
    let mut last = None;
    let mut records = Vec::new();
    for _ in 0..BATCH_MAX {
        if !records.is_empty() && matches!(backlog.front(), Some(CommittedChange::Snapshot(..))) {
            break;
        }
        match backlog.pop_front() {
            None => break,
            Some(CommittedChange::Snapshot(index, image)) => return Some((index, Batch::Image(image))),
            Some(CommittedChange::Entry(index, entry_records)) => {
                last = Some(index);
                records.extend(entry_records);
            }
        }
    }
    last.map(|index| (index, Batch::Records(records)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64, records: usize) -> CommittedChange {
        CommittedChange::Entry(index, vec![MetadataRecord::NoOp; records])
    }

    fn batch_sizes(backlog: impl Into<VecDeque<CommittedChange>>) -> Vec<(u64, Option<usize>)> {
        let mut backlog = backlog.into();
        let size = |batch| match batch {
            Batch::Records(records) => Some(records.len()),
            Batch::Image(_) => None,
        };
        std::iter::from_fn(|| next_batch(&mut backlog)).map(|(index, batch)| (index, size(batch))).collect()
    }

    #[test]
    fn entries_are_batched_up_to_a_limit() {
        assert_eq!(batch_sizes([]), []);
        assert_eq!(batch_sizes([entry(1, 0)]), [(1, Some(0))]);
        assert_eq!(batch_sizes([entry(1, 2), entry(2, 0), entry(3, 1)]), [(3, Some(3))]);
        let many: Vec<_> = (1..=1500).map(|index| entry(index, 1)).collect();
        assert_eq!(batch_sizes(many), [(1000, Some(1000)), (1500, Some(500))]);
    }

    #[test]
    fn a_snapshot_forms_its_own_batch_after_earlier_entries() {
        let snapshot = |index| CommittedChange::Snapshot(index, Box::default());
        let backlog = [entry(1, 1), snapshot(5), entry(6, 1), entry(7, 0)];
        assert_eq!(batch_sizes(backlog), [(1, Some(1)), (5, None), (7, Some(1))]);
        // Entries without records need no batch of their own.
        assert_eq!(batch_sizes([entry(1, 0), snapshot(5)]), [(5, None)]);
    }
}
