//! Background compaction of the shard's logs.

use std::rc::Rc;

use broker_engine::logs::compaction::is_fully_replicated;
use broker_engine::replication::Host;
use storage::cleaner::{CleanerConfig, CleanerHost};
use storage::{LogConfig, ReadError, TopicIdPartition};

use super::event::Event;
use super::host::Shard;
use super::incarnation::read_up_to;

/// The maximum number of logs that are compacted in one round.
const LOGS_PER_ROUND_MAX: usize = 4;

/// The config of a compacted topic. Its segments are small, so that there is something to compact.
pub(super) fn compacted_config(config: &LogConfig) -> LogConfig {
    LogConfig {
        segment_bytes: 2 << 10,
        cleanup_delete: false,
        cleanup_compact: true,
        min_cleanable_dirty_ratio: 0.1,
        // Shorter than a run, so that markers are removed too.
        delete_retention_ms: 100,
        ..config.clone()
    }
}

impl CleanerHost for Shard {
    async fn compute<R, F>(&self, work: F) -> R
    where
        R: Send + 'static,
        F: FnOnce() -> R + Send + 'static,
    {
        self.yield_briefly().await;
        work()
    }

    async fn throttle(&self, _: usize) {
        self.yield_briefly().await;
    }

    fn is_fully_replicated(&self, id: TopicIdPartition) -> bool {
        is_fully_replicated(&self.metadata.image.current(), id)
    }

    fn random_hash_key(&self) -> [u8; 16] {
        u128::from(self.random.borrow_mut().bits()).to_be_bytes()
    }
}

/// Compacts up to `LOGS_PER_ROUND_MAX` logs that need it, and reports their remaining batches to the oracle.
pub(super) async fn clean(shard: &Rc<Shard>) {
    for _ in 0..LOGS_PER_ROUND_MAX {
        if !clean_one(shard).await {
            return;
        }
    }
}

/// Returns whether a log was compacted.
async fn clean_one(shard: &Rc<Shard>) -> bool {
    let config = CleanerConfig { dedupe_buffer_bytes: 1 << 16, io_buffer_bytes: 1 << 10 };
    // A failed compaction is retried in a later round.
    let Ok(Some(report)) = shard.store().clean_next(&**shard, &config, shard.now.get().validated).await
    else {
        return false;
    };
    let Some(log) = shard.store().partition(&report.partition) else { return true };
    let truncations = log.truncations_and_repairs();
    match read_up_to(&log, report.clean_end).await {
        Ok(_) if log.truncations_and_repairs() != truncations => {}
        Ok(retained) => shard.emit(Event::Compacted(log.id(), retained)),
        Err(ReadError::Offline(reason)) => {
            shard.emit(Event::Violation(Some(log.id()), format!("a compacted log cannot be read: {reason}")));
        }
        // The log was deleted or truncated.
        Err(_) => {}
    }
    true
}
