//! What group and transaction requests share: finding the coordinator, creating its topic, and routing a request to its shard.

pub(crate) mod coordinate;
pub(crate) mod coordinator_topic;
pub(crate) mod find_coordinator;
