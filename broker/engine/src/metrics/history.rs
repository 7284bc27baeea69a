//! Throughput and latency of the last 15 minutes, as the console shows them.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use broker_runtime::metrics::Histogram;
use serde::{Deserialize, Serialize};

/// The number of retained points, which covers 15 minutes.
const POINTS_MAX: usize = 180;

/// The recent data points of one broker.
#[derive(Debug, Default)]
pub struct History(Mutex<VecDeque<Point>>);

/// The per-second rates and the latencies of one interval.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Point {
    /// The end of the interval, in milliseconds since the Unix epoch.
    pub at: i64,
    /// Record bytes from producers.
    pub bytes_in: f64,
    /// Record bytes to consumers.
    pub bytes_out: f64,
    /// Records from producers.
    pub records_in: f64,
    /// Failed produce and fetch requests, counted per partition.
    pub refused: f64,
    /// Produce requests, from receipt until the response is next to be sent.
    pub produce: Latency,
    /// Journal commits, including fsync. Part of the produce latency.
    pub commit: Latency,
    /// The time until all in-sync replicas have a batch, for acks=all.
    pub replication: Latency,
    /// Fetch requests, including the wait for records.
    pub fetch: Latency,
}

/// The rate and latency percentiles of an operation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Latency {
    /// Operations per second.
    pub rate: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
}

impl Latency {
    /// Summarizes a histogram of microseconds that covers `seconds`.
    pub fn from_histogram(histogram: &Histogram, seconds: f64) -> Latency {
        let quantile = |fraction| histogram.quantile(fraction) as f64 / 1e3;
        Latency { rate: histogram.count() as f64 / seconds, p50_ms: quantile(0.5), p99_ms: quantile(0.99) }
    }

    /// Combines the values of two brokers: the sum of the rates, and the higher of each percentile.
    pub fn merge(self, other: Latency) -> Latency {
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
    fn the_oldest_points_are_evicted() {
        let history = History::default();
        (0..POINTS_MAX as i64 + 5).for_each(|at| history.add(Point { at, ..Point::default() }));
        assert_eq!((history.all().len(), history.all()[0].at), (POINTS_MAX, 5));
    }
}
