//! The open-loop schedule: the intended send time of every record, fixed before the run starts.
//!
//! Record `i` is due at `start + i × period`, regardless of the broker. If the broker stalls, records still
//! become due and wait in the backlog, and their latency is measured from their due time. This avoids
//! *coordinated omission*, in which a load generator hides a stall by pausing together with the server.
//!
//! Records are not queued. They are assigned to partitions in a fixed cycle, so a partition's due records and
//! their intended times can be computed. A backlog of a billion records takes no memory.
//!
//! Times are nanoseconds since the start of the run.

/// Fraction bits of the period: the error after 10^12 records is far under a microsecond.
const FRACTION_BITS: u32 = 32;

/// A constant rate from the start of the run until its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Schedule {
    /// Nanoseconds between records, as fixed point with [`FRACTION_BITS`].
    period: u128,
    /// When the first record is due, in the same unit; less than a period.
    phase: u128,
    /// The number of records in the run.
    total: u64,
}

impl Schedule {
    /// A schedule of `rate` records per second that lasts `duration_ns`.
    ///
    /// # Panics
    /// If `rate` is not positive.
    pub(crate) fn new(rate: f64, duration_ns: u64) -> Schedule {
        assert!(rate > 0.0, "a schedule needs a positive rate");
        let period = ((1e9 / rate) * (1u64 << FRACTION_BITS) as f64).round().max(1.0) as u128;
        let total = ((u128::from(duration_ns) << FRACTION_BITS) / period) as u64;
        Schedule { period, phase: 0, total }
    }

    /// Delays the schedule by `fraction` (in `0..1`) of a period, so that the schedules of several producers
    /// interleave evenly.
    pub(crate) fn with_phase(self, fraction: f64) -> Schedule {
        Schedule { phase: (fraction.clamp(0.0, 0.999) * self.period as f64) as u128, ..self }
    }

    /// Drops the records that are due after `end_ns`.
    pub(crate) fn until(self, end_ns: u64) -> Schedule {
        Schedule { total: self.due(end_ns), ..self }
    }

    /// The number of records in the run.
    pub(crate) fn total(&self) -> u64 {
        self.total
    }

    /// The intended send time of record `index`.
    #[inline]
    pub(crate) fn intended_ns(&self, index: u64) -> u64 {
        ((u128::from(index) * self.period + self.phase) >> FRACTION_BITS) as u64
    }

    /// The number of records whose intended time is at or before `now_ns`.
    #[inline]
    pub(crate) fn due(&self, now_ns: u64) -> u64 {
        // The smallest index whose intended time is later than now.
        let until = ((u128::from(now_ns) + 1) << FRACTION_BITS).saturating_sub(self.phase);
        let index = until.div_ceil(self.period) as u64;
        index.min(self.total)
    }
}

/// The records of a schedule that belong to one partition.
///
/// Records are assigned in a cycle. Without keys, they go to the partitions round-robin. With `k` keys,
/// record `i` has key `i mod k`, whose hash selects the partition. Each partition owns a set of positions in
/// the cycle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ScheduleSlice {
    /// Length of the cycle: the number of partitions or of keys.
    cycle: u64,
    /// This partition's positions in the cycle, ascending.
    positions: Vec<u64>,
}

impl ScheduleSlice {
    /// Creates the slice that owns `positions` in every cycle of `cycle` records.
    ///
    /// # Panics
    /// If a position is outside the cycle or the positions are not ascending.
    pub(crate) fn new(cycle: u64, positions: Vec<u64>) -> ScheduleSlice {
        assert!(positions.windows(2).all(|pair| pair[0] < pair[1]), "positions must ascend");
        assert!(positions.last().is_none_or(|last| *last < cycle), "positions must lie in the cycle");
        ScheduleSlice { cycle, positions }
    }

    /// Counts this partition's records among the first `records` of the schedule.
    #[inline]
    pub(crate) fn count_in(&self, records: u64) -> u64 {
        let remainder = records % self.cycle;
        let in_remainder = match self.positions.as_slice() {
            [only] => u64::from(*only < remainder),
            positions => positions.partition_point(|position| *position < remainder) as u64,
        };
        records / self.cycle * self.positions.len() as u64 + in_remainder
    }

    /// The schedule index of this partition's `j`-th record.
    ///
    /// # Panics
    /// If the slice is empty.
    #[inline]
    pub(crate) fn index_of(&self, j: u64) -> u64 {
        match self.positions.as_slice() {
            [only] => j * self.cycle + only,
            positions => {
                let cycles = j / positions.len() as u64;
                cycles * self.cycle + positions[(j % positions.len() as u64) as usize]
            }
        }
    }

    /// The cycle position of this partition's `j`-th record. With keys, it is the key's number.
    #[inline]
    pub(crate) fn position_of(&self, j: u64) -> u64 {
        self.positions[(j % self.positions.len() as u64) as usize]
    }

    /// Whether no record ever goes to this partition (possible with few keys).
    pub(crate) fn is_empty(&self) -> bool {
        self.positions.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn a_rate_of_a_thousand_is_one_record_each_millisecond() {
        let schedule = Schedule::new(1000.0, 10 * SECOND);
        assert_eq!(schedule.total(), 10_000);
        assert_eq!(schedule.intended_ns(0), 0);
        assert_eq!(schedule.intended_ns(1), 1_000_000);
        assert_eq!(schedule.intended_ns(9_999), 9_999_000_000);
    }

    #[test]
    fn a_record_is_due_exactly_from_its_intended_time_on() {
        for rate in [0.7, 3.0, 999.0, 1e6, 1e6 / 3.0, 123_456_789.0] {
            let schedule = Schedule::new(rate, 1000 * SECOND).with_phase(rate % 1.0);
            for index in [0, 1, 2, 17, 699, 1_000_003].into_iter().filter(|i| *i < schedule.total()) {
                let intended = schedule.intended_ns(index);
                assert!(schedule.due(intended) > index, "rate {rate}, record {index} not due at its time");
                if intended > 0 {
                    assert!(schedule.due(intended - 1) <= index, "rate {rate}, record {index} due too early");
                }
            }
        }
    }

    #[test]
    fn phase_shifted_schedules_interleave_evenly() {
        let whole = Schedule::new(1000.0, SECOND);
        let parts: Vec<Schedule> =
            (0..4).map(|n| Schedule::new(250.0, SECOND).with_phase(f64::from(n) / 4.0)).collect();
        let mut intended: Vec<u64> =
            parts.iter().flat_map(|part| (0..part.total()).map(|index| part.intended_ns(index))).collect();
        intended.sort_unstable();
        assert_eq!(intended, (0..whole.total()).map(|index| whole.intended_ns(index)).collect::<Vec<_>>());
    }

    #[test]
    fn nothing_is_due_after_the_last_record() {
        let schedule = Schedule::new(1e6, SECOND);
        assert_eq!(schedule.due(0), 1);
        assert_eq!(schedule.due(SECOND / 2), 500_001);
        assert_eq!(schedule.due(100 * SECOND), schedule.total());
        assert_eq!(schedule.total(), 1_000_000);
    }

    #[test]
    fn a_truncated_schedule_ends_with_the_last_due_record() {
        let schedule = Schedule::new(1000.0, 10 * SECOND).until(SECOND);
        assert_eq!((schedule.total(), schedule.due(5 * SECOND)), (1001, 1001));
        assert_eq!(schedule.intended_ns(1000), SECOND);
        assert_eq!(schedule.until(20 * SECOND), schedule);
    }

    #[test]
    fn a_day_at_an_odd_rate_does_not_drift() {
        let schedule = Schedule::new(333_333.0, 86_400 * SECOND);
        let last = schedule.total() - 1;
        let exact = last as f64 * 1e9 / 333_333.0;
        assert!((schedule.intended_ns(last) as f64 - exact).abs() < 10_000.0);
    }

    #[test]
    fn slices_divide_the_schedule_without_gap_or_overlap() {
        let slices = [
            ScheduleSlice::new(7, vec![0, 3]),
            ScheduleSlice::new(7, vec![1]),
            ScheduleSlice::new(7, vec![2, 4, 5, 6]),
            ScheduleSlice::new(7, vec![]),
        ];
        for records in 0..100 {
            let sum: u64 = slices.iter().map(|slice| slice.count_in(records)).sum();
            assert_eq!(sum, records);
        }
        let mut seen: Vec<u64> = Vec::new();
        for slice in slices.iter().filter(|slice| !slice.is_empty()) {
            seen.extend((0..slice.count_in(70)).map(|j| slice.index_of(j)));
        }
        seen.sort_unstable();
        assert_eq!(seen, (0..70).collect::<Vec<_>>());
    }

    #[test]
    fn a_slice_maps_its_records_to_keys() {
        let slice = ScheduleSlice::new(10, vec![2, 7]);
        assert_eq!((0..4).map(|j| slice.position_of(j)).collect::<Vec<_>>(), [2, 7, 2, 7]);
        assert_eq!((0..4).map(|j| slice.index_of(j)).collect::<Vec<_>>(), [2, 7, 12, 17]);
    }
}
