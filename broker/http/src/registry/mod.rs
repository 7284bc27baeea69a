//! Confluent's Schema Registry API, documented in `docs/schema-registry-api.md`.
//!
//! - `call`: a request's caller, context and parameters; `routes`: its handler;
//! - `reads`, `registration`, `changes`: the handlers; `strict_clients`: their responses for old Java
//!   clients;
//! - `mirror`: imports the schemas of a mirror's source;
//! - `validation`: checks produced batches; `service`: receives requests from the port and from the shards.

mod call;
mod changes;
mod mirror;
mod reads;
mod registration;
mod routes;
mod service;
mod strict_clients;
mod validation;

pub(crate) use call::Call;
pub use call::latest_version;
pub use routes::{boxed_route, is_change};
pub(crate) use service::{handle, keep_current, serve_shards};
