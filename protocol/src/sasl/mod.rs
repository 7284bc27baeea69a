//! SASL: how clients say who they are, as both sides of a connection need it.
//!
//! - [`scram`]: SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802, 7677): keys, messages, the client's side;
//! - [`plain`]: PLAIN (RFC 4616);
//! - [`digest_md5`]: DIGEST-MD5 (RFC 2831), for ZooKeeper;
//! - [`bearer`]: OAUTHBEARER (RFC 7628).

pub mod bearer;
pub mod digest_md5;
pub mod plain;
pub mod scram;

use thiserror::Error;

use crate::crypto::{constant_time_eq, sha256};

/// What the other side has sent is no message of the mechanism, or does not fit the exchange.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("malformed {mechanism} message: {problem}")]
pub struct SaslError {
    /// The mechanism.
    pub mechanism: &'static str,
    /// What is wrong; never a part of the message, which may hold secrets.
    pub problem: &'static str,
}

/// Compares in constant time.
pub fn is_same_secret(one: &str, other: &str) -> bool {
    constant_time_eq(&sha256(&[one.as_bytes()]), &sha256(&[other.as_bytes()]))
}
