//! The statistics of a run, per second and in total: latency histograms, records, bytes, errors and backlog.
//!
//! Each worker fills an [`Interval`] and publishes it when it ends. The [`Collector`] merges the workers'
//! intervals into one timeline and one total. Merging and printing run on the main thread, not on the
//! workers' threads.

use std::collections::BTreeMap;

use hdrhistogram::Histogram;

/// The length of one interval of the timeline.
pub(crate) const INTERVAL_NS: u64 = 1_000_000_000;

/// The highest trackable latency, one hour. Larger values are clamped.
const HIGHEST_NS: u64 = 3_600_000_000_000;
/// The lowest discernible latency. Smaller values share a bucket.
const LOWEST_NS: u64 = 100;

/// An empty latency histogram in nanoseconds, with three significant digits.
pub(crate) fn new_histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(LOWEST_NS, HIGHEST_NS, 3).expect("constant bounds are valid")
}

/// The statistics of one worker for one second.
#[derive(Debug, Clone)]
pub(crate) struct Interval {
    /// The index in the timeline, from 0.
    pub second: u64,
    /// The start time, since the start of the run.
    pub start_ns: u64,
    /// Less than a second at the end of the schedule and at the end of the run.
    pub duration_ns: u64,
    /// Whether the interval starts after the schedule has ended.
    pub is_drain: bool,
    /// Latencies of the records completed in this interval. The last interval also has the wait times of
    /// unfinished records.
    pub latency: Histogram<u64>,
    /// Latencies of records that were due during the warm-up. They appear in the timeline but not in the
    /// totals.
    pub warmup_latency: Option<Histogram<u64>>,
    /// The number of samples in `latency` that are lower bounds, because their records were unacknowledged
    /// when the run ended.
    pub lower_bounds: u64,
    /// Records completed.
    pub records: u64,
    /// Bytes of their keys and values.
    pub payload_bytes: u64,
    /// Bytes of the record batches that carried them.
    pub wire_bytes: u64,
    /// Requests completed.
    pub requests: u64,
    /// Record batches completed.
    pub batches: u64,
    /// Records that were due but not yet acknowledged when the second ended.
    pub backlog: u64,
    /// The number of affected records by error name.
    pub errors: BTreeMap<String, u64>,
    /// Records retried after a retriable error or a lost connection.
    pub retried: u64,
    pub reconnects: u64,
}

impl Interval {
    pub(crate) fn new(second: u64) -> Interval {
        Interval {
            second,
            start_ns: second * INTERVAL_NS,
            duration_ns: INTERVAL_NS,
            is_drain: false,
            latency: new_histogram(),
            warmup_latency: None,
            lower_bounds: 0,
            records: 0,
            payload_bytes: 0,
            wire_bytes: 0,
            requests: 0,
            batches: 0,
            backlog: 0,
            errors: BTreeMap::new(),
            retried: 0,
            reconnects: 0,
        }
    }

    /// Counts an error that affected `records` records.
    pub(crate) fn count_error(&mut self, name: &str, records: u64) {
        *self.errors.entry(name.to_owned()).or_default() += records;
    }

    /// Records the latency of a record that was due during the warm-up.
    pub(crate) fn record_warmup_latency(&mut self, latency_ns: u64) {
        self.warmup_latency.get_or_insert_with(new_histogram).saturating_record(latency_ns);
    }

    /// Merges another worker's statistics for the same second, or adds an interval to the totals.
    pub(crate) fn merge(&mut self, other: &Interval) {
        self.latency.add(&other.latency).expect("all histograms have the same bounds");
        if let Some(latency) = &other.warmup_latency {
            let sum = self.warmup_latency.get_or_insert_with(new_histogram);
            sum.add(latency).expect("all histograms have the same bounds");
        }
        self.duration_ns = self.duration_ns.max(other.duration_ns);
        self.lower_bounds += other.lower_bounds;
        self.records += other.records;
        self.payload_bytes += other.payload_bytes;
        self.wire_bytes += other.wire_bytes;
        self.requests += other.requests;
        self.batches += other.batches;
        self.backlog += other.backlog;
        for (name, count) in &other.errors {
            *self.errors.entry(name.clone()).or_default() += count;
        }
        self.retried += other.retried;
        self.reconnects += other.reconnects;
    }
}

/// The summary of one interval, as shown in reports.
#[derive(Debug, Clone, Copy, PartialEq, serde::Serialize)]
pub(crate) struct Point {
    /// The index in the timeline, from 0.
    pub second: u64,
    /// The start time, since the start of the run.
    pub start_seconds: f64,
    /// The length, which is less than 1 at the end of the schedule and at the end of the run.
    pub seconds: f64,
    /// Whether the interval starts after the schedule has ended. The JSON output lists these points
    /// separately.
    #[serde(skip)]
    pub is_drain: bool,
    /// Whether the second belongs to the warm-up, which totals leave out.
    pub warmup: bool,
    /// Records completed.
    pub records: u64,
    /// Bytes of their keys and values.
    pub payload_bytes: u64,
    /// Median latency, nanoseconds.
    pub p50_ns: u64,
    /// 99th percentile, nanoseconds.
    pub p99_ns: u64,
    /// 99.9th percentile, nanoseconds.
    pub p999_ns: u64,
    /// Largest latency, nanoseconds.
    pub max_ns: u64,
    /// Records due but unacknowledged at the end of the second.
    pub backlog: u64,
    /// Records affected by errors in this second.
    pub errors: u64,
}

impl Point {
    /// The end time, since the start of the run.
    pub(crate) fn end_seconds(&self) -> f64 {
        self.start_seconds + self.seconds
    }

    /// Whether the interval lasts a full second, so that its counts are rates.
    pub(crate) fn is_full_second(&self) -> bool {
        self.seconds >= 1.0
    }
}

/// Merges the intervals of all workers with the same role.
#[derive(Debug)]
pub(crate) struct Collector {
    workers: usize,
    warmup_seconds: u64,
    /// Intervals that some workers have not delivered yet, each with the number of workers that have.
    pending: BTreeMap<u64, (usize, Interval)>,
    points: Vec<Point>,
    total: Interval,
}

impl Collector {
    /// A collector of `workers` workers that leaves the first `warmup_seconds` out of the totals.
    pub(crate) fn new(workers: usize, warmup_seconds: u64) -> Collector {
        Collector {
            workers,
            warmup_seconds,
            pending: BTreeMap::new(),
            points: Vec::new(),
            total: Interval::new(0),
        }
    }

    /// Adds one worker's interval. Returns the merged interval once every worker has delivered it.
    pub(crate) fn deliver(&mut self, interval: Interval) -> Option<(Point, Interval)> {
        let second = interval.second;
        let merged = match self.pending.remove(&second) {
            None => (1, interval),
            Some((count, mut sum)) => {
                sum.merge(&interval);
                (count + 1, sum)
            }
        };
        if merged.0 < self.workers {
            self.pending.insert(second, merged);
            return None;
        }
        Some(self.complete(merged.1))
    }

    /// Completes the pending intervals at the end of the run. A worker that finishes early does not deliver
    /// the last ones.
    pub(crate) fn close(&mut self) -> Vec<(Point, Interval)> {
        let pending = std::mem::take(&mut self.pending);
        pending.into_values().map(|(_, interval)| self.complete(interval)).collect()
    }

    fn complete(&mut self, interval: Interval) -> (Point, Interval) {
        let point = self.point(&interval);
        self.points.push(point);
        if !point.warmup {
            self.total.merge(&interval);
        }
        (point, interval)
    }

    fn point(&self, interval: &Interval) -> Point {
        let merged = interval.warmup_latency.as_ref().map(|warmup| warmup.clone() + &interval.latency);
        let latency = merged.as_ref().unwrap_or(&interval.latency);
        let at = |quantile| latency.value_at_quantile(quantile);
        Point {
            second: interval.second,
            start_seconds: interval.start_ns as f64 / 1e9,
            seconds: interval.duration_ns as f64 / 1e9,
            is_drain: interval.is_drain,
            warmup: interval.start_ns < self.warmup_seconds * INTERVAL_NS,
            records: interval.records,
            payload_bytes: interval.payload_bytes,
            p50_ns: at(0.5),
            p99_ns: at(0.99),
            p999_ns: at(0.999),
            max_ns: latency.max(),
            backlog: interval.backlog,
            errors: interval.errors.values().sum(),
        }
    }

    /// The timeline so far.
    pub(crate) fn points(&self) -> &[Point] {
        &self.points
    }

    /// The counts and latencies after the warm-up, including the drain.
    pub(crate) fn total(&self) -> &Interval {
        &self.total
    }

    /// The points between the warm-up and the drain.
    pub(crate) fn measured(&self) -> impl Iterator<Item = &Point> {
        self.points.iter().filter(|point| !point.warmup && !point.is_drain)
    }

    /// The largest backlog at the end of any measured second.
    pub(crate) fn largest_backlog(&self) -> u64 {
        self.measured().map(|point| point.backlog).max().unwrap_or_default()
    }

    /// The backlog at the end of the schedule.
    pub(crate) fn final_backlog(&self) -> u64 {
        self.measured().last().map_or(0, |point| point.backlog)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schedule::Schedule;

    /// Simulates a server that takes `service_ns` per record and stalls once. Returns the latencies from the
    /// intended send times.
    fn simulate(rate: f64, seconds: u64, service_ns: u64, stall_from: u64, stall_to: u64) -> Histogram<u64> {
        let schedule = Schedule::new(rate, seconds * INTERVAL_NS);
        let mut histogram = new_histogram();
        let mut free_at = 0;
        for index in 0..schedule.total() {
            let intended = schedule.intended_ns(index);
            let mut start = intended.max(free_at);
            if (stall_from..stall_to).contains(&start) {
                start = stall_to;
            }
            free_at = start + service_ns;
            histogram.saturating_record(free_at - intended);
        }
        histogram
    }

    #[test]
    fn a_stall_shows_in_the_latency_of_every_record_due_during_it() {
        const MS: u64 = 1_000_000;
        // 1,000 records a second for ten seconds, 0.1 ms each; the server stalls once, for a whole second.
        let histogram = simulate(1000.0, 10, MS / 10, 5000 * MS, 6000 * MS);
        // A tenth of the records were due during the stall, so their waits are uniformly distributed up to
        // one second.
        let waited_half = histogram.len() - histogram.count_between(0, 500 * MS);
        assert!((450..=560).contains(&waited_half), "{waited_half} records waited half a second or more");
        assert!(histogram.value_at_quantile(0.99) > 880 * MS, "p99 hides the stall");
        assert!(histogram.max() >= 999 * MS);
        assert!(histogram.value_at_quantile(0.5) < MS, "the median is that of an unstalled server");

        // With coordinated omission, the client would see one slow record in ten thousand, and the same p99
        // of 0.1 ms as without a stall.
        let without_stall = simulate(1000.0, 10, MS / 10, 0, 0);
        assert!(without_stall.value_at_quantile(0.99) < MS / 5);
    }

    #[test]
    fn a_second_is_complete_when_every_worker_has_delivered_it() {
        let mut collector = Collector::new(2, 0);
        let mut first = Interval::new(0);
        first.records = 10;
        first.latency.record_n(1_000_000, 10).expect("in range");
        let mut second = Interval::new(0);
        second.records = 5;
        second.backlog = 3;
        second.latency.record_n(3_000_000, 5).expect("in range");
        assert!(collector.deliver(first).is_none());
        assert!(collector.deliver(Interval::new(1)).is_none());
        let (point, merged) = collector.deliver(second).expect("both workers delivered");
        assert_eq!((point.second, point.records, point.backlog), (0, 15, 3));
        assert_eq!(merged.latency.len(), 15);
        assert!(point.max_ns >= 2_990_000);
    }

    #[test]
    fn closing_counts_intervals_that_a_worker_never_delivered() {
        let mut collector = Collector::new(2, 0);
        let mut interval = Interval::new(0);
        interval.records = 7;
        assert!(collector.deliver(interval).is_none());
        assert_eq!(collector.close().len(), 1);
        assert_eq!((collector.points().len(), collector.total().records), (1, 7));
    }

    #[test]
    fn the_drain_counts_in_the_totals_but_does_not_lower_the_final_backlog() {
        let mut collector = Collector::new(1, 0);
        collector.deliver(Interval { records: 30, backlog: 70, ..Interval::new(0) });
        collector.deliver(Interval { records: 70, is_drain: true, ..Interval::new(1) });
        assert_eq!((collector.total().records, collector.final_backlog()), (100, 70));
    }

    #[test]
    fn late_warm_up_records_have_a_latency_only_in_the_timeline() {
        let mut collector = Collector::new(2, 1);
        let mut late = Interval::new(1);
        late.record_warmup_latency(900_000_000);
        collector.deliver(Interval::new(1));
        let (point, _) = collector.deliver(late).expect("both workers delivered");
        assert_eq!((point.p50_ns / 10_000_000, collector.total().latency.len()), (90, 0));
    }

    #[test]
    fn the_warm_up_is_shown_but_not_counted() {
        let mut collector = Collector::new(1, 2);
        for second in 0..4 {
            let mut interval = Interval::new(second);
            interval.records = 100;
            interval.backlog = 40 - 10 * second;
            interval.count_error("NOT_LEADER_OR_FOLLOWER", 1);
            let (point, _) = collector.deliver(interval).expect("only one worker");
            assert_eq!(point.warmup, second < 2);
        }
        assert_eq!(collector.points().len(), 4);
        assert_eq!(collector.total().records, 200);
        assert_eq!(collector.final_backlog(), 10);
        assert_eq!(collector.largest_backlog(), 20);
        assert_eq!(collector.total().errors["NOT_LEADER_OR_FOLLOWER"], 2);
    }
}
