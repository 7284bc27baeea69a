//! State machines without I/O: cluster metadata, replication and coordinators.
//!
//! The large parts are crates of their own in this directory, which build in parallel. All but `schemas` are
//! re-exported here.
//!
//! | module | crate | owns |
//! |---|---|---|
//! | [`config`], [`security`], [`coordinator`] and others | [`coord_base`] | shared types and helpers |
//! | [`quorum`] | `coord-quorum` | one node's side of the Raft group that agrees on the metadata log |
//! | [`metadata`], [`health`] | `coord-metadata` | the metadata image, its records, and change decisions |
//! | [`replica`] | `coord-replica` | the replication of one partition, without the log and the network |
//! | [`group`] | `coord-group` | the group coordinator: groups of all types, and committed offsets |
//! | [`znode`] | `coord-znode` | ZooKeeper's tree of znodes, its sessions and watches |
//! | [`transaction`] | | the transaction coordinator |
//! | [`share`] | | share partitions: locks, acknowledgements and retries of records |
//! | [`remote`] | | the catalog of tiered storage, and the protocol for creating restore points |
//! | [`mirror`] | | the rules that mirroring shares with `brokerctl migrate` |
//! | [`recovery`] | | rebuilding the quorum from one node's log after a majority is lost |
//! | [`client_metrics`] | | the metrics requested from a client, and the admission of its pushes |
//!
//! This crate opens no sockets or files, reads no clock and generates no random numbers: time and randomness
//! are arguments. Every metadata change has three steps. A function *decides* (reads the image, and returns
//! records and the reply to send once they are durable), the caller (`broker_engine`) *records* them in the
//! metadata log, and the image *replays* them. Coordinators do the same with their internal topics. Loading
//! after a restart consists only of the last step.

pub mod client_metrics;
pub mod mirror;
pub mod recovery;
pub mod remote;
pub mod share;
pub mod transaction;

use coord_base::reserve;
pub use coord_base::{
    CoordError, codec, config, coordinator, error, names, pattern, security, timers, types,
};
pub use coord_group as group;
pub use coord_metadata::{self as metadata, health};
pub use coord_quorum as quorum;
pub use coord_replica as replica;
pub use coord_znode as znode;
pub use storage::planted;
