//! SASL GSSAPI (RFC 4752) with Kerberos, without a security layer. Calls read files, and a client's also
//! contact the KDC, so they block.
//!
//! - `gss`: MIT's library, which is loaded on first use, so that only Kerberos users need it;
//! - `server`, `client`: the two sides of an exchange;
//! - `rules`: maps principals to user names;
//! - `system`: reverse DNS and the path of `krb5.conf`, for clients.

mod client;
mod gss;
mod rules;
mod server;
mod system;

pub use client::{ClientExchange, Identity, InitiateError};
pub use gss::GssError;
pub use rules::{LocalRules, RuleProblem, RulesError};
pub use server::{AcceptError, ServerExchange, Service, Step};
pub use system::{EnvironmentInUse, set_config_file};

/// The mechanism's name.
pub const NAME: &str = "GSSAPI";

/// The offer and the choice of "no security layer", with a buffer size of 0.
const NO_SECURITY_LAYER: [u8; 4] = [1, 0, 0, 0];
