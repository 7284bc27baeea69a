//! Serves the clients that connect to `zookeeper_listen`. The tree itself is in `broker_engine::znodes`.
//!
//! - `listener`: accepts connections; `connection`: one client's frames; `words`: four-letter commands;
//! - `client_socket`: socket I/O and TLS; `filter`: authenticates and routes requests; `login`: SASL and
//!   certificates;
//! - `chroots`, `mounts`: other local clusters on the same port;
//! - `location`: finds the node and the shard that host the tree; `relay`: forwards sessions to another node;
//! - `commands`: changes that Kafka's tools request through znodes; `audit`: their audit records;
//! - `internal_session`: the console's sessions.

pub mod audit;
pub mod chroots;
mod client_socket;
pub(crate) mod commands;
mod connection;
mod filter;
pub mod internal_session;
pub mod listener;
mod location;
mod login;
mod mounts;
pub mod relay;
pub(crate) mod words;

pub use login::requires_login;
