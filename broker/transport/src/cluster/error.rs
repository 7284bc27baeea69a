//! Link errors and handshake verdicts.

use std::{fmt, io};

use coord::types::BrokerId;

/// The reason why a link could not be opened or used.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    #[error("the address of node {0} is unknown")]
    UnknownNode(BrokerId),
    #[error("this node is not part of a cluster")]
    NoCluster,
    /// The connection could not be established, or failed later.
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("timed out waiting for the peer")]
    TimedOut,
    /// The peer's proof is invalid, or the acceptor closed the connection instead of sending its own.
    #[error("authentication failed: the peer did not prove that it has the same cluster secret")]
    AuthenticationFailed,
    /// This node requires TLS, and the peer connected without it.
    #[error(
        "this node has cluster_tls = \"required\", but the peer does not use TLS: it has cluster_tls = \"off\" or runs an earlier version"
    )]
    NotEncrypted,
    /// The TLS handshake failed with a node that supports it.
    #[error("TLS handshake failed although node {0} supports encryption; not falling back to plaintext")]
    Downgrade(BrokerId),
    #[error("protocol violation by peer: {0}")]
    ProtocolViolation(String),
    /// The peer authenticated itself and rejected the link.
    #[error("rejected by peer: {0}")]
    RejectedByPeer(HandshakeVerdict),
    /// This node rejected the link.
    #[error("rejected: {0}")]
    RejectedLocally(HandshakeVerdict),
    /// The payload exceeds the peer's limit. Nothing was sent, and the link stays open.
    #[error("frame of {bytes} bytes exceeds the peer's limit of {bytes_max}")]
    TooLarge { bytes: usize, bytes_max: usize },
    #[error("the link is closed")]
    Closed,
}

impl LinkError {
    /// Whether the peer runs, but does not accept links of this purpose, as during its startup.
    pub fn is_not_served(&self) -> bool {
        matches!(self, LinkError::RejectedByPeer(HandshakeVerdict::NotServed))
    }

    /// Whether the peer closed or reset the connection.
    pub(super) fn is_disconnect(&self) -> bool {
        use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, NotConnected, UnexpectedEof};
        match self {
            LinkError::Closed => true,
            LinkError::Io(error) => matches!(
                error.kind(),
                UnexpectedEof | ConnectionReset | ConnectionAborted | BrokenPipe | NotConnected
            ),
            _ => false,
        }
    }
}

/// The acceptor's decision about an authenticated dialer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HandshakeVerdict {
    Accepted,
    WrongCluster,
    /// The dialer addressed another node, or has the same id as the acceptor.
    WrongNode,
    /// No handler is registered for the link's purpose, at least not yet.
    NotServed,
}

impl fmt::Display for HandshakeVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            HandshakeVerdict::Accepted => "accepted",
            HandshakeVerdict::WrongCluster => "the nodes belong to different clusters",
            HandshakeVerdict::WrongNode => {
                "the address belongs to a different node, or both nodes have the same node_id"
            }
            HandshakeVerdict::NotServed => "links of this type are not accepted, or not yet",
        })
    }
}
