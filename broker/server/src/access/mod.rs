//! Access control on a running shard.
//!
//! - `login`: the SASL exchange, with `passwords`, `kerberos` and delegation `tokens`;
//! - `http`: authentication of HTTP clients;
//! - `discovery`: the active controller collects the authorizer settings of other nodes;
//! - `reload`: picks up changed certificates and keys.

pub mod discovery;
pub mod http;
pub(crate) mod kerberos;
pub mod login;
mod passwords;
pub mod reload;
pub(crate) mod tokens;

pub use broker_shard::api::quotas;
