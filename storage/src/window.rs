//! An adaptive limit on the I/O that a disk can have in flight without delaying commits. Reads no clock.
//!
//! A disk that serves one request at a time, or has reached its IOPS limit, delays a commit by everything in
//! flight. A network volume or an SSD serves many at once. So a window doubles while there is demand for it,
//! and halves when commits are over 25% slower than at size 1, or the demand ends. Failed attempts back off
//! exponentially.
//!
//! The shards of a disk share the window. With one each, they would mistake each other's queueing for the
//! baseline.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// Each decision uses the median latency of this many commits of one shard.
const SAMPLE_COMMITS: usize = 15;
/// The maximum backoff, in samples per shard. It makes failed attempts to grow too rare to affect the p99
/// commit latency.
const BACKOFF_MAX: usize = 256;
/// After this many samples, the baseline is measured again: the load may have become lighter.
const BASELINE_SAMPLES_MAX: usize = 512;

/// A concurrency limit that adapts to the latency of commits.
#[derive(Debug)]
pub struct Window {
    size: AtomicUsize,
    size_max: usize,
    shards: usize,
    history: Mutex<History>,
}

#[derive(Debug, Default)]
struct History {
    /// The size that last delayed commits, and the current backoff.
    failure: Option<(usize, usize)>,
    /// The number of samples with demand that must pass before the window may grow.
    hold_samples: usize,
    /// Consecutive samples without demand.
    samples_without_demand: usize,
}

impl Window {
    pub(crate) fn new(size_max: usize, shards: usize) -> Arc<Window> {
        Arc::new(Window { size: AtomicUsize::new(1), size_max, shards, history: Mutex::default() })
    }

    fn resize(&self, sample: &Sample, median: Duration, baseline: Option<Duration>) {
        let history = &mut *self.history.lock().unwrap_or_else(PoisonError::into_inner);
        let mut size = sample.size;
        if self.size.load(Relaxed) != size {
            return;
        }
        let Some(baseline) = baseline else {
            history.hold_samples = 2 * self.shards;
            return self.size.store(1, Relaxed);
        };
        history.samples_without_demand =
            if sample.commits_with_demand == 0 { history.samples_without_demand + 1 } else { 0 };
        if median > baseline + baseline / 4 {
            let backoff = history.failure.map_or(4, |(_, backoff)| (4 * backoff).min(BACKOFF_MAX));
            (history.failure, history.hold_samples) = (Some((size, backoff)), backoff * self.shards);
            size /= 2;
        } else if history.samples_without_demand >= 2 * self.shards {
            // An unused size is untested, so the next burst must not get it.
            size = size.div_ceil(2);
        } else if sample.commits_with_demand > SAMPLE_COMMITS / 2 {
            if let Some((_, backoff)) = history.failure.as_mut().filter(|(failed, _)| size >= *failed) {
                *backoff = backoff.div_ceil(2);
            }
            match history.hold_samples {
                // The new size has to pass a few samples before the next step.
                0 => (size, history.hold_samples) = ((2 * size).min(self.size_max), 2 * self.shards),
                _ => history.hold_samples -= 1,
            }
        }
        self.size.store(size, Relaxed);
    }
}

/// Consecutive commits at one size of the window.
#[derive(Debug, Default)]
struct Sample {
    size: usize,
    latencies: [Duration; SAMPLE_COMMITS],
    commits: usize,
    commits_with_demand: usize,
}

/// One shard's measurements for a [`Window`].
#[derive(Debug)]
pub(crate) struct Sampler {
    window: Arc<Window>,
    sample: Sample,
    baseline: Duration,
    /// The number of further samples for which `baseline` is valid.
    baseline_samples_left: usize,
}

impl Sampler {
    pub(crate) fn new(window: Arc<Window>) -> Self {
        Sampler { window, sample: Sample::default(), baseline: Duration::ZERO, baseline_samples_left: 0 }
    }

    pub(crate) fn size(&self) -> usize {
        self.window.size.load(Relaxed)
    }

    /// The last median commit latency at window size 1, or zero.
    pub(crate) fn baseline(&self) -> Duration {
        self.baseline
    }

    /// Records a commit's latency. `has_demand` is whether the window was limiting any I/O when the commit
    /// ended.
    pub(crate) fn record_commit(&mut self, latency: Duration, has_demand: bool) {
        let (size, sample) = (self.size(), &mut self.sample);
        if sample.size != size || sample.commits == SAMPLE_COMMITS {
            *sample = Sample { size, ..Sample::default() };
        }
        sample.latencies[sample.commits] = latency;
        sample.commits += 1;
        sample.commits_with_demand += usize::from(has_demand);
        if sample.commits == SAMPLE_COMMITS {
            let median = *sample.latencies.select_nth_unstable(SAMPLE_COMMITS / 2).1;
            if size == 1 {
                (self.baseline, self.baseline_samples_left) = (median, BASELINE_SAMPLES_MAX);
            }
            self.window.resize(sample, median, (self.baseline_samples_left > 0).then_some(self.baseline));
            self.baseline_samples_left = self.baseline_samples_left.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn samplers(shards: usize) -> Vec<Sampler> {
        let window = Window::new(16, shards);
        (0..shards).map(|_| Sampler::new(Arc::clone(&window))).collect()
    }

    /// The sorted window sizes during 20,000 commits of each shard. The shards' commits differ in latency,
    /// and some stall.
    fn sizes(samplers: &mut [Sampler], parallelism: usize, has_demand: bool) -> Vec<usize> {
        let mut sizes = Vec::new();
        for commit in 0..20_000 {
            for (shard, sampler) in samplers.iter_mut().enumerate() {
                let stall_ms = if commit % 10 == 0 { 500 } else { 0 };
                let latency_ms = (1 + shard) * sampler.size().div_ceil(parallelism) + stall_ms;
                sampler.record_commit(Duration::from_millis(latency_ms as u64), has_demand);
                sizes.push(sampler.size());
            }
        }
        sizes.sort_unstable();
        sizes
    }

    #[test]
    fn the_window_follows_the_disks_parallelism_and_exceeds_it_for_under_one_percent_of_commits() {
        for mut samplers in [1, 8].map(samplers) {
            for parallelism in [1, 16, 4, 1] {
                let sizes = sizes(&mut samplers, parallelism, true);
                assert_eq!([25, 99].map(|percent| sizes[sizes.len() * percent / 100]), [parallelism; 2]);
            }
        }
    }

    #[test]
    fn the_baseline_of_a_heavier_load_expires() {
        let mut samplers = samplers(1);
        (0..1000).for_each(|_| samplers[0].record_commit(Duration::from_secs(1), true));
        assert_eq!(samplers[0].size(), 16);
        assert_eq!(sizes(&mut samplers, 1, true)[10_000], 1);
    }

    #[test]
    fn an_unused_window_shrinks() {
        let mut samplers = samplers(2);
        for (has_demand, expected) in [(true, 16), (false, 1)] {
            sizes(&mut samplers, 16, has_demand);
            assert_eq!(samplers[0].size(), expected);
        }
    }
}
