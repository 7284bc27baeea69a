//! Connects a shard to the engine.
//!
//! - `data`, `replication`, `groups`, `transactions`, `znodes`, `metadata`: the host traits, implemented for the shard;
//! - `task`: the order of a shard's startup and shutdown; `lifecycle`: opening and closing its logs;
//! - `metrics`: collects the metrics of all its parts.

mod data;
mod groups;
mod lifecycle;
mod metadata;
mod metrics;
mod remote;
pub mod replication;
mod share;
pub mod task;
mod transactions;
mod znodes;
