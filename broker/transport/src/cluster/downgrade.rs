//! Downgrade protection. `cluster_tls = "auto"` falls back to plaintext only for a node that closes the TLS
//! handshake and is not known to support encryption.
//!
//! An on-path attacker can break a TLS handshake, so its failure proves nothing. The acceptor's
//! [`TlsSupport`] is authenticated with the cluster secret. Nodes of earlier releases do not advertise it;
//! they are known to support encryption once they have had an encrypted link with this process.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::{Arc, Mutex, PoisonError};

use coord::types::BrokerId;

use super::error::LinkError;
use super::handshake::TlsSupport;

/// The nodes that have authenticated on an encrypted link, in either direction. Clones share the set.
#[derive(Debug, Clone, Default)]
pub struct TlsPeers(Arc<Mutex<BTreeSet<BrokerId>>>);

impl TlsPeers {
    pub(super) fn insert(&self, node: BrokerId) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(node);
    }

    /// Whether a link to the node may fall back to plaintext, given the support advertised in its challenge.
    pub(super) fn allows_plaintext(&self, node: BrokerId, advertised: TlsSupport) -> bool {
        match advertised {
            TlsSupport::Enabled => false,
            TlsSupport::Disabled => true,
            TlsSupport::Unknown => !self.0.lock().unwrap_or_else(PoisonError::into_inner).contains(&node),
        }
    }
}

/// Whether the handshake failed as it does with a node without TLS, which closes the connection immediately.
/// A timeout does not count.
pub(super) fn is_tls_rejection(error: &LinkError) -> bool {
    match error {
        LinkError::Closed => true,
        LinkError::Io(error) => matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe),
        _ => false,
    }
}
