//! A ZooKeeper-compatible znode tree: sessions, watches, ephemeral and sequential nodes, and a view of the
//! cluster's metadata.
//!
//! The tree is the state of one partition, `__znodes`, and is hosted like a group coordinator: see
//! [`coord_base::coordinator`].
//!
//! | module | owns |
//! |---|---|
//! | [`coordinator`] | [`ZnodeCoordinator`]: replay, timers, connections |
//! | [`session`] | opening, resuming, closing and expiring sessions |
//! | [`request`] | dispatch of client requests |
//! | [`read`], [`write`](mod@write) | read and write operations |
//! | `restore` | import of nodes with their metadata |
//! | [`draft`] | the staged changes of a transaction |
//! | [`tree`], [`node`], `packed`, [`path`] | the nodes |
//! | [`record`] | the records of the partition |
//! | [`watches`] | watches by path and by connection |
//! | [`outbox`] | responses and events, queued in order until their records are committed |
//! | [`access`], [`quota`], `limits`, [`settings`] | ACLs, quotas, resource limits and settings |
//! | [`kafka`] | the cluster's metadata as virtual znodes |
//! | `check` | the invariants |
//! | [`words`] | responses to four-letter words |
//!
//! Writes and `sync` are linearizable. Reads are too, except on a stale leader. No client observes a change
//! before it is committed, and a client receives a watch event before it can read the change that caused it.

pub mod access;
mod audit;
mod check;
pub mod coordinator;
pub mod draft;
pub mod kafka;
mod limits;
pub mod node;
pub mod outbox;
mod packed;
pub mod path;
pub mod quota;
pub mod read;
pub mod record;
pub mod request;
mod restore;
pub mod session;
pub mod settings;
#[cfg(test)]
mod tests;
pub mod tree;
pub mod watches;
pub mod words;
pub mod write;

pub use access::Identity;
pub use audit::{Requester, ZnodeChange};
pub use coordinator::{Output, ZnodeCoordinator};
pub use kafka::AdminRequest;
pub use outbox::Delivery;
pub use record::ZnodeRecord;
pub use settings::ZnodeSettings;
pub use watches::ConnectionId;
