//! The replication state machine of one partition, for both leaders and followers.
//!
//! | module | owns |
//! |---|---|
//! | `partition` | [`Replica`]: one replica of a partition, which is a leader, a follower or neither |
//! | `leader_role`, `leader` | a leader's input handlers; its state and its followers' progress |
//! | `isr` | the committed ISR and pending proposals to change it |
//! | `follower_role`, `follower` | a follower's input handlers; its state and log matching |
//! | `readded_replica` | compacted logs that may date from an earlier assignment |
//! | `unclean_election` | truncation of records that were lost in an unclean election |
//! | `log_start` | replication of the log start offset |
//! | `positions` | the log's epochs and its start, end and durable end offsets |
//! | [`state`] | the partition state published by the controller |
//! | `selector` | the preferred read replica for a consumer |
//! | [`message`] | the messages between leader and follower |
//!
//! This crate never touches records. The caller of a [`Replica`] owns the log and the connections. It reports
//! events (a message, an append, a completed sync, a new partition state, a tick), performs the resulting
//! [`Effect`]s, and reads batches from the offset that [`Replica::next_append`] returns. Replication is
//! push-based: the leader sends appends immediately, without waiting for replies or for its own sync.
//!
//! # Why committed records are not lost
//! A record is committed when every member of the *maximal* ISR (the committed ISR plus the replicas that the
//! leader has proposed to add) has acknowledged it as durable in the leader's current epoch. The controller
//! changes the ISR by compare-and-set, so its ISR is a subset of the maximal ISR regardless of a proposal's
//! outcome. Every ISR member therefore has every committed record, and so does every leader elected from the
//! ISR.
//!
//! Shrinking the ISR preserves this. To join, a replica must reach both the high watermark and the start
//! offset of the leader's epoch, which bounds everything that earlier leaders committed. A follower accepts
//! batches only from the newest leader that it knows. A deposed leader needs the new leader's
//! acknowledgement, and so can commit nothing more.

mod follower;
mod follower_role;
mod isr;
mod leader;
mod leader_role;
mod log_start;
pub mod message;
#[cfg(test)]
mod model;
mod partition;
mod positions;
mod readded_replica;
mod selector;
pub mod state;
#[cfg(test)]
mod testing;
mod unclean_election;

pub use follower::{AppendOutcome, LeaderPositions};
pub use isr::{AlterPartition, AlterPartitionError};
pub use leader::ReplicaStatus;
pub use leader_role::NextMessage;
pub use message::{Append, BatchSpan, Reply, ReplyBody};
pub use partition::{Effect, ProduceRejection, Replica, ReplicaConfig, Role};
pub use positions::{LogGeneration, LogPositions};
pub use state::{PartitionState, ReplicaBroker};
