//! Advances the log start offset for DeleteRecords, retention and followers, and applies the retention policy
//! to a log.

use super::retention::{RetentionDecision, RetentionInput};
use crate::config::LogConfig;
use crate::disk::Disk;
use crate::error::StorageError;
use crate::journal::{CommitSeq, Durability, EntryHeader, EntryKind};
use crate::partition::error::ReadError;
use crate::partition::log::{LogInner, PartitionLog};
use crate::partition::state::LogState;
use crate::types::Offset;

impl<D: Disk> PartitionLog<D> {
    /// Durably advances the log start offset to `before`, or to the high watermark for -1, and returns it
    /// (DeleteRecords, KIP-107). The next retention run deletes the segments entirely below it.
    ///
    /// # Errors
    /// [`ReadError::OffsetOutOfRange`] above the high watermark or below -1; see [`ReadError`].
    pub async fn delete_records(&self, before: Offset) -> Result<Offset, ReadError> {
        let (commit, log_start) = {
            let mut state = self.inner.state.borrow_mut();
            state.check_available()?;
            if state.is_sealed {
                return Err(ReadError::Deleted);
            }
            let before = if before.0 == -1 { state.high_watermark } else { before };
            if before > state.high_watermark || before.0 < 0 {
                return Err(ReadError::OffsetOutOfRange {
                    offset: before,
                    log_start_offset: state.log_start,
                    log_end_offset: state.high_watermark,
                });
            }
            if before > state.log_start {
                self.inner.advance_log_start(&mut state, before)?;
            }
            // An earlier advance may not be durable yet either.
            (CommitSeq(state.last_commit), state.log_start)
        };
        self.inner.shared.journal.durable(commit).await.map_err(StorageError::from)?;
        Ok(log_start)
    }
}

impl<D: Disk> LogInner<D> {
    /// Advances the log start offset, which is durable once the returned commit is. The next flush round
    /// checkpoints it.
    pub(crate) fn advance_log_start(
        &self,
        state: &mut LogState,
        to: Offset,
    ) -> Result<CommitSeq, StorageError> {
        assert!(state.log_start < to && to <= state.log_end, "{}: the log cannot start at {to}", self.id);
        let shared = &self.shared;
        let entry = EntryHeader {
            kind: EntryKind::LogStartOffset,
            partition: self.id,
            base_offset: to,
            last_offset: to,
            leader_epoch: state.leader_epochs.latest().unwrap_or_default(),
        };
        let added = shared.journal.add_entry(&entry, Durability::Sync, &[], |_| {})?;
        // Leader epochs are kept, because replicas can still read below the log start offset.
        state.advance_log_start(to);
        shared.mark_dirty(self.index, state, added.commit);
        Ok(added.commit)
    }

    /// Returns the retention decision for the oldest segment. In a tiered log, may mark it as due for
    /// eviction.
    pub(crate) fn retention_decision(&self, now_ms: i64) -> RetentionDecision {
        let mut due_end = None;
        let decision = self.assess_retention(now_ms, &mut due_end);
        if let Some(end) = due_end {
            self.mark_eviction_due(end);
        }
        decision
    }

    fn assess_retention(&self, now_ms: i64, due_end: &mut Option<Offset>) -> RetentionDecision {
        let state = self.state.borrow();
        if !state.is_online() {
            return RetentionDecision::Keep;
        }
        let projected = state.projected_segments(self.index.into());
        let segments = projected.as_ref().unwrap_or(&state.segments);
        let Some(first) = segments.first() else { return RetentionDecision::Keep };
        let input = RetentionInput {
            first,
            first_end: segments.get(1).map_or(state.log_end, |s| s.base_offset),
            written_end: state.written_end,
            first_is_active: segments.len() == 1,
            total_bytes: state.size_bytes(),
            log_start_offset: state.log_start,
            high_watermark: state.high_watermark,
            now_ms,
        };
        // The age of a damaged segment is unknown, and deleting it would move the log start of the intact
        // replicas too.
        if first.is_corrupt || state.check_not_missing(first.base_offset..input.first_end).is_err() {
            let config = LogConfig {
                retention_ms: -1,
                cleanup_delete: state.config.cleanup_delete && first.size > 0,
                ..(*state.config).clone()
            };
            return self.decide_retention(&state, input, &config, due_end);
        }
        self.decide_retention(&state, input, &state.config, due_end)
    }
}
