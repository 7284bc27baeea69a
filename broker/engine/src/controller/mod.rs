//! The controller runtime: the I/O and tasks that drive `coord::quorum` and `coord::metadata`. It runs in the
//! broker and, unchanged, in the simulator.
//!
//! - `host`: the interface to the shard; `config`: settings; `shard_metadata`: per-shard state;
//! - `quorum`: this node's side of the metadata quorum, on shard 0, with `journal` (`metadata.log`) and
//!   `peers` (outgoing messages);
//! - `apply`, `publish`: deliver committed entries to all shards, in order;
//! - `active`: decides on commands while this node is the active controller; `tasks`: its background tasks;
//! - `control`: requests to the active controller; `registration`: handlers of the requests that only nodes
//!   send;
//! - `membership`: this broker's registration, heartbeats and controlled shutdown;
//! - `connectivity`: whether the node is isolated from its cluster, and which brokers it still reaches;
//! - `commands`: controller commands for handlers on any shard; `isr_proposals`: ISR changes from partition
//!   leaders;
//! - `start`: loads the metadata before clients are accepted; `bootstrap`: creates or joins a quorum;
//!   `identity`: `meta.properties`;
//! - `producer_ids`: a shard's block of producer ids;
//! - `format`: checks and records the format version;
//! - `voters`: adds and removes voters; `rejoin`: a voter with a new data directory;
//! - `watched`: a value that tasks wait on;
//! - `health`: the cluster's problems as the active controller sees them;
//! - `metrics`: gauges of the quorum and the cluster.
//!
//! A standalone node is a quorum of one: it elects itself at startup, has no links, periodic ticks or
//! heartbeats, and commits an entry as soon as its own journal has it.

mod active;
mod apply;
mod bootstrap;
pub mod commands;
mod config;
pub mod connectivity;
pub mod control;
mod format;
pub mod health;
mod host;
mod identity;
mod isr_proposals;
mod journal;
pub mod membership;
pub mod metrics;
mod peers;
mod producer_ids;
mod publish;
pub(crate) mod quorum;
mod registration;
mod rejoin;
mod shard_metadata;
pub mod start;
pub mod tasks;
pub mod voters;
pub(crate) mod watched;

pub use crate::metadata::ControllerError;
pub use active::Controller;
pub use commands::{
    alter_configs, alter_partition, auto_create, create_partitions, create_topics, delete_topics,
    elect_leaders, reassign_partitions, unregister_broker, update_features,
};
pub(crate) use config::millis;
pub use config::{AutoRebalance, ControllerConfig};
pub use host::{ControllerHost, QuorumEvent, wait_for_image};
pub use isr_proposals::propose_isr;
pub use producer_ids::ProducerIds;
pub use quorum::Quorum;
pub use quorum::QuorumStatus;
pub use shard_metadata::ShardMetadata;

use broker_runtime::placement::ShardId;

/// The shard that runs the quorum and the controller.
pub const CONTROLLER_SHARD: ShardId = ShardId(0);
