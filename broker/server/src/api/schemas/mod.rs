//! The schema registry on Kafka connections, for `brokerctl`.

pub(crate) mod schema_log;
pub(crate) mod schema_registry;
