//! Links between the nodes of a cluster: TCP connections that are mutually authenticated with the cluster
//! secret.
//!
//! - `purpose`, `error`: the kinds of links, and their errors;
//! - `info`: per-node state; `state`: per-shard state;
//! - `secret`: the cluster secret and HMAC proofs;
//! - `cipher`: link encryption;
//! - `handshake`: the handshake's wire format;
//! - `frame`: the frame format and size limits;
//! - `link`: sends and receives frames on an open link;
//! - `dial`: opens links, with backoff; `downgrade`: when a link may fall back to plaintext;
//! - `accept`: accepts links and passes them to the handler for their [`Purpose`].
//!
//! [`Cluster::dial`] opens a [`Link`] to a node, and [`Cluster::serve`] registers a handler for incoming
//! links. The kernel chooses the accepting shard, so the handler must be registered on every listening shard.
//! Replication links then move to the shard that most likely owns their partitions
//! ([`Cluster::enable_handover`]). A link is an ordered, bidirectional stream. It reports failure and never
//! reconnects, so its user must retry messages that were in flight.
//!
//! The secret keeps out unauthenticated peers and misconfigured nodes. Traffic between machines is encrypted
//! unless `cluster_tls` disables that or allows a fallback to plaintext.

mod accept;
pub(crate) mod cipher;
mod dial;
mod downgrade;
mod error;
mod frame;
mod handshake;
mod info;
mod link;
mod purpose;
mod secret;
mod state;
#[cfg(test)]
mod tests;

pub use accept::listen;
pub use cipher::KeyError;
pub use dial::{BACKOFF_MAX, Backoff, PeerInfo};
pub use error::{HandshakeVerdict, LinkError};
pub use frame::FrameLimits;
pub use info::{ClusterInfo, CredentialsError, info, listen_address};
pub use link::Link;
pub use purpose::Purpose;
pub use secret::{Secret, SecretError};
pub use state::{Cluster, MovedLink};

pub use broker_config::CLUSTER_LISTENER;
