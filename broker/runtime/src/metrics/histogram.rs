//! A latency histogram with 16 buckets per power of two. The relative error is at most 1/16, and recording
//! and merging are cheap.

const SUB_BUCKET_BITS: u32 = 4;
const SUB_BUCKETS: usize = 1 << SUB_BUCKET_BITS;
/// The number of powers of two above the linear range. Values of 2^40 (twelve days in microseconds) and above
/// fall into the last bucket.
const MAGNITUDES: usize = 40 - SUB_BUCKET_BITS as usize;
const BUCKETS: usize = (MAGNITUDES + 1) * SUB_BUCKETS;

/// A log-linear histogram.
#[derive(Debug, Clone)]
pub struct Histogram {
    counts: Box<[u64; BUCKETS]>,
    count: u64,
    sum: u64,
}

impl Default for Histogram {
    fn default() -> Self {
        Histogram { counts: Box::new([0; BUCKETS]), count: 0, sum: 0 }
    }
}

#[inline]
fn bucket_index(value: u64) -> usize {
    let magnitude = (64 - (value >> SUB_BUCKET_BITS).leading_zeros()) as usize;
    if magnitude <= 1 {
        return value as usize;
    }
    let sub_bucket = (value >> (magnitude - 1)) as usize - SUB_BUCKETS;
    (magnitude * SUB_BUCKETS + sub_bucket).min(BUCKETS - 1)
}

/// The largest value that falls into the bucket.
fn upper_bound(bucket: usize) -> u64 {
    let (magnitude, sub_bucket) = (bucket / SUB_BUCKETS, (bucket % SUB_BUCKETS) as u64);
    if magnitude <= 1 {
        return bucket as u64;
    }
    ((SUB_BUCKETS as u64 + sub_bucket + 1) << (magnitude - 1)) - 1
}

impl Histogram {
    #[inline]
    pub fn record(&mut self, value: u64) {
        self.counts[bucket_index(value)] += 1;
        self.count += 1;
        self.sum += value;
    }

    /// Adds the counts of another histogram.
    pub fn merge(&mut self, other: &Histogram) {
        self.counts
            .iter_mut()
            .zip(other.counts.iter())
            .for_each(|(count, other_count)| *count += other_count);
        self.count += other.count;
        self.sum += other.sum;
    }

    /// Returns the values recorded since the snapshot `earlier`.
    pub fn since(&self, earlier: &Histogram) -> Histogram {
        let mut delta = self.clone();
        delta
            .counts
            .iter_mut()
            .zip(earlier.counts.iter())
            .for_each(|(current, previous)| *current = current.saturating_sub(*previous));
        delta.count = self.count.saturating_sub(earlier.count);
        delta.sum = self.sum.saturating_sub(earlier.sum);
        delta
    }

    pub fn count(&self) -> u64 {
        self.count
    }

    pub fn sum(&self) -> u64 {
        self.sum
    }

    /// Returns the upper bound of the bucket that contains the quantile, or 0 if the histogram is empty.
    pub fn quantile(&self, quantile: f64) -> u64 {
        let rank = ((self.count as f64 * quantile).ceil() as u64).clamp(1, self.count.max(1));
        let mut cumulative = 0;
        for (bucket, count) in self.counts.iter().enumerate() {
            cumulative += count;
            if cumulative >= rank {
                return upper_bound(bucket);
            }
        }
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_relative_error_is_at_most_a_sixteenth() {
        for shift in 0..40 {
            for value in [1u64 << shift, (1 << shift) + 1, (1 << shift) * 3 / 2, (2 << shift) - 1] {
                let bound = upper_bound(bucket_index(value));
                assert!(bound >= value && bound - value <= value / 16, "{value} → {bound}");
            }
        }
        assert_eq!(bucket_index(u64::MAX), BUCKETS - 1);
    }

    #[test]
    fn quantiles_of_a_uniform_distribution_are_accurate() {
        let mut histogram = Histogram::default();
        (1..=1000).for_each(|value| histogram.record(value));
        let mut merged = Histogram::default();
        merged.merge(&histogram);
        assert!((500..=531).contains(&merged.quantile(0.5)));
        assert!((990..=1051).contains(&merged.quantile(0.99)));
        assert_eq!((merged.count(), merged.sum()), (1000, 500_500));
        assert_eq!(Histogram::default().quantile(0.99), 0);
    }
}
