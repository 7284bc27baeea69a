//! Keeps a mirrored log able to return to an earlier offset.
//!
//! Compaction and uploads are irreversible: they rely on later records, and on the outcomes of transactions.
//! Both therefore stop before the first transaction that was open at the rollback offset. A log does not know
//! its past last stable offsets, so it samples them whenever that offset is set. Nothing here is persisted.

use protocol::records::BatchView;

use super::log::PartitionLog;
use super::state::LogFields;
use crate::Offset;
use crate::config::WriteAccess;
use crate::disk::Disk;

/// The offset to which a log may be truncated, although later records are committed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct RollbackPoint {
    offset: Offset,
    /// At most the last stable offset when the high watermark was at `offset`.
    stable_end: Offset,
    /// A high watermark beyond `offset`, and its last stable offset.
    sample: Option<(Offset, Offset)>,
}

impl RollbackPoint {
    /// Moves the point to `offset`. `now` is the log's high watermark and last stable offset.
    pub(crate) fn moved(self, offset: Offset, now: (Offset, Offset)) -> Self {
        let mut next = if offset < self.offset { RollbackPoint::default() } else { self };
        next.offset = offset;
        for (high_watermark, stable_end) in next.sample.take().into_iter().chain([now]) {
            match high_watermark <= offset {
                true => next.stable_end = stable_end,
                false => next.sample = next.sample.or(Some((high_watermark, stable_end))),
            }
        }
        next
    }

    /// Forgets what was observed before a truncation.
    pub(crate) fn reset(&mut self) {
        *self = RollbackPoint { offset: self.offset, ..RollbackPoint::default() };
    }
}

impl LogFields {
    /// The offset below which records may be compacted or uploaded.
    pub(crate) fn irreversible_end(&self) -> Offset {
        // At startup, the cleaner runs before a copy has its rollback offset.
        if self.rollback.is_none() && self.config.access == WriteAccess::Copy {
            return Offset::ZERO;
        }
        let point = self.rollback.as_deref().filter(|point| self.high_watermark > point.offset);
        self.last_stable_offset().min(point.map_or(self.high_watermark, |point| point.stable_end))
    }

    /// Whether the whole log may be rolled back, so that even a running compaction or eviction must stop.
    pub(crate) fn is_frozen(&self) -> bool {
        self.rollback.as_deref().is_some_and(|point| point.offset == Offset::ZERO)
    }
}

impl<D: Disk> PartitionLog<D> {
    /// Sets the offset to which a mirror may truncate the log. `None` if the topic belongs to no mirror.
    pub fn set_rollback_offset(&self, offset: Option<Offset>) {
        self.inner.state.borrow_mut().set_rollback_offset(offset);
    }

    /// The offset below which this replica has compacted the log, locally or in the bucket.
    pub fn clean_end(&self) -> Offset {
        let state = self.inner.state.borrow();
        state.manifest().map_or(state.clean_end, |manifest| manifest.clean_end.max(state.clean_end))
    }

    /// Called after a follower that is catching up has appended a batch.
    pub fn on_batch_caught_up(&self, batch: &BatchView<'_>) {
        self.inner.state.borrow_mut().extend_copied_gaps(batch);
    }

    /// Whether the log belongs to a mirror, and compaction may have removed a record because of one at or
    /// after `offset`. Truncating there would lose that key.
    pub fn may_be_compacted_beyond(&self, offset: Offset) -> bool {
        let state = self.inner.state.borrow();
        // The extent of an interrupted pass, or of the replica that this one has copied, is unknown.
        let has_other_gaps = state.gaps_below > state.clean_end.min(offset).max(state.log_start);
        let is_uploaded = state.manifest().is_some_and(|manifest| manifest.end > offset);
        state.rollback.is_some()
            && (self.clean_end() > offset || state.config.cleanup_compact && (has_other_gaps || is_uploaded))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stable_end_comes_only_from_samples_that_the_point_has_reached() {
        let moved = |point: RollbackPoint, offset, high_watermark, stable_end| {
            point.moved(Offset(offset), (Offset(high_watermark), Offset(stable_end)))
        };
        let point = moved(RollbackPoint::default(), 10, 15, 8);
        assert_eq!(point.stable_end, Offset(0));
        let point = moved(point, 12, 30, 30);
        assert_eq!(point.stable_end, Offset(0), "the point has not reached the first sample");
        let point = moved(point, 20, 40, 35);
        assert_eq!(point.stable_end, Offset(8), "a transaction from offset 8 may be open at offset 20");
        assert_eq!(moved(point, 50, 50, 45).stable_end, Offset(45));
        assert_eq!(moved(point, 5, 40, 35).stable_end, Offset(0));
    }
}
