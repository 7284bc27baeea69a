//! The requests with which clients push their own metrics (KIP-714). As in Kafka, they need no permission.

mod client;
pub(crate) mod get_telemetry_subscriptions;
pub(crate) mod push_telemetry;
