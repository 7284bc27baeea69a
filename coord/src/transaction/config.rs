//! The `transaction.*` configs that affect the coordinator's decisions.

use super::limits::Memory;
use crate::planted::Planted;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionConfig {
    /// The longest timeout that a producer may request (`transaction.max.timeout.ms`).
    pub transaction_max_timeout_ms: i32,
    /// The idle time after which an id expires (`transactional.id.expiration.ms`).
    pub transactional_id_expiration_ms: i64,
    /// The interval between scans for expired ids
    /// (`transaction.remove.expired.transaction.cleanup.interval.ms`).
    pub expiration_check_interval_ms: i64,
    /// How long a request waits for a transaction to complete before it fails with CONCURRENT_TRANSACTIONS.
    pub wait_timeout_ms: i64,
    /// The epoch of a new producer id: 0, except in tests, which start near
    /// [`LAST_EPOCH`](super::state::LAST_EPOCH).
    pub first_epoch: i16,
    /// The memory limit of all coordinators that share a [`MemoryUsage`](super::MemoryUsage). State loaded
    /// from the log is kept even if it exceeds the limit.
    pub memory_max: Memory,
    /// The planted bug, if any, for verifying that tests detect it.
    pub planted: Planted,
}

impl Default for TransactionConfig {
    fn default() -> Self {
        TransactionConfig {
            transaction_max_timeout_ms: 900_000,
            transactional_id_expiration_ms: 7 * 24 * 3_600_000,
            expiration_check_interval_ms: 3_600_000,
            wait_timeout_ms: 1_000,
            first_epoch: 0,
            memory_max: Memory { ids: usize::MAX, partitions: usize::MAX },
            planted: Planted::default(),
        }
    }
}
