//! State transitions for damage that is detected, repaired or accepted.

use super::LogState;
use crate::partition::repair::damage::Damage;
use crate::partition::repair::rewrite::RepairOutcome;
use crate::partition::segment::SegmentMeta;
use crate::types::Offset;
use protocol::records::BatchView;
use std::ops::Range;

impl LogState {
    /// Sets whether checkpoints list the log's segments and damage.
    pub(crate) fn set_has_integrity_checkpoints(&mut self, enabled: bool) {
        let log = &mut self.log;
        log.has_integrity_checkpoints = enabled;
        // With repair available, a gap that compaction does not explain counts as damage.
        if enabled
            && std::mem::take(&mut log.assumed_gaps_below) == log.gaps_below
            && !log.config.cleanup_compact
        {
            log.gaps_below = log.gaps_below.min(log.clean_end);
        }
    }

    /// Updates a segment's integrity metadata, if the segment still exists.
    pub(crate) fn update_segment(&mut self, base_offset: Offset, update: impl FnOnce(&mut SegmentMeta)) {
        if let Ok(index) = self.log.segments.binary_search_by_key(&base_offset, |segment| segment.base_offset)
        {
            update(&mut self.log.segments[index]);
            self.on_segments_changed();
        }
    }

    /// Recounts the corrupt segments, and drops the missing ranges below the first segment.
    pub(super) fn on_segments_changed(&mut self) {
        let log = &mut self.log;
        log.corrupt_segments = log.segments.iter().filter(|segment| segment.is_corrupt).count();
        if let Some(first) = log.segments.first() {
            log.damage.remove(Offset::ZERO..first.base_offset);
        }
    }

    pub(crate) fn update_damage(&mut self, change: impl FnOnce(&mut Damage)) {
        change(&mut self.log.damage);
    }

    pub(crate) fn set_has_damaged_files(&mut self, value: bool) {
        self.log.has_damaged_files = value;
    }

    /// Permits gaps in the offsets below `below`.
    pub(crate) fn allow_gaps_below(&mut self, below: Offset) {
        self.log.gaps_below = self.log.gaps_below.max(below);
    }

    /// Called for the last batch, if it may come from a compacted replica. That replica's compaction may have used
    /// any record up to here, so only a local pass this far makes its extent known. Recovery assumes this of
    /// every batch after the checkpoint.
    pub(crate) fn extend_copied_gaps(&mut self, batch: &BatchView<'_>) {
        let log = &self.log;
        if log.config.cleanup_compact
            && (batch.lacks_records() || log.gaps_below > log.clean_end.max(log.log_start))
        {
            self.allow_gaps_below(log.log_end);
        }
    }

    /// Prepares the replacement of a damaged segment that ends at `end`. The resulting state is valid for
    /// both the old and the new file.
    pub(crate) fn prepare_repair(&mut self, outcome: &RepairOutcome, end: Offset) {
        self.allow_gaps_below(outcome.gaps_below);
        let log = &mut self.log;
        outcome.previously_missing.iter().for_each(|range| log.damage.add(range.clone()));
        if outcome.needs_resync {
            log.damage.resync_below = log.damage.resync_below.max(log.gaps_below).max(end);
        }
        // Another replica's records may be less compacted. If they counted as clean, they would outlive their
        // tombstones.
        log.clean_end = Offset::ZERO;
        // They may also be compacted against any later record, as in `extend_copied_gaps`.
        if log.config.cleanup_compact {
            self.allow_gaps_below(self.log.log_end);
        }
    }

    /// Records that the repaired segment with these offsets has replaced the damaged one.
    pub(crate) fn complete_repair(&mut self, outcome: &RepairOutcome, offsets: Range<Offset>) {
        // The source replica may have compacted these records against any committed record.
        self.mark_rewritten(self.log.high_watermark);
        let log = &mut self.log;
        log.damage.remove(offsets);
        log.has_unrecorded_repair = true;
        outcome.missing.iter().for_each(|range| log.damage.add(range.clone()));
        // Invalidate any compaction in progress, which has read the damaged log.
        log.truncations_and_repairs += 1;
        log.uncleanable_reason = None;
        log.waiters.wake_all();
    }

    pub(crate) fn set_has_unrecorded_repair(&mut self, value: bool) {
        self.log.has_unrecorded_repair = value;
    }

    /// Marks these offsets as missing.
    pub(crate) fn mark_missing(&mut self, offsets: Range<Offset>) {
        self.log.damage.add(offsets);
    }

    /// Turns the missing offsets within `lost` into an accepted gap.
    pub(crate) fn accept_loss(&mut self, lost: Range<Offset>) {
        let end = self.log.damage.missing_within(lost.clone()).last().map(|last| last.end);
        self.allow_gaps_below(end.unwrap_or_default());
        self.log.damage.remove(lost);
        self.log.waiters.wake_all();
    }
}
