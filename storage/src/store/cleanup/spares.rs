//! The pool of deleted segment files that are kept for reuse. Performs no I/O; see
//! [`recycle`](crate::partition::write::recycle).
//!
//! A log keeps one file per recently filled segment. So it holds only space that it would soon allocate
//! again, and a log that grows slowly keeps none.

use crate::clock::MonotonicMs;
use crate::store::read::cache::LogIndex;
use crate::types::Offset;
use std::collections::{BTreeMap, VecDeque};

/// The file of a deleted segment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Spare {
    /// The base offset of the deleted segment.
    pub base_offset: Offset,
    pub bytes: u64,
}

/// The spare files of a shard's logs.
#[derive(Debug, Default)]
pub(crate) struct Spares {
    by_log: BTreeMap<LogIndex, LogSpares>,
}

#[derive(Debug, Default)]
struct LogSpares {
    /// The times at which the log filled segments, oldest first.
    filled_ms: VecDeque<MonotonicMs>,
    files: VecDeque<Spare>,
}

impl Spares {
    /// Records that a log has filled a segment. Returns a spare file for its next segment, if it has one.
    pub(crate) fn on_segment_filled(&mut self, log: LogIndex, now_ms: MonotonicMs) -> Option<Spare> {
        let spares = self.by_log.entry(log).or_default();
        spares.filled_ms.push_back(now_ms);
        spares.files.pop_front()
    }

    /// Whether the log should keep another spare file.
    pub(crate) fn needs_spare(&self, log: LogIndex) -> bool {
        self.by_log.get(&log).is_some_and(|spares| spares.files.len() < spares.filled_ms.len())
    }

    pub(crate) fn insert(&mut self, log: LogIndex, file: Spare) {
        self.by_log.entry(log).or_default().files.push_back(file);
    }

    /// The size of all files.
    pub(crate) fn bytes(&self) -> u64 {
        self.by_log.values().flat_map(|spares| &spares.files).map(|file| file.bytes).sum()
    }

    /// Takes a spare file from the log with the most spare files.
    pub(crate) fn take_any(&mut self) -> Option<(LogIndex, Spare)> {
        let (log, spares) = self.by_log.iter_mut().max_by_key(|(_, spares)| spares.files.len())?;
        Some((*log, spares.files.pop_front()?))
    }

    /// Stops counting the segments that were filled at least `window_ms` ago. Removes and returns the files
    /// that become surplus.
    pub(crate) fn expire(&mut self, now_ms: MonotonicMs, window_ms: i64) -> Vec<(LogIndex, Spare)> {
        let mut surplus = Vec::new();
        self.by_log.retain(|log, LogSpares { filled_ms, files }| {
            while filled_ms.pop_front_if(|at_ms| now_ms - *at_ms >= window_ms).is_some() {}
            let count = files.len().saturating_sub(filled_ms.len());
            surplus.extend(files.drain(..count).map(|file| (*log, file)));
            !filled_ms.is_empty()
        });
        surplus
    }
}
