//! An estimate of the cache size that readers need. Performs no I/O.
//!
//! Memory that is used for the first time costs a page fault, and memory that is reused soon is faster. So
//! the cache stays small, and grows towards its limit only while readers lag by more than half of its current
//! size.

use crate::clock::MonotonicMs;

/// The minimum demand, which covers the flusher's lag and consumers that pause for a few seconds.
const BYTES_MIN: usize = 256 << 20;
/// A reader's lag is remembered for one to two periods.
const PERIOD_MS: i64 = 60_000;

#[derive(Debug, Default)]
pub(crate) struct CacheDemand {
    /// The largest lag in this period and in the last one.
    lag_bytes: [usize; 2],
    period_end_ms: MonotonicMs,
}

impl CacheDemand {
    /// Records a read that lags the shard's latest append by `lag_bytes`.
    pub(crate) fn record_read(&mut self, lag_bytes: usize) {
        self.lag_bytes[0] = self.lag_bytes[0].max(lag_bytes);
    }

    /// Starts a new period when one is due. Call it about once per second.
    pub(crate) fn tick(&mut self, now_ms: MonotonicMs) {
        if now_ms >= self.period_end_ms {
            (self.lag_bytes, self.period_end_ms) = ([0, self.lag_bytes[0]], now_ms + PERIOD_MS);
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        BYTES_MIN.max(2 * self.lag_bytes[0].max(self.lag_bytes[1]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_demand_follows_the_slowest_recent_reader() {
        let mut demand = CacheDemand::default();
        demand.record_read(1 << 20);
        assert_eq!(demand.bytes(), BYTES_MIN);
        [1 << 30, 0].into_iter().for_each(|lag_bytes| demand.record_read(lag_bytes));
        for (now_ms, expected) in [(0, 2 << 30), (PERIOD_MS - 1, 2 << 30), (PERIOD_MS, BYTES_MIN)] {
            demand.tick(MonotonicMs(now_ms));
            assert_eq!(demand.bytes(), expected);
        }
    }
}
