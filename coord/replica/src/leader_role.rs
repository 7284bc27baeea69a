//! A leader's input handlers: replicating appends, handling replies, advancing the high watermark and
//! proposing ISR changes.

use coord_base::types::{BrokerId, LeaderEpoch};
use storage::planted::PlantedBug;
use storage::{MonotonicMs, Offset};

use super::isr::{AlterPartition, AlterPartitionError, PendingProposal};
use super::leader::{Leader, Progress};
use super::message::{Append, BatchSpan, Reply, ReplyBody};
use super::partition::{Effect, Replica, ReplicaConfig, State};
use super::state::PartitionState;

/// A preview of the next message to a follower.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NextMessage {
    /// The offset at which the message starts.
    pub from: Offset,
    /// Whether the message probes for the offset at which the logs match.
    pub is_probe: bool,
    /// Whether the log has batches at or after `from`.
    pub has_batches: bool,
}

impl Replica {
    /// Reports that the leader has appended a producer's batch, which [`Replica::may_append`] must have
    /// allowed.
    pub fn on_leader_append(
        &mut self,
        base_offset: Offset,
        end_offset: Offset,
        now_ms: MonotonicMs,
        effects: &mut Vec<Effect>,
    ) {
        let State::Leader(leader) = &mut self.state else { panic!("only a leader appends for producers") };
        let previous_end = self.log.end();
        self.log.append(BatchSpan { leader_epoch: self.leader_epoch, base_offset, end_offset });
        for progress in &mut leader.followers {
            progress.on_leader_append(previous_end, end_offset, now_ms);
            if !progress.is_probe_in_flight {
                effects.push(Effect::Replicate { to: progress.broker.id });
            }
        }
        self.assert_invariants();
    }

    /// Previews the message that [`Replica::next_append`] would return, without changing state. `None` if
    /// there is nothing to send.
    pub fn next_message(&self, to: BrokerId) -> Option<NextMessage> {
        let State::Leader(leader) = &self.state else { return None };
        let progress = leader.follower(to)?;
        let has_batches = progress.next < self.log.end();
        let has_new_watermark = progress.high_watermark_sent < self.high_watermark;
        let is_due = progress.is_probing || has_batches || has_new_watermark;
        (is_due && !progress.is_probe_in_flight).then(|| NextMessage {
            from: progress.next.max(self.log.start()).max(progress.copy_start),
            is_probe: progress.is_probing,
            has_batches,
        })
    }

    /// Returns the next message for a follower, or `None` if there is nothing to send. The message counts as
    /// sent, and the caller must follow up with [`Replica::on_sent`] or `on_send_failed`.
    ///
    /// The caller attaches any number of batches from [`Append::previous_end`] on. If
    /// [`Append::previous_epoch`] is unknown, it must attach at least one, provided that the log has one.
    pub fn next_append(&mut self, to: BrokerId) -> Option<Append> {
        let State::Leader(leader) = &mut self.state else { return None };
        let progress = leader.follower_mut(to)?;
        let has_new_watermark = progress.high_watermark_sent < self.high_watermark;
        let is_due = progress.is_probing || progress.next < self.log.end() || has_new_watermark;
        if progress.is_probe_in_flight || !is_due {
            return None;
        }
        // A follower that is behind the log start offset continues from there.
        let log_start_offset = self.log.start().max(progress.copy_start);
        progress.next = progress.next.max(log_start_offset);
        progress.is_probe_in_flight = progress.is_probing;
        progress.high_watermark_sent = self.high_watermark;
        Some(Append {
            leader_epoch: self.leader_epoch,
            round: progress.round,
            previous_end: progress.next,
            previous_epoch: self.log.epoch_before(progress.next),
            high_watermark: self.high_watermark,
            log_start_offset,
            log_end_offset: self.log.end(),
        })
    }

    /// Reports that the message from [`Replica::next_append`] was not sent: its batches cannot be read at
    /// present, it does not fit into the frame, or it would start inside a batch. A message remains due.
    pub fn on_send_failed(&mut self, to: BrokerId) {
        if let State::Leader(leader) = &mut self.state
            && let Some(progress) = leader.follower_mut(to)
        {
            progress.is_probe_in_flight = false;
            progress.high_watermark_sent = Offset::ZERO;
        }
    }

    /// Reports that the message from [`Replica::next_append`] was sent with batches up to `end`.
    pub fn on_sent(&mut self, to: BrokerId, end: Offset) {
        if let State::Leader(leader) = &mut self.state
            && let Some(progress) = leader.follower_mut(to)
        {
            progress.next = progress.next.max(end);
        }
    }

    /// Sets the offset at which followers that have none of this leader's local records begin to copy. It
    /// must be a batch boundary.
    pub fn set_tiered_end(&mut self, tiered_end: Offset) {
        if let State::Leader(leader) = &mut self.state {
            leader.tiered_end = tiered_end.min(self.log.end());
        }
    }

    /// Whether a [replacement replica](super::PartitionState::replacement_replicas) is waiting for chunk
    /// verification to join the ISR.
    pub fn awaits_verification(&self) -> bool {
        matches!(&self.state, State::Leader(leader) if leader.awaits_verification)
    }

    /// Reports that the remote copy of this leader's local records is intact.
    pub fn on_chunks_verified(&mut self, now_ms: MonotonicMs, effects: &mut Vec<Effect>) {
        if let State::Leader(leader) = &mut self.state {
            (leader.has_verified_chunks, leader.awaits_verification) = (true, false);
            self.maybe_alter_isr(now_ms, effects);
        }
    }

    /// Handles a follower's reply.
    pub fn on_reply(
        &mut self,
        from: BrokerId,
        reply: &Reply,
        now_ms: MonotonicMs,
        effects: &mut Vec<Effect>,
    ) {
        if reply.leader_epoch > self.leader_epoch {
            effects.push(Effect::MetadataBehind(reply.leader_epoch));
        }
        let State::Leader(leader) = &mut self.state else { return };
        let tiered_end = leader.tiered_end;
        let Some(progress) = leader.follower_mut(from) else { return };
        let checks_broker_epoch = !self.config.planted.has(PlantedBug::BrokerEpochNotChecked);
        if reply.leader_epoch != self.leader_epoch
            || checks_broker_epoch && reply.broker_epoch != progress.broker.broker_epoch
        {
            return;
        }
        match reply.body {
            // No offset beyond the end of this log can have been matched.
            ReplyBody::Durable { end } if end > self.log.end() => {}
            ReplyBody::Durable { end } => {
                progress.on_ack(end, self.log.end(), now_ms);
                if progress.next < self.log.end() || progress.high_watermark_sent < self.high_watermark {
                    effects.push(Effect::Replicate { to: from });
                }
                self.advance_high_watermark(effects);
                self.maybe_alter_isr(now_ms, effects);
                self.assert_invariants();
            }
            ReplyBody::Position { round, epoch, end } => {
                if round.is_none_or(|round| round == progress.round) {
                    // Batch boundaries agree only within the same epoch. Otherwise the follower's end may be
                    // inside a batch of this log.
                    let common = match self.log.end_offset_for_epoch(epoch) {
                        (found_epoch, common) if found_epoch == epoch => common.min(end),
                        (_, common) => common,
                    };
                    let verified_end = progress.durable_match.unwrap_or(Offset::ZERO);
                    if end.max(verified_end) == Offset::ZERO || end.max(verified_end) < self.log.start() {
                        progress.copy_start = progress.copy_start.max(tiered_end);
                    }
                    progress.probe(common.max(verified_end).max(self.log.start()));
                    effects.push(Effect::Replicate { to: from });
                }
            }
            ReplyBody::LogStart { start } => {
                progress.log_start = progress.log_start.max(start);
                self.maybe_alter_isr(now_ms, effects);
            }
            ReplyBody::StaleLeader => {}
        }
    }

    /// Handles the controller's rejection of a proposal. A retry may still be in flight and be accepted
    /// later, so the added replicas stay in the maximal ISR. Proposing the committed ISR again resolves this,
    /// because only one of the two proposals can be accepted.
    pub fn on_alter_partition_rejected(
        &mut self,
        leader_epoch: LeaderEpoch,
        partition_epoch: i32,
        error: AlterPartitionError,
        now_ms: MonotonicMs,
        effects: &mut Vec<Effect>,
    ) {
        let is_current = (leader_epoch, partition_epoch) == (self.leader_epoch, self.partition_epoch);
        let State::Leader(leader) = &mut self.state else { return };
        let Some(pending) = &mut leader.isr.pending else { return };
        if !is_current || error == AlterPartitionError::Outdated {
            return;
        }
        if self.config.planted.has(PlantedBug::RejectedIsrChangeDiscarded) {
            leader.isr.pending = None;
            return;
        }
        let committed = leader.isr.committed.clone();
        let members = with_broker_epochs(&committed, &leader.followers, &self.config);
        pending.proposal.in_sync_replicas = members;
        pending.sent_ms = now_ms;
        effects.push(Effect::AlterPartition(pending.proposal.clone()));
    }

    /// Resends an overdue ISR proposal and an unacknowledged log start offset, and checks whether the ISR
    /// should change.
    pub fn tick(&mut self, now_ms: MonotonicMs, effects: &mut Vec<Effect>) {
        if let State::Leader(leader) = &mut self.state
            && let Some(pending) = &mut leader.isr.pending
            && now_ms - pending.sent_ms >= self.config.alter_partition_retry_ms
        {
            pending.sent_ms = now_ms;
            effects.push(Effect::AlterPartition(pending.proposal.clone()));
        }
        self.resend_log_start(effects);
        self.maybe_alter_isr(now_ms, effects);
    }

    /// Proposes a new ISR if a follower lags or has caught up, unless a proposal is in flight.
    pub(super) fn maybe_alter_isr(&mut self, now_ms: MonotonicMs, effects: &mut Vec<Effect>) {
        let State::Leader(leader) = &mut self.state else { return };
        if leader.isr.pending.is_some() {
            return;
        }
        let mut members = leader.isr.committed.clone();
        let is_under_min_isr = members.len() < self.min_insync_replicas;
        let mut additions = Vec::new();
        let join_offset = match self.config.planted.has(PlantedBug::IsrExpandedAtHighWatermark) {
            true => self.high_watermark,
            false => self.high_watermark.max(leader.epoch_start),
        };
        for progress in &mut leader.followers {
            let id = progress.broker.id;
            let lag_ms = progress.lag_ms(self.log.end(), now_ms);
            if let Some(index) = members.iter().position(|member| *member == id) {
                let exceeds_max_lag = lag_ms > self.config.replica_lag_time_max_ms;
                let is_slow = lag_ms > self.config.slow_replica_time_max_ms;
                if exceeds_max_lag || is_slow && members.len() > self.min_insync_replicas {
                    members.remove(index);
                    progress.delay_rejoin_until(now_ms + self.config.rejoin_after_ms);
                }
            } else if progress.broker.is_active
                && progress.durable_match.is_some_and(|end| end >= join_offset)
                && progress.log_start >= leader.deleted_end
                && lag_ms <= self.config.slow_replica_time_max_ms
                && (is_under_min_isr || progress.may_rejoin(now_ms))
            {
                // Below the minimum ISR, waiting for chunk verification would let a bucket outage block
                // producers. The replica being replaced still keeps its records until their chunks are
                // verified.
                let needs_verification = !leader.has_verified_chunks && !is_under_min_isr;
                match needs_verification && leader.replacement_replicas.contains(&id) {
                    true => leader.awaits_verification = true,
                    false => additions.push(id),
                }
            }
        }
        members.extend(&additions);
        if members == leader.isr.committed {
            return;
        }
        let proposal = AlterPartition {
            leader_epoch: self.leader_epoch,
            partition_epoch: self.partition_epoch,
            in_sync_replicas: with_broker_epochs(&members, &leader.followers, &self.config),
        };
        effects.push(Effect::AlterPartition(proposal.clone()));
        leader.isr.pending = Some(PendingProposal { proposal, additions, sent_ms: now_ms });
    }

    /// Advances the high watermark to the smallest durable end in the maximal ISR, unless the ISR is below
    /// `min.insync.replicas`.
    pub(super) fn advance_high_watermark(&mut self, effects: &mut Vec<Effect>) {
        let State::Leader(leader) = &self.state else { return };
        if leader.isr.committed.len() < self.min_insync_replicas {
            return;
        }
        let planted = self.config.planted;
        let local_end = match planted.has(PlantedBug::LeaderCountsUnsynced) {
            true => self.log.end(),
            false => self.log.durable_end(),
        };
        let durable_end = |id: BrokerId| match leader.follower(id) {
            Some(progress) => progress.durable_match.unwrap_or(Offset::ZERO),
            None => local_end,
        };
        let min_durable_end = match planted.has(PlantedBug::HighWatermarkIgnoresPendingIsr) {
            true => leader.isr.committed.iter().copied().map(durable_end).min(),
            false => leader.isr.maximal().map(durable_end).min(),
        };
        let committed = min_durable_end.unwrap_or(local_end).min(local_end);
        if committed > self.high_watermark {
            self.high_watermark = committed;
            self.high_watermark_epoch = self.leader_epoch;
            effects.push(Effect::HighWatermark(committed));
            // Followers receive the high watermark with the next batches, or in an empty message.
            let ready = leader.followers.iter().filter(|progress| !progress.is_probe_in_flight);
            effects.extend(ready.map(|progress| Effect::Replicate { to: progress.broker.id }));
        }
    }
}

/// Tracks followers that were added, were removed or have a new broker epoch.
pub(super) fn update_followers(
    leader: &mut Leader,
    state: &PartitionState,
    config: &ReplicaConfig,
    log_end: Offset,
    now_ms: MonotonicMs,
    effects: &mut Vec<Effect>,
) {
    if leader.replacement_replicas != state.replacement_replicas {
        leader.replacement_replicas.clone_from(&state.replacement_replicas);
        leader.has_verified_chunks = false;
    }
    leader.awaits_verification = false;
    leader.followers.retain(|progress| state.replica(progress.broker.id).is_some());
    for replica in state.replicas.iter().filter(|replica| replica.id != config.broker_id) {
        match leader.follower_mut(replica.id) {
            Some(progress) if replica.broker_epoch <= progress.broker.broker_epoch => {
                progress.broker.is_active = replica.is_active;
                continue;
            }
            Some(progress) if config.planted.has(PlantedBug::BrokerEpochNotChecked) => {
                progress.broker = *replica;
                continue;
            }
            Some(progress) => progress.on_new_broker_epoch(*replica, log_end),
            None => leader.followers.push(Progress::new(*replica, log_end, now_ms)),
        }
        effects.push(Effect::Replicate { to: replica.id });
    }
}

fn with_broker_epochs(
    members: &[BrokerId],
    followers: &[Progress],
    config: &ReplicaConfig,
) -> Vec<(BrokerId, i64)> {
    let epoch = |id: &BrokerId| {
        let follower = followers.iter().find(|progress| progress.broker.id == *id);
        follower.map_or(config.broker_epoch, |progress| progress.broker.broker_epoch)
    };
    members.iter().map(|id| (*id, epoch(id))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{leader, leader_state};

    #[test]
    fn a_slow_replica_rejoins_immediately_only_below_min_isr() {
        for (min_insync_replicas, is_proposed) in [(1, false), (2, true)] {
            let mut replica = leader(&[(2, 0)], &[1]);
            replica.min_insync_replicas = min_insync_replicas;
            let State::Leader(leader) = &mut replica.state else { panic!("expected a leader") };
            leader.followers[0].delay_rejoin_until(MonotonicMs(1_000));
            let body = ReplyBody::Durable { end: Offset(10) };
            let reply = Reply { broker_epoch: 1, leader_epoch: LeaderEpoch(1), body };
            replica.on_reply(BrokerId(2), &reply, MonotonicMs(1), &mut Vec::new());
            assert_eq!(replica.has_pending_isr_change(), is_proposed);
        }
    }

    /// A leader whose reassignment to broker 3 started within its leader epoch. Broker 3 has caught up.
    fn reassigned(in_sync: &[i32]) -> (Replica, PartitionState) {
        let mut replica = leader(&[(2, 0)], in_sync);
        let state = PartitionState {
            partition_epoch: 2,
            min_insync_replicas: 2,
            replacement_replicas: vec![BrokerId(3)],
            ..leader_state(&[2, 3], in_sync)
        };
        replica.on_state_changed(&state, MonotonicMs(1), &mut Vec::new());
        assert!(!replica.has_pending_isr_change());
        let body = ReplyBody::Durable { end: Offset(10) };
        let reply = Reply { broker_epoch: 1, leader_epoch: LeaderEpoch(1), body };
        replica.on_reply(BrokerId(3), &reply, MonotonicMs(1), &mut Vec::new());
        (replica, state)
    }

    #[test]
    fn a_replacement_replica_waits_for_one_chunk_verification() {
        let (mut replica, state) = reassigned(&[1, 2]);
        assert!(replica.awaits_verification() && !replica.has_pending_isr_change());
        replica.on_chunks_verified(MonotonicMs(2), &mut Vec::new());
        assert!(replica.has_pending_isr_change());
        replica.on_state_changed(
            &PartitionState { partition_epoch: 3, ..state },
            MonotonicMs(3),
            &mut Vec::new(),
        );
        assert!(!replica.awaits_verification());
    }

    #[test]
    fn a_replacement_replica_joins_without_verification_below_min_isr() {
        assert!(reassigned(&[1]).0.has_pending_isr_change());
    }
}
