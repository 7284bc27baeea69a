//! Serves the clients that connect to `zookeeper_listen`. The tree itself is in `broker_engine::znodes`.
//!
//! - `listener`: accepts connections; `connection`: one client's frames; `words`: four-letter commands;
//! - `locate`: finds the node and the shard that host the tree; `relay`: forwards sessions to another node;
//! - `commands`: changes that Kafka's tools request through znodes;
//! - `inner`: the console's sessions.

pub mod commands;
mod connection;
pub mod inner;
pub mod listener;
mod locate;
pub mod relay;
pub(crate) mod words;
