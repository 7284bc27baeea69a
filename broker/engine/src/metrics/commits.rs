//! The latency of journal commits.

use std::cell::RefCell;

use broker_runtime::metrics::{Histogram, Samples};
use storage::store::CommitEvent;

#[derive(Debug, Default)]
pub struct CommitMetrics {
    took: RefCell<Histogram>,
}

impl CommitMetrics {
    /// Records the latency of a completed commit, and ignores other events.
    pub fn note(&self, event: CommitEvent<'_>) {
        if let CommitEvent::Done(latency) = event {
            self.took.borrow_mut().record(u64::try_from(latency.as_micros()).unwrap_or(u64::MAX));
        }
    }

    /// Commit latencies, in microseconds.
    pub fn latency(&self) -> Histogram {
        self.took.borrow().clone()
    }

    /// Adds count, sum and quantiles.
    pub fn collect(&self, shard: &str, samples: &mut Samples) {
        samples.summary(
            "broker_journal_commit_time_ms",
            "Time to write a journal commit, including fsync unless its topics do not require it, in ms.",
            &[("shard", shard)],
            &self.took.borrow(),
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
            commits.note(event);
        }
        assert_eq!(commits.took.borrow().count(), 0);
        commits.note(CommitEvent::Done(std::time::Duration::from_millis(1)));
        assert_eq!(commits.took.borrow().count(), 1);
        let mut samples = Samples::default();
        commits.collect("3", &mut samples);
        assert!(samples.to_text().contains("\nbroker_journal_commit_time_ms_count{shard=\"3\"} 1\n"));
    }
}
