//! HTTP for operators: metrics, health checks, and the console with its JSON API.
//!
//! A thread of its own serves it. It calls shards through the mesh, in small pieces, so no HTTP client can stall a shard.
//!
//! - `server`: the listener and its connections; `http`: requests and responses; `pages`: routing;
//! - `guard`: access checks;
//! - `console`: the JSON API; `files`: the web assets in `web/`;
//! - `history`: samples throughput and latency;
//! - `client_metrics`: decodes and keeps the metrics that clients push;
//! - `state`: what the handlers share.

mod client_metrics;
mod console;
mod files;
mod guard;
mod history;
mod http;
pub mod pages;
pub mod server;
mod state;

pub use state::Admin;
