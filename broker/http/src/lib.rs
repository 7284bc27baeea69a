//! The HTTP server, the schema registry and the HTTP proxy. Each port has a thread, which calls shards
//! through the mesh in small pieces, so no HTTP client can stall a shard. A module uses only those listed
//! before it:
//!
//! - `limits`: the memory budget and the other pools that clients share;
//! - `body`, `http`: requests and responses;
//! - `access`: authentication, ACLs and quotas;
//! - `schema_store`: this node's copy of the registry, and the processes that parse schemas;
//! - `state`: state shared by the handlers; `guard`: the admin token and cross-site checks; `files`: the web
//!   assets in `web/`;
//! - `kafka`: the Kafka client, with a caller's permissions;
//! - `registry`: Confluent's REST API, and validation of produced records;
//! - `proxy`: producing and consuming;
//! - `dispatch`, `listener`, `server`: running a handler; connections; threads.

pub mod access;
mod body;
mod dispatch;
pub mod files;
pub mod guard;
pub mod http;
pub mod kafka;
pub mod limits;
mod listener;
mod proxy;
pub mod registry;
pub mod schema_store;
pub mod server;
pub mod state;

pub use schema_store::run_schema_worker;
pub use state::Admin;
