//! The messages between the leader and a follower of a partition. The transport identifies the partition,
//! the cluster and the processes.

use coord_base::types::{BrokerId, LeaderEpoch};
use storage::Offset;

/// The offset range and leader epoch of a stored batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BatchSpan {
    /// The epoch of the leader that appended it.
    pub leader_epoch: LeaderEpoch,
    /// The offset of its first record.
    pub base_offset: Offset,
    /// The offset after its last record.
    pub end_offset: Offset,
}

/// The header of the batches that a leader sends to a follower. Appends are pipelined. Without batches, the
/// message probes whether the logs match up to `previous_end`, or carries a new high watermark or log start
/// offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Append {
    pub leader_epoch: LeaderEpoch,
    /// The leader's probing round for this follower, which a rejection echoes.
    pub round: u32,
    /// The offset at which the batches continue the log.
    pub previous_end: Offset,
    /// The epoch of the record before `previous_end`. May be [`LeaderEpoch::UNKNOWN`] at the leader's log
    /// start.
    pub previous_epoch: LeaderEpoch,
    pub high_watermark: Offset,
    pub log_start_offset: Offset,
    pub log_end_offset: Offset,
}

/// A message from a follower to its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reply {
    /// The sender's broker epoch. A reply from an earlier registration proves nothing about the current disk
    /// (KIP-903).
    pub broker_epoch: i64,
    /// The newest leader epoch that the follower knows. If it exceeds the leader's, the leader has been
    /// deposed.
    pub leader_epoch: LeaderEpoch,
    pub body: ReplyBody,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplyBody {
    /// The follower's log matches the leader's and is durable below `end`.
    Durable { end: Offset },
    /// The follower's last epoch, or its last one up to the append's `previous_epoch`, and that epoch's end
    /// offset. The leader uses them to find the last offset at which the logs agree (KIP-101, KIP-279).
    Position {
        /// The round of the rejected [`Append`]; `None` if the follower reports its position unprompted.
        round: Option<u32>,
        /// [`LeaderEpoch::UNKNOWN`] if the log has no such epoch.
        epoch: LeaderEpoch,
        /// The end offset of `epoch`.
        end: Offset,
    },
    /// The follower's durable log start offset. Requires format version 2.
    LogStart { start: Offset },
    /// The append came from a deposed leader.
    StaleLeader,
}

/// A reply and its destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddressedReply {
    /// The leader.
    pub to: BrokerId,
    pub reply: Reply,
}
