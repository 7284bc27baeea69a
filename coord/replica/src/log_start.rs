//! Replication of the log start offset that consumers see, so that deleted records stay deleted after a
//! leader change.
//!
//! Every [`Append`](super::Append) carries the leader's log start offset, and a follower reports its own once
//! that is durable. A deletion is complete when the whole maximal ISR has reported the new offset, and a
//! replica must report the offset before it joins the ISR.

use coord_base::types::LeaderEpoch;
use storage::Offset;

use super::message::ReplyBody;
use super::partition::{Effect, Replica, State};

/// A sentinel for `high_watermark_sent` that is below every high watermark, and so forces a message.
const NOTHING_SENT: Offset = Offset(-1);

impl Replica {
    /// Makes a message due for every follower, even without new batches or a new high watermark.
    pub fn announce_log_start(&mut self, effects: &mut Vec<Effect>) {
        let State::Leader(leader) = &mut self.state else { return };
        for progress in &mut leader.followers {
            progress.high_watermark_sent = NOTHING_SENT;
            effects.push(Effect::Replicate { to: progress.broker.id });
        }
    }

    /// Requires followers to report the log start offset `start`. To join the ISR, they need only
    /// `deleted_end`, below which consumers can read nothing.
    pub fn require_log_start(&mut self, start: Offset, deleted_end: Offset, effects: &mut Vec<Effect>) {
        let State::Leader(leader) = &mut self.state else { return };
        leader.required_log_start = leader.required_log_start.max(start);
        leader.deleted_end = deleted_end.min(start);
        self.resend_log_start(effects);
    }

    /// Sends the log start offset to the followers that have yet to report it.
    pub(super) fn resend_log_start(&mut self, effects: &mut Vec<Effect>) {
        let State::Leader(leader) = &mut self.state else { return };
        let start = leader.required_log_start;
        for progress in leader.followers.iter_mut().filter(|progress| progress.log_start < start) {
            progress.high_watermark_sent = NOTHING_SENT;
            effects.push(Effect::Replicate { to: progress.broker.id });
        }
    }

    /// Whether some follower has yet to report the log start offset. [`Replica::tick`] sends it again.
    pub fn awaits_log_start(&self) -> bool {
        let State::Leader(leader) = &self.state else { return false };
        leader.followers.iter().any(|progress| progress.log_start < leader.required_log_start)
    }

    /// Whether every replica that could be elected cleanly has deleted the records below `start`.
    pub fn is_deleted_below(&self, start: Offset) -> bool {
        let State::Leader(leader) = &self.state else { return false };
        let mut followers = leader.isr.maximal().filter_map(|id| leader.follower(id));
        // With too few in-sync replicas, there are eligible leaders outside the ISR.
        self.has_min_isr() && followers.all(|progress| progress.log_start >= start)
    }

    /// Whether this log start offset has yet to be reported to the leader in `round`.
    pub fn must_report_log_start(&self, round: u32, start: Offset) -> bool {
        matches!(&self.state, State::Follower(follower) if follower.reported_log_start != Some((round, start)))
    }

    /// Reports that the log start offset that resulted from a message of this epoch and round is durable.
    pub fn on_log_start_synced(
        &mut self,
        epoch: LeaderEpoch,
        round: u32,
        start: Offset,
        effects: &mut Vec<Effect>,
    ) {
        if epoch == self.leader_epoch
            && self.must_report_log_start(round, start)
            && let State::Follower(follower) = &mut self.state
        {
            follower.reported_log_start = Some((round, start));
            self.reply(ReplyBody::LogStart { start }, effects);
        }
    }
}

#[cfg(test)]
mod tests {
    use coord_base::types::BrokerId;
    use storage::MonotonicMs;

    use super::*;
    use crate::Reply;
    use crate::testing::leader;

    fn reply(replica: &mut Replica, from: i32, body: ReplyBody) {
        let reply = Reply { broker_epoch: 1, leader_epoch: LeaderEpoch(1), body };
        replica.on_reply(BrokerId(from), &reply, MonotonicMs(1), &mut Vec::new());
    }

    /// Broker 2 is in sync, broker 3 is not, and the records below 7 were deleted.
    fn leader_after_deletion() -> Replica {
        let mut replica = leader(&[(2, 10), (3, 0)], &[1, 2]);
        replica.require_log_start(Offset(7), Offset(7), &mut Vec::new());
        replica
    }

    #[test]
    fn a_deletion_completes_once_the_isr_reports_it_and_min_isr_is_met() {
        let mut replica = leader_after_deletion();
        reply(&mut replica, 2, ReplyBody::LogStart { start: Offset(6) });
        assert!(!replica.is_deleted_below(Offset(7)));
        reply(&mut replica, 2, ReplyBody::LogStart { start: Offset(7) });
        assert!(replica.is_deleted_below(Offset(7)));
        replica.min_insync_replicas = 3;
        assert!(!replica.is_deleted_below(Offset(7)));
    }

    #[test]
    fn a_replica_joins_the_isr_only_with_the_log_start_offset() {
        let mut replica = leader_after_deletion();
        reply(&mut replica, 3, ReplyBody::Durable { end: Offset(10) });
        assert!(!replica.has_pending_isr_change());
        reply(&mut replica, 3, ReplyBody::LogStart { start: Offset(7) });
        assert!(replica.has_pending_isr_change());
    }
}
