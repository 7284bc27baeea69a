//! Finds lost and duplicated records by their producers' sequence numbers. A share group delivers in any
//! order, and may redeliver a record unless its acceptance was confirmed.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::consume::Verification;

/// Identifies a series of consecutively numbered records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SequenceKey {
    pub partition: i32,
    pub source: u32,
    pub is_aborted: bool,
}

/// Disjoint, non-adjacent ranges, as a map from start to exclusive end.
#[derive(Default)]
struct RangeSet(BTreeMap<u64, u64>);

impl RangeSet {
    /// Returns how many of the numbers were already present.
    fn insert(&mut self, numbers: &Range<u64>) -> u64 {
        let (mut merged, mut present) = (numbers.clone(), 0);
        while let Some((&start, &end)) =
            self.0.range(..=numbers.end).next_back().filter(|(_, end)| **end >= numbers.start)
        {
            present += end.min(numbers.end) - start.max(numbers.start);
            merged = merged.start.min(start)..merged.end.max(end);
            self.0.remove(&start);
        }
        self.0.insert(merged.start, merged.end);
        present
    }

    fn missing(&self) -> u64 {
        self.0.values().zip(self.0.keys().skip(1)).map(|(end, next)| next - end).sum()
    }
}

#[derive(Default)]
pub(crate) struct DeliveryTracker {
    delivered: BTreeMap<SequenceKey, RangeSet>,
    accepted: BTreeMap<SequenceKey, RangeSet>,
}

impl DeliveryTracker {
    pub(crate) fn add(
        &mut self,
        sequence: SequenceKey,
        numbers: &Range<u64>,
        is_confirmed: bool,
        verification: &mut Verification,
    ) {
        self.delivered.entry(sequence).or_default().insert(numbers);
        let duplicates =
            if is_confirmed { self.accepted.entry(sequence).or_default().insert(numbers) } else { 0 };
        if duplicates > 0 {
            verification.duplicated += duplicates;
            verification.first.get_or_insert_with(|| {
                format!("partition {}: {duplicates} records were accepted twice", sequence.partition)
            });
        }
    }

    /// The undelivered records between delivered ones.
    pub(crate) fn missing(&self) -> u64 {
        self.delivered.values().map(RangeSet::missing).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn missing_and_duplicated(deliveries: &[(Range<u64>, bool)]) -> (u64, u64) {
        let (mut tracker, mut verification) = (DeliveryTracker::default(), Verification::default());
        for (numbers, is_confirmed) in deliveries {
            tracker.add(SequenceKey::default(), numbers, *is_confirmed, &mut verification);
        }
        (tracker.missing(), verification.duplicated)
    }

    #[test]
    fn reordering_and_redelivery_after_a_failed_acknowledgement_are_allowed() {
        assert_eq!(
            missing_and_duplicated(&[(8..9, true), (2..5, false), (5..8, true), (2..4, true)]),
            (0, 0)
        );
    }

    #[test]
    fn gaps_and_records_that_are_accepted_twice_are_counted() {
        assert_eq!(
            missing_and_duplicated(&[(0..3, true), (5..8, true), (2..7, true), (12..13, true)]),
            (4, 3)
        );
    }
}
