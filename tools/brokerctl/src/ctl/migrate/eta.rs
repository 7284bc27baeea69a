//! Estimates the time until the copies catch up. It uses the rate at which the backlog shrinks, which
//! accounts for newly produced records.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The sliding window over which the rate is measured.
const WINDOW: Duration = Duration::from_secs(30);
/// Samples that span less than this give no estimate.
const MIN_SAMPLE_SPAN: Duration = Duration::from_secs(2);

/// Recent samples of the backlog.
#[derive(Debug, Default)]
pub(crate) struct EtaEstimator {
    samples: VecDeque<(Instant, f64)>,
}

impl EtaEstimator {
    /// Records the current backlog.
    pub(crate) fn record(&mut self, now: Instant, remaining_bytes: f64) {
        self.samples.push_back((now, remaining_bytes));
        while self.samples.front().is_some_and(|(at, _)| now - *at > WINDOW) {
            self.samples.pop_front();
        }
    }

    /// Returns `None` if there are too few samples or the backlog is not shrinking.
    pub(crate) fn time_left(&self) -> Option<Duration> {
        let ((first, before), (last, remaining)) = (self.samples.front()?, self.samples.back()?);
        let elapsed = *last - *first;
        let drained = before - remaining;
        if elapsed < MIN_SAMPLE_SPAN || drained <= 0.0 {
            return None;
        }
        Duration::try_from_secs_f64(remaining / drained * elapsed.as_secs_f64()).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_follows_the_rate_at_which_the_backlog_shrinks() {
        let start = Instant::now();
        let mut eta = EtaEstimator::default();
        eta.record(start, 100.0);
        assert_eq!(eta.time_left(), None);
        eta.record(start + Duration::from_secs(10), 80.0);
        assert_eq!(eta.time_left(), Some(Duration::from_secs(40)));
        eta.record(start + Duration::from_secs(50), 79.0);
        eta.record(start + Duration::from_secs(60), 99.0);
        assert_eq!(eta.time_left(), None, "the backlog is growing");
    }
}
