//! `brokerctl`, the operator's command line.
//!
//! - [`client`]: the Kafka client on blocking sockets;
//! - [`ctl`]: the subcommands;
//! - [`log_dump`]: `brokerctl log dump`, segments and indexes shown and checked offline;
//! - [`zookeeper`]: a small blocking client for ZooKeeper's protocol.

pub mod client;
pub mod ctl;
pub mod log_dump;
mod socket;
pub mod zookeeper;
