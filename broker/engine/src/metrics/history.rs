//! Throughput and latency of the last 15 minutes, as the console shows them.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use broker_runtime::metrics::Histogram;
use serde::{Deserialize, Serialize};

/// A quarter of an hour.
const POINTS_MAX: usize = 180;

/// The last minutes of one broker.
#[derive(Debug, Default)]
pub struct History(Mutex<VecDeque<Point>>);

/// What happened in one interval, for each second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Point {
    /// Its end, in milliseconds since 1970.
    pub at: i64,
    /// Record bytes from producers.
    pub bytes_in: f64,
    /// Record bytes to consumers.
    pub bytes_out: f64,
    /// Records from producers.
    pub records_in: f64,
    /// Partitions of produce and fetch requests that were refused.
    pub refused: f64,
    /// Produce requests, from their receipt until their answer's turn.
    pub produce: Latency,
    /// Of these, the time in which the journal writes and syncs what they brought.
    pub commit: Latency,
    /// The same until all in-sync replicas have it, for acks=all.
    pub replication: Latency,
    /// Fetch requests, including the time in which they wait for records.
    pub fetch: Latency,
}

/// How long something took, in milliseconds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Latency {
    /// How often it happened in a second.
    pub rate: f64,
    /// Half of them took no longer.
    pub p50_ms: f64,
    /// 99 of 100 took no longer.
    pub p99_ms: f64,
}

impl Latency {
    /// Summarizes a histogram of microseconds that covers `seconds`.
    pub fn of(histogram: &Histogram, seconds: f64) -> Latency {
        let quantile = |share| histogram.quantile(share) as f64 / 1e3;
        Latency { rate: histogram.count() as f64 / seconds, p50_ms: quantile(0.5), p99_ms: quantile(0.99) }
    }

    /// Of two brokers together: the slower one counts.
    pub fn join(self, other: Latency) -> Latency {
        Latency {
            rate: self.rate + other.rate,
            p50_ms: self.p50_ms.max(other.p50_ms),
            p99_ms: self.p99_ms.max(other.p99_ms),
        }
    }
}

impl History {
    fn points(&self) -> std::sync::MutexGuard<'_, VecDeque<Point>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// All points, the oldest first.
    pub fn all(&self) -> Vec<Point> {
        self.points().iter().copied().collect()
    }

    /// Appends a point, and drops the oldest one if the history is full.
    pub fn add(&self, point: Point) {
        let mut points = self.points();
        points.push_back(point);
        let surplus = points.len().saturating_sub(POINTS_MAX);
        points.drain(..surplus);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_points_go() {
        let history = History::default();
        (0..POINTS_MAX as i64 + 5).for_each(|at| history.add(Point { at, ..Point::default() }));
        assert_eq!((history.all().len(), history.all()[0].at), (POINTS_MAX, 5));
    }
}
