//! Follower state and log matching: whether a leader's batches continue the local log, and where to truncate
//! first.

use coord_base::types::{BrokerId, LeaderEpoch};
use storage::Offset;

use super::message::{Append, BatchSpan};
use super::positions::LogPositions;

/// The leader's offsets as of its last message that matched the local log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LeaderPositions {
    pub high_watermark: Offset,
    pub log_end_offset: Offset,
}

/// A follower of one leader in one epoch.
#[derive(Debug, Clone)]
pub(super) struct Follower {
    pub(super) leader: BrokerId,
    /// The offset below which the log is known to match the leader's. `None` until the first matching append.
    pub(super) match_end: Option<Offset>,
    /// The durable end offset that was last acknowledged to the leader.
    pub(super) acknowledged: Offset,
    pub(super) leader_positions: LeaderPositions,
    /// The round and the value of the last log start offset reported to the leader.
    pub(super) reported_log_start: Option<(u32, Offset)>,
}

impl Follower {
    pub(super) fn new(leader: BrokerId) -> Self {
        let leader_positions = LeaderPositions::default();
        Follower {
            leader,
            match_end: None,
            acknowledged: Offset::ZERO,
            leader_positions,
            reported_log_start: None,
        }
    }
}

/// The action that the caller must take for the batches of an [`Append`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AppendOutcome {
    /// Store nothing: this replica is not a follower, or the message has another leader epoch or does not
    /// match the log. On a mismatch, the reply reports where the logs may agree.
    Rejected,
    /// The message is inconsistent or would remove committed records, so the leader or the follower is
    /// corrupt. Take the partition offline.
    Corrupt(&'static str),
    /// The records from `common_end` on were lost in an unclean election. Truncate the log to its last batch
    /// below that offset, call [`Replica::on_truncated`](super::Replica::on_truncated), and pass the message
    /// again.
    Diverged {
        /// The logs agree below this offset.
        common_end: Offset,
    },
    /// In this order: discard the log and restart it at `restart_at`; truncate to `truncate_to`; append the
    /// batches after the first `skip`; advance the log start to `log_start_offset`.
    Store {
        /// Set if the local log cannot be continued with the leader's.
        restart_at: Option<Offset>,
        /// The offset to truncate to before the batches are appended. The truncated records were never
        /// committed, or lie in a gap that compaction left in the leader's log.
        truncate_to: Option<Offset>,
        /// The number of leading batches that the log already has.
        skip: usize,
        /// The new log start offset, if the leader's has advanced.
        log_start_offset: Option<Offset>,
    },
}

/// The result of matching a message against the local log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LogMatch {
    /// No match. The logs agree at most up to this epoch and its end offset.
    Mismatch(LeaderEpoch, Offset),
    /// The message is invalid.
    Malformed(&'static str),
    /// The logs agree up to the message's start; see [`AppendOutcome::Store`].
    Match(AppendPlan),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct AppendPlan {
    pub(super) restart_at: Option<Offset>,
    pub(super) truncate_to: Option<Offset>,
    pub(super) skip: usize,
    /// The offset up to which the logs match once the batches are stored.
    pub(super) match_end: Offset,
}

impl AppendPlan {
    /// Drops the log, which then consists of the message's batches.
    fn restart(append: &Append, batches: &[BatchSpan]) -> Self {
        let match_end = batches.last().map_or(append.previous_end, |last| last.end_offset);
        AppendPlan { restart_at: Some(append.previous_end), truncate_to: None, skip: 0, match_end }
    }

    /// Keeps the committed records that lie in a gap of the leader's compacted log.
    pub(super) fn retain_committed(
        self,
        log: &LogPositions,
        committed: Offset,
        batches: &[BatchSpan],
    ) -> Self {
        let (Some(to), Some(next)) = (self.truncate_to, batches.get(self.skip)) else { return self };
        let retained_end = committed.min(next.base_offset);
        match retained_end > to && log.epoch_before(retained_end) <= next.leader_epoch {
            true => AppendPlan { truncate_to: (retained_end < log.end()).then_some(retained_end), ..self },
            false => self,
        }
    }
}

/// Matches a message of the current leader against the log, which is known to equal the leader's below
/// `verified_end`. Two logs agree up to an offset if the preceding record has the same epoch in both, because
/// an epoch has one leader, which assigns each offset once.
pub(super) fn match_log(
    log: &LogPositions,
    verified_end: Option<Offset>,
    append: &Append,
    batches: &[BatchSpan],
) -> LogMatch {
    if batches.iter().any(|batch| batch.base_offset < log.start() && log.start() < batch.end_offset) {
        return LogMatch::Malformed("batch spans the log start offset");
    }
    let from = append.previous_end;
    let match_end = batches.last().map_or(from, |last| last.end_offset);
    // Deleted records were committed, so there is nothing to compare below the log start.
    let is_verified = from <= log.start() || verified_end.is_some_and(|end| from <= end);
    let is_epoch_known = append.previous_epoch != LeaderEpoch::UNKNOWN;
    if from <= log.end() && (is_verified || is_epoch_known && log.epoch_before(from) == append.previous_epoch)
    {
        return LogMatch::Match(plan_append(log, verified_end, append, batches, match_end));
    }
    if from != append.log_start_offset {
        return mismatch(log, append);
    }
    // The message begins at the leader's log start, so the leader has no earlier records to send.
    let restart = LogMatch::Match(AppendPlan::restart(append, batches));
    if from > log.end() || is_epoch_known {
        return restart;
    }
    match batches.first() {
        // The leader no longer has the epoch before its first batch, but a match of that batch also proves
        // that the logs agree.
        Some(first) if contains_batch(log, first) => {
            LogMatch::Match(plan_append(log, verified_end, append, batches, match_end))
        }
        Some(_) => restart,
        None if append.log_end_offset == from => restart,
        None => mismatch(log, append),
    }
}

/// Matches as an empty log would, and discards the local log once the leader sends from its log start offset.
pub(super) fn replace_log(append: &Append, batches: &[BatchSpan]) -> LogMatch {
    match append.previous_end == append.log_start_offset {
        true => LogMatch::Match(AppendPlan::restart(append, batches)),
        false => LogMatch::Mismatch(LeaderEpoch::UNKNOWN, Offset::ZERO),
    }
}

/// Returns the reason why a message is invalid regardless of the follower's log, if it is.
pub(super) fn validation_error(append: &Append, batches: &[BatchSpan]) -> Option<&'static str> {
    let mut end = append.previous_end;
    let mut epoch = append.previous_epoch;
    for batch in batches {
        if batch.base_offset < end || batch.end_offset <= batch.base_offset {
            return Some("leader sent overlapping batches");
        }
        if batch.leader_epoch > append.leader_epoch {
            return Some("leader sent a batch with an epoch above its own");
        }
        if batch.leader_epoch < epoch {
            return Some("leader sent batches with decreasing epochs");
        }
        end = batch.end_offset;
        epoch = batch.leader_epoch;
    }
    let is_within = append.log_start_offset <= append.previous_end && end <= append.log_end_offset;
    (!is_within).then_some("leader sent records outside its own log")
}

fn mismatch(log: &LogPositions, append: &Append) -> LogMatch {
    let (epoch, end) = log.end_offset_for_epoch(append.previous_epoch);
    LogMatch::Mismatch(epoch, end)
}

fn contains_batch(log: &LogPositions, batch: &BatchSpan) -> bool {
    batch.end_offset <= log.start()
        || batch.end_offset <= log.end() && log.epoch_at(batch.base_offset) == batch.leader_epoch
}

fn plan_append(
    log: &LogPositions,
    verified_end: Option<Offset>,
    append: &Append,
    batches: &[BatchSpan],
    match_end: Offset,
) -> AppendPlan {
    let skip = batches.iter().take_while(|batch| contains_batch(log, batch)).count();
    // Truncate even if the next batch starts later: compaction left a gap in the leader's log, and the local
    // log may have other records there.
    let common_end =
        batches[..skip].last().map_or(append.previous_end, |last| last.end_offset).max(log.start());
    // Records in the gap that came from this leader before it compacted them are kept.
    let retained_end = batches.get(skip).and_then(|next| verified_end.map(|end| end.min(next.base_offset)));
    let common_end = common_end.max(retained_end.unwrap_or(common_end));
    let truncate_to = (skip < batches.len() && common_end < log.end()).then_some(common_end);
    AppendPlan { restart_at: None, truncate_to, skip, match_end }
}

#[cfg(test)]
mod tests {
    use storage::partition::leader_epoch::EpochEntry;

    use super::*;

    #[test]
    fn a_follower_keeps_records_that_its_leader_sent_and_later_compacted() {
        let epoch = LeaderEpoch(3);
        let log =
            LogPositions::recovered(Offset(0), Offset(9), [EpochEntry { epoch, start_offset: Offset(0) }]);
        let batch = |base: i64| BatchSpan {
            leader_epoch: epoch,
            base_offset: Offset(base),
            end_offset: Offset(base + 1),
        };
        let append = Append {
            leader_epoch: epoch,
            round: 2,
            previous_end: Offset(7),
            previous_epoch: epoch,
            high_watermark: Offset(28),
            log_start_offset: Offset(0),
            log_end_offset: Offset(28),
        };
        let truncate_to =
            |verified_end, batches: &[BatchSpan]| match match_log(&log, verified_end, &append, batches) {
                LogMatch::Match(AppendPlan { truncate_to, .. }) => truncate_to,
                other => panic!("{other:?}"),
            };
        assert_eq!(truncate_to(Some(Offset(9)), &[batch(7), batch(27)]), None);
        assert_eq!(truncate_to(Some(Offset(8)), &[batch(7), batch(27)]), Some(Offset(8)));
        assert_eq!(truncate_to(None, &[batch(27)]), Some(Offset(7)));
    }

    #[test]
    fn committed_records_stay_where_a_compacted_leader_has_a_gap() {
        let first = EpochEntry { epoch: LeaderEpoch(1), start_offset: Offset(0) };
        let truncate_to = |end: i64, next: i64| {
            let log = LogPositions::recovered(Offset(0), Offset(end), [first]);
            let (base_offset, end_offset) = (Offset(next), Offset(next + 1));
            let plan =
                AppendPlan { restart_at: None, truncate_to: Some(Offset(0)), skip: 0, match_end: end_offset };
            let batch = BatchSpan { leader_epoch: LeaderEpoch(2), base_offset, end_offset };
            plan.retain_committed(&log, Offset(6), &[batch]).truncate_to
        };
        assert_eq!((truncate_to(6, 12), truncate_to(8, 12)), (None, Some(Offset(6))));
        assert_eq!(
            truncate_to(6, 3),
            Some(Offset(3)),
            "a conflict below the high watermark is still reported"
        );
    }

    #[test]
    fn an_epoch_above_the_leaders_is_distinguished_from_a_decreasing_one() {
        let append = Append {
            leader_epoch: LeaderEpoch(3),
            round: 1,
            previous_end: Offset(7),
            previous_epoch: LeaderEpoch(3),
            high_watermark: Offset(7),
            log_start_offset: Offset(0),
            log_end_offset: Offset(8),
        };
        let error = |leader_epoch| {
            let batch = BatchSpan { leader_epoch, base_offset: Offset(7), end_offset: Offset(8) };
            validation_error(&append, &[batch])
        };
        assert_eq!(error(LeaderEpoch(2)), Some("leader sent batches with decreasing epochs"));
        assert_eq!(error(LeaderEpoch(3)), None);
        assert_eq!(error(LeaderEpoch(4)), Some("leader sent a batch with an epoch above its own"));
    }
}
