//! Checks that the records of each source arrive exactly once and in order. A pure core, with one instance
//! per partition.

use std::collections::BTreeMap;

/// Further gaps are not recorded, so a record that fills one counts as a duplicate.
const MAX_GAPS: usize = 65_536;

/// The order of a record relative to the earlier records of its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ArrivalOrder {
    InOrder,
    /// This many records before it are missing.
    Gap(u64),
    /// The record arrived after its successors and fills a gap.
    Late,
    Duplicate,
}

impl ArrivalOrder {
    /// The error name in progress lines and reports; `None` for a record that is in order.
    pub(crate) fn error_name(self) -> Option<&'static str> {
        match self {
            ArrivalOrder::InOrder => None,
            ArrivalOrder::Gap(_) => Some("GAP"),
            ArrivalOrder::Late => Some("LATE"),
            ArrivalOrder::Duplicate => Some("AGAIN"),
        }
    }
}

/// The sequence state of one source.
#[derive(Debug, Clone, Default)]
struct Sequence {
    next: u64,
    /// Maps the start of each gap to its exclusive end.
    gaps: BTreeMap<u64, u64>,
    /// The number of distinct records received.
    distinct: u64,
}

impl Sequence {
    fn observe(&mut self, number: u64) -> ArrivalOrder {
        if number == self.next {
            self.next += 1;
            self.distinct += 1;
            return ArrivalOrder::InOrder;
        }
        if number > self.next {
            let missing = number - self.next;
            if self.gaps.len() < MAX_GAPS {
                self.gaps.insert(self.next, number);
            }
            self.next = number + 1;
            self.distinct += 1;
            return ArrivalOrder::Gap(missing);
        }
        let gap = self.gaps.range(..=number).next_back().map(|(start, end)| (*start, *end));
        match gap {
            Some((start, end)) if number < end => {
                self.gaps.remove(&start);
                if start < number {
                    self.gaps.insert(start, number);
                }
                if number + 1 < end {
                    self.gaps.insert(number + 1, end);
                }
                self.distinct += 1;
                ArrivalOrder::Late
            }
            _ => ArrivalOrder::Duplicate,
        }
    }
}

/// The sequence states of all sources in one partition.
#[derive(Debug, Default)]
pub(crate) struct SequenceTracker {
    sources: Vec<(u32, Sequence)>,
    /// The index in `sources` of the previous record's source.
    last: usize,
    /// Whether reading began at offset 0, in which case each source must start at sequence number 0.
    from_beginning: bool,
}

impl SequenceTracker {
    pub(crate) fn new(from_beginning: bool) -> SequenceTracker {
        SequenceTracker { from_beginning, ..SequenceTracker::default() }
    }

    /// Records the arrival of sequence number `number` from `source`.
    #[inline]
    pub(crate) fn observe(&mut self, source: u32, number: u64) -> ArrivalOrder {
        if self.sources.get(self.last).is_none_or(|(id, _)| *id != source) {
            self.last = self.find_or_insert(source, number);
        }
        self.sources[self.last].1.observe(number)
    }

    fn find_or_insert(&mut self, source: u32, number: u64) -> usize {
        self.sources.iter().position(|(id, _)| *id == source).unwrap_or_else(|| {
            let next = if self.from_beginning { 0 } else { number };
            self.sources.push((source, Sequence { next, ..Sequence::default() }));
            self.sources.len() - 1
        })
    }

    /// The number of distinct records received from each source.
    pub(crate) fn distinct(&self) -> impl Iterator<Item = (u32, u64)> + '_ {
        self.sources.iter().map(|(source, sequence)| (*source, sequence.distinct))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn observe(sequences: &mut SequenceTracker, numbers: &[u64]) -> Vec<ArrivalOrder> {
        numbers.iter().map(|number| sequences.observe(7, *number)).collect()
    }

    #[test]
    fn consecutive_records_are_in_order() {
        let mut sequences = SequenceTracker::new(true);
        assert!((0..1000).all(|number| sequences.observe(7, number) == ArrivalOrder::InOrder));
        assert!(
            (0..1000).all(|number| sequences.observe(8, number) == ArrivalOrder::InOrder),
            "sources are independent"
        );
        assert_eq!(sequences.distinct().collect::<Vec<_>>(), [(7, 1000), (8, 1000)]);
    }

    #[test]
    fn gaps_duplicates_and_late_records_are_distinguished() {
        use ArrivalOrder::{Duplicate, Gap, InOrder, Late};
        let mut sequences = SequenceTracker::new(true);
        let orders = observe(&mut sequences, &[0, 1, 5, 1, 3, 3, 2, 4, 4, 6, 5]);
        assert_eq!(
            orders,
            [InOrder, InOrder, Gap(3), Duplicate, Late, Duplicate, Late, Late, Duplicate, InOrder, Duplicate]
        );
        assert_eq!(sequences.distinct().collect::<Vec<_>>(), [(7, 7)]);
    }

    #[test]
    fn a_consumer_that_starts_mid_log_accepts_any_first_sequence_number() {
        let mut sequences = SequenceTracker::new(false);
        assert_eq!(
            observe(&mut sequences, &[41, 42, 44]),
            [ArrivalOrder::InOrder, ArrivalOrder::InOrder, ArrivalOrder::Gap(1)]
        );
        let mut sequences = SequenceTracker::new(true);
        assert_eq!(observe(&mut sequences, &[41]), [ArrivalOrder::Gap(41)]);
    }

    #[test]
    fn the_number_of_tracked_gaps_is_bounded() {
        let mut sequences = SequenceTracker::new(true);
        for number in 0..200_000u64 {
            assert!(matches!(sequences.observe(7, number * 2 + 1), ArrivalOrder::Gap(1)));
        }
        assert!(sequences.sources[0].1.gaps.len() <= MAX_GAPS);
    }
}
