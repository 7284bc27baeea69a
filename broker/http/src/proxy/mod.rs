//! Records over HTTP, documented in `docs/http-records.md`.
//!
//! - `producer`: batches records across requests; `context`: what handlers share;
//! - `cursor`, `reader`: positions, and reading from them;
//! - `plain_produce`, `plain_consume`: the plain form;
//! - `v2_body`, `v2`, `v3`, `metadata`: Confluent's forms;
//! - `routes`: from a path to its handler.

mod context;
mod cursor;
mod metadata;
mod plain_consume;
mod plain_produce;
mod producer;
mod reader;
mod routes;
mod v2;
mod v2_body;
mod v3;

pub use context::Proxy;
pub use routes::answer;
