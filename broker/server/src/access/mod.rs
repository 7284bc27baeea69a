//! Access control on a running shard.
//!
//! - `login`: the SASL exchange, with `passwords`, `kerberos` and delegation `tokens`;
//! - `http`: authentication of HTTP clients;
//! - `discovery`: the active controller collects the authorizer settings of other nodes;
//! - `group_acls`: `Group:` ACLs on a node that has no groups claim;
//! - `reload`: picks up changed certificates and keys.

pub mod discovery;
mod group_acls;
pub mod http;
pub(crate) mod kerberos;
pub mod login;
mod passwords;
pub mod reload;
pub(crate) mod tokens;

pub use broker_shard::api::quotas;
