//! A follower's first contact with a leader after an unclean election, which can make the logs diverge within
//! committed records.
//!
//! A follower normally keeps its tail until a batch contradicts it, and skips whatever a leader sends below
//! its log start. Neither is safe now: the tail could be served or deleted as committed, and the leader may
//! have other records at the deleted offsets. A record that both logs have proves that they had the same
//! records before it, so the log is truncated there. A log without such a record is copied again.

use coord_base::types::LeaderEpoch;
use storage::Offset;

use super::follower::AppendPlan;
use super::message::Append;
use super::partition::{Replica, State};
use super::state::PartitionState;

impl Replica {
    /// Updates `unverified_since` from a newer state. An unclean election removes all other replicas from the
    /// ISR and the eligible leaders, so a replica that is in either set now has had its log verified since.
    pub(super) fn update_unverified_since(&mut self, state: &PartitionState) {
        self.unverified_since = match state.is_in_isr_or_elr(self.config.broker_id) {
            true => LeaderEpoch::UNKNOWN,
            false => state.last_unclean_epoch,
        };
    }

    /// Whether the log predates an unclean election, and no leader has confirmed any of it in this epoch.
    pub(super) fn is_unverified(&self, match_end: Option<Offset>) -> bool {
        match_end.is_none() && self.unverified_since > self.log.last_epoch()
    }

    /// Whether the search for the last common record has reached offsets below the log's first record, which
    /// were deleted or compacted.
    pub(super) fn probes_before_first_record(&self, append: &Append) -> bool {
        let first = self.log.first_epoch_start();
        first > Offset::ZERO && append.previous_end <= first
    }

    /// The offset of the first record of an unverified log that the message does not confirm, if any.
    pub(super) fn start_of_lost_tail(&self, plan: &AppendPlan) -> Option<Offset> {
        let common_end = plan.truncate_to.unwrap_or(plan.match_end);
        let has_tail = (self.high_watermark..self.log.end()).contains(&common_end);
        (has_tail && plan.restart_at.is_none()).then_some(common_end)
    }

    /// The offset of the first record of an earlier epoch beyond the leader's log end, if any. Such records
    /// were never committed.
    pub fn start_of_stale_tail(&self) -> Option<Offset> {
        let State::Follower(follower) = &self.state else { return None };
        let end = follower.match_end?;
        let is_stale =
            end >= follower.leader_positions.log_end_offset && self.log.last_epoch() < self.leader_epoch;
        (is_stale && (self.high_watermark..self.log.end()).contains(&end)).then_some(end)
    }

    /// Reports that the log was truncated to `end`, after
    /// [`AppendOutcome::Diverged`](super::AppendOutcome::Diverged) or to drop a stale tail.
    pub fn on_truncated(&mut self, end: Offset) {
        self.store(None, Some(end), &[]);
        self.assert_invariants();
    }
}

#[cfg(test)]
mod tests {
    use coord_base::types::BrokerId;
    use storage::MonotonicMs;
    use storage::partition::leader_epoch::EpochEntry;

    use super::*;
    use crate::testing::{LEADER, config};
    use crate::{AppendOutcome, BatchSpan, Effect, LogPositions, ReplicaBroker, ReplyBody};

    const FOLLOWER: BrokerId = BrokerId(2);
    const START: i64 = 25;
    const ELECTION: LeaderEpoch = LeaderEpoch(3);

    fn after_unclean_election() -> PartitionState {
        PartitionState {
            leader: LEADER,
            leader_epoch: ELECTION,
            partition_epoch: 9,
            replicas: [LEADER, FOLLOWER]
                .map(|id| ReplicaBroker { id, broker_epoch: 1, is_active: true })
                .into(),
            in_sync_replicas: vec![LEADER],
            eligible_leader_replicas: Vec::new(),
            min_insync_replicas: 1,
            last_unclean_epoch: ELECTION,
            is_adding_compacted_replica: false,
            replacement_replicas: Vec::new(),
            may_have_missed_states: false,
        }
    }

    /// The log start of a follower with the offsets from `START` to `end`, after a leader has sent
    /// `from..from + 1` in epoch 0.
    fn start_after(
        state: &PartitionState,
        epoch: Option<i32>,
        end: i64,
        leader_start: i64,
        from: i64,
    ) -> i64 {
        let entry = epoch.map(|epoch| EpochEntry { epoch: LeaderEpoch(epoch), start_offset: Offset(START) });
        let mut replica =
            Replica::new(config(FOLLOWER), LogPositions::recovered(Offset(START), Offset(end), entry));
        replica.on_state_changed(state, MonotonicMs::default(), &mut Vec::new());
        let append = Append {
            leader_epoch: ELECTION,
            round: 0,
            previous_end: Offset(from),
            previous_epoch: if from == leader_start { LeaderEpoch::UNKNOWN } else { LeaderEpoch(0) },
            high_watermark: Offset(60),
            log_start_offset: Offset(leader_start),
            log_end_offset: Offset(60),
        };
        let batch = BatchSpan {
            leader_epoch: LeaderEpoch(0),
            base_offset: Offset(from),
            end_offset: Offset(from + 1),
        };
        let outcome = replica.on_append(LEADER, &append, &[batch], &mut Vec::new());
        assert!(matches!(outcome, AppendOutcome::Store { .. }), "{outcome:?}");
        replica.log().start().0
    }

    #[test]
    fn a_log_start_beyond_the_leaders_high_watermark_raises_that_of_the_follower() {
        let entry = EpochEntry { epoch: LeaderEpoch(0), start_offset: Offset(START) };
        let mut replica =
            Replica::new(config(FOLLOWER), LogPositions::recovered(Offset(START), Offset(39), [entry]));
        replica.on_state_changed(&after_unclean_election(), MonotonicMs::default(), &mut Vec::new());
        let append = Append {
            leader_epoch: ELECTION,
            round: 0,
            previous_end: Offset(39),
            previous_epoch: LeaderEpoch(0),
            high_watermark: Offset::ZERO,
            log_start_offset: Offset(37),
            log_end_offset: Offset(39),
        };
        replica.on_append(LEADER, &append, &[], &mut Vec::new());
        assert_eq!((replica.log().start(), replica.high_watermark()), (Offset(37), Offset(37)));
    }

    #[test]
    fn a_log_without_a_common_record_restarts_at_the_leaders_log_start() {
        for (epoch, end) in [(None, START), (Some(0), START), (Some(2), START), (Some(2), 35)] {
            for leader_start in [0, 5, START] {
                let start = start_after(&after_unclean_election(), epoch, end, leader_start, leader_start);
                assert_eq!(start, leader_start, "{epoch:?} {end}");
            }
        }
    }

    #[test]
    fn a_log_with_a_common_record_is_kept() {
        assert_eq!(start_after(&after_unclean_election(), Some(0), 35, 0, 35), START);
    }

    #[test]
    fn an_empty_log_keeps_its_start_if_the_replica_is_in_the_isr_or_elr_or_no_election_was_unclean() {
        for state in [
            PartitionState { in_sync_replicas: vec![LEADER, FOLLOWER], ..after_unclean_election() },
            PartitionState { eligible_leader_replicas: vec![FOLLOWER], ..after_unclean_election() },
            PartitionState { last_unclean_epoch: LeaderEpoch::UNKNOWN, ..after_unclean_election() },
        ] {
            assert_eq!(start_after(&state, None, START, 0, 0), START, "{state:?}");
        }
    }

    #[test]
    fn a_compacted_copy_whose_first_record_is_lost_is_copied_again() {
        let first = EpochEntry { epoch: LeaderEpoch(0), start_offset: Offset(9) };
        let mut replica =
            Replica::new(config(FOLLOWER), LogPositions::recovered(Offset::ZERO, Offset(13), [first]));
        replica.on_state_changed(&after_unclean_election(), MonotonicMs::default(), &mut Vec::new());
        let probe = Append {
            leader_epoch: ELECTION,
            round: 0,
            previous_end: Offset(5),
            previous_epoch: LeaderEpoch(0),
            high_watermark: Offset(5),
            log_start_offset: Offset::ZERO,
            log_end_offset: Offset(5),
        };
        let mut effects = Vec::new();
        replica.on_append(LEADER, &probe, &[], &mut effects);
        let [Effect::Reply(addressed)] = effects[..] else { panic!("{effects:?}") };
        let empty = ReplyBody::Position { round: Some(0), epoch: LeaderEpoch::UNKNOWN, end: Offset::ZERO };
        assert_eq!(addressed.reply.body, empty);

        let from_start = Append { previous_end: Offset::ZERO, previous_epoch: LeaderEpoch::UNKNOWN, ..probe };
        let batch =
            BatchSpan { leader_epoch: LeaderEpoch(0), base_offset: Offset::ZERO, end_offset: Offset(5) };
        replica.on_append(LEADER, &from_start, &[batch], &mut effects);
        assert_eq!(replica.log().end(), Offset(5));
    }
}
