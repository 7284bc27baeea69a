//! The latency of journal commits.

use std::cell::RefCell;

use broker_runtime::metrics::{Histogram, Samples};
use storage::store::CommitEvent;

#[derive(Debug, Default)]
pub struct CommitMetrics {
    latency_us: RefCell<Histogram>,
}

impl CommitMetrics {
    /// Records the latency of a completed commit, and ignores other events.
    pub fn record(&self, event: CommitEvent<'_>) {
        if let CommitEvent::Done(latency) = event {
            self.latency_us.borrow_mut().record(u64::try_from(latency.as_micros()).unwrap_or(u64::MAX));
        }
    }

    /// Commit latencies, in microseconds.
    pub fn latency(&self) -> Histogram {
        self.latency_us.borrow().clone()
    }

    /// Adds count, sum and quantiles.
    pub fn collect(&self, shard: &str, samples: &mut Samples) {
        samples.summary(
            "broker_journal_commit_time_ms",
            "Time to write a journal commit, including fsync unless its topics do not require it, in ms.",
            &[("shard", shard)],
            &self.latency_us.borrow(),
            1e-3,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_counts_once_it_is_done() {
        let commits = CommitMetrics::default();
        for event in [CommitEvent::Readable, CommitEvent::Durable(&[])] {
            commits.record(event);
        }
        assert_eq!(commits.latency_us.borrow().count(), 0);
        commits.record(CommitEvent::Done(std::time::Duration::from_millis(1)));
        assert_eq!(commits.latency_us.borrow().count(), 1);
        let mut samples = Samples::default();
        commits.collect("3", &mut samples);
        assert!(samples.to_text().contains("\nbroker_journal_commit_time_ms_count{shard=\"3\"} 1\n"));
    }
}
