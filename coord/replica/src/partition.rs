//! The state machine of one replica, which turns inputs into effects.

use coord_base::types::{BrokerId, LeaderEpoch};
use storage::planted::{Planted, PlantedBug};
use storage::{MonotonicMs, Offset};

use super::follower::{Follower, LeaderPositions};
use super::isr::{AlterPartition, IsrState};
use super::leader::{Leader, Progress, ReplicaStatus};
use super::leader_role::update_followers;
use super::message::{AddressedReply, Reply, ReplyBody};
use super::positions::{LogGeneration, LogPositions};
use super::state::{PartitionState, ReplicaBroker};

/// The settings that all replicas of a broker share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicaConfig {
    pub broker_id: BrokerId,
    /// The epoch of this broker's registration.
    pub broker_epoch: i64,
    /// `replica.lag.time.max.ms`: a follower that lags for this long is removed from the ISR.
    pub replica_lag_time_max_ms: i64,
    /// A follower that lags for this long is removed if the ISR keeps `min.insync.replicas` members, so that
    /// one slow disk does not determine produce latency.
    pub slow_replica_time_max_ms: i64,
    /// The minimum time that a replica removed for lag stays out of the ISR, unless the ISR is below
    /// `min.insync.replicas`.
    pub rejoin_after_ms: i64,
    /// The interval at which a pending ISR proposal is resent.
    pub alter_partition_retry_ms: i64,
    /// A planted bug, used to verify that tests detect it.
    pub planted: Planted,
}

/// An action for the caller to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// A message is due for a follower: call [`Replica::next_append`] when its channel has capacity.
    Replicate { to: BrokerId },
    /// Send a reply to the leader.
    Reply(AddressedReply),
    /// The high watermark has advanced: expose the records to consumers and acknowledge acks=all producers.
    HighWatermark(Offset),
    /// Send an ISR proposal to the controller.
    AlterPartition(AlterPartition),
    /// The role or the leader epoch may have changed. Unless the replica still leads, waiting producers get
    /// NOT_LEADER_OR_FOLLOWER and coordinators move.
    RoleChanged(Role),
    /// A peer knows a later leader epoch, so the local metadata is stale.
    MetadataBehind(LeaderEpoch),
}

/// The role of a replica in the current leader epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The partition has no known leader, its leader is an earlier registration of this broker, or this
    /// broker is no longer one of its replicas.
    Leaderless,
    Follower {
        leader: BrokerId,
    },
    Leader {
        /// The log end offset at the start of the epoch. Until the high watermark reaches it, the latest
        /// offset is unknown (OFFSET_NOT_AVAILABLE).
        epoch_start: Offset,
    },
}

/// The reason why a replica rejects a producer's batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProduceRejection {
    /// NOT_LEADER_OR_FOLLOWER
    NotLeader,
    /// NOT_ENOUGH_REPLICAS
    NotEnoughReplicas,
}

#[derive(Debug, Clone)]
pub(super) enum State {
    Leaderless,
    Follower(Follower),
    Leader(Leader),
}

/// The replication state of one partition on this broker.
#[derive(Debug, Clone)]
pub struct Replica {
    pub(super) config: ReplicaConfig,
    pub(super) log: LogPositions,
    pub(super) high_watermark: Offset,
    /// The leader epoch in which `high_watermark` was learned.
    pub(super) high_watermark_epoch: LeaderEpoch,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) partition_epoch: i32,
    /// The epoch of the last unclean election; unknown while this replica is in the ISR or an eligible
    /// leader. See the module `unclean_election`.
    pub(super) unverified_since: LeaderEpoch,
    pub(super) min_insync_replicas: usize,
    pub(super) state: State,
    /// See the module `readded_replica`.
    pub(super) may_lack_tombstones: bool,
}

impl Replica {
    /// Creates a replica from its recovered log. It is leaderless until it receives a partition state.
    ///
    /// The metadata replayed at startup may be older than what the previous process saw, and name a deposed
    /// leader that lacks this log's latest records. The leader epoch therefore starts at the log's last
    /// epoch.
    pub fn new(config: ReplicaConfig, mut log: LogPositions) -> Self {
        log.plant(config.planted);
        Replica {
            config,
            may_lack_tombstones: false,
            high_watermark: log.start(),
            high_watermark_epoch: LeaderEpoch::UNKNOWN,
            leader_epoch: match config.planted.has(PlantedBug::RestartForgetsEpoch) {
                true => LeaderEpoch::UNKNOWN,
                false => log.last_epoch(),
            },
            log,
            partition_epoch: -1,
            unverified_since: LeaderEpoch::UNKNOWN,
            min_insync_replicas: 1,
            state: State::Leaderless,
        }
    }

    pub fn config(&self) -> ReplicaConfig {
        self.config
    }

    pub fn log(&self) -> &LogPositions {
        &self.log
    }

    /// The offset below which all records are committed.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// The newest leader epoch that this replica knows.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// The partition epoch of the last applied state.
    pub fn partition_epoch(&self) -> i32 {
        self.partition_epoch
    }

    pub fn role(&self) -> Role {
        match &self.state {
            State::Leaderless => Role::Leaderless,
            State::Follower(follower) => Role::Follower { leader: follower.leader },
            State::Leader(leader) => Role::Leader { epoch_start: leader.epoch_start },
        }
    }

    /// Checks whether a producer's batch may be appended. `acks_all` also requires `min.insync.replicas`.
    pub fn may_append(&self, acks_all: bool) -> Result<(), ProduceRejection> {
        match &self.state {
            State::Leader(_) if acks_all && !self.has_min_isr() => Err(ProduceRejection::NotEnoughReplicas),
            State::Leader(_) => Ok(()),
            _ => Err(ProduceRejection::NotLeader),
        }
    }

    /// Whether this replica leads and its ISR has at least `min.insync.replicas` members. Nothing is
    /// committed with fewer.
    pub fn has_min_isr(&self) -> bool {
        match &self.state {
            State::Leader(leader) => leader.isr.committed.len() >= self.min_insync_replicas,
            _ => false,
        }
    }

    /// Whether an ISR proposal is in flight. [`Replica::tick`] retries it until the partition state changes.
    pub fn has_pending_isr_change(&self) -> bool {
        matches!(&self.state, State::Leader(leader) if leader.isr.pending.is_some())
    }

    /// The status of each follower; empty unless this replica leads.
    pub fn followers(&self, now_ms: MonotonicMs) -> impl Iterator<Item = ReplicaStatus> {
        let (followers, in_sync): (&[Progress], &[BrokerId]) = match &self.state {
            State::Leader(leader) => (&leader.followers, &leader.isr.committed),
            _ => (&[], &[]),
        };
        followers.iter().map(move |progress| ReplicaStatus {
            id: progress.broker.id,
            is_in_sync: in_sync.contains(&progress.broker.id),
            durable_end: progress.durable_match,
            lag_ms: progress.lag_ms(self.log.end(), now_ms),
        })
    }

    /// The leader's last reported offsets; `None` unless this replica is a follower.
    pub fn leader_positions(&self) -> Option<LeaderPositions> {
        match &self.state {
            State::Follower(follower) => Some(follower.leader_positions),
            _ => None,
        }
    }

    /// Applies a partition state from the controller. A stale state is ignored, but one with the current
    /// epochs still updates the followers' broker epochs and whether they are active.
    pub fn on_state_changed(
        &mut self,
        state: &PartitionState,
        now_ms: MonotonicMs,
        effects: &mut Vec<Effect>,
    ) {
        if !state.is_newer_than(self.leader_epoch, self.partition_epoch) {
            let is_same =
                (state.leader_epoch, state.partition_epoch) == (self.leader_epoch, self.partition_epoch);
            if let State::Leader(leader) = &mut self.state
                && is_same
            {
                update_followers(leader, state, &self.config, self.log.end(), now_ms, effects);
                self.maybe_alter_isr(now_ms, effects);
            }
            return;
        }
        let is_new_epoch = state.leader_epoch > self.leader_epoch;
        self.update_may_lack_tombstones(state, is_new_epoch);
        self.leader_epoch = state.leader_epoch;
        self.partition_epoch = state.partition_epoch;
        self.update_unverified_since(state);
        self.min_insync_replicas = state.min_insync_replicas;
        if is_new_epoch || matches!(self.state, State::Leaderless) {
            self.assume_role(state, now_ms, effects);
        } else if state.replica(self.config.broker_id).is_none() {
            self.state = State::Leaderless;
            effects.push(Effect::RoleChanged(Role::Leaderless));
        } else if let State::Leader(leader) = &mut self.state {
            leader.isr = IsrState { committed: state.in_sync_replicas.clone(), pending: None };
            update_followers(leader, state, &self.config, self.log.end(), now_ms, effects);
        }
        self.advance_high_watermark(effects);
        self.maybe_alter_isr(now_ms, effects);
        self.assert_invariants();
    }

    /// Asserts the invariants that hold after every input.
    pub(super) fn assert_invariants(&self) {
        let (start, end) = (self.log.start(), self.log.end());
        let high_watermark = self.high_watermark;
        assert!(
            start <= high_watermark && high_watermark <= end,
            "the high watermark {high_watermark} is outside of the log [{start}, {end})"
        );
        let is_within = |matched: Option<Offset>| matched.is_none_or(|matched| matched <= end);
        match &self.state {
            State::Leader(leader) => debug_assert!(
                leader.followers.iter().all(|progress| is_within(progress.durable_match)),
                "a follower has acknowledged more than the log has: {leader:?}"
            ),
            State::Follower(follower) => debug_assert!(
                is_within(follower.match_end),
                "the match end is beyond the log end: {follower:?}"
            ),
            State::Leaderless => {}
        }
    }

    fn assume_role(&mut self, state: &PartitionState, now_ms: MonotonicMs, effects: &mut Vec<Effect>) {
        let broker_id = self.config.broker_id;
        // A state from before this process registered may name this broker as leader. It refers to the
        // previous process, whose log may have been longer.
        let is_current_registration =
            state.replica(broker_id).is_some_and(|replica| replica.broker_epoch == self.config.broker_epoch);
        self.state = if state.leader == broker_id && is_current_registration {
            let followers = state.replicas.iter().filter(|replica| replica.id != broker_id);
            let progress = |replica: &ReplicaBroker| Progress::new(*replica, self.log.end(), now_ms);
            State::Leader(Leader {
                epoch_start: self.log.end(),
                required_log_start: Offset::ZERO,
                deleted_end: Offset::ZERO,
                tiered_end: Offset::ZERO,
                replacement_replicas: state.replacement_replicas.clone(),
                has_verified_chunks: false,
                awaits_verification: false,
                followers: followers.map(progress).collect(),
                isr: IsrState { committed: state.in_sync_replicas.clone(), pending: None },
            })
        } else if state.leader == broker_id || !state.leader.is_some() || state.replica(broker_id).is_none() {
            State::Leaderless
        } else {
            State::Follower(Follower::new(state.leader))
        };
        effects.push(Effect::RoleChanged(self.role()));
        match &self.state {
            State::Leader(leader) => {
                self.high_watermark_epoch = self.leader_epoch;
                effects.extend(
                    leader.followers.iter().map(|follower| Effect::Replicate { to: follower.broker.id }),
                );
            }
            State::Follower(_) => {
                if state.last_unclean_epoch > self.high_watermark_epoch {
                    // The unclean election may have lost committed records.
                    self.high_watermark = self.log.start();
                }
                self.report_position(effects);
            }
            State::Leaderless => {}
        }
    }

    /// Reports a new channel to `peer`. Anything sent over an earlier channel may be lost.
    pub fn on_channel_opened(&mut self, peer: BrokerId, effects: &mut Vec<Effect>) {
        match &mut self.state {
            State::Leader(leader) => {
                if let Some(progress) = leader.follower_mut(peer) {
                    let next = progress.durable_match.unwrap_or(progress.next);
                    progress.probe(next);
                    effects.push(Effect::Replicate { to: peer });
                }
            }
            State::Follower(follower) if follower.leader == peer => self.report_position(effects),
            _ => {}
        }
    }

    /// Reports the follower's last epoch and log end offset to its leader, which saves probing.
    pub fn report_position(&self, effects: &mut Vec<Effect>) {
        let (epoch, end) = (self.log.last_epoch(), self.log.end());
        self.reply(ReplyBody::Position { round: None, epoch, end }, effects);
    }

    pub(super) fn reply(&self, body: ReplyBody, effects: &mut Vec<Effect>) {
        if let State::Follower(follower) = &self.state {
            effects.push(self.reply_to(follower.leader, body));
        }
    }

    pub(super) fn reply_to(&self, to: BrokerId, body: ReplyBody) -> Effect {
        let reply = Reply { broker_epoch: self.config.broker_epoch, leader_epoch: self.leader_epoch, body };
        Effect::Reply(AddressedReply { to, reply })
    }

    /// Reports a completed sync: everything appended in `generation` below `end` is durable. Truncations
    /// change the generation ([`LogPositions::generation`]), so capture it when the append is submitted to
    /// the journal.
    pub fn on_synced(&mut self, generation: LogGeneration, end: Offset, effects: &mut Vec<Effect>) {
        if !self.log.on_synced(generation, end) {
            return;
        }
        match self.state {
            State::Leader(_) => self.advance_high_watermark(effects),
            State::Follower(_) => self.acknowledge(false, effects),
            State::Leaderless => {}
        }
        self.assert_invariants();
    }

    /// Implements [`PlantedBug::TruncateToHighWatermark`]. Called when the replica becomes a follower.
    /// Returns the new log end if the log was truncated.
    pub fn truncate_to_high_watermark(&mut self) -> Option<Offset> {
        let is_planted = self.config.planted.has(PlantedBug::TruncateToHighWatermark);
        let truncates = is_planted && self.high_watermark < self.log.end();
        truncates.then(|| {
            self.log.truncate(self.high_watermark);
            self.high_watermark
        })
    }

    /// Reports that retention or DeleteRecords has removed the records below the batch boundary `to`. Only
    /// committed records are deleted, so this also raises the high watermark, which a restarted replica may
    /// not know yet.
    pub fn on_log_start_advanced(&mut self, to: Offset) {
        self.high_watermark = self.high_watermark.max(to);
        self.log.advance_start(to);
        self.assert_invariants();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::leader;

    #[test]
    fn a_log_start_above_the_high_watermark_advances_it_and_the_next_offset_to_send() {
        let mut replica = leader(&[(2, 2)], &[1]);
        assert_eq!(replica.high_watermark(), Offset(0), "the leader's log is not durable yet");
        replica.on_channel_opened(BrokerId(2), &mut Vec::new());
        assert_eq!(replica.next_message(BrokerId(2)).map(|next| next.from), Some(Offset(2)));
        replica.on_log_start_advanced(Offset(4));
        assert_eq!((replica.log().start(), replica.high_watermark()), (Offset(4), Offset(4)));
        assert_eq!(replica.next_message(BrokerId(2)).map(|next| next.from), Some(Offset(4)));
    }
}
