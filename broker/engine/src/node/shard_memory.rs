//! The division of a shard's memory.

use broker_config::Config;

/// The minimum size of a shard's tail cache, which must hold the data that is waiting to be flushed.
pub const SHARD_CACHE_BYTES_MIN: u64 = 16 << 20;
/// A fifth of a shard's memory, up to this limit, is reserved for process and allocator overhead.
const OVERHEAD_BYTES_MAX: u64 = 48 << 20;
/// Auxiliary caches get a sixth of a shard's data memory, within these bounds.
const AUXILIARY_BYTES_MIN: u64 = 5 << 20;
const AUXILIARY_BYTES_MAX: u64 = 80 << 20;
const REMOTE_BYTES_MIN: u64 = 16 << 20;

/// The parts of a shard's *data memory*, which excludes tiered storage and process and allocator overhead.
#[derive(Debug, Clone, Copy)]
pub struct ShardMemory {
    /// The budget for requests and responses in flight: half, but enough for the largest request.
    pub request_bytes: u64,
    /// For caches that only affect performance: free disk buffers, indexes and read-ahead.
    pub auxiliary_bytes: u64,
    /// The tail cache gets the rest.
    pub cache_bytes: u64,
}

impl ShardMemory {
    /// Divides the whole memory of one of `shards` shards.
    pub fn new(config: &Config, shard_bytes: u64, shards: usize) -> ShardMemory {
        let local_bytes = shard_bytes - remote_bytes(config, shard_bytes, shards);
        ShardMemory::divide(local_bytes, config.socket_request_max_bytes.into())
    }

    /// `memory_bytes` excludes tiered storage.
    pub fn divide(memory_bytes: u64, largest_request_bytes: u64) -> ShardMemory {
        let data_bytes = data_bytes(memory_bytes, largest_request_bytes + SHARD_CACHE_BYTES_MIN);
        let request_bytes = (data_bytes / 2).max(largest_request_bytes);
        let auxiliary_bytes = auxiliary_bytes(data_bytes, request_bytes);
        let cache_bytes =
            data_bytes.saturating_sub(request_bytes + auxiliary_bytes).max(SHARD_CACHE_BYTES_MIN);
        ShardMemory { request_bytes, auxiliary_bytes, cache_bytes }
    }

    /// The memory that the shard can give up: its cache and request budget shrink down to a quarter.
    pub fn reclaimable_bytes(self) -> u64 {
        (self.cache_bytes + self.request_bytes) / 4 * 3
    }
}

/// The part of a shard's memory for tiered storage: at most half.
pub(super) fn remote_bytes(config: &Config, shard_bytes: u64, shards: usize) -> u64 {
    let requested = config.remote_memory.map_or(shard_bytes / 8, |total| total.0 / shards as u64);
    if config.remote_url.is_some() { requested.max(REMOTE_BYTES_MIN).min(shard_bytes / 2) } else { 0 }
}

fn data_bytes(memory_bytes: u64, needed_bytes: u64) -> u64 {
    let overhead = (memory_bytes / 5).min(OVERHEAD_BYTES_MAX);
    (memory_bytes - overhead).max(needed_bytes.min(memory_bytes))
}

fn auxiliary_bytes(data_bytes: u64, request_bytes: u64) -> u64 {
    let remaining = data_bytes.saturating_sub(request_bytes + SHARD_CACHE_BYTES_MIN);
    (data_bytes / 6).min(remaining).clamp(AUXILIARY_BYTES_MIN, AUXILIARY_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overhead_is_reserved_only_beyond_the_minimum_data_memory() {
        const MIB: u64 = 1 << 20;
        assert_eq!(data_bytes(256 * MIB, 116 * MIB), 208 * MIB);
        assert_eq!(data_bytes(120 * MIB, 116 * MIB), 116 * MIB);
        assert_eq!(data_bytes(64 << 30, 116 * MIB), (64 << 30) - OVERHEAD_BYTES_MAX);
    }

    #[test]
    fn auxiliary_memory_is_bounded_and_leaves_the_minimum_cache() {
        const MIB: u64 = 1 << 20;
        assert_eq!(auxiliary_bytes(240 * MIB, 120 * MIB), 40 * MIB);
        assert_eq!(
            auxiliary_bytes(130 * MIB, 100 * MIB),
            14 * MIB,
            "the largest request and the cache come first"
        );
        assert_eq!(auxiliary_bytes(116 * MIB, 100 * MIB), AUXILIARY_BYTES_MIN);
        assert_eq!(auxiliary_bytes(64 << 30, 32 << 30), AUXILIARY_BYTES_MAX);
    }
}
