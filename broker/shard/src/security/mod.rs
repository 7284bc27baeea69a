//! Security state that does not depend on a shard. The rules themselves are in `coord::security`.
//!
//! - `session`: the authenticated principal, which accompanies each request, also to the active controller;
//! - `login`: the authentication state of a connection;
//! - `authorize`: checks a session against the ACLs;
//! - `tls`: loads certificates and keys;
//! - `jwks`: loads the keys that verify OAUTHBEARER tokens.

pub mod authorize;
pub mod jwks;
pub mod login;
mod session;
pub mod tls;

pub use authorize::SessionAuthorizer;
pub use login::AuthState;
pub use session::Session;

use broker_engine::node::BrokerInfo;

/// Returns warnings for these ports, unless they are bound to loopback: listeners with neither required
/// authentication nor an authorizer, HTTP ports without authentication, and the admin port without a token.
pub fn exposure_warnings(info: &BrokerInfo) -> Vec<String> {
    let mut warnings = Vec::new();
    let is_local = |address: std::net::SocketAddr| address.ip().to_canonical().is_loopback();
    for listener in info.listeners.iter().filter(|listener| !is_local(listener.address)) {
        if info.config.is_unprotected(listener) {
            warnings.push(format!(
                "anyone who can reach {} has full access to all data; see docs/security.md, or keep the port private",
                listener.address
            ));
        }
    }
    let http = [info.schema_registry_address, info.http_proxy_address].into_iter().flatten();
    for address in http.filter(|address| !is_local(*address) && !info.config.authenticates_clients()) {
        warnings.push(format!("{address} serves HTTP clients without authentication; see docs/security.md, or keep the port private"));
    }
    if !is_local(info.admin_address) && info.admin_token.is_none() {
        warnings.push(format!(
            "anyone who can reach {} can read metrics and settings; set admin_token_file",
            info.admin_address
        ));
    }
    warnings
}
