//! One core's share of the broker: everything that its tasks use. Nothing in it is shared with another shard.
//!
//! - [`state`]: what a shard has; [`info`]: what is the same on all shards, and how memory is divided;
//! - [`placement`]: which shard owns a partition;
//! - [`mesh`]: calls between shards;
//! - `groups`, `transactions` and `znodes`: the shard as the host of each kind of coordinators;
//! - `metadata`: the shard as it follows the metadata;
//! - [`budget`]: memory of requests in flight;
//! - [`recent`]: a bounded map for keys that clients choose;
//! - [`replication`]: the shard as the host of its replicas;
//! - [`live`]: settings that change while the broker runs.

pub mod budget;
mod data;
mod groups;
pub mod info;
pub mod live;
pub mod mesh;
mod metadata;
mod metrics;
pub mod placement;
pub mod recent;
pub mod replication;
pub mod state;
mod transactions;
mod znodes;

pub use info::{BrokerInfo, ClientListener};
pub use replication::Replication;
pub use state::Shard;
