//! The group coordinator: groups of all types and their committed offsets.
//!
//! | module | owns |
//! |---|---|
//! | [`api`] | the coordinator's inputs and outputs: tokens, contexts, replies |
//! | [`record`] | the records of `__consumer_offsets`, in Kafka's formats |
//! | [`coordinator`] | [`GroupCoordinator`]: a partition of `__consumer_offsets`; replay, timers, dispatch |
//! | [`group`] | [`Group`]: a group of any type; each group id has exactly one type |
//! | [`classic`] | the classic protocol: JoinGroup, SyncGroup, Heartbeat, LeaveGroup |
//! | [`consumer`] | the consumer protocol of KIP-848 |
//! | [`streams`] | the streams protocol of KIP-1071 |
//! | `assignment_interval` | the minimum time between two target assignments |
//! | [`share`] | share groups, and the stored state of their partitions |
//! | [`offsets`] | committed offsets: commit, fetch, delete, expiry |
//! | [`memory`] | memory sizes and pools |
//! | `admission` | checks of requests against the limits |
//! | `ids` | the generation of member ids |
//! | `table` | the groups with their sizes |
//! | [`queries`] | ListGroups, DescribeGroups, DeleteGroups |
//! | [`timers`] | the coordinator's kinds of timers |
//!
//! One [`GroupCoordinator`] owns all groups of one partition of `__consumer_offsets`. Its persistent state
//! changes only in [`Coordinator::replay`](coord_base::coordinator::Coordinator::replay) and its variants for
//! transactional records and markers, both at run time and during loading. Transient state, such as waiting
//! requests and session deadlines, changes immediately.
//! The caller appends the records of each [`Output`] as one batch, replays them, and sends responses only
//! when everything appended so far is durable, so a crash never undoes an acknowledged change.

mod admission;
pub mod api;
mod assignment_interval;
pub mod classic;
pub mod consumer;
pub mod coordinator;
pub mod group;
#[cfg(test)]
mod harness;
mod ids;
pub mod memory;
pub mod offsets;
pub mod queries;
pub mod record;
pub mod share;
pub mod streams;
mod table;
pub mod timers;

pub use api::{GroupReply, Now, Output, ReplyToken, RequestContext};
pub use coordinator::GroupCoordinator;
pub use group::{Group, GroupType};
pub use record::{GroupRecord, GroupRecordError};
