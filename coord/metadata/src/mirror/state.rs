//! The states of a mirror and of its partitions. Any controller can complete a switch from them.

use std::ops::Range;

use storage::{LeaderEpoch, Offset, wire_enum, wire_struct};

use super::Definition;

/// The part of a mirror that operators' commands change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MirrorStatus {
    pub definition: Definition,
    /// Pinned when the mirror is created.
    pub source_cluster_id: String,
    /// Translates producer ids. It is pinned and shared with the peer, because a restore changes a cluster's id.
    pub producer_id_key: i64,
    pub phase: Phase,
    /// Orders the switches between the two clusters, so that a delayed fence or unfence has no effect.
    pub generation: i64,
    /// Whether a stopped mirror leaves the source as it is: at the operator's request, after a restore, or
    /// because the source has already answered the failover's fence.
    pub keeps_source: bool,
    /// The definition of the source's mirror of this cluster, which a promotion passes to the source.
    pub reverse: Option<Definition>,
}
wire_struct!(MirrorStatus: definition, source_cluster_id, producer_id_key, phase, generation, keeps_source, reverse);

impl MirrorStatus {
    /// The generation of a new switch.
    pub fn next_generation(&self, minimum: i64) -> i64 {
        self.generation.saturating_add(1).max(minimum)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Mirroring,
    Paused,
    /// Fences the source, and copies up to its final cut.
    Promoting,
    /// Unfences the source after a canceled promotion, and still copies.
    Resuming,
    /// Leaders end open transactions. A topic becomes writable once all its partitions have stopped.
    Stopping(Switch),
    /// All topics are writable.
    Stopped(Switch),
    /// The other cluster has taken over. The topics reject producers, and nothing is copied yet.
    Fenced,
}
wire_enum!(Phase: 0 Mirroring, 1 Paused, 2 Promoting, 3 Resuming, 4 Stopping(switch), 5 Stopped(switch), 6 Fenced);

/// Why a mirror stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Switch {
    Promote,
    Failover,
    ConsistentFailover,
    /// The other cluster has canceled its promotion.
    Canceled,
}
wire_enum!(Switch: 0 Promote, 1 Failover, 2 ConsistentFailover, 3 Canceled);

impl Phase {
    /// Whether leaders fetch from the source.
    pub fn is_copying(self) -> bool {
        matches!(self, Phase::Mirroring | Phase::Promoting | Phase::Resuming)
    }

    /// Whether the topics are copies, and no switch has begun to open them.
    pub fn has_copies(self) -> bool {
        self.is_copying() || self == Phase::Paused
    }

    /// The name in DescribeMirrors and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Phase::Mirroring => "mirroring",
            Phase::Paused => "paused",
            Phase::Promoting => "promoting",
            Phase::Resuming => "resuming",
            Phase::Stopping(_) => "stopping",
            Phase::Stopped(_) => "stopped",
            Phase::Fenced => "fenced",
        }
    }

    pub fn switch(self) -> Option<Switch> {
        match self {
            Phase::Stopping(switch) | Phase::Stopped(switch) => Some(switch),
            _ => None,
        }
    }
}

impl Switch {
    /// The name in DescribeMirrors.
    pub fn name(self) -> &'static str {
        match self {
            Switch::Promote => "promote",
            Switch::Failover => "failover",
            Switch::ConsistentFailover => "consistent-failover",
            Switch::Canceled => "canceled",
        }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MirrorPartition {
    pub state: PartitionState,
    /// The latest source epochs, oldest first. Each is committed before its first batch is appended.
    pub source_epochs: Vec<SourceEpoch>,
    /// A wall-clock time up to which the source's records are copied. Any topic may become compacted.
    pub caught_up_ms: Option<i64>,
    /// Set until the log has caught up once.
    pub first_copy: Option<FirstCopy>,
    /// The offset from which a resync has replaced records, until no group offset exceeds it.
    pub replaced_from: Option<Offset>,
    /// Whether the log was writable while the source stayed in use, as in a drill. The source may then have
    /// records that were deleted or compacted here. It outlasts switches, and ends when the log is copied again.
    pub may_be_trimmed: bool,
    /// After a failback: the source's log start offset when it took over, or else at the failback. This cluster
    /// has not deleted the earlier records that it still has, so they stay until the source deletes later ones.
    pub kept_below: Offset,
    /// Spans the records that `log repair` has given up or `log rebuild` has replaced. It outlasts switches, and
    /// ends when they are copied again.
    pub lost: Option<Range<Offset>>,
}
wire_struct!(MirrorPartition: state, source_epochs, caught_up_ms, first_copy, replaced_from, may_be_trimmed, kept_below, lost);

/// The copy of a log from its start. `caught_up_ms` is then the time at which it began, which holds only for one
/// replica of the source: another may have removed a tombstone long ago, and this one not even the value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FirstCopy {
    /// The source's leader, and its latest known epoch.
    pub broker: i32,
    pub epoch: LeaderEpoch,
    /// The timestamp of the first batch. It holds for every replica, because all tombstones are newer.
    pub oldest_ms: i64,
}
wire_struct!(FirstCopy: broker, epoch, oldest_ms);

impl FirstCopy {
    /// The state after a response of this leader, if it has the same replica. A broker that may have lost the
    /// leadership in between may have a new one.
    pub fn continued_by(self, broker: i32, epoch: LeaderEpoch) -> Option<FirstCopy> {
        let has_led_throughout = (self.epoch.0..=self.epoch.0.saturating_add(1)).contains(&epoch.0);
        (broker == self.broker && has_led_throughout).then_some(FirstCopy { epoch, ..self })
    }
}

/// A leader epoch of the source, and the first offset that was copied from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceEpoch {
    pub epoch: LeaderEpoch,
    pub start: Offset,
}
wire_struct!(SourceEpoch: epoch, start);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum PartitionState {
    /// The leader fetches, or ends the open transactions if the mirror is stopping.
    #[default]
    Copying,
    Diverged(Divergence),
    /// The leader saves the log's suffix in `NAME.diverged`.
    Resyncing(Resync),
    /// The suffix is saved, and the replicas discard it.
    Truncating(Truncation),
    Stopped(Fork),
}
wire_enum!(PartitionState: 0 Copying, 1 Diverged(reason), 2 Resyncing(resync), 3 Truncating(truncation), 4 Stopped(fork));

impl PartitionState {
    /// The name in DescribeMirrors.
    pub fn name(&self) -> &'static str {
        match self {
            PartitionState::Copying => "copying",
            PartitionState::Diverged(_) => "diverged",
            PartitionState::Resyncing(_) => "resyncing",
            PartitionState::Truncating(_) => "truncating",
            PartitionState::Stopped(_) => "stopped",
        }
    }
}

/// Why a partition is no longer copied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Divergence {
    /// The source has lost or replaced copied records, as described. The log may be their only copy.
    #[error("{0}")]
    Records(String),
    /// Only copying the whole log again repairs this. The value is `delete.retention.ms`.
    #[error(
        "the copy may have missed tombstones: it was behind for longer than half of delete.retention.ms ({0}), has lost its latest records, or the source's leader changed before it had caught up"
    )]
    MissedTombstones(i64),
}
wire_enum!(Divergence: 0 Records(description), 1 MissedTombstones(retention_ms));

/// Where a resync truncates the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resync {
    /// After the last batch that the source has too. A failback knows an upper bound: the source's fork offset.
    ToSource(Option<Offset>),
    /// At this offset of the mirror's cut. It needs no source.
    ToCut(Offset),
}
wire_enum!(Resync: 0 ToSource(limit), 1 ToCut(offset));

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Truncation {
    /// The log end offset afterwards.
    pub end: Offset,
    /// Whether the whole log is discarded, and restarts at `end`.
    pub restarts: bool,
    /// The first offset of the transactions that are open at `end`, or `end`.
    pub stable_end: Offset,
    /// The epoch of the leader that saved the suffix. Records of later epochs are never removed.
    pub leader_epoch: LeaderEpoch,
    /// The offset from which the source may have other records. `None` for a return to a cut.
    pub replaced_from: Option<Offset>,
    /// The timestamp of the first removed batch.
    pub removed_ms: Option<i64>,
}
wire_struct!(Truncation: end, restarts, stable_end, leader_epoch, replaced_from, removed_ms);

impl Truncation {
    /// Removes the records from `end` on, where no transaction is open.
    pub fn at(end: Offset, leader_epoch: LeaderEpoch) -> Truncation {
        Truncation {
            end,
            restarts: false,
            stable_end: end,
            leader_epoch,
            replaced_from: None,
            removed_ms: None,
        }
    }

    /// The offset beyond which the manifest may not extend, because a chunk stores the outcomes of its transactions.
    /// Deleted records need no chunk. A DeleteRecords request that was in flight may move `log_start` after the plan.
    pub fn tiered_end(&self, log_start: Offset) -> Offset {
        log_start.min(self.end).max(self.stable_end)
    }
}

/// Where a partition stopped being a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fork {
    /// No record from here on is a copy. After a leader change, local markers may precede it.
    pub offset: Offset,
    /// The log start offset when the cluster took over. `None` if a drill may have deleted records before.
    pub log_start: Option<Offset>,
    /// The source's last known high watermark.
    pub source_end: Option<Offset>,
    pub aborted_transactions: u32,
    /// Whether the source may have other records even below `offset`.
    pub is_diverged: bool,
}
wire_struct!(Fork: offset, log_start, source_end, aborted_transactions, is_diverged);

impl Fork {
    /// For the partitions of a fenced topic, whose fork only the peer knows.
    pub const UNKNOWN: Fork = Fork {
        offset: Offset(-1),
        log_start: None,
        source_end: None,
        aborted_transactions: 0,
        is_diverged: false,
    };
}

impl From<PartitionState> for MirrorPartition {
    fn from(state: PartitionState) -> Self {
        MirrorPartition { state, ..Default::default() }
    }
}

impl MirrorPartition {
    pub fn fork(&self) -> Option<Fork> {
        match self.state {
            PartitionState::Stopped(fork) if fork != Fork::UNKNOWN => Some(fork),
            _ => None,
        }
    }

    pub fn fork_offset(&self) -> Option<Offset> {
        self.fork().map(|fork| fork.offset)
    }

    /// Whether the source may have records that were removed from the log.
    pub fn may_lack_records(&self) -> bool {
        self.may_be_trimmed || self.lost.is_some()
    }

    /// Forgets how recent the log is, because it may have lost its end.
    pub(crate) fn forget_progress(&mut self) {
        self.caught_up_ms = self.caught_up_ms.map(|_| 0);
    }

    /// The source epoch of the copied record at `offset`, if it is still known.
    pub fn source_epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.source_epochs.iter().rev().find(|entry| entry.start <= offset).map(|entry| entry.epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncation_does_not_return_to_an_open_transaction_whose_records_are_deleted() {
        let truncation = Truncation { stable_end: Offset(1), ..Truncation::at(Offset(5), LeaderEpoch(0)) };
        let ends = [0, 1, 3, 5, 10].map(|log_start| truncation.tiered_end(Offset(log_start)).0);
        assert_eq!(ends, [1, 1, 3, 5, 5]);
    }
}
