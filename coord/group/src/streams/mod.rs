//! Streams groups (KIP-1071): the coordinator sizes the internal topics of a Kafka Streams application and
//! assigns its tasks.
//!
//! | module | owns |
//! |---|---|
//! | `tasks`, `topology`, `member`, `group` | the stored state, which only replay changes |
//! | `records` | the records that store it |
//! | `transient` | the state that is not stored |
//! | `validate` | stateless checks and limits of a heartbeat |
//! | `layout` | task and partition counts, from a topology and the cluster's topics |
//! | `assignor` | the target assignment |
//! | `reconcile` | reconciliation of a member with its target assignment |
//! | `draft` | the working copy of a group while a heartbeat or timeout is handled |
//! | `heartbeat`, `response` | StreamsGroupHeartbeat |
//! | `internal_topics` | which topics to create, and when |
//! | `describe` | StreamsGroupDescribe |
//! | `offsets` | validation of offset commits and fetches |
//! | `lifecycle` | replay, timeouts and failed appends |
//!
//! Epochs work as in [`consumer`](super::consumer) groups. A *member* is one stream thread. The members of
//! one *process* share a state directory. There are two invariants: a task is active on at most one member,
//! and at most one member of each process holds the task in any role.

mod assignor;
mod describe;
mod draft;
mod group;
mod heartbeat;
mod internal_topics;
mod layout;
mod lifecycle;
mod member;
mod offsets;
mod reconcile;
mod records;
mod response;
mod tasks;
#[cfg(test)]
mod tests;
mod topology;
mod transient;
mod validate;

pub use group::StreamsGroup;
pub use validate::topology_topics;

pub(super) use transient::TransientTable;
