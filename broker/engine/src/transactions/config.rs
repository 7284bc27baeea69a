//! Derives the transaction coordinator's config from the broker's settings.

use broker_config::Config;
use coord::transaction::{Memory, TransactionConfig};

/// Returns the config for the coordinators of all shards.
pub fn transaction_config(config: &Config) -> TransactionConfig {
    TransactionConfig {
        transaction_max_timeout_ms: config.transaction_max_timeout_ms,
        transactional_id_expiration_ms: config.transactional_id_expiration_ms.into(),
        expiration_check_interval_ms: config
            .transaction_remove_expired_transaction_cleanup_interval_ms
            .into(),
        ..TransactionConfig::default()
    }
}

/// Like `transaction_config`, with memory limits: 1/8 of the shard's memory for transactional ids, and 1/16
/// for the partitions of their transactions.
pub fn transaction_config_with_limits(config: &Config, shard_memory_bytes: u64) -> TransactionConfig {
    let bytes = usize::try_from(shard_memory_bytes).unwrap_or(usize::MAX);
    TransactionConfig {
        memory_max: Memory { ids: bytes / 8, partitions: bytes / 16 },
        ..transaction_config(config)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_settings_have_kafkas_defaults() {
        assert_eq!(transaction_config(&Config::default()), TransactionConfig::default());
    }
}
