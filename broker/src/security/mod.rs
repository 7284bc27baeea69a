//! Who clients are, and what they may do.
//!
//! - [`session`]: who speaks over a connection; it goes with each of its requests, to the active controller, too;
//! - [`login`]: how a connection comes to its session;
//! - [`bearer`]: tokens that somebody else has signed; [`jwk`]: the keys that verify them; [`jwks`]: where the keys come from;
//! - [`config`]: the settings about it, and their types;
//! - [`tokens`]: the secrets of delegation tokens;
//! - [`tls`]: certificates and keys; [`truststore`]: which client certificates are trusted; [`subject`]: the name in a certificate;
//! - [`quotas`]: who has used too much is not read for a while;
//! - [`authorize`]: what a session may do, by the access control lists of the metadata.
//!
//! The rules themselves are those of `coord::security`.

pub mod authorize;
pub mod bearer;
pub mod ciphers;
pub mod config;
pub mod jwk;
pub mod jwks;
pub mod login;
pub mod quotas;
pub mod session;
pub mod subject;
pub mod tls;
pub mod tokens;
mod trusted;
pub mod truststore;

pub use login::Login;
pub use session::Session;

use crate::config::SecurityProtocol;
use crate::shard::BrokerInfo;

/// What others than this machine's users could come in by, in words for the log.
pub fn open_doors(info: &BrokerInfo) -> Vec<String> {
    let mut doors = Vec::new();
    let is_local = |address: std::net::SocketAddr| address.ip().to_canonical().is_loopback();
    for listener in info.listeners.iter().filter(|listener| !is_local(listener.address)) {
        if listener.protocol == SecurityProtocol::Plaintext && info.config.authorizer_rules().is_none() {
            doors.push(format!(
                "everybody who reaches {} may read and write everything: see docs/security.md, or keep the port private",
                listener.address
            ));
        }
    }
    if !is_local(info.admin_address) && info.admin_token.is_none() {
        doors.push(format!(
            "everybody who reaches {} sees metrics and settings: see admin_token_file",
            info.admin_address
        ));
    }
    doors
}
