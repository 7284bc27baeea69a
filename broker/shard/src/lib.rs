//! The data plane of a shard. Release builds optimize this crate for speed, and `broker_server` above it for
//! size. A module uses only those listed before it, except that `shard` uses an error type of `api`:
//!
//! - `security`: sessions, the authorizer, certificates and keys;
//! - `net`: Kafka client connections;
//! - `client_metrics`: the metrics that clients push;
//! - `shard`: the state of one shard, which all handlers use;
//! - `hosts`: the shard's implementations of the engine's host traits;
//! - `api`: a request in progress, and the handlers that read or write records or commit offsets and
//!   transactions.
//!
//! An `async fn` is compiled into the crate that awaits it, with all of the engine that it calls. So the
//! data plane is exported as boxed futures, and it reaches the control plane only through
//! [`shard::ControlPlane`].

pub mod api;
pub mod client_metrics;
mod hosts;
pub mod net;
pub mod security;
pub mod shard;
