//! Access control on a running shard.
//!
//! - `login`: the SASL exchange;
//! - `quotas`: throttles clients that exceed a quota;
//! - `discovery`: the active controller learns the authorizer settings of other nodes;
//! - `reload`: picks up changed certificates and keys.

pub mod discovery;
pub mod http;
pub mod login;
pub mod quotas;
pub mod reload;
