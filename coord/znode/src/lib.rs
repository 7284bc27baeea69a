//! ZooKeeper's tree of znodes, for its clients: sessions, watches, ephemeral and sequential nodes, and the broker's own topics among them.
//!
//! The tree is the state of one partition, `__znodes`, hosted as groups are: see [`coord_base::coordinator`].
//!
//! | module | owns |
//! |---|---|
//! | [`coordinator`] | [`ZnodeCoordinator`]: replay, timers, who is connected |
//! | [`session`] | how sessions begin, go on and end |
//! | [`request`] | requests of clients |
//! | [`read`], [`write`](mod@write) | what they read and change |
//! | `restore` | nodes that are imported with their metadata |
//! | [`draft`] | a transaction while it is decided |
//! | [`tree`], [`node`], `packed`, [`path`] | the nodes |
//! | [`record`] | the records of the partition |
//! | [`watches`] | who wants to hear of what |
//! | [`outbox`] | what clients are told, in order, when it is safe |
//! | [`access`], [`quota`], `limits`, [`settings`] | what is allowed |
//! | [`kafka`] | the broker's own topics as znodes |
//! | `check` | the invariants |
//! | [`words`] | the answers to four-letter words |
//!
//! Writes and `sync` are linearizable. Reads are, too, unless the leader was replaced without knowing it yet. Nobody hears of a change before it is committed, and everybody hears of an event before
//! they can read what it is about.

pub mod access;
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
pub use coordinator::{Output, ZnodeCoordinator};
pub use kafka::Asked;
pub use outbox::Delivery;
pub use record::ZnodeRecord;
pub use settings::ZnodeSettings;
pub use watches::ConnectionId;
