//! Infrastructure for all request handlers, and the handlers whose load grows with the record rate.
//!
//! - `call`: one request in progress; `authorize`: permission checks; `quotas`: throttles clients that exceed
//!   a quota;
//! - `coordinate`: routes a request to its coordinator's shard; `merge`: combines partial responses by topic;
//! - `old_versions`: replacements for error codes that older clients do not know;
//! - `records`, `share`, `offsets`, `transactions`: the handlers; `data_plane`: their entry points for the
//!   table of requests.

pub mod authorize;
pub mod call;
pub mod coordinate;
pub mod data_plane;
pub mod merge;
pub mod offsets;
pub mod old_versions;
pub mod quotas;
mod records;
pub mod share;
mod transactions;
