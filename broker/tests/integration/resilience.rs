//! No client can crash or stall a shard.
