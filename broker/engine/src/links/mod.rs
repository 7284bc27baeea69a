//! Links to other nodes, addressed by node id.
//!
//! - `host`: what links need from a shard;
//! - `dial_host`: links for code that also runs in the simulator;
//! - `dial`: finds a node's address and connects, with retries;
//! - `rpc`: requests and responses over a link.

pub mod dial;
mod dial_host;
mod host;
pub mod rpc;

pub use dial::{address_of, connect, dial};
pub use dial_host::{DialHost, NodeLink};
pub use host::ClusterHost;
