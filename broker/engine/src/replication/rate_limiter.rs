//! A byte rate limiter. It enforces replication throttles and tiering quotas, throttles moves between data
//! directories, and limits catch-up reads from segments to protect the latency of live traffic. Performs no
//! I/O.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use storage::MonotonicMs;

/// The lower bound of `read_bytes_max`, enough for a batch or two.
const READ_BYTES_MIN: usize = 4 << 10;

/// A token bucket whose burst is 100 ms of its rate plus one read. Clones share the bucket, even across
/// shards.
#[derive(Debug, Clone, Default)]
pub struct RateLimiter(Arc<Mutex<TokenBucket>>);

#[derive(Debug, Default)]
struct TokenBucket {
    bytes_per_second: u64,
    /// The bytes that may be read now. Negative after a read that exceeded the credit.
    credit: i64,
    refilled_ms: MonotonicMs,
}

impl RateLimiter {
    /// Creates a limiter. A rate of 0 means unlimited.
    pub fn new(bytes_per_second: u64) -> Self {
        RateLimiter(Arc::new(Mutex::new(TokenBucket { bytes_per_second, ..TokenBucket::default() })))
    }

    fn bucket(&self) -> MutexGuard<'_, TokenBucket> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn is_limited(&self) -> bool {
        self.bucket().bytes_per_second > 0
    }

    pub fn set_rate(&self, bytes_per_second: u64) {
        self.bucket().bytes_per_second = bytes_per_second;
    }

    /// Returns the recommended maximum read size: one second of the rate, but at least `READ_BYTES_MIN`. This
    /// avoids a long stall after the read.
    pub fn read_bytes_max(&self) -> usize {
        usize::try_from(self.bucket().bytes_per_second).unwrap_or(usize::MAX).max(READ_BYTES_MIN)
    }

    /// Returns how long to wait before the next read, or 0 if it may start now.
    pub fn wait_ms(&self, now_ms: MonotonicMs) -> u64 {
        let mut bucket = self.bucket();
        if bucket.bytes_per_second == 0 {
            return 0;
        }
        let rate = bucket.bytes_per_second.min(i64::MAX as u64 / 1_000_000) as i64;
        let elapsed_ms = (now_ms - bucket.refilled_ms).clamp(0, 100_000);
        let refill = rate * elapsed_ms / 1000;
        // Keep the elapsed time until it yields at least one byte of credit. Otherwise frequent calls would
        // prevent a low rate from refilling.
        if refill > 0 {
            bucket.refilled_ms = now_ms;
        }
        bucket.credit = (bucket.credit + refill).min(rate / 10);
        if bucket.credit >= 0 { 0 } else { (-bucket.credit * 1000 / rate) as u64 + 1 }
    }

    /// Charges `bytes` to the bucket.
    pub fn consume(&self, bytes: usize) {
        let mut bucket = self.bucket();
        if bucket.bytes_per_second > 0 {
            bucket.credit -= bytes as i64;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_converge_to_the_rate_and_an_unlimited_rate_never_waits() {
        let limiter = RateLimiter::new(1_000_000);
        let (mut now_ms, mut read) = (0, 0u64);
        while now_ms < 10_000 {
            match limiter.wait_ms(MonotonicMs(now_ms)) {
                0 => {
                    // Use a clone, as another shard would.
                    limiter.clone().consume(64 << 10);
                    read += 64 << 10;
                }
                wait => now_ms += wait as i64,
            }
        }
        assert!((9_800_000..10_300_000).contains(&read), "{read}");
        let unlimited = RateLimiter::new(0);
        unlimited.consume(1 << 40);
        assert_eq!(unlimited.wait_ms(MonotonicMs(0)), 0);
    }

    #[test]
    fn a_low_rate_refills_when_it_is_polled_every_millisecond() {
        let limiter = RateLimiter::new(100);
        limiter.consume(50);
        assert_eq!((0..1_000).find(|now_ms| limiter.wait_ms(MonotonicMs(*now_ms)) == 0), Some(500));
    }
}
