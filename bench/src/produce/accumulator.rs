//! The batching and retry state of one partition: a pure core without clock or socket.
//!
//! An [`Accumulator`] yields batches in schedule order. A retry has the same records, stamps and sequence
//! numbers. It precedes newer batches and waits until the partition has nothing in flight, which preserves
//! the partition's order.

use std::collections::VecDeque;

use hdrhistogram::Histogram;

use crate::schedule::{Schedule, ScheduleSlice};

/// One batch of consecutive records of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Batch {
    /// The index of the first record within the partition, from 0.
    pub first: u64,
    pub count: u32,
    /// Sequence number of the first record, for idempotent producers.
    pub sequence: i32,
    /// The time of the first send in a closed loop, or the start of the transaction. `None` in an open loop,
    /// where the schedule applies.
    pub closed_loop_ns: Option<u64>,
}

/// Whether a partition has something to send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NextBatch {
    /// A batch to send now.
    Ready(Batch),
    /// No batch is ready before this time.
    At(u64),
    /// Waiting for a response or a grant.
    Blocked,
    /// The partition has no more new records.
    Finished,
}

/// Determines when records are due. All partitions of a producer share it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Pace {
    /// Open loop: records follow the schedule, and a batch waits up to `linger_ns` for more records.
    OpenLoop {
        /// The schedule of this worker.
        schedule: Schedule,
        /// How long the oldest record of a batch waits for others.
        linger_ns: u64,
    },
    /// Closed loop: full batches whenever the in-flight limit allows, until `end_ns`.
    ClosedLoop {
        /// The end of the run.
        end_ns: u64,
    },
    /// Full batches of the records of a transaction, which [`Accumulator::grant`] releases.
    Granted {
        /// The intended start time of the transaction.
        start_ns: u64,
    },
}

impl Pace {
    /// Moves the end of the run to `end_ns`.
    pub(crate) fn until(self, end_ns: u64) -> Pace {
        match self {
            Pace::OpenLoop { schedule, linger_ns } => {
                Pace::OpenLoop { schedule: schedule.until(end_ns), linger_ns }
            }
            Pace::ClosedLoop { .. } => Pace::ClosedLoop { end_ns },
            Pace::Granted { .. } => self,
        }
    }

    /// The intended send time of record `number` of `batch`.
    #[inline]
    pub(crate) fn intended_ns(&self, slice: &ScheduleSlice, batch: &Batch, number: u32) -> u64 {
        match (self, batch.closed_loop_ns) {
            (Pace::OpenLoop { schedule, .. }, None) => {
                schedule.intended_ns(slice.index_of(batch.first + u64::from(number)))
            }
            (_, sent) => sent.unwrap_or_default(),
        }
    }
}

/// Groups the due records of one partition into batches, and tracks them until they complete.
#[derive(Debug)]
pub(crate) struct Accumulator {
    /// This partition's part of the schedule.
    pub slice: ScheduleSlice,
    taken: u64,
    /// The upper bound of `taken` with `Pace::Granted`.
    granted: u64,
    /// The cached number of records that fit into the next batch.
    batch_capacity: Option<u32>,
    /// Acknowledged records.
    written: u64,
    /// Records that failed permanently.
    failed: u64,
    in_flight: u32,
    sequence: i32,
    retry_queue: VecDeque<Batch>,
    /// Unacknowledged batches: in flight, awaiting a retry, or permanently failed.
    unwritten: Vec<Batch>,
    not_before_ns: u64,
    consecutive_failures: u32,
    /// Set when the partition moves to another connection. Nothing is sent until the batches in flight
    /// complete.
    is_changing_connection: bool,
}

impl Accumulator {
    pub(crate) fn new(slice: ScheduleSlice) -> Accumulator {
        Accumulator {
            slice,
            taken: 0,
            granted: 0,
            batch_capacity: None,
            written: 0,
            failed: 0,
            in_flight: 0,
            sequence: 0,
            retry_queue: VecDeque::new(),
            unwritten: Vec::new(),
            not_before_ns: 0,
            consecutive_failures: 0,
            is_changing_connection: false,
        }
    }

    /// Returns the next batch if one is ready at `now_ns`, and counts it as in flight. `batch_capacity`
    /// returns how many records fit into a batch that starts at a given index.
    ///
    /// `eager` skips the linger, so that due records join a request that another partition has triggered, as
    /// in Kafka's `RecordAccumulator.drain`. Otherwise each partition would need its own request.
    pub(crate) fn next(
        &mut self,
        pace: &Pace,
        now_ns: u64,
        batch_capacity: impl Fn(u64) -> u32,
        eager: bool,
    ) -> NextBatch {
        if self.is_changing_connection {
            if self.in_flight > 0 {
                return NextBatch::Blocked;
            }
            self.is_changing_connection = false;
        }
        if let Some(batch) = self.retry_queue.front() {
            return if self.in_flight > 0 {
                NextBatch::Blocked
            } else if now_ns < self.not_before_ns {
                NextBatch::At(self.not_before_ns)
            } else {
                let batch = *batch;
                self.retry_queue.pop_front();
                self.in_flight += 1;
                NextBatch::Ready(batch)
            };
        }
        match pace {
            Pace::ClosedLoop { end_ns } if now_ns >= *end_ns => NextBatch::Finished,
            Pace::ClosedLoop { .. } => {
                let count = self.batch_capacity(batch_capacity);
                NextBatch::Ready(self.take(count, Some(now_ns)))
            }
            Pace::Granted { .. } if self.taken == self.granted => NextBatch::Blocked,
            Pace::Granted { start_ns } => {
                let remaining = self.granted - self.taken;
                let count = u64::from(self.batch_capacity(batch_capacity)).min(remaining) as u32;
                NextBatch::Ready(self.take(count, Some(*start_ns)))
            }
            Pace::OpenLoop { .. } if self.slice.is_empty() => NextBatch::Finished,
            Pace::OpenLoop { schedule, linger_ns } => {
                let total = self.slice.count_in(schedule.total());
                if self.taken >= total {
                    return NextBatch::Finished;
                }
                let max_records = self.batch_capacity(batch_capacity);
                let due = self.slice.count_in(schedule.due(now_ns)) - self.taken;
                let oldest = schedule.intended_ns(self.slice.index_of(self.taken));
                let is_complete = due >= u64::from(max_records) || self.taken + due == total;
                if due > 0 && (is_complete || eager || now_ns >= oldest + linger_ns) {
                    return NextBatch::Ready(self.take(due.min(u64::from(max_records)) as u32, None));
                }
                let last = (self.taken + u64::from(max_records)).min(total) - 1;
                NextBatch::At((oldest + linger_ns).min(schedule.intended_ns(self.slice.index_of(last))))
            }
        }
    }

    /// The earliest time at which even an eager call yields a batch. Valid after a result of
    /// [`NextBatch::At`].
    pub(crate) fn empty_until(&self, pace: &Pace) -> u64 {
        match pace {
            _ if !self.retry_queue.is_empty() => self.not_before_ns,
            Pace::OpenLoop { schedule, .. } => schedule.intended_ns(self.slice.index_of(self.taken)),
            Pace::ClosedLoop { .. } | Pace::Granted { .. } => 0,
        }
    }

    /// Releases `records` more records for sending.
    pub(crate) fn grant(&mut self, records: u64) {
        self.granted += records;
    }

    /// Resets the sequence number after a producer epoch bump. No batch may be in flight.
    pub(crate) fn reset_sequence(&mut self) {
        assert!(self.in_flight == 0 && self.retry_queue.is_empty(), "a retry must keep its sequence number");
        self.sequence = 0;
    }

    fn batch_capacity(&mut self, capacity_for: impl Fn(u64) -> u32) -> u32 {
        *self.batch_capacity.get_or_insert_with(|| capacity_for(self.taken))
    }

    fn take(&mut self, count: u32, closed_loop_ns: Option<u64>) -> Batch {
        let batch = Batch { first: self.taken, count, sequence: self.sequence, closed_loop_ns };
        self.taken += u64::from(count);
        self.batch_capacity = None;
        // Sequence numbers wrap from 2^31 - 1 to 0 (`DefaultRecordBatch.incrementSequence`).
        self.sequence = ((i64::from(self.sequence) + i64::from(count)) & 0x7fff_ffff) as i32;
        self.in_flight += 1;
        self.unwritten.push(batch);
        batch
    }

    /// Marks a batch in flight as acknowledged.
    pub(crate) fn complete(&mut self, batch: &Batch) {
        self.written += u64::from(batch.count);
        // Search backwards, because failed batches accumulate at the front.
        let position = self.unwritten.iter().rposition(|other| other.first == batch.first);
        self.unwritten.remove(position.expect("only batches in flight can complete"));
        self.remove_in_flight();
    }

    /// Marks a batch in flight as permanently failed.
    pub(crate) fn fail(&mut self, batch: &Batch) {
        self.failed += u64::from(batch.count);
        self.remove_in_flight();
    }

    fn remove_in_flight(&mut self) {
        self.in_flight = self.in_flight.checked_sub(1).expect("only batches in flight can complete");
        self.consecutive_failures = 0;
    }

    pub(crate) fn written(&self) -> u64 {
        self.written
    }

    /// Pauses the partition until its batches in flight complete, so that batches on the new connection
    /// cannot overtake them.
    pub(crate) fn change_connection(&mut self) {
        self.is_changing_connection = true;
    }

    pub(crate) fn consecutive_failures(&self) -> u32 {
        self.consecutive_failures
    }

    /// Queues a batch in flight for a retry at `not_before_ns` or later.
    pub(crate) fn retry_after(&mut self, batch: Batch, not_before_ns: u64) {
        self.in_flight = self.in_flight.checked_sub(1).expect("only batches in flight are retried");
        self.consecutive_failures += 1;
        let position = self.retry_queue.partition_point(|queued| queued.first < batch.first);
        self.retry_queue.insert(position, batch);
        self.not_before_ns = self.not_before_ns.max(not_before_ns);
    }

    /// Records that are due at `now_ns` and neither written nor permanently failed. Without a schedule, those
    /// that await a retry.
    ///
    /// Records in flight count: a few large requests can hold several seconds of the schedule.
    pub(crate) fn backlog(&self, pace: &Pace, now_ns: u64) -> u64 {
        match pace {
            Pace::OpenLoop { schedule, .. } => {
                self.slice.count_in(schedule.due(now_ns)).saturating_sub(self.written + self.failed)
            }
            Pace::ClosedLoop { .. } | Pace::Granted { .. } => {
                self.retry_queue.iter().map(|batch| u64::from(batch.count)).sum()
            }
        }
    }

    /// Adds to `latency` the wait until `end_ns` of each record that is due but unacknowledged, and returns
    /// their number. Scheduled records that were due before `from_ns` are excluded.
    ///
    /// Otherwise a broker that stops responding would be judged only by its earlier responses.
    pub(crate) fn record_unwritten_latency(
        &self,
        pace: &Pace,
        from_ns: u64,
        end_ns: u64,
        latency: &mut Histogram<u64>,
    ) -> u64 {
        let mut recorded = 0;
        match pace {
            Pace::ClosedLoop { .. } | Pace::Granted { .. } => {
                for batch in &self.unwritten {
                    let waited_ns = end_ns.saturating_sub(batch.closed_loop_ns.unwrap_or(end_ns));
                    latency.saturating_record_n(waited_ns, u64::from(batch.count));
                    recorded += u64::from(batch.count);
                }
            }
            Pace::OpenLoop { .. } if self.slice.is_empty() => {}
            Pace::OpenLoop { schedule, .. } => {
                let due = self.slice.count_in(schedule.due(end_ns));
                let skipped =
                    from_ns.checked_sub(1).map_or(0, |before| self.slice.count_in(schedule.due(before)));
                let taken =
                    self.unwritten.iter().map(|batch| batch.first..batch.first + u64::from(batch.count));
                for range in taken.chain(std::iter::once(self.taken..due)) {
                    let (mut next, end) = (range.start.max(skipped), range.end.min(due));
                    // Record a whole histogram bucket per iteration, because the backlog is unbounded.
                    while next < end {
                        let intended_ns = schedule.intended_ns(self.slice.index_of(next));
                        let waited_ns = (end_ns - intended_ns).min(latency.high());
                        let until_ns = end_ns - latency.lowest_equivalent(waited_ns);
                        let until = self.slice.count_in(schedule.due(until_ns)).min(end);
                        latency.saturating_record_n(waited_ns, until - next);
                        recorded += until - next;
                        next = until;
                    }
                }
            }
        }
        recorded
    }

    /// The number of records put into batches so far, excluding retries.
    pub(crate) fn taken(&self) -> u64 {
        self.taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stats::new_histogram;

    const MS: u64 = 1_000_000;

    fn open_loop(rate: f64, linger_ms: u64, seconds: u64) -> Pace {
        Pace::OpenLoop { schedule: Schedule::new(rate, seconds * 1000 * MS), linger_ns: linger_ms * MS }
    }

    fn ready(next: NextBatch) -> Batch {
        match next {
            NextBatch::Ready(batch) => batch,
            other => panic!("expected a batch, got {other:?}"),
        }
    }

    #[test]
    fn without_linger_a_record_is_sent_when_it_is_due() {
        let pace = open_loop(1000.0, 0, 10);
        let mut accumulator = Accumulator::new(ScheduleSlice::new(1, vec![0]));
        assert_eq!(ready(accumulator.next(&pace, 0, |_| 100, false)).count, 1);
        assert_eq!(accumulator.next(&pace, MS / 2, |_| 100, false), NextBatch::At(MS));
        assert_eq!(ready(accumulator.next(&pace, MS, |_| 100, false)).first, 1);
    }

    #[test]
    fn a_batch_is_sent_when_the_linger_expires_or_it_is_full() {
        let pace = open_loop(1000.0, 5, 10);
        let mut accumulator = Accumulator::new(ScheduleSlice::new(1, vec![0]));
        assert_eq!(accumulator.next(&pace, 0, |_| 100, false), NextBatch::At(5 * MS));
        let batch = ready(accumulator.next(&pace, 5 * MS, |_| 100, false));
        assert_eq!((batch.first, batch.count), (0, 6));
        // With a capacity of three, the next batch is full when the ninth record is due.
        assert_eq!(accumulator.next(&pace, 6 * MS, |_| 3, false), NextBatch::At(8 * MS));
        assert_eq!(ready(accumulator.next(&pace, 8 * MS, |_| 3, false)).count, 3);
    }

    #[test]
    fn an_eager_call_skips_the_linger() {
        let pace = open_loop(1000.0, 5, 10);
        let mut accumulator = Accumulator::new(ScheduleSlice::new(1, vec![0]));
        assert_eq!(ready(accumulator.next(&pace, 2 * MS, |_| 100, true)).count, 3);
        assert_eq!(accumulator.next(&pace, 2 * MS, |_| 100, true), NextBatch::At(8 * MS), "nothing is due");
    }

    #[test]
    fn records_delayed_by_a_stall_keep_their_intended_times() {
        let pace = open_loop(1000.0, 0, 10);
        let mut accumulator = Accumulator::new(ScheduleSlice::new(1, vec![0]));
        assert_eq!(accumulator.backlog(&pace, 2000 * MS), 2001);
        let batch = ready(accumulator.next(&pace, 2000 * MS, |_| 500, false));
        assert_eq!(batch.count, 500);
        assert_eq!(pace.intended_ns(&accumulator.slice, &batch, 0), 0);
        assert_eq!(pace.intended_ns(&accumulator.slice, &batch, 499), 499 * MS);
    }

    #[test]
    fn records_stay_in_the_backlog_until_they_complete_or_fail() {
        let pace = open_loop(1000.0, 0, 1);
        let mut accumulator = Accumulator::new(ScheduleSlice::new(1, vec![0]));
        let [first, second] = [(); 2].map(|()| ready(accumulator.next(&pace, 1000 * MS, |_| 500, false)));
        assert_eq!(accumulator.backlog(&pace, 1000 * MS), 1000);
        accumulator.complete(&first);
        assert_eq!(accumulator.backlog(&pace, 1000 * MS), 500);
        accumulator.fail(&second);
        assert_eq!(accumulator.backlog(&pace, 1000 * MS), 0);
    }

    #[test]
    fn a_failed_batch_is_retried_unchanged_and_before_newer_ones() {
        let pace = open_loop(1000.0, 0, 10);
        let mut accumulator = Accumulator::new(ScheduleSlice::new(1, vec![0]));
        let first = ready(accumulator.next(&pace, 0, |_| 100, false));
        let second = ready(accumulator.next(&pace, MS, |_| 100, false));
        let third = ready(accumulator.next(&pace, 2 * MS, |_| 100, false));
        accumulator.retry_after(second, 10 * MS);
        assert_eq!(
            accumulator.next(&pace, 3 * MS, |_| 100, false),
            NextBatch::Blocked,
            "others of the partition are in flight"
        );
        accumulator.retry_after(first, 12 * MS);
        accumulator.retry_after(third, 11 * MS);
        assert_eq!(accumulator.next(&pace, 4 * MS, |_| 100, false), NextBatch::At(12 * MS), "back off");
        assert_eq!(accumulator.next(&pace, 12 * MS, |_| 100, false), NextBatch::Ready(first));
        assert_eq!(accumulator.next(&pace, 12 * MS, |_| 100, false), NextBatch::Blocked);
        accumulator.complete(&first);
        assert_eq!(accumulator.next(&pace, 12 * MS, |_| 100, false), NextBatch::Ready(second));
        accumulator.complete(&second);
        assert_eq!(accumulator.next(&pace, 12 * MS, |_| 100, false), NextBatch::Ready(third));
        accumulator.complete(&third);
        let fourth = ready(accumulator.next(&pace, 12 * MS, |_| 100, false));
        assert_eq!((fourth.first, fourth.sequence, fourth.count), (3, 3, 10));
    }

    #[test]
    fn a_connection_change_waits_for_batches_in_flight() {
        let pace = open_loop(1000.0, 0, 10);
        let mut accumulator = Accumulator::new(ScheduleSlice::new(1, vec![0]));
        let first = ready(accumulator.next(&pace, 0, |_| 100, false));
        accumulator.change_connection();
        assert_eq!(accumulator.next(&pace, 5 * MS, |_| 100, false), NextBatch::Blocked);
        accumulator.complete(&first);
        assert_eq!(ready(accumulator.next(&pace, 5 * MS, |_| 100, false)).first, 1);
    }

    #[test]
    fn the_last_batch_does_not_linger() {
        let pace = open_loop(1000.0, 1000, 1);
        let mut accumulator = Accumulator::new(ScheduleSlice::new(1, vec![0]));
        let batch = ready(accumulator.next(&pace, 999 * MS, |_| 2000, false));
        assert_eq!(batch.count, 1000);
        assert_eq!(accumulator.next(&pace, 999 * MS, |_| 2000, false), NextBatch::Finished);
        accumulator.complete(&batch);
        assert_eq!(accumulator.backlog(&pace, 5000 * MS), 0);
    }

    #[test]
    fn a_partition_without_keys_has_nothing_to_send() {
        let mut accumulator = Accumulator::new(ScheduleSlice::new(4, vec![]));
        assert_eq!(accumulator.next(&open_loop(1000.0, 0, 1), 500 * MS, |_| 10, false), NextBatch::Finished);
    }

    #[test]
    fn a_closed_loop_sends_full_batches_until_its_end() {
        let pace = Pace::ClosedLoop { end_ns: 100 * MS };
        let mut accumulator = Accumulator::new(ScheduleSlice::new(1, vec![0]));
        let batch = ready(accumulator.next(&pace, 42 * MS, |_| 64, false));
        assert_eq!(batch.count, 64);
        assert_eq!(pace.intended_ns(&accumulator.slice, &batch, 63), 42 * MS);
        assert_eq!(accumulator.next(&pace, 100 * MS, |_| 64, false), NextBatch::Finished);
    }

    #[test]
    fn records_of_a_transaction_are_sent_when_they_are_granted() {
        let pace = Pace::Granted { start_ns: 7 * MS };
        let mut accumulator = Accumulator::new(ScheduleSlice::new(1, vec![0]));
        assert_eq!(accumulator.next(&pace, 9 * MS, |_| 4, true), NextBatch::Blocked);
        accumulator.grant(6);
        let batches = [9, 10].map(|ms| ready(accumulator.next(&pace, ms * MS, |_| 4, false)));
        assert_eq!(batches.map(|batch| (batch.count, batch.sequence)), [(4, 0), (2, 4)]);
        assert_eq!(pace.intended_ns(&accumulator.slice, &batches[1], 1), 7 * MS);
        assert_eq!(accumulator.next(&pace, 11 * MS, |_| 4, false), NextBatch::Blocked);
        batches.iter().for_each(|batch| accumulator.complete(batch));
        accumulator.reset_sequence();
        accumulator.grant(1);
        let next = ready(accumulator.next(&pace, 12 * MS, |_| 4, false));
        assert_eq!((next.first, next.count, next.sequence), (6, 1, 0));
    }

    #[test]
    fn batch_capacity_depends_on_the_first_record() {
        let pace = open_loop(1000.0, 5, 10);
        let mut accumulator = Accumulator::new(ScheduleSlice::new(1, vec![0]));
        // Large records at first, small ones later.
        let batch_capacity = |first: u64| if first < 4 { 2 } else { 100 };
        assert_eq!(
            accumulator.next(&pace, 0, batch_capacity, false),
            NextBatch::At(MS),
            "full with the second record"
        );
        let first = ready(accumulator.next(&pace, 4 * MS, batch_capacity, false));
        assert_eq!(first.count, 2);
        let second = ready(accumulator.next(&pace, 4 * MS, batch_capacity, false));
        assert_eq!(second.count, 2);
        assert_eq!(accumulator.next(&pace, 4 * MS, batch_capacity, false), NextBatch::At(9 * MS));
        accumulator.complete(&first);
        accumulator.fail(&second);
        assert_eq!(accumulator.written(), 2);
    }

    #[test]
    fn the_latency_of_unwritten_records_extends_to_the_end_of_the_run() {
        let pace = open_loop(100_000.0, 0, 2);
        let mut accumulator = Accumulator::new(ScheduleSlice::new(7, vec![1, 4, 5]));
        let written = ready(accumulator.next(&pace, 300 * MS, |_| 5000, false));
        let rejected = ready(accumulator.next(&pace, 600 * MS, |_| 5000, false));
        let retried = ready(accumulator.next(&pace, 900 * MS, |_| 5000, false));
        let in_flight = ready(accumulator.next(&pace, 900 * MS, |_| 5000, false));
        accumulator.complete(&written);
        accumulator.fail(&rejected);
        accumulator.retry_after(retried, 2000 * MS);
        assert!(rejected.first < retried.first && retried.first < in_flight.first);
        let Pace::OpenLoop { schedule, .. } = &pace else { panic!("an open loop") };
        let total = accumulator.slice.count_in(schedule.total());
        // The warm-up ends within the rejected batch.
        for (from_ns, end_ns) in [(0, 2500 * MS), (200 * MS, 2500 * MS), (0, 7_200_000 * MS)] {
            let (mut expected, mut actual) = (new_histogram(), new_histogram());
            for number in u64::from(written.count)..total {
                let intended_ns = schedule.intended_ns(accumulator.slice.index_of(number));
                if intended_ns >= from_ns {
                    expected.saturating_record(end_ns - intended_ns);
                }
            }
            let recorded = accumulator.record_unwritten_latency(&pace, from_ns, end_ns, &mut actual);
            assert_eq!((actual.len(), recorded), (expected.len(), expected.len()));
            assert!(actual == expected, "the same distribution, from {from_ns} to {end_ns}");
        }
    }

    #[test]
    fn a_backlog_of_billions_is_recorded_in_bulk() {
        let pace = open_loop(1e9, 0, 10);
        let accumulator = Accumulator::new(ScheduleSlice::new(1, vec![0]));
        let mut latency = new_histogram();
        assert_eq!(accumulator.record_unwritten_latency(&pace, 0, 20_000 * MS, &mut latency), 10_000_000_000);
        let median_ms = latency.value_at_quantile(0.5) / MS;
        assert!((14_900..15_100).contains(&median_ms), "{median_ms} ms");
        assert!(latency.min() >= 9_990 * MS && latency.max() >= 20_000 * MS);
    }

    #[test]
    fn a_closed_loop_records_the_latency_of_unacknowledged_batches() {
        let pace = Pace::ClosedLoop { end_ns: 100 * MS };
        let mut accumulator = Accumulator::new(ScheduleSlice::new(1, vec![0]));
        let written = ready(accumulator.next(&pace, 10 * MS, |_| 64, false));
        ready(accumulator.next(&pace, 40 * MS, |_| 16, false));
        accumulator.complete(&written);
        let mut latency = new_histogram();
        assert_eq!(accumulator.record_unwritten_latency(&pace, 0, 200 * MS, &mut latency), 16);
        assert!(latency.len() == 16 && latency.min() / MS >= 159 && latency.max() / MS <= 161);
    }

    #[test]
    fn sequence_numbers_wrap_to_zero() {
        let pace = Pace::ClosedLoop { end_ns: u64::MAX };
        let mut accumulator = Accumulator::new(ScheduleSlice::new(1, vec![0]));
        accumulator.sequence = i32::MAX - 1;
        assert_eq!(ready(accumulator.next(&pace, 0, |_| 3, false)).sequence, i32::MAX - 1);
        assert_eq!(ready(accumulator.next(&pace, 0, |_| 3, false)).sequence, 1);
    }
}
