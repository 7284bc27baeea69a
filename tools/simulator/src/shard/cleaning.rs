//! Compaction of the store's logs, as the broker does it beside everything else.

use std::rc::Rc;

use broker_engine::logs::compaction::is_fully_replicated;
use broker_engine::replication::Host;
use storage::cleaner::{CleanerConfig, CleanerHost};
use storage::{LogConfig, ReadError, TopicIdPartition};

use super::event::Event;
use super::host::Shard;
use super::life::read_up_to;

/// Logs that are compacted in one go, at most.
const LOGS_MAX: usize = 4;

/// How the cluster's own topics are kept: in small segments, so that there is something to compact.
pub(super) fn compacted(config: &LogConfig) -> LogConfig {
    LogConfig {
        segment_bytes: 2 << 10,
        cleanup_delete: false,
        cleanup_compact: true,
        min_cleanable_dirty_ratio: 0.1,
        // Shorter than a run, so that markers go, too.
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
        self.take_turns().await;
        work()
    }

    async fn pace(&self, _: usize) {
        self.take_turns().await;
    }

    fn is_fully_replicated(&self, id: TopicIdPartition) -> bool {
        is_fully_replicated(&self.metadata.image.current(), id)
    }

    fn secret(&self) -> [u8; 16] {
        u128::from(self.random.borrow_mut().bits()).to_be_bytes()
    }
}

/// Compacts the logs that need it, and tells what is left of them.
pub(super) async fn clean(shard: &Rc<Shard>) {
    for _ in 0..LOGS_MAX {
        if !clean_one(shard).await {
            return;
        }
    }
}

/// Answers whether there was one.
async fn clean_one(shard: &Rc<Shard>) -> bool {
    let config = CleanerConfig { dedupe_buffer_bytes: 1 << 16, io_buffer_bytes: 1 << 10 };
    // What cannot be compacted now is looked at again.
    let Ok(Some(report)) = shard.store().clean_next(&**shard, &config, shard.now.get().proven).await else {
        return false;
    };
    let Some(log) = shard.store().partition(&report.partition) else { return true };
    match read_up_to(&log, report.clean_end).await {
        Ok(left) => shard.tell(Event::Cleaned(log.id(), left)),
        Err(ReadError::Offline(why)) => {
            shard.tell(Event::Broken(Some(log.id()), format!("a compacted log cannot be read: {why}")));
        }
        // It is gone, or cut.
        Err(_) => {}
    }
    true
}
