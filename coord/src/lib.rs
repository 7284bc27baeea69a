//! Decisions without I/O: what a cluster knows, and who may change it.
//!
//! | module | owns |
//! |---|---|
//! | [`config`] | tables of topic and broker configs: names, types, defaults, ranges, documentation; parsing and resolution |
//! | [`metadata`] | the metadata image (brokers, topics, partitions, configs), its records, and the functions that decide on changes |
//! | [`quorum`] | the metadata quorum: one node's side of the Raft group that agrees on the metadata log |
//! | [`recovery`] | rebuilding the quorum from one node's log after a majority is lost |
//! | [`health`] | what counts as a problem of a cluster or a node |
//! | [`replica`] | the replication of one partition: leader and follower, without the log and without the network |
//! | [`coordinator`] | what a coordinator is to whoever hosts it: groups are the first of them |
//! | [`group`] | the group coordinator: consumer groups, classic and KIP-848, and committed offsets |
//! | [`share`] | share partitions: locks, acknowledgements and retries of a queue's records |
//! | [`transaction`] | the transaction coordinator: transactional ids, their transactions, and the markers that end them |
//! | [`remote`] | the catalog of tiered storage, and the steps of restore points |
//! | [`security`] | who may do what: access control lists, the authorizer's rules, users |
//! | [`znode`] | ZooKeeper's tree of znodes, its sessions and watches |
//! | [`client_metrics`] | which metrics a client is asked for, and which of its pushes are admitted |
//! | [`timers`] | deadlines, ordered |
//! | `reserve` | memory beyond a full pool, for the principals that did not fill it |
//! | `pattern` | regular expressions of names |
//! | [`planted`] | rules that tests of the tests can leave out |
//! | [`types`] | identifiers that must not be swapped |
//! | [`error`] | why a command was refused, with Kafka's error code for each reason |
//!
//! Nothing here opens a socket or a file, reads a clock or draws a random number by itself: time and randomness are arguments, and
//! every change has the same three steps. A function *decides* (reads the image, returns records and the reply to give once they are
//! durable), the shell *records* them in the metadata log, and the image *replays* them. Loading after a restart is the last step alone.

pub mod client_metrics;
pub mod config;
pub mod coordinator;
pub mod error;
pub mod group;
pub mod health;
pub mod metadata;
pub mod pattern;
pub mod quorum;
pub mod recovery;
pub mod remote;
pub mod replica;
mod reserve;
pub mod security;
pub mod share;
pub mod timers;
pub mod transaction;
pub mod types;
pub mod znode;

pub use storage::planted;

pub use error::CoordError;
