//! Usage rates and throttle times for quota enforcement (KIP-13, KIP-124, KIP-599).

/// Length of one sample.
const SAMPLE_MS: i64 = 1_000;
/// Kafka's `quota.window.num`.
const SAMPLES: usize = 11;
/// The minimum window over which a rate is measured. An idle client may use this window's quota in one burst.
pub const WINDOW_MS: i64 = SAMPLE_MS * (SAMPLES as i64 - 1);

/// Usage over a sliding window of samples.
#[derive(Debug, Clone, Default)]
pub struct Rate {
    /// A ring buffer, indexed by sample number modulo `SAMPLES`.
    samples: [Sample; SAMPLES],
}

#[derive(Debug, Clone, Copy, Default)]
struct Sample {
    number: i64,
    amount: f64,
}

impl Rate {
    pub fn record(&mut self, now_ms: i64, amount: f64) {
        let number = now_ms.div_euclid(SAMPLE_MS);
        let sample = &mut self.samples[number.rem_euclid(SAMPLES as i64) as usize];
        if sample.number != number {
            *sample = Sample { number, amount: 0.0 };
        }
        sample.amount += amount;
    }

    /// Returns the rate per second and the length of the measured window in ms.
    fn per_second(&self, now_ms: i64) -> (f64, i64) {
        let newest = now_ms.div_euclid(SAMPLE_MS);
        let live = self
            .samples
            .iter()
            .filter(|sample| sample.number > newest - SAMPLES as i64 && sample.amount > 0.0);
        let (mut sum, mut oldest) = (0.0, newest);
        for sample in live {
            sum += sample.amount;
            oldest = oldest.min(sample.number);
        }
        let window_ms = (now_ms - oldest * SAMPLE_MS).max(WINDOW_MS);
        (sum * 1000.0 / window_ms as f64, window_ms)
    }

    /// The delay that brings the rate back to `quota`; 0 if the quota is not exceeded.
    pub fn throttle_time_ms(&self, now_ms: i64, quota: f64) -> i64 {
        let (rate, window_ms) = self.per_second(now_ms);
        if rate <= quota {
            return 0;
        }
        ((rate - quota) / quota * window_ms as f64).ceil().min(i64::from(i32::MAX) as f64) as i64
    }
}

/// The budget of `controller_mutation_rate`, in partitions. It starts full, with the quota for `SAMPLES`
/// seconds. Under a strict quota, it may be overdrawn by only one mutation.
#[derive(Debug, Clone, Default)]
pub struct TokenBucket {
    /// Tokens missing from a full bucket at `updated_ms`.
    used: f64,
    updated_ms: i64,
}

/// The result of charging a request's mutations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Admission {
    /// The number of leading mutations that are admitted.
    pub admitted: usize,
    /// The time until the bucket is no longer overdrawn; 0 if the client need not wait.
    pub throttle_time_ms: i32,
}

impl TokenBucket {
    /// Charges `mutations` in order. Each is a partition count, and `quota` is in partitions per second.
    ///
    /// A strict quota admits mutations until the bucket is overdrawn, and throttles only if it rejects one. A
    /// permissive quota admits all, and throttles if they overdraw the bucket.
    pub fn charge(&mut self, now_ms: i64, quota: f64, mutations: &[usize], is_strict: bool) -> Admission {
        let capacity = quota * (SAMPLES as i64 * SAMPLE_MS) as f64 / 1000.0;
        let refilled = quota * (now_ms - self.updated_ms).max(0) as f64 / 1000.0;
        self.used = (self.used - refilled).max(0.0);
        self.updated_ms = now_ms;
        let mut admitted = 0;
        for partitions in mutations {
            if is_strict && self.used > capacity {
                break;
            }
            self.used += *partitions as f64;
            admitted += 1;
        }
        let is_throttled = if is_strict { admitted < mutations.len() } else { admitted > 0 };
        let overdrawn = if is_throttled { (self.used - capacity).max(0.0) } else { 0.0 };
        Admission { admitted, throttle_time_ms: (overdrawn / quota * 1000.0).ceil() as i32 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_strict_bucket_rejects_mutations_until_its_debt_is_repaid() {
        let mut bucket = TokenBucket::default();
        let admission = |admitted, throttle_time_ms| Admission { admitted, throttle_time_ms };
        // 22 tokens, less 100, take 39 s to come back to 0.
        assert_eq!(bucket.charge(1_000, 2.0, &[100; 10], true), admission(1, 39_000));
        assert_eq!(bucket.charge(39_000, 2.0, &[1], true), admission(0, 1_000));
        assert_eq!(bucket.charge(40_000, 2.0, &[4], true), admission(1, 0));
        assert_eq!(bucket.charge(900_000, 2.0, &[22, 1, 1], true), admission(2, 500));
    }

    #[test]
    fn a_permissive_bucket_admits_all_mutations_and_throttles() {
        let mut bucket = TokenBucket::default();
        assert_eq!(bucket.charge(0, 2.0, &[11, 11], false), Admission { admitted: 2, throttle_time_ms: 0 });
        assert_eq!(bucket.charge(0, 2.0, &[5, 5], false), Admission { admitted: 2, throttle_time_ms: 5_000 });
    }

    #[test]
    fn a_client_at_twice_its_quota_is_throttled_half_of_the_time() {
        let (mut rate, mut now_ms, mut used) = (Rate::default(), 50_000, 0.0);
        let start_ms = now_ms;
        while now_ms < start_ms + 600_000 {
            rate.record(now_ms, 200.0);
            used += 200.0;
            // The client works for one second and then waits out its throttle time.
            now_ms += 1_000 + rate.throttle_time_ms(now_ms, 100.0);
        }
        let per_second = used * 1000.0 / (now_ms - start_ms) as f64;
        assert!((90.0..115.0).contains(&per_second), "{per_second}");
    }

    #[test]
    fn an_idle_client_may_burst_one_window_and_old_samples_expire() {
        let mut rate = Rate::default();
        rate.record(5, 1_000.0);
        assert_eq!(rate.throttle_time_ms(6, 100.0), 0);
        rate.record(7, 1_000.0);
        assert_eq!(rate.throttle_time_ms(8, 100.0), WINDOW_MS);
        assert_eq!(rate.throttle_time_ms(11_001, 100.0), 0);
    }
}
