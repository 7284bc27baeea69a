//! Coordinator lookup and the creation of coordinator topics, shared by group and transaction requests.

pub(crate) mod coordinator_topic;
pub(crate) mod find_coordinator;
