//! The schema registry on Kafka connections, for `brokerctl`.

pub mod schema_log;
pub mod schema_registry;
