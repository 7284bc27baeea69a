//! The coordinator runtime: loads and drives any kind of [`coord::coordinator::Coordinator`].
//!
//! - `host`: what coordinators need from their shard;
//! - [`hosted`]: the coordinators of one kind on one shard;
//! - [`location`]: maps a key, such as a group id, to its partition and shard;
//! - [`operations`]: runs a write or a read on a coordinator, and waits for the commit;
//! - `decide`: executes a decision: append, replay, reply;
//! - `append`: writes the records of a decision as one batch;
//! - `messages`: outgoing messages other than replies; [`marker`]: transaction markers in coordinator
//!   partitions;
//! - `delayed`: requests that a later decision completes (JoinGroup, SyncGroup);
//! - [`changes`]: shard events that concern all kinds of coordinators;
//! - [`leadership`]: starts and stops coordinators on leadership changes; `load`: replays their partitions;
//! - `timers`: one task per shard and kind for session, rebalance and expiry deadlines;
//! - `metrics`: counters common to all kinds;
//! - [`groups`]: the group coordinators.
//!
//! A coordinator lives on the shard that owns its partition's log, so nothing is awaited between a decision,
//! the append of its records and their replay. Every response, even to a read, waits until all of the
//! coordinator's appends so far are committed (`crate::data::leader_log`), so a crash never undoes state that
//! a client has seen.

mod append;
pub mod changes;
pub(crate) mod decide;
mod delayed;
pub mod groups;
pub(crate) mod host;
pub mod hosted;
pub mod leadership;
pub(crate) mod load;
pub mod location;
pub mod marker;
pub(crate) mod messages;
mod metrics;
pub mod operations;
mod timers;

pub use host::CoordinatorHost;
pub use hosted::Coordinators;
pub use load::LoadReport;
pub use messages::CoordinatorId;
