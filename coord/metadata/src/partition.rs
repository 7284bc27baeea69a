//! The state of one partition, and the rules by which the controller changes it.
//!
//! Each transition returns the state that a
//! [`PartitionChange`](super::record::MetadataRecord::PartitionChange) record would install, with the next
//! partition epoch. Transitions maintain one invariant (KIP-966, Kafka's `PartitionChangeBuilder`): every ISR
//! member and eligible leader replica has all committed records on disk, unless it is in `damaged_replicas`.
//! Electing an intact one therefore loses nothing.

use coord_base::error::CoordError;
use coord_base::types::{BrokerId, LeaderEpoch};
use storage::planted::{Planted, PlantedBug};
use uuid::Uuid;

use super::heartbeats::FullDisks;
use super::log_dirs::ReplicaDirectory;
use super::slots::Slots;

/// The state of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionImage {
    /// The leading broker, or [`BrokerId::NONE`].
    pub leader: BrokerId,
    /// Incremented when the leader changes, and when a replica is removed, suspended or resumed.
    pub leader_epoch: LeaderEpoch,
    /// Incremented with each change of this partition.
    pub partition_epoch: i32,
    /// Brokers that hold the partition; the first is the preferred leader.
    pub replicas: Box<[BrokerId]>,
    /// The replicas that have all records acknowledged with acks=all, unless they are in `damaged_replicas`.
    pub in_sync_replicas: Box<[BrokerId]>,
    /// Replicas whose removal left the ISR below `min.insync.replicas`. Nothing has been committed since
    /// (KIP-966).
    pub eligible_leader_replicas: Box<[BrokerId]>,
    /// Replicas that were in sync or eligible until they lost data. An unclean election prefers them
    /// (KIP-966). A replica whose directory is lost is empty, so other replicas may be listed in its place.
    pub last_known_eligible_leader_replicas: Box<[BrokerId]>,
    /// Replicas that a reassignment adds (KIP-455); part of `replicas`.
    pub adding_replicas: Box<[BrokerId]>,
    /// Replicas that a reassignment removes on completion (KIP-455); part of `replicas` until then.
    pub removing_replicas: Box<[BrokerId]>,
    /// The latest leader epoch that began with an unclean election, a topic clone or a quorum recovery;
    /// otherwise [`LeaderEpoch::UNKNOWN`]. A replica whose high watermark dates from an earlier epoch may
    /// have to truncate below it.
    pub last_unclean_epoch: LeaderEpoch,
    /// Replicas that lack some of their records until they are repaired. They are in the ISR only if no
    /// intact replica is.
    pub damaged_replicas: Box<[BrokerId]>,
    /// Selects the shard of each replica. `None` if the partition was created in format version 1.
    pub slots: Option<Slots>,
    /// The replicas that are suspended or outside their broker's primary directory.
    pub directories: Box<[ReplicaDirectory]>,
}

/// The integrity of a replica, as its broker reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaCondition {
    /// No damage is known.
    Intact,
    /// The replica's log has missing or corrupt records, or is offline.
    Damaged,
    /// Acknowledged records may be missing from the end of the replica's log.
    Incomplete,
}

impl PartitionImage {
    /// A new partition, empty on all its replicas.
    pub fn new(leader: BrokerId, replicas: Box<[BrokerId]>, in_sync_replicas: Box<[BrokerId]>) -> Self {
        PartitionImage {
            leader,
            leader_epoch: LeaderEpoch(0),
            partition_epoch: 0,
            replicas,
            in_sync_replicas,
            eligible_leader_replicas: Box::default(),
            last_known_eligible_leader_replicas: Box::default(),
            adding_replicas: Box::default(),
            removing_replicas: Box::default(),
            last_unclean_epoch: LeaderEpoch::UNKNOWN,
            damaged_replicas: Box::default(),
            slots: None,
            directories: Box::default(),
        }
    }

    pub fn is_reassigning(&self) -> bool {
        !self.adding_replicas.is_empty() || !self.removing_replicas.is_empty()
    }

    /// The replica count, excluding `adding_replicas`. It caps `min.insync.replicas`.
    pub fn replication_factor(&self) -> usize {
        self.replicas.len() - self.adding_replicas.len()
    }

    /// The in-sync and the eligible leader replicas. Each has every committed record, unless it is in
    /// `damaged_replicas`.
    pub fn complete_replicas(&self) -> impl Iterator<Item = BrokerId> {
        self.in_sync_replicas.iter().chain(&self.eligible_leader_replicas).copied()
    }

    /// Whether `broker` is one of the [complete replicas](Self::complete_replicas).
    pub fn is_in_isr_or_elr(&self, broker: BrokerId) -> bool {
        self.complete_replicas().any(|id| id == broker)
    }

    /// Whether the replica on `broker` may lead and join the ISR.
    fn is_available(&self, broker: BrokerId, context: &TransitionContext<'_>) -> bool {
        (context.is_active)(broker)
            && !self.is_suspended(broker)
            && (context.has_directory)(broker, self.directory_of(broker))
    }

    /// The replicas after the current reassignment completes.
    pub fn target_replicas(&self) -> Vec<BrokerId> {
        self.replicas.iter().copied().filter(|id| !self.removing_replicas.contains(id)).collect()
    }

    /// Removes a fenced or stopping `broker` from the leadership and the ISR. `None` if it is in neither.
    pub fn without_broker(
        &self,
        broker: BrokerId,
        context: &TransitionContext<'_>,
    ) -> Option<PartitionImage> {
        if self.leader != broker && !self.in_sync_replicas.contains(&broker) {
            return None;
        }
        let change = Change { in_sync_replicas: except(&self.in_sync_replicas, broker), ..self.unchanged() };
        Some(self.apply_change(change, context, broker))
    }

    /// Removes `broker`, which has lost its data, from the ISR and the eligible leader replicas. `None` if it
    /// is in neither.
    pub fn after_data_loss(
        &self,
        broker: BrokerId,
        context: &TransitionContext<'_>,
    ) -> Option<PartitionImage> {
        let change = Change {
            in_sync_replicas: except(&self.in_sync_replicas, broker),
            lost_data: Some(broker),
            ..self.unchanged()
        };
        self.is_in_isr_or_elr(broker).then(|| self.apply_change(change, context, broker))
    }

    /// The state after `broker` has reported the condition of its replica; `None` if nothing changes.
    pub fn with_condition(
        &self,
        broker: BrokerId,
        condition: ReplicaCondition,
        context: &TransitionContext<'_>,
    ) -> Option<PartitionImage> {
        let is_damaged = |id: &BrokerId| match *id == broker {
            true => condition != ReplicaCondition::Intact,
            false => self.damaged_replicas.contains(id),
        };
        let mut change = Change {
            damaged: self.replicas.iter().copied().filter(is_damaged).collect(),
            ..self.unchanged()
        };
        // A sole replica remains the leader, and rejects clients until an operator accepts the loss.
        if condition == ReplicaCondition::Incomplete
            && self.replicas.len() > 1
            && self.replicas.contains(&broker)
        {
            change.in_sync_replicas = except(&self.in_sync_replicas, broker);
            change.lost_data = Some(broker);
        } else if change.damaged == self.damaged_replicas {
            return None;
        }
        Some(self.apply_change(self.finish_reassignment(change), context, BrokerId::NONE))
    }

    /// Whether the partition has complete replicas but all are damaged, so that a new replica has no source
    /// to copy from.
    pub fn has_only_damaged_copies(&self) -> bool {
        let mut complete = self.in_sync_replicas.iter().chain(&self.eligible_leader_replicas).peekable();
        complete.peek().is_some() && complete.all(|id| self.damaged_replicas.contains(id))
    }

    /// Applies an ISR proposal (AlterPartition, KIP-497). It must come from the leader and be based on the
    /// current epochs.
    pub fn with_in_sync_replicas(
        &self,
        proposal: &IsrProposal<'_>,
        context: &TransitionContext<'_>,
    ) -> Result<PartitionImage, CoordError> {
        if proposal.sender != self.leader {
            return Err(CoordError::FencedLeaderEpoch);
        }
        if !context.planted.has(PlantedBug::StaleIsrChangeAccepted) {
            self.compare_epochs(proposal)?;
        }
        let members: Vec<BrokerId> = proposal.in_sync_replicas.iter().map(|(id, _)| *id).collect();
        let is_distinct = (1..members.len()).all(|index| !members[..index].contains(&members[index]));
        if !is_distinct
            || !members.contains(&self.leader)
            || members.iter().any(|id| !self.replicas.contains(id))
        {
            return Err(CoordError::InvalidRequest(
                "The ISR must consist of distinct replicas and include the leader.".to_owned(),
            ));
        }
        for (id, broker_epoch) in proposal.in_sync_replicas {
            let is_current = (context.broker_epoch)(*id) == Some(*broker_epoch)
                || context.planted.has(PlantedBug::BrokerEpochNotChecked);
            let joins_damaged = self.damaged_replicas.contains(id) && !self.in_sync_replicas.contains(id);
            if !self.is_available(*id, context) || !is_current || joins_damaged {
                return Err(CoordError::IneligibleReplica);
            }
        }
        let in_sync_replicas = self.replicas.iter().copied().filter(|id| members.contains(id)).collect();
        let change = self.finish_reassignment(Change { in_sync_replicas, ..self.unchanged() });
        Ok(self.apply_change(change, context, BrokerId::NONE))
    }

    fn compare_epochs(&self, proposal: &IsrProposal<'_>) -> Result<(), CoordError> {
        if proposal.leader_epoch < self.leader_epoch {
            return Err(CoordError::FencedLeaderEpoch);
        }
        if proposal.leader_epoch > self.leader_epoch || proposal.partition_epoch > self.partition_epoch {
            return Err(CoordError::NotController);
        }
        if proposal.partition_epoch < self.partition_epoch {
            return Err(CoordError::InvalidPartitionEpoch);
        }
        Ok(())
    }

    /// Elects a leader if there is none or it is damaged. `unclean` also admits replicas that may lack
    /// committed records. `None` if the leader does not change.
    pub fn with_elected_leader(
        &self,
        context: &TransitionContext<'_>,
        unclean: bool,
    ) -> Option<PartitionImage> {
        if self.leader.is_some() && !self.damaged_replicas.contains(&self.leader) {
            return None;
        }
        // A suspended replica resumes shortly, so it must not cause an unclean election.
        let awaits_move = self.complete_replicas().any(|id| self.is_suspended(id) && (context.is_active)(id));
        let change = Change { may_be_unclean: unclean && !awaits_move, ..self.unchanged() };
        let next = self.apply_change(change, context, BrokerId::NONE);
        (next.leader.is_some() && next.leader != self.leader).then_some(next)
    }

    /// Elects the preferred replica. `None` if it already leads, or is unavailable or outside the ISR.
    pub fn with_preferred_leader(&self, context: &TransitionContext<'_>) -> Option<PartitionImage> {
        let preferred = *self.replicas.first()?;
        let can_lead = self.in_sync_replicas.contains(&preferred) && self.is_available(preferred, context);
        let change = Change { requested_leader: Some(preferred), ..self.unchanged() };
        (self.leader != preferred && can_lead).then(|| self.apply_change(change, context, BrokerId::NONE))
    }

    /// Moves leadership off a full disk. `None` if the leader's disk is not full, or no other ISR member can
    /// lead.
    pub fn with_leader_off_full_disk(
        &self,
        full: &FullDisks,
        context: &TransitionContext<'_>,
    ) -> Option<PartitionImage> {
        let can_lead = |id: &BrokerId| {
            !full.contains_replica(self, *id)
                && self.in_sync_replicas.contains(id)
                && self.is_available(*id, context)
        };
        let other = self
            .replicas
            .iter()
            .copied()
            .filter(|_| full.contains_replica(self, self.leader))
            .find(can_lead)?;
        let change = Change { requested_leader: Some(other), ..self.unchanged() };
        Some(self.apply_change(change, context, BrokerId::NONE))
    }

    /// Sets a replica's directory and suspension. Starts a new leader epoch, because a suspended replica has
    /// lost its state for the current one.
    pub fn with_directory(
        &self,
        replica: ReplicaDirectory,
        context: &TransitionContext<'_>,
    ) -> PartitionImage {
        let mut moved = self.clone();
        moved.set_directory(replica);
        let next = match replica.is_suspended {
            true => moved.without_broker(replica.broker, context),
            false => None,
        };
        let next = next.unwrap_or_else(|| moved.reevaluated(context));
        PartitionImage { leader_epoch: LeaderEpoch(self.leader_epoch.0 + 1), ..next }
    }

    /// Recomputes the leader and the eligible leader replicas after a change of `min.insync.replicas` or of a
    /// replica's directory, and raises the partition epoch to notify the leader.
    pub fn reevaluated(&self, context: &TransitionContext<'_>) -> PartitionImage {
        self.apply_change(self.unchanged(), context, BrokerId::NONE)
    }

    /// Starts a reassignment to `target` (KIP-455). The new replicas are added, and the old ones are removed
    /// once all of `target` are in sync and intact. `None` if no reassignment is in progress and the replicas
    /// already equal `target`.
    pub fn reassigned(&self, target: &[BrokerId], context: &TransitionContext<'_>) -> Option<PartitionImage> {
        if !self.is_reassigning() && *self.replicas == *target {
            return None;
        }
        let before = self.replicas_before_reassignment();
        let removing: Box<[BrokerId]> = before.iter().copied().filter(|id| !target.contains(id)).collect();
        let adding: Box<[BrokerId]> = target.iter().copied().filter(|id| !before.contains(id)).collect();
        let replicas: Box<[BrokerId]> = target.iter().chain(removing.iter()).copied().collect();
        let in_sync_replicas =
            self.in_sync_replicas.iter().copied().filter(|id| replicas.contains(id)).collect();
        let change = Change { replicas, adding, removing, in_sync_replicas, ..self.unchanged() };
        Some(self.apply_change(self.finish_reassignment(change), context, BrokerId::NONE))
    }

    /// Cancels the reassignment. `None` if there is none, or if none of the original replicas could take
    /// over.
    pub fn reassignment_cancelled(&self, context: &TransitionContext<'_>) -> Option<PartitionImage> {
        if !self.is_reassigning() {
            return None;
        }
        let replicas = self.replicas_before_reassignment();
        let in_sync_replicas: Box<[BrokerId]> =
            self.in_sync_replicas.iter().copied().filter(|id| replicas.contains(id)).collect();
        if in_sync_replicas.is_empty() && !self.in_sync_replicas.is_empty()
            || !self.has_complete_among(&replicas)
        {
            return None;
        }
        let change = Change {
            replicas,
            adding: Box::default(),
            removing: Box::default(),
            in_sync_replicas,
            ..self.unchanged()
        };
        Some(self.apply_change(change, context, BrokerId::NONE))
    }

    /// Whether `replicas` includes a complete replica, or the partition has none.
    fn has_complete_among(&self, replicas: &[BrokerId]) -> bool {
        let mut complete = self.complete_replicas().peekable();
        complete.peek().is_none() || complete.any(|id| replicas.contains(&id))
    }

    /// Whether a reassignment to `target` would drop all complete replicas, which is possible if an
    /// unfinished reassignment added them.
    pub fn reassignment_drops_complete_replicas(&self, target: &[BrokerId]) -> bool {
        let before = self.replicas_before_reassignment();
        let kept: Vec<BrokerId> = target.iter().chain(before.iter()).copied().collect();
        !self.has_complete_among(&kept)
    }

    fn replicas_before_reassignment(&self) -> Box<[BrokerId]> {
        self.replicas.iter().copied().filter(|id| !self.adding_replicas.contains(id)).collect()
    }

    /// A `Change` that keeps the current values.
    fn unchanged(&self) -> Change {
        Change {
            replicas: self.replicas.clone(),
            adding: self.adding_replicas.clone(),
            removing: self.removing_replicas.clone(),
            in_sync_replicas: self.in_sync_replicas.clone(),
            damaged: self.damaged_replicas.clone(),
            lost_data: None,
            requested_leader: None,
            may_be_unclean: false,
        }
    }

    /// Completes the reassignment if all target replicas are in sync and intact.
    fn finish_reassignment(&self, mut change: Change) -> Change {
        if change.adding.is_empty() && change.removing.is_empty() {
            return change;
        }
        let target: Box<[BrokerId]> =
            change.replicas.iter().copied().filter(|id| !change.removing.contains(id)).collect();
        if target.iter().all(|id| change.in_sync_replicas.contains(id) && !change.damaged.contains(id)) {
            change.in_sync_replicas =
                change.in_sync_replicas.iter().copied().filter(|id| target.contains(id)).collect();
            change.replicas = target;
            change.adding = Box::default();
            change.removing = Box::default();
        }
        change
    }

    /// Applies `change`, and derives the eligible leader replicas, the leader and the epochs. `excluded` is
    /// never elected.
    fn apply_change(
        &self,
        change: Change,
        context: &TransitionContext<'_>,
        excluded: BrokerId,
    ) -> PartitionImage {
        let is_intact = |id: BrokerId| !change.damaged.contains(&id);
        let mut next = PartitionImage {
            damaged_replicas: change.replicas.iter().copied().filter(|id| !is_intact(*id)).collect(),
            directories: self
                .directories
                .iter()
                .copied()
                .filter(|replica| change.replicas.contains(&replica.broker))
                .collect(),
            replicas: change.replicas,
            in_sync_replicas: change.in_sync_replicas,
            adding_replicas: change.adding,
            removing_replicas: change.removing,
            partition_epoch: self.partition_epoch + 1,
            ..self.clone()
        };
        if next.in_sync_replicas.iter().any(|id| is_intact(*id)) {
            next.in_sync_replicas =
                next.in_sync_replicas.iter().copied().filter(|id| is_intact(*id)).collect();
        }
        next.update_eligible_leaders(self, change.lost_data, context);
        let can_lead = |id: BrokerId| id != excluded && self.is_available(id, context);
        let keeps_leader = self.leader_stays_in_isr(&next) && can_lead(self.leader);
        next.leader = match change.requested_leader {
            Some(requested) => requested,
            None if keeps_leader => self.leader,
            None => first_matching(&next.replicas, |id| next.in_sync_replicas.contains(&id) && can_lead(id)),
        };
        let is_eligible = |id: BrokerId| next.eligible_leader_replicas.contains(&id) && can_lead(id);
        let intact_eligible = first_matching(&next.replicas, |id| is_eligible(id) && is_intact(id));
        if !next.leader.is_some() || !is_intact(next.leader) && intact_eligible.is_some() {
            let eligible = if intact_eligible.is_some() {
                intact_eligible
            } else {
                first_matching(&next.replicas, is_eligible)
            };
            let unclean =
                if change.may_be_unclean { next.unclean_candidate(can_lead) } else { BrokerId::NONE };
            next.leader = if eligible.is_some() { eligible } else { unclean };
            if next.leader.is_some() {
                let is_unclean = !eligible.is_some();
                next.in_sync_replicas = [next.leader].into();
                next.update_eligible_leaders(self, change.lost_data, context);
                if is_unclean {
                    next.eligible_leader_replicas = Box::default();
                    next.last_unclean_epoch = LeaderEpoch(self.leader_epoch.0 + 1);
                }
            }
        }
        // Acknowledgements are tied to a leader epoch. Raising it keeps a removed replica's delayed
        // acknowledgement from counting for an empty replica that is later added on the same broker (Kafka's
        // `triggerLeaderEpochBumpForReplicaReassignmentIfNeeded`).
        let removes_replica = self.replicas.iter().any(|id| !next.replicas.contains(id));
        if next.leader != self.leader || removes_replica {
            next.leader_epoch = LeaderEpoch(self.leader_epoch.0 + 1);
        }
        assert_eq!(next.check_invariants(), Ok(()), "{next:?} after {self:?}");
        next
    }

    /// Checks the invariants of a state. Asserted on each transition and, in debug builds, on replay.
    pub(super) fn check_invariants(&self) -> Result<(), &'static str> {
        let has = |list: &[BrokerId], id: &BrokerId| list.contains(id);
        let are_replicas = |part: &[BrokerId]| part.iter().all(|id| has(&self.replicas, id));
        let invariants = [
            (
                !self.leader.is_some() || has(&self.in_sync_replicas, &self.leader),
                "the leader is not in the ISR",
            ),
            (are_replicas(&self.in_sync_replicas), "the ISR contains a broker that is not a replica"),
            (
                are_replicas(&self.eligible_leader_replicas),
                "the eligible leader replicas contain a broker that is not a replica",
            ),
            (
                !self.eligible_leader_replicas.iter().any(|id| has(&self.in_sync_replicas, id)),
                "a replica is in both the ISR and the eligible leader replicas",
            ),
            (
                are_replicas(&self.adding_replicas),
                "the adding replicas contain a broker that is not a replica",
            ),
            (
                are_replicas(&self.removing_replicas),
                "the removing replicas contain a broker that is not a replica",
            ),
            (
                are_replicas(&self.damaged_replicas),
                "the damaged replicas contain a broker that is not a replica",
            ),
            (
                self.last_unclean_epoch <= self.leader_epoch,
                "the last unclean election is later than the leader epoch",
            ),
        ];
        invariants.into_iter().find(|(holds, _)| !holds).map_or(Ok(()), |(_, broken)| Err(broken))
    }

    fn leader_stays_in_isr(&self, next: &PartitionImage) -> bool {
        self.leader.is_some() && next.in_sync_replicas.contains(&self.leader)
    }

    /// Selects the leader of an unclean election. Prefers intact replicas, and then the last known eligible
    /// ones, which were complete before they lost data.
    fn unclean_candidate(&self, can_lead: impl Fn(BrokerId) -> bool) -> BrokerId {
        let rank = |id: &BrokerId| {
            (self.damaged_replicas.contains(id), !self.last_known_eligible_leader_replicas.contains(id))
        };
        self.replicas.iter().copied().filter(|id| can_lead(*id)).min_by_key(rank).unwrap_or(BrokerId::NONE)
    }

    /// Updates the eligible leader replicas. Nothing is committed while the ISR is below
    /// `min.insync.replicas`, so complete replicas stay complete.
    fn update_eligible_leaders(
        &mut self,
        before: &PartitionImage,
        lost_data: Option<BrokerId>,
        context: &TransitionContext<'_>,
    ) {
        if self.in_sync_replicas.len() >= context.effective_min_insync_replicas(self.replication_factor()) {
            self.eligible_leader_replicas = Box::default();
            self.last_known_eligible_leader_replicas = Box::default();
            return;
        }
        let contains = |list: &[BrokerId], id: &BrokerId| list.contains(id);
        let was_complete = |id: &BrokerId| {
            contains(&before.in_sync_replicas, id) || contains(&before.eligible_leader_replicas, id)
        };
        let eligible = |id: &BrokerId| {
            was_complete(id) && !contains(&self.in_sync_replicas, id) && lost_data != Some(*id)
        };
        let eligible_leader_replicas: Box<[BrokerId]> =
            self.replicas.iter().copied().filter(eligible).collect();
        let is_last_known_eligible = |id: &BrokerId| {
            lost_data == Some(*id) && was_complete(id)
                || contains(&before.last_known_eligible_leader_replicas, id)
        };
        self.last_known_eligible_leader_replicas = self
            .replicas
            .iter()
            .copied()
            .filter(|id| {
                is_last_known_eligible(id)
                    && !contains(&self.in_sync_replicas, id)
                    && !eligible_leader_replicas.contains(id)
            })
            .collect();
        self.eligible_leader_replicas = eligible_leader_replicas;
    }
}

/// The topic config and the broker status that partition transitions depend on.
pub struct TransitionContext<'a> {
    /// The topic's `min.insync.replicas`.
    pub min_insync_replicas: usize,
    /// Whether a broker may lead and join the ISR: registered, unfenced and not shutting down.
    pub is_active: &'a dyn Fn(BrokerId) -> bool,
    /// Whether this directory of a broker is online.
    pub has_directory: &'a dyn Fn(BrokerId, Uuid) -> bool,
    /// The epoch of a broker's current registration.
    pub broker_epoch: &'a dyn Fn(BrokerId) -> Option<i64>,
    /// A planted bug, used to verify that tests detect it.
    pub planted: Planted,
}

impl TransitionContext<'_> {
    /// The topic's `min.insync.replicas`, capped at the replica count (KIP-966).
    pub fn effective_min_insync_replicas(&self, replicas: usize) -> usize {
        self.min_insync_replicas.min(replicas)
    }
}

/// A leader's ISR proposal (AlterPartition).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IsrProposal<'a> {
    pub sender: BrokerId,
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the proposal is based on.
    pub partition_epoch: i32,
    /// The proposed members, each with the broker epoch for which the leader tracked its progress (KIP-903).
    pub in_sync_replicas: &'a [(BrokerId, i64)],
}

/// The inputs of a transition, from which the rest of the next state is derived.
struct Change {
    replicas: Box<[BrokerId]>,
    adding: Box<[BrokerId]>,
    removing: Box<[BrokerId]>,
    in_sync_replicas: Box<[BrokerId]>,
    damaged: Box<[BrokerId]>,
    lost_data: Option<BrokerId>,
    requested_leader: Option<BrokerId>,
    may_be_unclean: bool,
}

fn except(brokers: &[BrokerId], excluded: BrokerId) -> Box<[BrokerId]> {
    brokers.iter().copied().filter(|id| *id != excluded).collect()
}

fn first_matching(replicas: &[BrokerId], predicate: impl Fn(BrokerId) -> bool) -> BrokerId {
    replicas.iter().copied().find(|id| predicate(*id)).unwrap_or(BrokerId::NONE)
}
