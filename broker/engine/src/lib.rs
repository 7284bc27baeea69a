//! The stateful parts of a broker: the I/O and tasks that drive the state machines of `coord` and the logs of
//! `storage`.
//!
//! The code is generic over host traits (in `host.rs` files), which the broker's shard and the
//! simulator implement. A module uses only those listed before it:
//!
//! - `invariants`: assertions that the simulator must reach;
//! - `metrics`: a shard's counters;
//! - `rejections`: rejections of batches, and of the batches pipelined behind them;
//! - `replication`: replicas, and the traffic between leaders and followers;
//! - `node`: what all shards of a node share, and startup errors;
//! - `data`: appends, reads and fetch sessions;
//! - `links`: links to other nodes by node id, and requests over them;
//! - `coordinators`: hosting of coordinators, and the group coordinator;
//! - `transactions`, `znodes`: the transaction coordinator and the znode tree;
//! - `metadata`: applies committed metadata to a shard's image, logs, replicas and coordinators;
//! - `share`: share partitions on their leaders;
//! - `controller`: the metadata quorum, the active controller and broker registration;
//! - `repair`: reports damaged replicas and repairs them from the others;
//! - `remote`: tiered storage, restore points and restores;
//! - `schemas`: the log of the schema registry;
//! - `mirror`: copies of other clusters' topics;
//! - `logs`: opens, maintains and compacts a shard's logs.

pub mod controller;
pub mod coordinators;
pub mod data;
pub mod invariants;
pub mod links;
pub mod logs;
pub mod metadata;
pub mod metrics;
pub mod mirror;
pub mod node;
pub mod rejections;
pub mod remote;
pub mod repair;
pub mod replication;
pub mod schemas;
pub mod share;
pub mod transactions;
pub mod znodes;
