//! A leader's view of the ISR: the committed set, the pending proposal and the maximal ISR.

use coord_base::types::{BrokerId, LeaderEpoch};
use storage::MonotonicMs;

/// A leader's proposal of a new ISR (AlterPartition, KIP-497). It is retried until the partition epoch
/// advances.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlterPartition {
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the proposal is based on.
    pub partition_epoch: i32,
    /// The proposed members, each with the broker epoch for which the leader tracked its progress (KIP-903).
    pub in_sync_replicas: Vec<(BrokerId, i64)>,
}

/// The reason why the controller rejected a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AlterPartitionError {
    /// Any error other than `Ineligible`, usually because the partition state has changed. The leader retries
    /// until it receives a new state.
    Outdated,
    /// A proposed member may not join the ISR (INELIGIBLE_REPLICA).
    Ineligible,
}

/// An in-flight proposal.
#[derive(Debug, Clone)]
pub(super) struct PendingProposal {
    pub(super) proposal: AlterPartition,
    /// The replicas added by this or an earlier proposal for the same partition epoch. The controller may
    /// still accept any of those proposals.
    pub(super) additions: Vec<BrokerId>,
    pub(super) sent_ms: MonotonicMs,
}

/// The committed ISR and the pending change to it.
#[derive(Debug, Clone)]
pub(super) struct IsrState {
    pub(super) committed: Vec<BrokerId>,
    pub(super) pending: Option<PendingProposal>,
}

impl IsrState {
    /// The maximal ISR: every replica that must have a record before it is committed.
    pub(super) fn maximal(&self) -> impl Iterator<Item = BrokerId> {
        let added = self.pending.iter().flat_map(|pending| pending.additions.iter().copied());
        self.committed.iter().copied().chain(added)
    }
}
