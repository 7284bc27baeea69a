//! The queue of logs with changes that are not checkpointed, oldest change first. Performs no I/O.

use crate::clock::MonotonicMs;
use crate::store::read::cache::LogIndex;
use std::collections::VecDeque;

/// A log with changes that are not checkpointed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DirtyLog {
    pub index: LogIndex,
    /// A lower bound on the commit of the oldest change.
    pub from_commit: u64,
    /// The approximate time of the oldest change.
    pub since_ms: MonotonicMs,
    /// Whether the log had no files when it was added, and the flusher has not created them since.
    pub is_new: bool,
}

/// Holds each log at most once.
#[derive(Debug, Default)]
pub(crate) struct DirtyLogs(VecDeque<DirtyLog>);

impl DirtyLogs {
    /// Adds a log that is not in the queue.
    pub(crate) fn insert(&mut self, log: DirtyLog) {
        let position = self.0.partition_point(|other| other.from_commit <= log.from_commit);
        self.0.insert(position, log);
    }

    /// Adds logs that are not in the queue.
    pub(crate) fn insert_all(&mut self, logs: impl IntoIterator<Item = DirtyLog>) {
        self.0.extend(logs);
        self.0.make_contiguous().sort_by_key(|log| log.from_commit);
    }

    /// Removes and returns up to `count` logs with the oldest changes.
    pub(crate) fn take_oldest(&mut self, count: usize) -> Vec<DirtyLog> {
        self.0.drain(..count.min(self.0.len())).collect()
    }

    /// The log with the oldest change.
    pub(crate) fn oldest(&self) -> Option<DirtyLog> {
        self.0.front().copied()
    }

    /// The logs that are [new](DirtyLog::is_new), oldest first.
    pub(crate) fn new_logs(&self) -> Vec<LogIndex> {
        self.0.iter().filter(|log| log.is_new).map(|log| log.index).collect()
    }

    pub(crate) fn mark_files_created(&mut self, mut logs: Vec<LogIndex>) {
        logs.sort_unstable();
        self.0.iter_mut().for_each(|log| log.is_new &= logs.binary_search(&log.index).is_err());
    }

    /// The newest commit, at most `up_to`, that no dirty log needs.
    pub(crate) fn releasable_up_to(&self, up_to: u64) -> u64 {
        self.oldest().map_or(up_to, |log| up_to.min(log.from_commit.saturating_sub(1)))
    }

    pub(crate) fn remove(&mut self, index: LogIndex) {
        self.0.retain(|log| log.index != index);
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(index: LogIndex, from_commit: u64) -> DirtyLog {
        DirtyLog { index, from_commit, since_ms: MonotonicMs::default(), is_new: false }
    }

    #[test]
    fn a_commit_is_needed_until_all_of_its_logs_are_taken() {
        let mut dirty = DirtyLogs::default();
        [log(0, 5), log(1, 5), log(2, 9)].into_iter().for_each(|log| dirty.insert(log));
        assert_eq!(dirty.take_oldest(1), [log(0, 5)]);
        assert_eq!(dirty.releasable_up_to(20), 4);
        dirty.insert_all([log(0, 7)]);
        assert_eq!(dirty.take_oldest(1), [log(1, 5)]);
        assert_eq!((dirty.releasable_up_to(20), dirty.releasable_up_to(3)), (6, 3));
        assert_eq!(dirty.take_oldest(usize::MAX), [log(0, 7), log(2, 9)]);
        assert_eq!(dirty.releasable_up_to(20), 20);
    }
}
