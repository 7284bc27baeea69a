//! Why a link cannot be opened, or has ended.

use std::{fmt, io};

use coord::types::BrokerId;

/// Why there is no link, or none any more.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// The node's address is not known.
    #[error("the address of node {0} is not known")]
    UnknownNode(BrokerId),
    /// This node is by itself.
    #[error("this node belongs to no cluster")]
    NoCluster,
    /// The connection could not be made, or broke.
    #[error("the connection failed: {0}")]
    Io(#[from] io::Error),
    /// The other side did not say what it has to in time.
    #[error("the other side is silent")]
    Silent,
    /// The other side does not know the secret, or is no node at all.
    #[error("the other side does not prove that it knows the cluster's secret")]
    NotProved,
    /// Here all links are encrypted.
    #[error(
        "the other side does not encrypt: it has cluster_tls = \"off\", or is of an earlier version, and this one has cluster_tls = \"required\""
    )]
    NotEncrypted,
    /// The TLS handshake failed with a node that supports it.
    #[error("the TLS handshake failed although node {0} supports encryption: not falling back to clear text")]
    Downgrade(BrokerId),
    /// The other side said something that it should not.
    #[error("the other side breaks the rules: {0}")]
    Garbage(String),
    /// The other side has proved itself and does not want the link.
    #[error("refused by the other side: {0}")]
    Refused(Verdict),
    /// This side does not want the link.
    #[error("refused: {0}")]
    Unwanted(Verdict),
    /// The other side takes no frames of this size. The link stays open: nothing of the frame was sent.
    #[error("a frame of {bytes} bytes cannot be sent; the other side takes {bytes_max}")]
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
            Verdict::OtherCluster => "it belongs to another cluster",
            Verdict::OtherNode => {
                "it is another node than the one that was meant, or both have the same node_id"
            }
            Verdict::NotServed => "links of this kind are not taken there, or not yet",
        })
    }
}
