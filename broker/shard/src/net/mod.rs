//! Kafka client connections.
//!
//! - `accept`: one accept task per listener and shard;
//! - `connection`: the task of one connection, which sends responses in request order;
//! - `activity`: its counters, client id and topics, for operators; `service_connections`: the same for
//!   HTTP and ZooKeeper clients;
//! - `frames`: splits received bytes into frames, within the memory budget;
//! - `shared_buffers`: receive buffers for small requests, and buffers for encrypted responses;
//! - `linger`: closed connections with zero-copy sends still in progress;
//! - `affinity` decides when another shard should serve a connection, and `migration` transfers it;
//! - `table`: all connections of a shard; closes idle and stalled ones; `per_ip`: limits for each client
//!   address.

pub mod accept;
pub mod activity;
mod affinity;
pub mod connection;
mod frames;
mod linger;
mod migration;
pub mod per_ip;
pub mod service_connections;
mod shared_buffers;
pub mod table;
#[cfg(test)]
mod tests;

pub use connection::{Connection, DispatchOutcome};
pub use migration::MovedConnection;
pub use table::{ConnectionLimits, Net, Services};
