//! Reporting of partitions whose open transactions hold back `read_committed` consumers.

use crate::{disk::Disk, store::shard_store::ShardStore, types::TopicIdPartition};

/// A log with an open transaction, or whose last stable offset is below its high watermark.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnstablePartition {
    pub id: TopicIdPartition,
    /// The start of the oldest open transaction, in milliseconds since the Unix epoch: the time at which its
    /// first batch was appended here. If it was open at startup or a truncation, the timestamp of one of its
    /// batches, or the startup time if its first batch was replayed from the journal. `None` if the timestamp
    /// is missing, or every transaction already has a marker.
    pub open_since_ms: Option<i64>,
    /// The high watermark minus the last stable offset.
    pub last_stable_offset_lag: i64,
}

impl<D: Disk> ShardStore<D> {
    /// The online logs that have an `open_since_ms` or a `last_stable_offset_lag`.
    pub fn unstable_partitions(&self) -> Vec<UnstablePartition> {
        let logs = self.shared.logs.borrow();
        let unstable = logs.iter().flatten().filter_map(|log| {
            let state = log.state.borrow();
            // A copied transaction stays open for as long as its mirror is paused or behind.
            let is_local = state.config.access != crate::config::WriteAccess::Copy;
            let open_since_ms = state.transactions.as_ref()?.open_since_ms().filter(|_| is_local);
            let last_stable_offset_lag = state.high_watermark.0 - state.last_stable_offset().0;
            let is_unstable = state.is_online() && (open_since_ms.is_some() || last_stable_offset_lag > 0);
            is_unstable.then_some(UnstablePartition { id: log.id, open_since_ms, last_stable_offset_lag })
        });
        unstable.collect()
    }
}
