//! Request handlers: one file per request type, grouped by subject. Those of the data plane are in
//! [`broker_shard::api`].
//!
//! - `table`: the supported requests with their versions, handlers and required ACLs; clients see this list;
//! - `dispatch`: routes a request to its handler; `forward`: requests that the active controller handles;
//! - `changes`: describes administrative requests for the audit log;
//! - `connectionless`, `console_links`, `internal_requests`: requests without a client connection;
//! - `topics`, `coordinators`, `groups`, `share`, `transactions`, `config`, `security`, `cluster`, `repair`,
//!   `remote`, `mirrors`, `schemas`, `telemetry`: the handlers.

mod changes;
mod cluster;
mod config;
pub(crate) mod connectionless;
pub mod console_links;
pub(crate) mod coordinators;
mod dispatch;
mod forward;
mod groups;
pub mod internal_requests;
mod mirrors;
mod remote;
mod repair;
mod schemas;
mod security;
mod share;
pub mod table;
mod telemetry;
mod topics;
mod transactions;

pub use broker_shard::api::authorize;
use broker_shard::api::{call, coordinate, merge, old_versions};
pub use call::{ApiSpec, RequiredPermission};
pub use dispatch::dispatch;
pub(crate) use dispatch::handle_forwarded;
pub use schemas::schema_log::exchange as exchange_schema_log;
