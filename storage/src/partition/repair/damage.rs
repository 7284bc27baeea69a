//! Damage tracking for a log, and the validation of stored batches.
//!
//! A segment that fails validation during a read or at startup is marked *corrupt*. [Repair](super::rewrite)
//! rewrites it from its intact batches and those of other replicas, and records the offsets that no replica
//! had as *missing*. The log keeps its end offset, epochs and producers throughout, so replication continues.
//! A log whose journal entries cannot be replayed is *incomplete* instead: its end offset is unknown.

use crate::{
    disk::Disk,
    error::StorageError,
    partition::{
        error::ReadError,
        log::{LogInner, PartitionLog},
        segment::{SegmentMeta, parse_file_name},
        state::LogFields,
    },
    planted::PlantedBug,
    store::HighWatermarkMode,
    types::{LeaderEpoch, Offset},
};
use protocol::records::BatchView;
use std::{ops::Range, rc::Rc};

const LOGGER: &str = "storage::partition::damage";

/// The reason that a part of a segment fails validation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Corruption {
    #[error("the batch has wrong offsets")]
    WrongOffsets,
    #[error("the batch overlaps the next one")]
    Overlap,
    /// The error of the last header check. It implies that the other header checks passed.
    #[error("the batch has a wrong leader epoch")]
    WrongEpoch,
    #[error("the batch fails its checksum")]
    WrongChecksum,
    #[error("not a record batch")]
    NotABatch,
    #[error("no readable record batch")]
    Unreadable,
    #[error("its last records are missing")]
    MissingTail,
}

/// The part of a log's damage that does not belong to one segment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Damage {
    /// Offsets whose records this replica has lost. Sorted, disjoint and not adjacent.
    pub missing: Vec<Range<Offset>>,
    /// The segments below this offset must be replaced with the leader's. Set when a compacted log is stale,
    /// or was repaired with records from another replica, which may have retained or removed different
    /// tombstones.
    pub resync_below: Offset,
    /// Whether acknowledged records may be missing from the log's tail.
    pub is_incomplete: bool,
}

impl Damage {
    /// Adds `range` to the missing offsets.
    pub(crate) fn add(&mut self, range: Range<Offset>) {
        let first = self.missing.partition_point(|existing| existing.end < range.start);
        let last = self.missing.partition_point(|existing| existing.start <= range.end);
        let merged = self.missing[first..last].iter();
        let merged = merged.fold(range, |combined, existing| {
            combined.start.min(existing.start)..combined.end.max(existing.end)
        });
        self.missing.splice(first..last, (!merged.is_empty()).then_some(merged));
    }

    /// Removes `range` from the missing offsets.
    pub(crate) fn remove(&mut self, range: Range<Offset>) {
        let remainder = |existing: &Range<Offset>| {
            [existing.start..existing.end.min(range.start), existing.start.max(range.end)..existing.end]
        };
        if !range.is_empty() {
            self.missing =
                self.missing.iter().flat_map(remainder).filter(|remainder| !remainder.is_empty()).collect();
        }
    }

    /// The missing offsets within `range`.
    pub(crate) fn missing_within(&self, range: Range<Offset>) -> impl Iterator<Item = Range<Offset>> {
        let overlaps = self
            .missing
            .iter()
            .map(move |existing| existing.start.max(range.start)..existing.end.min(range.end));
        overlaps.filter(|overlap| !overlap.is_empty())
    }

    /// Returns the damage that remains if the log keeps only the offsets in `range`.
    pub(crate) fn restricted_to(&self, range: Range<Offset>) -> Damage {
        let resync_below = if range.is_empty() { Offset::ZERO } else { self.resync_below.min(range.end) };
        Damage { missing: self.missing_within(range).collect(), resync_below, ..*self }
    }
}

/// A summary of a log's damage, for replication and for operators.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogDamage {
    /// Offsets whose records this replica has lost.
    pub missing: Vec<Range<Offset>>,
    /// The offsets of segments with damage whose extent is not known yet.
    pub corrupt: Vec<Range<Offset>>,
    /// Whether acknowledged records may be missing from the log's tail.
    pub is_incomplete: bool,
    /// Whether segments of a compacted log must be replaced with the leader's.
    pub needs_resync: bool,
}

impl LogFields {
    pub(crate) fn is_damaged(&self) -> bool {
        let Damage { missing, resync_below, is_incomplete } = &self.damage;
        *is_incomplete
            || !missing.is_empty()
            || *resync_below > Offset::ZERO
            || self.needs_checkpoint_for_repair()
    }

    /// Whether a checkpoint is needed to persist a corrupt flag or a completed repair.
    pub(crate) fn needs_checkpoint_for_repair(&self) -> bool {
        self.corrupt_segments > 0 || self.has_unrecorded_repair
    }

    /// Whether a log that cannot be opened may be quarantined and replicated again.
    pub(crate) fn can_reset(&self) -> bool {
        self.has_integrity_checkpoints && self.high_watermark_mode == HighWatermarkMode::Replicated
    }

    /// Iterates over the segments and their offset ranges.
    pub(crate) fn segment_ranges(&self) -> impl Iterator<Item = (SegmentMeta, Range<Offset>)> {
        let ends = self.segments.iter().skip(1).map(|next| next.base_offset).chain([self.written_end]);
        self.segments.iter().zip(ends).map(|(segment, end)| (*segment, segment.base_offset..end))
    }

    /// Fails if records within `range` are missing.
    pub(crate) fn check_not_missing(&self, range: Range<Offset>) -> Result<(), ReadError> {
        match self
            .damage
            .missing
            .iter()
            .find(|existing| existing.start.max(range.start) < existing.end.min(range.end))
        {
            Some(missing) => {
                Err(ReadError::Missing { first: missing.start, last: Offset(missing.end.0 - 1) })
            }
            None => Ok(()),
        }
    }

    /// The reason to reject client reads and appends, if the log is incomplete.
    pub(crate) fn unavailable_reason(&self) -> Option<Rc<str>> {
        let reason = || {
            format!("records from offset {} on may be lost; see 'brokerctl log repair'", self.log_end).into()
        };
        self.damage.is_incomplete.then(reason)
    }

    /// Whether the absence of batches in `gap` is expected.
    pub(crate) fn allows_gap(&self, gap: Range<Offset>) -> bool {
        gap.is_empty()
            || gap.end <= self.gaps_below
            || self.damage.missing_within(gap.start.max(self.gaps_below)..gap.end).next()
                == Some(gap.start.max(self.gaps_below)..gap.end)
    }

    /// Validates a stored batch, including the header fields that its checksum does not cover. `previous_end`
    /// is the end offset of the previous batch, if known. `following` holds the subsequent bytes that have
    /// been read.
    pub(crate) fn check_batch(
        &self,
        batch: &BatchView<'_>,
        previous_end: Option<Offset>,
        segment: &Range<Offset>,
        following: &[u8],
    ) -> Result<(), Corruption> {
        self.check_header(batch, previous_end, segment, following)?;
        self.check_checksum(batch)
    }

    /// The part of [`check_batch`](Self::check_batch) that reads only the header.
    pub(crate) fn check_header(
        &self,
        batch: &BatchView<'_>,
        previous_end: Option<Offset>,
        segment: &Range<Offset>,
        following: &[u8],
    ) -> Result<(), Corruption> {
        let base = Offset(batch.base_offset());
        let end =
            base.0.checked_add(batch.last_offset_delta().into()).map(|last| Offset(last.saturating_add(1)));
        let previous_end = previous_end.unwrap_or(base);
        let end =
            end.filter(|end| segment.start.max(previous_end) <= base && base < *end && *end <= segment.end);
        let Some(end) = end.filter(|_| self.allows_gap(previous_end..base)) else {
            return Err(Corruption::WrongOffsets);
        };
        if base < self.gaps_below {
            // Where gaps are allowed, only the next batch can reveal a base offset that is too high.
            let next = following.first_chunk().map(|bytes| i64::from_be_bytes(*bytes));
            if next.is_some_and(|next| next >= previous_end.0 && next < end.0) {
                return Err(Corruption::Overlap);
            }
            if self.leader_epochs.latest().is_some_and(|latest| batch.leader_epoch() > latest.0) {
                return Err(Corruption::WrongEpoch);
            }
        } else if self
            .leader_epochs
            .epoch_for_offset(base)
            .is_some_and(|epoch| epoch != LeaderEpoch(batch.leader_epoch()))
        {
            return Err(Corruption::WrongEpoch);
        }
        Ok(())
    }

    /// The part of `check_batch` that verifies the CRC.
    pub(crate) fn check_checksum(&self, batch: &BatchView<'_>) -> Result<(), Corruption> {
        if self.config.planted.has(PlantedBug::ChecksumNotVerified) {
            return Ok(());
        }
        batch.check_crc().map_err(|_| Corruption::WrongChecksum)
    }
}

impl<D: Disk> PartitionLog<D> {
    /// Whether the log has any [`damage`](Self::damage), or a repair that is not checkpointed yet.
    pub fn is_damaged(&self) -> bool {
        self.inner.state.borrow().is_damaged()
    }

    pub fn damage(&self) -> LogDamage {
        let state = self.inner.state.borrow();
        LogDamage {
            missing: state.damage.missing.clone(),
            corrupt: state
                .segment_ranges()
                .filter(|(segment, _)| segment.is_corrupt)
                .map(|(_, range)| range)
                .collect(),
            is_incomplete: state.damage.is_incomplete,
            needs_resync: state.damage.resync_below > Offset::ZERO,
        }
    }
}

impl<D: Disk> LogInner<D> {
    /// Marks a segment as corrupt if `error` reports its file as damaged, unreadable or missing. The file
    /// must still belong to the log.
    pub(crate) fn on_read_error(&self, error: &ReadError) {
        let path = match error {
            ReadError::Storage(StorageError::Corrupt { path, .. }) => path,
            ReadError::Storage(StorageError::Disk(error))
                if error.is_not_found() || error.is_unreadable() =>
            {
                &error.path
            }
            _ => return,
        };
        if let Some((base_offset, "log")) = path.file_name().and_then(|name| parse_file_name(name.to_str()?))
        {
            self.mark_corrupt(base_offset, error);
        }
    }

    /// Marks a segment as corrupt and triggers its repair, unless it covers no offsets.
    pub(crate) fn mark_corrupt(&self, base_offset: Offset, reason: &dyn std::fmt::Display) {
        let mut state = self.state.borrow_mut();
        let found = state.segment_ranges().find(|(segment, _)| segment.base_offset == base_offset);
        let Some((_, offsets)) =
            found.filter(|(segment, offsets)| !segment.is_corrupt && !offsets.is_empty())
        else {
            return;
        };
        tracing::error!(
            target: LOGGER,
            partition = %format_args!("{}-{}", self.topic, self.id.partition),
            first_offset = offsets.start.0, last_offset = offsets.end.0 - 1, "a segment is damaged: {reason}"
        );
        state.update_segment(base_offset, |segment| segment.is_corrupt = true);
        self.shared.damage_changed();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_ranges_behave_like_a_set_of_offsets() {
        let (mut damage, mut model, mut bits) = (Damage::default(), [false; 24], 1u64);
        for _ in 0..5_000 {
            bits = bits.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let (start, length, adds) = ((bits >> 20) % 20, (bits >> 30) % 5, bits >> 63 == 1);
            let range = Offset(start as i64)..Offset((start + length) as i64);
            if adds {
                damage.add(range)
            } else {
                damage.remove(range)
            }
            model[start as usize..(start + length) as usize].fill(adds);
            let found = (0..24).map(|at| damage.missing.iter().any(|range| range.contains(&Offset(at))));
            assert_eq!(found.collect::<Vec<_>>(), model);
            assert!(damage.missing.is_sorted_by(|a, b| a.end < b.start), "{damage:?}");
        }
    }
}
