//! Coordinator lookup, and the creation of the internal topics for groups, transactions, znodes, the tiering
//! catalog and schemas.

pub(crate) mod coordinator_topic;
pub(crate) mod find_coordinator;
