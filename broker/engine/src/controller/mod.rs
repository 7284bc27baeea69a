//! The cluster's metadata: one log that a quorum of controllers agrees on, one active controller that decides what comes next, and how every shard of every
//! node hears of it.
//!
//! - [`quorum`]: this node's side of the quorum: the shell of `coord::quorum` on shard 0, with [`journal`] (what it has on disk) and [`peers`] (its
//!   messages to other nodes);
//! - [`apply`]: what is committed reaches the shards, one batch after the other, by [`publish`];
//! - [`shard_metadata`]: what it has of the metadata;
//! - [`host`]: what a shard is to the controller;
//! - [`active`]: decides on commands, if this node is the active controller; [`duties`]: what it does of itself;
//! - [`control`]: requests of other nodes to the active controller, and this node's own; [`registration`]: those that only brokers send;
//! - [`membership`]: this broker registers, is alive, asks for leave;
//! - [`contact`]: whether it hears an active controller, and whom it reaches if not;
//! - [`commands`]: what handlers on any shard ask of the controller;
//! - [`start`]: loading at start, before clients are let in;
//! - [`producer_ids`]: a shard's block of producer ids;
//! - [`voters`]: who votes in the quorum, and with which data directory;
//! - [`metrics`]: what operators watch.
//!
//! A node by itself is a quorum of one: it elects itself at its start, has no links, no ticks and no heartbeats, and an entry is committed when it is in its
//! own journal.

mod active;
mod apply;
pub mod commands;
pub mod contact;
pub mod control;
pub mod duties;
mod host;
mod journal;
pub mod membership;
pub mod metrics;
mod peers;
mod producer_ids;
mod publish;
pub(crate) mod quorum;
mod registration;
mod shard_metadata;
pub mod start;
pub mod voters;

pub use crate::metadata::ControllerError;
pub use active::Controller;
pub use commands::{
    alter_configs, alter_partition, auto_create, create_partitions, create_topics, delete_topics,
    elect_leaders, reassign_partitions, unregister_broker, update_features,
};
pub use host::ControllerHost;
pub use producer_ids::ProducerIds;
pub use quorum::Quorum;
pub use quorum::QuorumStatus;
pub use shard_metadata::ShardMetadata;

use broker_runtime::placement::ShardId;

/// Where the controller lives.
pub const CONTROLLER_SHARD: ShardId = ShardId(0);
