//! Request handlers: one file per request type, grouped by subject.
//!
//! - `table`: the supported requests with their versions, handlers and required ACLs; clients see this list;
//! - `call`: one request in progress; `authorize`: permission checks; `merge`: combines the responses of several shards;
//! - `old_versions`: error codes for clients that predate them;
//! - `dispatch`: routes a request to its handler; `forward`: requests that the active controller handles;
//! - `operator`, `operator_links`: requests from the console, of this node and of others;
//! - `records`, `topics`, `coordinators`, `groups`, `share`, `transactions`, `config`, `security`, `cluster`, `repair`, `remote`, `telemetry`: the handlers.

pub mod authorize;
mod call;
mod cluster;
mod config;
pub(crate) mod coordinators;
mod dispatch;
mod forward;
mod groups;
mod merge;
mod old_versions;
pub(crate) mod operator;
pub mod operator_links;
pub mod own_requests;
mod records;
mod remote;
mod repair;
mod schemas;
mod security;
mod share;
pub mod table;
mod telemetry;
mod topics;
mod transactions;

pub use call::{Right, Served};
pub(crate) use dispatch::answer_for;
pub use dispatch::dispatch;
pub use schemas::schema_log::exchange as exchange_schema_log;
