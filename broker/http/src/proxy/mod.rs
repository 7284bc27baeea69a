//! Records over HTTP, documented in `docs/http-records.md`.
//!
//! - `producer`: batches records across requests; `context`: state shared by the handlers;
//! - `cursor`, `reader`: read positions, and reading from them;
//! - `plain_produce`, `plain_consume`: the native API under `/v1/`;
//! - `v2_body`, `v2`, `v3`, `metadata`: Confluent's REST Proxy APIs;
//! - `routes`: request routing.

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

pub(crate) use context::Proxy;
pub(crate) use routes::handle;
