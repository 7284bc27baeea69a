//! Why a link cannot be opened, or has ended.

use std::{fmt, io};

use coord::types::BrokerId;

/// Why there is no link, or none any more.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// The node's address is not known.
    #[error("the address of node {0} is unknown")]
    UnknownNode(BrokerId),
    /// This node is by itself.
    #[error("this node is not part of a cluster")]
    NoCluster,
    /// The connection could not be made, or broke.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The other side did not say what it has to in time.
    #[error("timed out waiting for the peer")]
    Silent,
    /// The other side does not know the secret, or is no node at all.
    #[error("authentication failed: the peer did not prove that it has the same cluster secret")]
    NotProved,
    /// Here all links are encrypted.
    #[error(
        "this node has cluster_tls = \"required\", but the peer does not use TLS: it has cluster_tls = \"off\" or runs an earlier version"
    )]
    NotEncrypted,
    /// The TLS handshake failed with a node that supports it.
    #[error("TLS handshake failed although node {0} supports encryption; not falling back to plaintext")]
    Downgrade(BrokerId),
    /// The other side said something that it should not.
    #[error("protocol violation by peer: {0}")]
    Garbage(String),
    /// The other side has proved itself and does not want the link.
    #[error("rejected by peer: {0}")]
    Refused(Verdict),
    /// This side does not want the link.
    #[error("rejected: {0}")]
    Unwanted(Verdict),
    /// The other side takes no frames of this size. The link stays open: nothing of the frame was sent.
    #[error("frame of {bytes} bytes exceeds the peer's limit of {bytes_max}")]
    TooLarge {
        /// The payload. Bytes.
        bytes: usize,
        /// What the other side takes. Bytes.
        bytes_max: usize,
    },
    /// The link was closed.
    #[error("the link is closed")]
    Closed,
}

impl LinkError {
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

/// What the acceptor thinks of a dialer who has proved itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The link is open.
    Welcome,
    /// The two belong to different clusters.
    OtherCluster,
    /// The dialer wants another node, or has the same number as this one.
    OtherNode,
    /// Nobody takes links of this purpose here, or not yet.
    NotServed,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Verdict::Welcome => "welcome",
            Verdict::OtherCluster => "the nodes belong to different clusters",
            Verdict::OtherNode => {
                "the address belongs to a different node, or both nodes have the same node_id"
            }
            Verdict::NotServed => "links of this type are not accepted, or not yet",
        })
    }
}
