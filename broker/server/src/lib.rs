//! Serves Kafka and ZooKeeper clients. A module uses only those listed before it:
//!
//! - `security`: sessions, the authorizer, certificates and keys;
//! - `net`: Kafka client connections;
//! - `client_metrics`: the metrics that clients push;
//! - `shard`: the state of one shard, which all handlers use;
//! - `access`: authentication, quota enforcement and reloading of credentials;
//! - `api`: the request handlers;
//! - `zookeeper`: ZooKeeper client connections;
//! - `hosts`: the shard's implementations of the engine's host traits, its startup and its shutdown.
//!
//! Functions that other crates await return boxed futures. An `async fn` is compiled into the crate that awaits it, with all of the
//! engine that it calls.

pub mod access;
pub mod api;
pub mod client_metrics;
pub mod hosts;
pub mod net;
pub mod security;
pub mod shard;
pub mod zookeeper;
