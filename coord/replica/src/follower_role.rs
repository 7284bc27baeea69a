//! A follower's input handlers: storing the leader's batches and acknowledging them once they are durable.

use coord_base::types::{BrokerId, LeaderEpoch};
use storage::Offset;
use storage::planted::PlantedBug;

use super::follower::{
    AppendOutcome, AppendPlan, Follower, LeaderPositions, LogMatch, match_log, replace_log, validation_error,
};
use super::message::{Append, BatchSpan, ReplyBody};
use super::partition::{Effect, Replica, State};
use super::readded_replica;

impl Replica {
    /// Handles a leader's append. The replica's state already reflects the outcome, so the caller must apply
    /// it before the next input, or stop.
    pub fn on_append(
        &mut self,
        from: BrokerId,
        append: &Append,
        batches: &[BatchSpan],
        effects: &mut Vec<Effect>,
    ) -> AppendOutcome {
        let accepts_stale = self.config.planted.has(PlantedBug::StaleLeaderAccepted);
        if append.leader_epoch > self.leader_epoch {
            effects.push(Effect::MetadataBehind(append.leader_epoch));
            return AppendOutcome::Rejected;
        }
        if append.leader_epoch < self.leader_epoch && !accepts_stale {
            effects.push(self.reply_to(from, ReplyBody::StaleLeader));
            return AppendOutcome::Rejected;
        }
        let State::Follower(Follower { match_end: verified_end, .. }) = self.state else {
            return AppendOutcome::Rejected;
        };
        if let Some(reason) = validation_error(append, batches) {
            return AppendOutcome::Corrupt(reason);
        }
        let is_unverified = self.is_unverified(verified_end);
        let must_replace_log = self.may_lack_tombstones
            && !readded_replica::reaches_leader_end(&self.log, append)
            || is_unverified && self.probes_before_first_record(append);
        let log_match = if must_replace_log {
            replace_log(append, batches)
        } else {
            match_log(&self.log, verified_end, append, batches)
        };
        let plan = match log_match {
            LogMatch::Match(plan) if is_unverified => plan,
            LogMatch::Match(plan) => plan.retain_committed(&self.log, self.high_watermark, batches),
            LogMatch::Malformed(reason) => return AppendOutcome::Corrupt(reason),
            LogMatch::Mismatch(epoch, end) => {
                self.reply(ReplyBody::Position { round: Some(append.round), epoch, end }, effects);
                return AppendOutcome::Rejected;
            }
        };
        if is_unverified && let Some(common_end) = self.start_of_lost_tail(&plan) {
            return AppendOutcome::Diverged { common_end };
        }
        let AppendPlan { restart_at, truncate_to, skip, .. } = plan;
        let truncation = truncate_to.or(restart_at.filter(|offset| *offset < self.log.end()));
        if let Some(reason) =
            truncation.filter(|_| !must_replace_log).and_then(|to| self.truncation_error(to))
        {
            return AppendOutcome::Corrupt(reason);
        }
        self.may_lack_tombstones = false;
        self.store(restart_at, truncate_to, &batches[skip..]);
        let log_start_offset = self.apply_leader_offsets(append, &plan, effects);
        if batches.is_empty() || skip == batches.len() || self.acks_before_sync() {
            self.acknowledge(true, effects);
        }
        self.assert_invariants();
        AppendOutcome::Store { restart_at, truncate_to, skip, log_start_offset }
    }

    /// Whether this follower's log is known to match that of the leader of `epoch` below `end`.
    pub fn matches_leader(&self, epoch: LeaderEpoch, end: Offset) -> bool {
        let State::Follower(follower) = &self.state else { return false };
        epoch == self.leader_epoch && follower.match_end.is_some_and(|matched| end <= matched)
    }

    fn acks_before_sync(&self) -> bool {
        self.config.planted.has(PlantedBug::AckBeforeSync)
    }

    /// Returns the reason why the log must not be truncated to `to`, if any. The high watermark is reset
    /// after an unclean election, so it does not prevent that truncation.
    fn truncation_error(&self, to: Offset) -> Option<&'static str> {
        let State::Follower(follower) = &self.state else { return None };
        if follower.match_end.is_some_and(|end| to < end) {
            return Some("leader contradicts records it sent in the same epoch");
        }
        (to < self.high_watermark).then_some("leader is missing committed records")
    }

    pub(super) fn store(
        &mut self,
        restart_at: Option<Offset>,
        truncate_to: Option<Offset>,
        batches: &[BatchSpan],
    ) {
        if let Some(offset) = restart_at {
            self.log.restart_at(offset);
            self.high_watermark = offset;
        }
        if let Some(to) = truncate_to {
            self.log.truncate(to);
            self.high_watermark = self.high_watermark.min(to);
        }
        batches.iter().for_each(|batch| self.log.append(*batch));
    }

    /// Applies the leader's offsets from a matching message. Returns the new log start offset if it advances.
    fn apply_leader_offsets(
        &mut self,
        append: &Append,
        plan: &AppendPlan,
        effects: &mut Vec<Effect>,
    ) -> Option<Offset> {
        let State::Follower(follower) = &mut self.state else { return None };
        follower.leader_positions =
            LeaderPositions { high_watermark: append.high_watermark, log_end_offset: append.log_end_offset };
        let match_end = follower.match_end.map_or(plan.match_end, |previous| previous.max(plan.match_end));
        follower.match_end = Some(match_end);
        let start = append.log_start_offset.min(self.log.end());
        let log_start_offset = (start > self.log.start()).then_some(start);
        self.log.advance_start(start);
        // A tiered leader knows that uploaded records are committed before it has a high watermark.
        let high_watermark = append.high_watermark.min(match_end).max(start);
        if high_watermark > self.high_watermark {
            self.high_watermark = high_watermark;
            effects.push(Effect::HighWatermark(high_watermark));
        }
        self.high_watermark_epoch = append.leader_epoch;
        log_start_offset
    }

    /// Acknowledges the offset up to which the log matches the leader's and is durable. With `force`, does so
    /// even if the offset has not advanced.
    pub(super) fn acknowledge(&mut self, force: bool, effects: &mut Vec<Effect>) {
        let planted = self.config.planted;
        let State::Follower(follower) = &mut self.state else { return };
        let Some(match_end) = follower.match_end else { return };
        let end = if planted.has(PlantedBug::AckBeforeSync) {
            match_end
        } else if planted.has(PlantedBug::AckBeyondMatch) {
            self.log.durable_end()
        } else {
            match_end.min(self.log.durable_end())
        };
        if force || end > follower.acknowledged {
            follower.acknowledged = end;
            self.reply(ReplyBody::Durable { end }, effects);
        }
    }
}
