//! A node's identity, addresses and keys for links, from its settings.

use std::net::SocketAddr;

use broker_config::{ClusterTls, Config, HostPort};
use coord::types::BrokerId;

use super::cipher::{KeyError, LinkKeys};
use super::downgrade::TlsPeers;
use super::secret::{Secret, SecretError};

/// The link settings and state that all shards of a clustered node share.
#[derive(Debug, Clone)]
pub struct ClusterInfo {
    pub node_id: BrokerId,
    /// Authenticates the nodes to each other.
    pub secret: Secret,
    /// The `cluster_tls` setting.
    pub tls: ClusterTls,
    /// `None` if TLS is off.
    pub keys: Option<LinkKeys>,
    /// The nodes that are known to support encryption.
    pub tls_peers: TlsPeers,
    /// The first authenticated node that already had a cluster id when it dialed this node.
    pub first_dialer: std::sync::Arc<std::sync::OnceLock<BrokerId>>,
    /// The bound address of the internal listener, with the actual port.
    pub address: SocketAddr,
    /// The address that other nodes dial.
    pub advertised: HostPort,
}

/// The configured address of the internal listener, or `None` on a standalone node.
pub fn listen_address(config: &Config) -> Option<&HostPort> {
    if !config.is_clustered() {
        return None;
    }
    config.cluster_listen.as_ref().or_else(|| config.voter_address())
}

/// Why a node cannot authenticate or encrypt its links.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error("cannot generate a TLS key for cluster links: {0}")]
    Key(#[from] KeyError),
}

/// Reads the secret, generates the TLS key and determines the advertised address.
pub fn info(config: &Config, address: SocketAddr) -> Result<ClusterInfo, CredentialsError> {
    let secret = match &config.cluster_secret_file {
        Some(file) => Secret::read("cluster_secret_file", file)?,
        // The configuration allows this only with `cluster_authentication = "none"`. A node with a real
        // secret rejects such a peer.
        None => Secret::new(b"unauthenticated cluster").expect("long enough"),
    };
    let listen = config.cluster_listen.as_ref();
    let advertised = match (config.voter_address(), &config.cluster_advertise, listen) {
        (Some(voter), ..) => voter.clone(),
        (None, Some(HostPort { host, port: 0 }), _) => HostPort { host: host.clone(), port: address.port() },
        (None, Some(advertised), _) => advertised.clone(),
        (None, None, listen) => {
            let host = listen.map_or_else(|| address.ip().to_string(), |listen| listen.host.clone());
            HostPort { host, port: address.port() }
        }
    };
    let tls = config.cluster_tls;
    let keys = (tls != ClusterTls::Off).then(LinkKeys::new).transpose()?;
    Ok(ClusterInfo {
        node_id: BrokerId(config.node_id),
        secret,
        tls,
        keys,
        tls_peers: TlsPeers::default(),
        first_dialer: Default::default(),
        address,
        advertised,
    })
}
