//! Hosted coordinators: the shell around [`coord::coordinator::Coordinator`], the same for every kind. Groups are the first.
//!
//! - `host`: what a shard is to coordinators of one kind;
//! - [`hosted`]: the coordinators of one kind on one shard;
//! - [`home`]: which partition coordinates a group, say, and which shard has it;
//! - [`ask`]: a request on the shard of its coordinator: decide, wait, answer when that is safe;
//! - `decide`: a decision and what it asks for: append, replay, answer;
//! - `append`: records of a decision as one batch of the partition;
//! - `messages`: what coordinators tell others without being asked; [`marker`]: ends of transactions in their partitions;
//! - `waiting`: requests whose answer comes with a later decision (JoinGroup, SyncGroup);
//! - [`kinds`]: what all kinds hear of their shard;
//! - [`follow`]: coordinators begin and end with this broker's leadership; `load`: reading the partition when it begins;
//! - `timers`: sessions, rebalances, expiry: one task for each shard;
//! - `metrics`: what is counted;
//! - [`groups`]: the group coordinators, the first kind.
//!
//! A coordinator lives on the shard that has its partition's log, so nothing is awaited between a decision, the append of its records
//! and their replay. Every answer, also of a request that only reads, leaves when everything that the coordinator has appended so far is
//! safe (`crate::data::led_log`): a crash never takes back what somebody has been told.

mod append;
pub mod ask;
pub(crate) mod decide;
pub mod follow;
pub mod groups;
pub mod home;
pub(crate) mod host;
pub mod hosted;
pub mod kinds;
pub(crate) mod load;
pub mod marker;
pub(crate) mod messages;
mod metrics;
mod timers;
mod waiting;

pub use host::CoordinatorHost;
pub use hosted::Coordinators;
pub use load::LoadReport;
pub use messages::Sender;
