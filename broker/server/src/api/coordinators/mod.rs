//! What group and transaction requests share: finding the coordinator, and creating its topic.

pub(crate) mod coordinator_topic;
pub(crate) mod find_coordinator;
