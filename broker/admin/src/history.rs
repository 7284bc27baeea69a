//! Samples the broker's throughput and latency every few seconds, for the console's charts.
//!
//! Sampling runs even while the console is closed, so that an operator can see when a slowdown began. A
//! sample takes a few microseconds.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use broker_engine::metrics::history::{Latency, Point};
use broker_runtime::clock::wall_clock_ms;
use broker_runtime::metrics::Histogram;
use broker_server::shard::Shard;
use protocol::ApiKey;

use broker_http::state::Admin;

/// The sampling interval. Timestamps are multiples of it, so that the points of different brokers align.
pub(crate) const INTERVAL_MS: i64 = 5000;
/// A sample is skipped if a shard does not respond within this time.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(2);

/// A snapshot of the cumulative counters.
#[derive(Debug, Clone, Default)]
struct CounterSnapshot {
    bytes_in: u64,
    bytes_out: u64,
    records_in: u64,
    rejected: u64,
    produce: Histogram,
    commit: Histogram,
    replication: Histogram,
    fetch: Histogram,
}

impl CounterSnapshot {
    fn from_shard(shard: &Shard) -> CounterSnapshot {
        let metrics = &shard.metrics;
        CounterSnapshot {
            bytes_in: metrics.bytes_in.get(),
            bytes_out: metrics.bytes_out.get(),
            records_in: metrics.messages_in.get(),
            rejected: metrics.failed_produce_requests.get() + metrics.failed_fetch_requests.get(),
            produce: metrics.requests.latency(ApiKey::Produce as i16),
            commit: metrics.commits.latency(),
            replication: shard.replication.replicas.counters.replication_time_us.borrow().clone(),
            fetch: metrics.requests.latency(ApiKey::Fetch as i16),
        }
    }

    fn merge(&mut self, other: &CounterSnapshot) {
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.records_in += other.records_in;
        self.rejected += other.rejected;
        self.produce.merge(&other.produce);
        self.commit.merge(&other.commit);
        self.replication.merge(&other.replication);
        self.fetch.merge(&other.fetch);
    }

    fn point(&self, before: &CounterSnapshot, at: i64, seconds: f64) -> Point {
        let rate = |current: u64, previous: u64| current.saturating_sub(previous) as f64 / seconds;
        let latency = |current: &Histogram, previous: &Histogram| {
            Latency::from_histogram(&current.since(previous), seconds)
        };
        Point {
            at,
            bytes_in: rate(self.bytes_in, before.bytes_in),
            bytes_out: rate(self.bytes_out, before.bytes_out),
            records_in: rate(self.records_in, before.records_in),
            refused: rate(self.rejected, before.rejected),
            produce: latency(&self.produce, &before.produce),
            commit: latency(&self.commit, &before.commit),
            replication: latency(&self.replication, &before.replication),
            fetch: latency(&self.fetch, &before.fetch),
        }
    }
}

/// Merges the points of several brokers by timestamp.
pub(crate) fn aggregate(brokers: impl IntoIterator<Item = Vec<Point>>) -> Vec<Point> {
    let mut joined: BTreeMap<i64, Point> = BTreeMap::new();
    for point in brokers.into_iter().flatten() {
        let sum = joined.entry(point.at).or_insert(Point { at: point.at, ..Point::default() });
        sum.bytes_in += point.bytes_in;
        sum.bytes_out += point.bytes_out;
        sum.records_in += point.records_in;
        sum.refused += point.refused;
        sum.produce = sum.produce.merge(point.produce);
        sum.commit = sum.commit.merge(point.commit);
        sum.replication = sum.replication.merge(point.replication);
        sum.fetch = sum.fetch.merge(point.fetch);
    }
    joined.into_values().collect()
}

/// Records one point per interval. Never returns.
pub(crate) async fn run_sampler(admin: &Admin) {
    let mut last: Option<(Instant, CounterSnapshot)> = None;
    loop {
        let pause = INTERVAL_MS - wall_clock_ms().0.rem_euclid(INTERVAL_MS);
        tokio::time::sleep(Duration::from_millis(pause as u64)).await;
        let per_shard = admin.shards.call_all(|shard| std::future::ready(CounterSnapshot::from_shard(shard)));
        let Ok(per_shard) = tokio::time::timeout(SAMPLE_TIMEOUT, per_shard).await else { continue };
        let mut current = CounterSnapshot::default();
        per_shard.iter().for_each(|counts| current.merge(counts));
        // The timer may have been a little early or late.
        let at = (wall_clock_ms().0 + INTERVAL_MS / 2).div_euclid(INTERVAL_MS) * INTERVAL_MS;
        if let Some((sampled_at, before)) = &last {
            admin.broker.history.add(current.point(before, at, sampled_at.elapsed().as_secs_f64().max(1e-3)));
        }
        last = Some((Instant::now(), current));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_covers_the_interval_since_the_previous_one() {
        let mut before = CounterSnapshot { bytes_in: 100, ..CounterSnapshot::default() };
        before.produce.record(1_000_000);
        let mut current = CounterSnapshot { bytes_in: 1100, ..before.clone() };
        (0..10).for_each(|_| current.produce.record(2000));
        let point = current.point(&before, 5000, 5.0);
        assert_eq!((point.at, point.bytes_in, point.produce.rate), (5000, 200.0, 2.0));
        assert!((1.9..2.2).contains(&point.produce.p99_ms), "{point:?}");
        assert_eq!(current.point(&current, 0, 5.0).produce, Latency::default());
    }

    #[test]
    fn aggregation_sums_traffic_and_keeps_the_worst_latency() {
        let point = |at, bytes_in, p99_ms| Point {
            at,
            bytes_in,
            produce: Latency { rate: 1.0, p99_ms, ..Latency::default() },
            ..Point::default()
        };
        let all = aggregate([vec![point(5, 1.0, 3.0), point(10, 1.0, 3.0)], vec![point(10, 2.0, 9.0)]]);
        let summary: Vec<_> =
            all.iter().map(|point| (point.at, point.bytes_in, point.produce.p99_ms)).collect();
        assert_eq!(summary, [(5, 1.0, 3.0), (10, 3.0, 9.0)]);
        assert_eq!(all[1].produce.rate, 2.0);
    }
}
