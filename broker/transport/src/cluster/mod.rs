//! Links between the nodes of a cluster: TCP between two processes that have proved to each other that they know the cluster's secret.
//!
//! - `purpose`, `error`: the kinds of links, and their failures;
//! - `info`: what all shards of a node share; `state`: what each has of its own;
//! - `secret`: the secret, and what is proved with it;
//! - `cipher`: what encrypts a link;
//! - `handshake`: the messages with which a link begins, byte by byte;
//! - `frame`: what goes over it afterwards, and its limits;
//! - `link`: an open link: frames out, frames in;
//! - `dial`: opens links, and opens them again; `downgrade`: when a link may fall back to clear text;
//! - `accept`: takes links in, and hands them to whoever serves their [`Purpose`].
//!
//! Whoever wants to talk dials: [`Cluster::dial`] gives a [`Link`] to a node. Whoever wants to listen registers with
//! [`Cluster::serve`]; a link arrives on the shard that the kernel has given it to, so the same handler has to be registered on every shard that
//! shall take links. Links for replication go on from there to the shard that most likely owns what they bring ([`Cluster::share`]). A link is one
//! ordered stream in both directions; it says when it is broken, and is never repaired: what was under way on it is for its user to repeat.
//!
//! The secret keeps strangers and mistakes out. What is sent between machines is encrypted unless `cluster_tls` says otherwise.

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
pub use dial::{BACKOFF_MAX, Backoff, Greeting};
pub use error::{LinkError, Verdict};
pub use frame::Limits;
pub use info::{ClusterInfo, info, listen_address};
pub use link::Link;
pub use purpose::Purpose;
pub use secret::Secret;
pub use state::{Cluster, MovedLink};

pub use broker_config::CLUSTER_LISTENER;
