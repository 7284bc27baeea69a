//! The control plane of a shard, on top of `broker_shard`, whose modules it re-exports. A module uses only
//! those listed before it:
//!
//! - `access`: authentication and reloading of credentials;
//! - `audit`: the records of administrative changes, and their topic;
//! - `api`: request routing, and the handlers outside the data plane;
//! - `zookeeper`: ZooKeeper client connections;
//! - `metrics`: collects the metrics of all parts of a shard;
//! - `control`: implements `ControlPlane`, through which the data plane calls this crate;
//! - `task`: the order of a shard's startup and shutdown.
//!
//! Functions that other crates await return boxed futures, or are thin wrappers around one, because an
//! `async fn` is compiled into the crate that awaits it, along with all the engine code that it calls.

pub mod access;
pub mod api;
pub mod audit;
mod control;
pub mod metrics;
pub mod task;
pub mod zookeeper;

pub use broker_shard::{client_metrics, net, security, shard};
