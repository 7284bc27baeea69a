//! Connects a shard to the engine.
//!
//! - `data`, `replication`, `groups`, `transactions`, `znodes`, `metadata`: the host traits, implemented for the shard;
//! - `lifecycle`: startup and shutdown;
//! - `metrics`: collects the metrics of all its parts.

mod data;
mod groups;
mod lifecycle;
mod metadata;
mod metrics;
mod remote;
pub mod replication;
mod share;
mod transactions;
mod znodes;
