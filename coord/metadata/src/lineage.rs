//! The sequence of controllers that have written the metadata. It shows whether a snapshot continues a node's
//! history when no entries are left to compare. Raft's terms cannot show that: after a rollback, two
//! histories can use the same terms.

use std::collections::VecDeque;

/// The maximum number of tenures that an image retains. Each takes 16 bytes in a snapshot.
const TENURES_MAX: usize = 1_000;

/// The period in which one active controller wrote the metadata log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tenure {
    /// The metadata offset of the first record.
    pub first_offset: i64,
    /// A random id that distinguishes tenures with the same offset.
    pub id: i64,
}

/// The latest tenures, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Lineage(VecDeque<Tenure>);

impl Lineage {
    pub(super) fn tenures(&self) -> impl Iterator<Item = Tenure> {
        self.0.iter().copied()
    }

    pub(super) fn push(&mut self, tenure: Tenure) {
        if self.0.len() == TENURES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(tenure);
    }

    /// Whether this history, which ends at `end`, is known to lack records of the one that ends at
    /// `earlier_end`.
    pub(super) fn lacks(&self, end: i64, earlier: &Lineage, earlier_end: i64) -> bool {
        let Some(last) = earlier.0.back() else { return false };
        match self.0.iter().position(|tenure| tenure == last) {
            Some(index) => self.0.get(index + 1).map_or(end, |next| next.first_offset) < earlier_end,
            None => self.0.len() < TENURES_MAX || self.0[0].first_offset <= last.first_offset,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MetadataImage, MetadataRecord, decode_entry, encode_entry};

    /// `image` after a new controller has written `count` more records, as a node gets it in a snapshot.
    fn after(image: &MetadataImage, id: i64, count: usize) -> MetadataImage {
        let (mut image, mut copy) = (image.clone(), MetadataImage::new());
        let tenures = vec![Tenure { first_offset: image.next_offset(), id }];
        image.replay(&MetadataRecord::Tenures { tenures }).unwrap();
        image.replay_all(&vec![MetadataRecord::NoOp; count]).unwrap();
        copy.replay_all(&decode_entry(&encode_entry(&image.snapshot())).unwrap()).unwrap();
        copy
    }

    #[test]
    fn a_history_that_has_branched_off_lacks_records_however_long_it_is() {
        let empty = MetadataImage::new();
        let (backup, intact) = (after(&empty, 1, 3), after(&empty, 1, 4));
        assert!(!intact.lacks_records_of(&backup) && !after(&intact, 2, 0).lacks_records_of(&intact));
        assert!(backup.lacks_records_of(&intact));
        assert!(after(&backup, 2, 100).lacks_records_of(&intact));
        assert!(after(&backup, 2, 100).lacks_records_of(&after(&backup, 3, 0)));
    }

    #[test]
    fn an_unrecorded_or_evicted_tenure_does_not_prove_divergence() {
        let first = after(&MetadataImage::new(), 0, 1);
        assert!(!first.lacks_records_of(&MetadataImage::new()));
        let latest = (1..=TENURES_MAX as i64).fold(first.clone(), |image, id| after(&image, id, 0));
        assert!(!latest.lacks_records_of(&first));
        assert!(latest.lacks_records_of(&after(&after(&first, 1, 0), -1, 0)));
    }
}
