//! Everything that the broker serves over HTTP. Each port has a thread, which calls shards through the mesh in small pieces, so no
//! HTTP client can stall a shard. A module uses only those listed before it:
//!
//! - `body`, `http`: requests and responses;
//! - `access`: authentication, ACLs and quotas;
//! - `schema_store`: this node's copy of the registry, and the processes that parse schemas;
//! - `state`: what the handlers share; `guard`: the admin token and cross-site checks;
//! - `history`, `client_metrics`: samples of throughput and latency; the metrics that clients push;
//! - `registry`: Confluent's REST API, and validation of produced records;
//! - `console`: the console's JSON API; `files`: the web assets in `web/`;
//! - `proxy`: producing and consuming;
//! - `pages`: the routes of the admin port;
//! - `listener`, `server`: connections; threads.

mod access;
mod body;
mod client_metrics;
mod console;
mod files;
mod guard;
mod history;
mod http;
mod listener;
pub mod pages;
mod proxy;
mod registry;
mod schema_store;
pub mod server;
mod state;

pub use schema_store::run_schema_worker;
pub use state::Admin;
