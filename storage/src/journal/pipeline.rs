//! Decides when a commit may begin while the previous one is in flight.
//!
//! With one commit at a time, an entry waits for half of the previous commit on average, and then for its
//! own. Two staggered commits halve that wait, but double the IOPS, so they are used only while they do not
//! slow the disk.

use std::sync::Arc;
use std::time::Duration;

use crate::window::{Sampler, Window};

pub(crate) const COMMITS_IN_FLIGHT_MAX: usize = 2;
/// The minimum commit latency for pipelining. On a faster disk, the gain is not worth the CPU time of twice
/// as many commits.
const LATENCY_MIN: Duration = Duration::from_micros(750);
/// The largest commit that its successor may overlap. Larger commits are slow because of their size, not the
/// disk's latency.
const COMMIT_BYTES_MAX: usize = 64 << 10;

/// Whether two synced commits may be in flight.
#[derive(Clone, Debug)]
pub enum Pipelining {
    /// Disabled. Required for buffered files, because a writeback error is reported to only one of two
    /// concurrent syncs.
    Off,
    /// Enabled while the disk's latency is high and does not rise with a second commit in flight.
    Adaptive(Arc<Window>),
    /// Enabled unconditionally, for tests.
    Always,
}

/// One journal's state of [`Pipelining`].
pub(super) enum Pipeline {
    Off,
    Adaptive(Box<Sampler>),
    Always,
}

impl Pipeline {
    pub(crate) fn new(pipelining: &Pipelining) -> Self {
        match pipelining {
            Pipelining::Off => Pipeline::Off,
            Pipelining::Adaptive(window) => Pipeline::Adaptive(Box::new(Sampler::new(Arc::clone(window)))),
            Pipelining::Always => Pipeline::Always,
        }
    }

    /// The minimum delay from the start of a commit of `bytes` to the start of the next commit. `None` if
    /// they must not overlap.
    pub(crate) fn stagger(&self, bytes: usize) -> Option<Duration> {
        match self {
            Pipeline::Off => None,
            // Use less than half the latency, because there is no timer: the first append after the delay
            // starts the commit.
            Pipeline::Adaptive(sampler) => {
                (sampler.size() > 1 && is_latency_bound(sampler, bytes)).then(|| sampler.baseline() * 2 / 5)
            }
            Pipeline::Always => Some(Duration::ZERO),
        }
    }

    /// Records a completed commit. `has_successor` is true if entries were added while it was in flight.
    pub(crate) fn record_commit(&mut self, bytes: usize, latency: Duration, has_successor: bool) {
        if let Pipeline::Adaptive(sampler) = self {
            sampler.record_commit(latency, has_successor && is_latency_bound(sampler, bytes));
        }
    }
}

fn is_latency_bound(sampler: &Sampler, bytes: usize) -> bool {
    sampler.baseline() >= LATENCY_MIN && bytes <= COMMIT_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_small_commits_on_a_slow_disk_with_spare_iops_are_pipelined() {
        for (bytes, latency_us, expected_percent) in [
            (4096, [1000, 1100], 98..100),
            (4096, [1000, 2000], 0..1),
            (4096, [200, 200], 0..1),
            (1 << 20, [1000, 1000], 0..1),
        ] {
            let mut pipeline = Pipeline::new(&Pipelining::Adaptive(Window::new(COMMITS_IN_FLIGHT_MAX, 1)));
            let pipelined = (0..20_000).filter(|_| {
                let is_pipelined = pipeline.stagger(bytes).is_some();
                pipeline.record_commit(
                    bytes,
                    Duration::from_micros(latency_us[usize::from(is_pipelined)]),
                    true,
                );
                is_pipelined
            });
            assert!(expected_percent.contains(&(pipelined.count() / 200)), "{bytes} bytes, {latency_us:?}");
        }
    }
}
