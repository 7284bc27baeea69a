//! The compaction policy: which log is due, its cleanable range, and which segments are merged. No I/O. See
//! Kafka's `LogCleanerManager` and `Cleaner`.

use std::ops::Range;

use crate::config::LogConfig;
use crate::partition::index::OFFSET_ENTRY_BYTES;
use crate::partition::segment::SegmentMeta;
use crate::types::Offset;

/// The state of a compacted log that the policy depends on.
#[derive(Debug, Clone, Copy)]
pub struct CompactionInput<'a> {
    /// All segments, the active one last.
    pub segments: &'a [SegmentMeta],
    /// The log is clean below this offset.
    pub clean_end: Offset,
    pub log_start: Offset,
    /// Records at or above this offset are not cleaned: they may be truncated, or belong to an open
    /// transaction.
    pub last_stable_offset: Offset,
    /// The wall-clock time, in milliseconds since the epoch.
    pub now_ms: i64,
}

/// The part of a log that can be cleaned.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct CleanableRange {
    /// The start of the dirty section.
    pub first_dirty: Offset,
    /// The end of the cleanable range. Unless the range is empty, this is the base offset of a segment.
    pub first_uncleanable: Offset,
    /// The size of the segments before the dirty section.
    pub clean_bytes: u64,
    /// The size of the cleanable dirty segments.
    pub dirty_bytes: u64,
    /// Whether the first timestamp of a cleanable dirty segment is older than `max.compaction.lag.ms`.
    pub is_overdue: bool,
}

impl CleanableRange {
    /// The dirty fraction of the cleanable bytes, from 0 to 1.
    pub fn dirty_ratio(&self) -> f64 {
        match self.clean_bytes + self.dirty_bytes {
            0 => 0.0,
            total => self.dirty_bytes as f64 / total as f64,
        }
    }

    /// The segments that a pass reads. An empty range may end inside a segment, whose later records may be
    /// unstable, and must not supersede any.
    pub fn segments<'a>(&self, all: &'a [SegmentMeta]) -> &'a [SegmentMeta] {
        let started = all.partition_point(|s| s.base_offset <= self.first_uncleanable);
        &all[..started.saturating_sub(1)]
    }

    /// Whether the log should be cleaned.
    pub fn is_due(&self, config: &LogConfig) -> bool {
        self.dirty_bytes > 0 && (self.is_overdue || self.dirty_ratio() > config.min_cleanable_dirty_ratio)
    }
}

/// The start of the dirty section: the end of the last pass if that lies between the log start offset and the
/// active segment's base offset, or else the log start offset.
pub fn first_dirty(input: &CompactionInput<'_>) -> Offset {
    let active = input.segments.last().map_or(input.log_start, |s| s.base_offset);
    if input.clean_end > active { input.log_start } else { input.clean_end.max(input.log_start) }
}

/// The indexes of the closed segments that overlap the dirty section.
pub fn dirty_segments(input: &CompactionInput<'_>) -> Range<usize> {
    let closed = input.segments.len().saturating_sub(1);
    let from = first_dirty(input);
    let next = input.segments.partition_point(|s| s.base_offset <= from);
    next.saturating_sub(1).min(closed)..closed
}

/// Computes the cleanable range. `min.compaction.lag.ms` requires the largest timestamp of each dirty
/// segment, and `max.compaction.lag.ms` its first timestamp. An unknown timestamp counts as recent.
pub fn cleanable_range(input: &CompactionInput<'_>, config: &LogConfig) -> CleanableRange {
    let first_dirty = first_dirty(input);
    let dirty = dirty_segments(input);
    let size = |segments: &[SegmentMeta]| segments.iter().map(|s| s.size).sum::<u64>();
    let mut range = CleanableRange {
        first_dirty,
        first_uncleanable: first_dirty,
        clean_bytes: size(&input.segments[..dirty.start]),
        dirty_bytes: 0,
        is_overdue: false,
    };
    let recent_after = input.now_ms.saturating_sub(config.min_compaction_lag_ms);
    let overdue_before = input.now_ms.saturating_sub(config.max_compaction_lag_ms);
    for i in dirty {
        let (segment, end) = (&input.segments[i], input.segments[i + 1].base_offset);
        let is_too_recent = config.min_compaction_lag_ms > 0
            && (segment.is_timestamp_unverified || segment.newest_ms().is_none_or(|t| t > recent_after));
        if end > input.last_stable_offset || is_too_recent {
            break;
        }
        range.first_uncleanable = end;
        range.dirty_bytes += segment.size;
        range.is_overdue |= segment.first_timestamp.is_some_and(|t| t > 0 && t < overdue_before);
    }
    range
}

/// Whether the active segment must be rolled to meet `max.compaction.lag.ms`.
pub fn must_roll(active: &SegmentMeta, config: &LogConfig, now_ms: i64) -> bool {
    let overdue_before = now_ms.saturating_sub(config.max_compaction_lag_ms);
    active.size > 0 && active.first_timestamp.is_some_and(|t| t > 0 && t < overdue_before)
}

/// An output segment into which adjacent segments are being merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentGroup {
    pub base_offset: Offset,
    /// The size so far, in bytes.
    pub size: u64,
}

/// Whether all of `next`, which ends at `end`, can be added to `group` without exceeding the limits of a
/// segment.
pub fn can_merge(group: SegmentGroup, next: &SegmentMeta, end: Offset, config: &LogConfig) -> bool {
    let total = group.size + next.size;
    let index_entries = config.segment_index_bytes / OFFSET_ENTRY_BYTES as u64;
    total <= config.segment_bytes.min(i32::MAX as u64)
        && total / config.index_interval_bytes.max(1) <= index_entries
        && end - group.base_offset <= i32::MAX as i64
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_000_000;

    /// Segments of these sizes, ten offsets each; the last one is active. Timestamps: segment n has 1000 n to
    /// 1000 n + 999.
    fn segments(sizes: &[u64]) -> Vec<SegmentMeta> {
        let segment = |(i, size): (usize, &u64)| SegmentMeta {
            size: *size,
            max_timestamp: Some(1000 * i as i64 + 999),
            first_timestamp: Some(1000 * i as i64),
            ..SegmentMeta::new(Offset(10 * i as i64))
        };
        sizes.iter().enumerate().map(segment).collect()
    }

    fn input(segments: &[SegmentMeta], clean_end: i64) -> CompactionInput<'_> {
        CompactionInput {
            segments,
            clean_end: Offset(clean_end),
            log_start: Offset(0),
            last_stable_offset: Offset(1000),
            now_ms: NOW,
        }
    }

    #[test]
    fn a_pass_never_reads_a_segment_with_unstable_records() {
        let all = segments(&[100; 4]);
        for (clean_end, stable_end, count) in
            [(0, 14, 1), (13, 14, 1), (13, 20, 2), (10, 14, 1), (3, 5, 0), (33, 40, 3)]
        {
            let input = CompactionInput {
                segments: &all,
                clean_end: Offset(clean_end),
                log_start: Offset::ZERO,
                last_stable_offset: Offset(stable_end),
                now_ms: NOW,
            };
            let range = cleanable_range(&input, &LogConfig::default());
            assert_eq!(range.segments(&all).len(), count, "clean to {clean_end}, stable to {stable_end}");
        }
    }

    #[test]
    fn a_log_is_due_when_its_closed_segments_exceed_the_dirty_ratio() {
        let s = segments(&[100, 100, 200, 999]);
        let config = LogConfig { min_cleanable_dirty_ratio: 0.5, ..LogConfig::default() };
        let half = cleanable_range(&input(&s, 20), &config);
        assert_eq!((half.first_dirty, half.first_uncleanable), (Offset(20), Offset(30)));
        assert_eq!((half.clean_bytes, half.dirty_bytes, half.dirty_ratio()), (200, 200, 0.5));
        assert!(!half.is_due(&config));
        assert!(
            cleanable_range(&input(&s, 15), &config).is_due(&config),
            "a partly dirty segment counts as dirty"
        );
        let zero = LogConfig { min_cleanable_dirty_ratio: 0.0, ..config };
        assert!(half.is_due(&zero));
        let clean = cleanable_range(&input(&s, 30), &zero);
        assert_eq!((clean.dirty_bytes, clean.is_due(&zero)), (0, false));
        assert!(!cleanable_range(&input(&[], 0), &zero).is_due(&zero));
        assert!(
            !cleanable_range(&input(&s[3..], 0), &zero).is_due(&zero),
            "the active segment is not cleaned"
        );
    }

    #[test]
    fn a_clean_end_outside_the_closed_segments_is_ignored() {
        let s = segments(&[100, 100, 100]);
        assert_eq!(first_dirty(&input(&s, 25)), Offset(0), "above the active segment's base");
        assert_eq!(first_dirty(&CompactionInput { log_start: Offset(12), ..input(&s, 5) }), Offset(12));
    }

    #[test]
    fn recent_and_unstable_segments_are_not_cleaned() {
        let s = segments(&[100, 100, 100, 100]);
        let end = |config: &LogConfig, input: CompactionInput<'_>| {
            cleanable_range(&input, config).first_uncleanable.0
        };
        let config = LogConfig { min_compaction_lag_ms: NOW - 1999, ..LogConfig::default() };
        assert_eq!(end(&config, input(&s, 0)), 20, "1999 is just old enough");
        let config = LogConfig { min_compaction_lag_ms: NOW - 1998, ..config };
        assert_eq!(end(&config, input(&s, 0)), 10);
        let mut unknown = s.clone();
        unknown[0].max_timestamp = None;
        assert_eq!(end(&config, input(&unknown, 0)), 0);
        let config = LogConfig::default();
        assert_eq!(end(&config, CompactionInput { last_stable_offset: Offset(29), ..input(&s, 0) }), 20);
    }

    #[test]
    fn exceeding_the_max_compaction_lag_makes_the_log_due_and_rolls_the_active_segment() {
        let s = segments(&[900, 100, 100]);
        let config = LogConfig { max_compaction_lag_ms: NOW - 1000, ..LogConfig::default() };
        assert!(!cleanable_range(&input(&s, 10), &config).is_overdue);
        let config = LogConfig { max_compaction_lag_ms: NOW - 1001, ..LogConfig::default() };
        let overdue = cleanable_range(&input(&s, 10), &config);
        assert!(overdue.is_overdue && overdue.is_due(&config));
        assert!(!must_roll(&s[2], &config, NOW));
        assert!(must_roll(&s[2], &config, NOW + 1000));
        assert!(!must_roll(&SegmentMeta::new(Offset(0)), &config, NOW + 1000));
        assert!(!must_roll(&s[2], &LogConfig::default(), NOW + 1000));
    }

    #[test]
    fn adjacent_segments_are_merged_within_the_segment_limits() {
        let config = LogConfig { segment_bytes: 100, index_interval_bytes: 1, ..LogConfig::default() };
        let group = SegmentGroup { base_offset: Offset(5), size: 60 };
        let next = |size| SegmentMeta { size, ..SegmentMeta::new(Offset(20)) };
        assert!(can_merge(group, &next(40), Offset(30), &config));
        assert!(!can_merge(group, &next(41), Offset(30), &config));
        assert!(!can_merge(group, &next(1), Offset(6 + i32::MAX as i64), &config));
        let few_entries = LogConfig { segment_index_bytes: 99 * 8, ..config };
        assert!(!can_merge(group, &next(40), Offset(30), &few_entries));
        assert!(can_merge(group, &next(39), Offset(30), &few_entries));
    }
}
