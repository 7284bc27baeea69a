//! The span table: the spans of each log, and the live bytes of each retained file. Performs no I/O.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use super::format::{ExtentList, Tombstone};
use crate::clock::MonotonicMs;
use crate::partition::segment::SegmentMeta;
use crate::types::{Offset, TopicIdPartition};

/// A file that holds deleted records is drained after this delay, even under load.
const DELETED_RECORDS_DRAIN_DELAY_MS: i64 = 15 * 60_000;
/// The drain delay once most of a file's bytes belong to no span any more. Retention often deletes the rest
/// in the meantime.
const MOSTLY_DEAD_DRAIN_DELAY_MS: i64 = 60_000;
/// The age at which a file is drained in any case, because it also holds stale copies of flushed batches, for
/// example of compacted topics.
const AGE_MAX_MS: i64 = 24 * 3_600_000;

/// The sequence number of a retained file within its shard.
pub(crate) type FileNumber = u64;

/// A byte position in a log: a segment and a position within it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SegmentPosition {
    /// The segment's base offset.
    pub segment: Offset,
    pub position: u32,
}

impl SegmentPosition {
    pub(crate) const MIN: SegmentPosition = SegmentPosition { segment: Offset(i64::MIN), position: 0 };
    pub(crate) const MAX: SegmentPosition = SegmentPosition { segment: Offset(i64::MAX), position: u32::MAX };

    /// Saturates `position` at `u32::MAX`, which no span reaches.
    pub(crate) fn new(segment: Offset, position: u64) -> SegmentPosition {
        SegmentPosition { segment, position: position.try_into().unwrap_or(u32::MAX) }
    }

    /// The end position of a log with these segments.
    pub(crate) fn end_of(segments: &[SegmentMeta]) -> SegmentPosition {
        segments
            .last()
            .map_or(SegmentPosition::MIN, |active| SegmentPosition::new(active.base_offset, active.size))
    }

    /// The range of all positions in a segment.
    pub(crate) fn segment(segment: Offset) -> Range<SegmentPosition> {
        SegmentPosition::new(segment, 0)..SegmentPosition::new(segment, u64::MAX)
    }
}

/// The batches of one log in one retained file. They are consecutive in one segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Span {
    pub start: SegmentPosition,
    /// The length. After a truncation it is less than the sum of the extents.
    pub bytes: u32,
    pub file: FileNumber,
    pub(super) extents: ExtentList,
}

impl Span {
    pub(crate) fn end(&self) -> SegmentPosition {
        SegmentPosition { position: self.start.position + self.bytes, ..self.start }
    }

    /// The byte range in the segment.
    pub(crate) fn range(&self) -> Range<u64> {
        self.start.position.into()..self.end().position.into()
    }
}

/// Space accounting for a retained file.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FileUsage {
    /// The total size of the spans when the file was retained.
    pub initial_bytes: u64,
    pub live_bytes: u64,
    pub spans: usize,
    drain_by_ms: MonotonicMs,
}

impl FileUsage {
    pub(crate) fn is_mostly_dead(&self) -> bool {
        self.live_bytes < self.initial_bytes / 2
    }

    /// Whether the file must be drained even if the disk is busy.
    pub(crate) fn is_overdue(&self, now_ms: MonotonicMs) -> bool {
        now_ms >= self.drain_by_ms
    }
}

#[derive(Debug, Default)]
pub(crate) struct SpanTable {
    /// The spans of each log in position order, which is also file order. No queue is empty.
    logs: BTreeMap<TopicIdPartition, VecDeque<Span>>,
    files: BTreeMap<FileNumber, FileUsage>,
}

impl SpanTable {
    /// Adds a file with a higher number than all others. Each new span supersedes the log's older spans from
    /// its start position on.
    pub(super) fn add(
        &mut self,
        file: FileNumber,
        spans: Vec<(TopicIdPartition, Span)>,
        now_ms: MonotonicMs,
    ) {
        assert!(self.files.last_key_value().is_none_or(|(last, _)| *last < file), "file {file} is not new");
        let bytes = spans.iter().map(|(_, span)| u64::from(span.bytes)).sum();
        let drain_by_ms = now_ms + AGE_MAX_MS;
        self.files.insert(
            file,
            FileUsage { initial_bytes: bytes, live_bytes: bytes, spans: spans.len(), drain_by_ms },
        );
        for (id, span) in spans {
            self.apply_tombstone(
                &Tombstone {
                    files: 0..=file,
                    partition: Some(id),
                    positions: span.start..SegmentPosition::MAX,
                },
                now_ms,
            );
            self.logs.entry(id).or_default().push_back(span);
        }
    }

    /// Ends the spans that match `tombstone`. Returns whether any span was affected.
    pub(super) fn apply_tombstone(&mut self, tombstone: &Tombstone, now_ms: MonotonicMs) -> bool {
        let mut has_changed = false;
        for id in tombstone.partition.map_or_else(|| self.partitions(), |id| vec![id]) {
            let Some(spans) = self.logs.get_mut(&id) else { continue };
            let Tombstone { files, positions, .. } = tombstone;
            let mut first =
                spans.partition_point(|span| span.end() <= positions.start || span.file < *files.start());
            let end = spans.partition_point(|span| span.start < positions.end && span.file <= *files.end());
            for span in spans.range_mut(first..end.max(first)) {
                let kept_bytes = if span.start < positions.start {
                    positions.start.position - span.start.position
                } else {
                    0
                };
                let file = self.files.get_mut(&span.file).expect("a file outlives its spans");
                file.live_bytes -= u64::from(std::mem::replace(&mut span.bytes, kept_bytes) - kept_bytes);
                file.spans -= usize::from(kept_bytes == 0);
                let delay_ms = if file.is_mostly_dead() {
                    MOSTLY_DEAD_DRAIN_DELAY_MS
                } else {
                    DELETED_RECORDS_DRAIN_DELAY_MS
                };
                file.drain_by_ms = file.drain_by_ms.min(now_ms + delay_ms);
                (first, has_changed) = (first + usize::from(kept_bytes > 0), true);
            }
            spans.drain(first..end.max(first));
            if spans.is_empty() {
                self.logs.remove(&id);
            } else if spans.len() < spans.capacity() / 4 {
                spans.shrink_to_fit();
            }
        }
        has_changed
    }

    pub(super) fn remove_file(&mut self, file: FileNumber) {
        assert!(
            self.files.remove(&file).is_some_and(|it| it.spans == 0),
            "file {file} is unknown or still has spans"
        );
    }

    /// The spans of a log that overlap `positions`, in order.
    pub(crate) fn spans(
        &self,
        id: TopicIdPartition,
        positions: Range<SegmentPosition>,
    ) -> impl DoubleEndedIterator<Item = Span> {
        self.logs.get(&id).into_iter().flat_map(move |spans| {
            let first = spans.partition_point(|span| span.end() <= positions.start);
            spans.range(first..spans.partition_point(|span| span.start < positions.end).max(first)).copied()
        })
    }

    /// Whether a log has spans that overlap `positions`.
    pub(crate) fn has_spans(&self, id: TopicIdPartition, positions: Range<SegmentPosition>) -> bool {
        self.spans(id, positions).next().is_some()
    }

    /// The end of the last span of a segment, or 0.
    pub(crate) fn segment_end(&self, id: TopicIdPartition, segment: Offset) -> u64 {
        self.spans(id, SegmentPosition::segment(segment)).next_back().map_or(0, |span| span.range().end)
    }

    pub(crate) fn spans_in(&self, file: FileNumber) -> Vec<(TopicIdPartition, Span)> {
        let find =
            |spans: &VecDeque<Span>| Some(spans[spans.binary_search_by_key(&file, |span| span.file).ok()?]);
        self.logs.iter().filter_map(|(id, spans)| Some((*id, find(spans)?))).collect()
    }

    /// The partitions that have spans.
    pub(crate) fn partitions(&self) -> Vec<TopicIdPartition> {
        self.logs.keys().copied().collect()
    }

    /// The size of all spans.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.files.values().map(|file| file.live_bytes).sum()
    }

    pub(crate) fn files(&self) -> &BTreeMap<FileNumber, FileUsage> {
        &self.files
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use uuid::Uuid;

    use super::*;
    use crate::types::PartitionId;

    const NOW: MonotonicMs = MonotonicMs(0);

    fn id(partition: i32) -> TopicIdPartition {
        TopicIdPartition::new(Uuid::from_u128(1), PartitionId(partition))
    }

    fn span(file: FileNumber, start: SegmentPosition, bytes: u32) -> Span {
        Span { start, bytes, file, extents: ExtentList::default() }
    }

    #[test]
    fn a_file_becomes_overdue_sooner_with_deleted_records_and_soonest_when_mostly_dead() {
        let mut table = SpanTable::default();
        table.add(
            1,
            (0..3)
                .map(|partition| (id(partition), span(1, SegmentPosition::new(Offset(0), 0), 10)))
                .collect(),
            NOW,
        );
        let is_overdue = |table: &SpanTable| {
            [MOSTLY_DEAD_DRAIN_DELAY_MS, DELETED_RECORDS_DRAIN_DELAY_MS, AGE_MAX_MS]
                .map(|ms| table.files[&1].is_overdue(NOW + ms))
        };
        assert_eq!(is_overdue(&table), [false, false, true]);
        for (partition, expected) in [(0, [false, true, true]), (1, [true; 3])] {
            table.apply_tombstone(
                &Tombstone {
                    files: 0..=1,
                    partition: Some(id(partition)),
                    positions: SegmentPosition::MIN..SegmentPosition::MAX,
                },
                NOW,
            );
            assert_eq!(is_overdue(&table), expected);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(62), ..ProptestConfig::default() })]

        #[test]
        fn the_table_maps_each_byte_to_the_same_file_as_a_model(
            steps in prop::collection::vec((0..5, 0..2, 0..3i64, 0..20u64, 1..8u32), 1..40),
        ) {
            let (mut table, mut model) = (SpanTable::default(), BTreeMap::new());
            for (file, (kind, partition, segment, position, bytes)) in (1..).zip(steps) {
                let (id, start) = (id(partition), SegmentPosition::new(Offset(segment), position));
                let tombstone = match kind {
                    0 => Tombstone { files: position..=position, partition: None, positions: SegmentPosition::MIN..SegmentPosition::MAX },
                    1 => Tombstone { files: 0..=file, partition: Some(id), positions: SegmentPosition::segment(start.segment) },
                    _ => Tombstone { files: 0..=file, partition: Some(id), positions: start..SegmentPosition::MAX },
                };
                let before = model.len();
                model.retain(|(id, byte), file| {
                    let Tombstone { files, partition, positions } = &tombstone;
                    !(files.contains(file) && partition.is_none_or(|it| it == *id) && positions.contains(byte))
                });
                if kind < 3 {
                    prop_assert_eq!(table.apply_tombstone(&tombstone, NOW), model.len() < before);
                } else {
                    let span = span(file, start, bytes);
                    model.extend(span.range().map(|at| ((id, SegmentPosition::new(start.segment, at)), file)));
                    table.add(file, vec![(id, span)], NOW);
                }
                let spans = table.files.keys().flat_map(|file| table.spans_in(*file));
                let bytes = spans.flat_map(|(id, it)| it.range().map(move |at| ((id, SegmentPosition::new(it.start.segment, at)), it.file)));
                prop_assert_eq!(&bytes.collect::<BTreeMap<_, _>>(), &model);
                prop_assert_eq!(table.live_bytes(), model.len() as u64);
                prop_assert_eq!(table.has_spans(id, start..SegmentPosition::MAX), model.range((id, start)..(id, SegmentPosition::MAX)).count() > 0);
            }
        }
    }
}
