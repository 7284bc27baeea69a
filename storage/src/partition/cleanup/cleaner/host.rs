//! The cleaner's settings, and its host trait for background CPU work and I/O throttling.

use crate::types::TopicIdPartition;

/// Settings of the cleaner of one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CleanerConfig {
    /// The memory limit of the offset map: one pass's share of `log.cleaner.dedupe.buffer.size`.
    pub dedupe_buffer_bytes: usize,
    /// The largest read or write (`log.cleaner.io.buffer.size`). A larger batch is read whole.
    pub io_buffer_bytes: usize,
}

impl Default for CleanerConfig {
    fn default() -> Self {
        Self { dedupe_buffer_bytes: 128 << 20, io_buffer_bytes: 512 << 10 }
    }
}

/// The services that the cleaner needs from its shard. The broker uses low-priority threads and a rate
/// limit; tests run the work inline.
#[allow(async_fn_in_trait, reason = "hosts belong to one executor; no caller wants a Send bound")]
pub trait CleanerHost {
    /// Runs `work`, which may take several milliseconds, without blocking the shard.
    async fn compute<R, F>(&self, work: F) -> R
    where
        R: Send + 'static,
        F: FnOnce() -> R + Send + 'static;

    /// Waits until `bytes` more may be read or written (`log.cleaner.io.max.bytes.per.second`).
    async fn throttle(&self, bytes: usize);

    /// Whether all replicas of a partition are in sync.
    fn is_fully_replicated(&self, id: TopicIdPartition) -> bool;

    /// Returns a new random key for the hash function of an offset map.
    fn random_hash_key(&self) -> [u8; 16];
}
