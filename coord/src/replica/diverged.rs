//! A follower whose log diverges from the leader's below its own log start.
//!
//! Records that a follower has deleted were committed, so it normally skips whatever a leader sends below its log start. After an
//! unclean election the leader may have other records at those offsets. Truncation cannot reach them, so the log is dropped and
//! restarts where the two logs last agreed.

use storage::Offset;

use super::follower::{Fit, Fitting, position};
use super::message::{Append, BatchSpan};
use super::positions::LogPositions;
use crate::types::LeaderEpoch;

/// How `append` fits if it proves such a divergence. Below `proved`, the log is known to be this leader's.
pub(super) fn fit(
    log: &LogPositions,
    last_unclean_epoch: LeaderEpoch,
    proved: Option<Offset>,
    append: &Append,
    batches: &[BatchSpan],
) -> Option<Fit> {
    let (from, start, deleted_epoch) = (append.previous_end, log.start(), log.max_deleted_epoch());
    if from > start || last_unclean_epoch <= deleted_epoch || proved.is_some_and(|end| end > from) {
        return None;
    }
    // Nothing below the log start of either replica matters.
    if append.log_start_offset >= start {
        return None;
    }
    let is_foreign = |epoch: LeaderEpoch| deleted_epoch != LeaderEpoch::UNKNOWN && epoch > deleted_epoch;
    if is_foreign(append.previous_epoch) && from != append.log_start_offset {
        return Some(position(log, append));
    }
    let mut below_start = batches.iter().take_while(|batch| batch.base_offset < start);
    let diverges = append.log_end_offset < start
        || below_start.any(|batch| is_foreign(batch.leader_epoch) || batch.end_offset > start);
    diverges.then(|| Fit::Fits(Fitting::restart(append, batches)))
}
