//! Kafka's `transaction.*` configs, as far as decisions depend on them.

use super::limits::Memory;
use crate::planted::Planted;

/// What a transaction coordinator goes by.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionConfig {
    /// The longest time-out that a producer may ask for (`transaction.max.timeout.ms`).
    pub transaction_max_timeout_ms: i32,
    /// An id that was not used for so long is forgotten (`transactional.id.expiration.ms`).
    pub transactional_id_expiration_ms: i64,
    /// How often ids are looked through for that (`transaction.remove.expired.transaction.cleanup.interval.ms`).
    pub expiration_check_interval_ms: i64,
    /// How long a request waits for the end of a transaction before it is told CONCURRENT_TRANSACTIONS.
    pub patience_ms: i64,
    /// The epoch of a new producer id: 0, except in tests, which start near [`LAST_EPOCH`](super::state::LAST_EPOCH).
    pub first_epoch: i16,
    /// The most memory for all coordinators that share a [`MemoryUsage`](super::MemoryUsage). What is loaded from the log is kept even if it takes more.
    pub memory_max: Memory,
    /// The rule that is left out, for tests of tests.
    pub planted: Planted,
}

impl Default for TransactionConfig {
    fn default() -> Self {
        TransactionConfig {
            transaction_max_timeout_ms: 900_000,
            transactional_id_expiration_ms: 7 * 24 * 3_600_000,
            expiration_check_interval_ms: 3_600_000,
            patience_ms: 1_000,
            first_epoch: 0,
            memory_max: Memory { ids: usize::MAX, partitions: usize::MAX },
            planted: Planted::default(),
        }
    }
}
