//! The sparse indexes of a segment, in Kafka's file formats: offset → file position, and timestamp → offset.
//! No I/O.
//!
//! `.index` has 8-byte entries {relative offset i32, position i32}, and `.timeindex` has 12-byte entries
//! {timestamp i64, relative offset i32}, all big-endian and increasing (`OffsetIndex.java`,
//! `TimeIndex.java`). An entry identifies a batch by its *last* offset, which `kafka-dump-log` requires.
//!
//! Format version 1 of the data directory also allows the batch's first offset, and a file may mix both
//! kinds. Lookups need not distinguish them: with any offset of a batch, a floor lookup finds the start of a
//! batch at or before the target.

use crate::types::Offset;
use protocol::records::{BatchHeader, BatchView};
use zerocopy::FromBytes;

/// Bytes of one entry in the offset index file.
pub const OFFSET_ENTRY_BYTES: usize = 8;
/// Bytes of one entry in the time index file.
pub const TIME_ENTRY_BYTES: usize = 12;

/// Offset of a batch relative to its segment's base, and its position in the segment file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OffsetEntry {
    /// The batch's last offset (or first, in format version 1), relative to the segment's base offset.
    pub relative_offset: u32,
    /// The byte position of the batch in the segment file.
    pub position: u32,
}

/// The largest timestamp up to some batch, and the offset of the batch that contains it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeEntry {
    /// In milliseconds.
    pub timestamp: i64,
    /// The batch's last offset (or first, in format version 1), relative to the segment's base offset.
    pub relative_offset: u32,
}

/// Both sparse indexes of a segment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SegmentIndex {
    offsets: Vec<OffsetEntry>,
    times: Vec<TimeEntry>,
    last_indexed_position: u64,
    indexed_from: u64,
    max_timestamp: Option<TimeEntry>,
}

/// The properties of a batch that the index needs.
#[derive(Debug, Clone, Copy)]
pub struct IndexedBatch {
    /// The last offset in the batch header, which compaction preserves.
    pub last_offset: Offset,
    /// The byte position in the segment file.
    pub position: u64,
    /// The batch size in bytes.
    pub size: u32,
    /// The largest record timestamp in milliseconds, or -1 if there is none.
    pub max_timestamp: i64,
}

/// The result of an offset lookup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IndexLookup {
    /// The byte position of a batch at or before the target.
    pub position: u64,
    /// The offset in that batch's index entry, for validation with [`matches_entry`].
    pub entry_offset: Option<Offset>,
    /// The position and offset of the next index entry, if its batch is probably the target. An entry gives
    /// only a batch's last offset, but consecutive large batches are all indexed. Trying it first avoids
    /// reading the preceding batch.
    pub likely_target: Option<(u64, Offset)>,
}

/// The distance between two index entries that implies a large batch, given the default
/// `index.interval.bytes`.
const LARGE_STEP_BYTES: u64 = 8192;

/// The first offset of the batch that begins with `bytes`.
pub fn first_offset(bytes: &[u8]) -> Option<Offset> {
    let (header, _) = BatchHeader::ref_from_prefix(bytes).ok()?;
    Some(Offset(header.base_offset.get()))
}

/// Whether `bytes` start with the header of a batch that holds `offset`.
pub(crate) fn holds_offset(bytes: &[u8], offset: Offset) -> bool {
    BatchHeader::ref_from_prefix(bytes).is_ok_and(|(header, _)| {
        let first = header.base_offset.get();
        (first..=first.saturating_add(header.last_offset_delta.get().into())).contains(&offset.0)
    })
}

/// Whether `offset` is a valid index entry offset for the batch that begins with `bytes`.
pub fn matches_entry(offset: Offset, bytes: &[u8]) -> bool {
    BatchHeader::ref_from_prefix(bytes).is_ok_and(|(header, _)| {
        let first = header.base_offset.get();
        offset.0 == first || offset.0.checked_sub(first) == Some(header.last_offset_delta.get().into())
    })
}

impl IndexedBatch {
    pub fn new(position: u64, batch: &BatchView<'_>) -> Self {
        Self {
            last_offset: Offset(batch.last_offset()),
            position,
            size: batch.size() as u32,
            max_timestamp: batch.max_record_timestamp(),
        }
    }
}

impl SegmentIndex {
    /// An empty index that will hold batches from file position `from` on (0 for a new segment).
    pub fn starting_at(from: u64) -> Self {
        Self { indexed_from: from, last_indexed_position: from, ..Self::default() }
    }

    /// The file position from which batches are indexed. If nonzero, the earlier part of the index has not
    /// been loaded.
    pub fn indexed_from(&self) -> u64 {
        self.indexed_from
    }

    /// Number of offset entries.
    pub fn len(&self) -> usize {
        self.offsets.len()
    }

    /// Whether there are no offset entries.
    pub fn is_empty(&self) -> bool {
        self.offsets.is_empty()
    }

    /// Bytes of memory held by entries.
    pub fn heap_bytes(&self) -> usize {
        self.offsets.capacity() * size_of::<OffsetEntry>() + self.times.capacity() * size_of::<TimeEntry>()
    }

    /// Frees unused capacity.
    pub fn shrink(&mut self) {
        self.offsets.shrink_to_fit();
        self.times.shrink_to_fit();
    }

    /// Records an appended batch, and adds an entry if the batch starts at least `interval` bytes after the
    /// last indexed batch.
    pub fn add_batch(&mut self, segment_base: Offset, batch: IndexedBatch, interval: u64) {
        debug_assert!(batch.last_offset >= segment_base);
        let relative_offset = (batch.last_offset.0 - segment_base.0) as u32;
        let newer = self.max_timestamp.is_none_or(|m| batch.max_timestamp > m.timestamp);
        if newer && batch.max_timestamp >= 0 {
            self.max_timestamp = Some(TimeEntry { timestamp: batch.max_timestamp, relative_offset });
        }
        if batch.position >= self.last_indexed_position + interval {
            self.offsets.push(OffsetEntry { relative_offset, position: batch.position as u32 });
            self.last_indexed_position = batch.position;
            if let Some(max) = self.max_timestamp
                && self.times.last().is_none_or(|t| t.timestamp < max.timestamp)
            {
                self.times.push(max);
            }
        }
    }

    /// Returns a batch boundary at which a read of about `bytes` from `position` can end: the last indexed
    /// boundary within `bytes`, or else the next boundary. Returns `None` if the next boundary is more than 8
    /// MiB away.
    pub fn piece_end(&self, position: u64, bytes: u64, segment_bytes: u64) -> Option<u64> {
        const DISTANCE_BYTES_MAX: u64 = 8 << 20;
        if segment_bytes <= position + bytes {
            return Some(segment_bytes);
        }
        let next = self.offsets.partition_point(|e| e.position as u64 <= position + bytes);
        let last = next.checked_sub(1).map(|i| self.offsets[i].position as u64);
        if last.is_some_and(|last| last > position) {
            return last;
        }
        let next = self.offsets.get(next).map_or(segment_bytes, |e| e.position as u64);
        (next - position <= DISTANCE_BYTES_MAX).then_some(next)
    }

    /// The position of the last index entry whose offset is at or below `offset`, or the start of the indexed
    /// part if there is none.
    pub fn position_floor(&self, segment_base: Offset, offset: Offset) -> u64 {
        let relative = offset.0.saturating_sub(segment_base.0).clamp(0, u32::MAX as i64) as u32;
        let next = self.offsets.partition_point(|e| e.relative_offset <= relative);
        next.checked_sub(1).map_or(self.indexed_from, |i| self.offsets[i].position as u64)
    }

    /// Finds where to start reading for the batch that contains `offset`.
    pub fn lookup(&self, segment_base: Offset, offset: Offset) -> IndexLookup {
        let relative = offset.0.saturating_sub(segment_base.0).clamp(0, u32::MAX as i64) as u32;
        let next = self.offsets.partition_point(|e| e.relative_offset <= relative);
        let entry_at = |i: usize| {
            let entry = self.offsets.get(i)?;
            Some((entry.position as u64, Offset(segment_base.0 + entry.relative_offset as i64)))
        };
        let floor = next.checked_sub(1).and_then(entry_at);
        let position = floor.map_or(self.indexed_from, |(position, _)| position);
        // Unless `offset` is past the floor entry, the batch at `position` is the target.
        let is_past_floor = floor.map_or(segment_base, |(_, entry_offset)| entry_offset) < offset;
        let likely_target =
            entry_at(next).filter(|(next, _)| is_past_floor && next - position >= LARGE_STEP_BYTES);
        IndexLookup { position, entry_offset: floor.map(|(_, entry_offset)| entry_offset), likely_target }
    }

    /// Returns an offset from which to search for the first record at or after `timestamp`. All earlier
    /// records are older.
    pub fn offset_before_timestamp(&self, segment_base: Offset, timestamp: i64) -> Offset {
        let next = self.times.partition_point(|e| e.timestamp < timestamp);
        next.checked_sub(1)
            .map_or(segment_base, |i| Offset(segment_base.0 + self.times[i].relative_offset as i64))
    }

    /// Largest timestamp seen in the indexed part and the offset of its batch.
    pub fn max_timestamp(&self) -> Option<TimeEntry> {
        self.max_timestamp
    }

    /// Prepends the index of the part before [`indexed_from`](Self::indexed_from).
    pub fn prepend(&mut self, mut front: SegmentIndex) {
        front.offsets.extend(self.offsets.iter().filter(|e| e.position as u64 >= self.indexed_from));
        let front_max = front.max_timestamp;
        for t in self.times.iter().chain(self.max_timestamp.iter()) {
            if front.max_timestamp.is_none_or(|m| m.timestamp < t.timestamp) {
                front.max_timestamp = Some(*t);
            }
        }
        for t in &self.times {
            let is_increasing = front.times.last().is_none_or(|l| l.timestamp < t.timestamp);
            if is_increasing && front_max.is_none_or(|m| m.timestamp < t.timestamp) {
                front.times.push(*t);
            }
        }
        front.last_indexed_position = front.last_indexed_position.max(self.last_indexed_position);
        *self = front;
    }

    /// The bytes of the `.index` file.
    pub fn offset_file(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.offsets.len() * OFFSET_ENTRY_BYTES);
        for e in &self.offsets {
            out.extend_from_slice(&e.relative_offset.to_be_bytes());
            out.extend_from_slice(&e.position.to_be_bytes());
        }
        out
    }

    /// The bytes of the `.timeindex` file. Its last entry is the largest timestamp of the segment, whatever
    /// the interval.
    pub fn time_file(&self) -> Vec<u8> {
        let last = self.max_timestamp.filter(|m| self.times.last().is_none_or(|t| t.timestamp < m.timestamp));
        let mut out = Vec::with_capacity((self.times.len() + 1) * TIME_ENTRY_BYTES);
        for e in self.times.iter().chain(last.iter()) {
            out.extend_from_slice(&e.timestamp.to_be_bytes());
            out.extend_from_slice(&e.relative_offset.to_be_bytes());
        }
        out
    }

    /// Parses both index files for the first `segment_size` bytes of a segment. Returns `None` if they are
    /// invalid and must be rebuilt.
    pub fn parse(offset_file: &[u8], time_file: &[u8], segment_size: u64) -> Option<Self> {
        if !offset_file.len().is_multiple_of(OFFSET_ENTRY_BYTES)
            || !time_file.len().is_multiple_of(TIME_ENTRY_BYTES)
        {
            return None;
        }
        let mut index = Self::default();
        for c in offset_file.chunks_exact(OFFSET_ENTRY_BYTES) {
            let e = OffsetEntry {
                relative_offset: u32::from_be_bytes(c[..4].try_into().ok()?),
                position: u32::from_be_bytes(c[4..].try_into().ok()?),
            };
            let is_increasing = index.offsets.last().is_none_or(|l: &OffsetEntry| {
                l.relative_offset < e.relative_offset && l.position < e.position
            });
            if !is_increasing || e.position as u64 >= segment_size {
                return None;
            }
            index.offsets.push(e);
        }
        for c in time_file.chunks_exact(TIME_ENTRY_BYTES) {
            let e = TimeEntry {
                timestamp: i64::from_be_bytes(c[..8].try_into().ok()?),
                relative_offset: u32::from_be_bytes(c[8..].try_into().ok()?),
            };
            let is_increasing = index.times.last().is_none_or(|l: &TimeEntry| {
                l.timestamp < e.timestamp && l.relative_offset < e.relative_offset
            });
            if !is_increasing {
                return None;
            }
            index.times.push(e);
        }
        index.max_timestamp = index.times.last().copied();
        index.last_indexed_position = index.offsets.last().map_or(0, |e| e.position as u64);
        Some(index)
    }

    /// The last offset entry, for a cheap check of a loaded index against the segment's bytes.
    pub fn last_offset_entry(&self) -> Option<OffsetEntry> {
        self.offsets.last().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// A batch with its first offset.
    #[derive(Clone, Copy)]
    struct TestBatch {
        base_offset: Offset,
        position: u64,
        size: u32,
        max_timestamp: i64,
        indexed: IndexedBatch,
    }

    fn build(base: i64, batches: &[(u32, u32, i64)], interval: u64) -> (SegmentIndex, Vec<TestBatch>) {
        let (mut index, mut offset, mut position) = (SegmentIndex::default(), base, 0);
        let mut built = Vec::new();
        for &(count, size, max_timestamp) in batches {
            let last_offset = Offset(offset + count as i64 - 1);
            let indexed = IndexedBatch { last_offset, position, size, max_timestamp };
            index.add_batch(Offset(base), indexed, interval);
            built.push(TestBatch { base_offset: Offset(offset), position, size, max_timestamp, indexed });
            offset += count as i64;
            position += size as u64;
        }
        (index, built)
    }

    proptest! {
        #[test]
        fn a_lookup_finds_a_nearby_batch_at_or_before_the_target(
            base in 0i64..1_000_000,
            batches in prop::collection::vec((1u32..50, 61u32..9000, 0i64..1000), 1..200),
            interval in 1u64..20_000,
        ) {
            let (index, built) = build(base, &batches, interval);
            for b in &built {
                let p = index.position_floor(Offset(base), b.base_offset);
                prop_assert!(p <= b.position);
                prop_assert!(built.iter().any(|x| x.position == p));
                prop_assert!(b.position - p < interval + 9000);
            }
        }

        #[test]
        fn a_lookup_skips_a_preceding_large_batch(
            batches in prop::collection::vec((1u32..50, 8192u32..20_000), 2..50), target in 0usize..50,
        ) {
            let batches: Vec<_> = batches.into_iter().map(|(count, size)| (count, size, 0)).collect();
            let (index, built) = build(5, &batches, 4096);
            let target = built[target.min(built.len() - 1)];
            let lookup = index.lookup(Offset(5), target.base_offset);
            prop_assert_eq!(lookup.likely_target.map_or(lookup.position, |(position, _)| position), target.position);
        }

        #[test]
        fn a_search_by_timestamp_never_starts_after_the_first_match(
            batches in prop::collection::vec((1u32..50, 61u32..9000, 0i64..1000), 1..200),
            interval in 1u64..20_000, target in 0i64..1100,
        ) {
            let (index, built) = build(7, &batches, interval);
            let start = index.offset_before_timestamp(Offset(7), target);
            if let Some(first) = built.iter().find(|b| b.max_timestamp >= target) {
                prop_assert!(start <= first.base_offset);
            }
        }

        #[test]
        fn index_files_round_trip(
            batches in prop::collection::vec((1u32..50, 61u32..9000, 0i64..1000), 1..100),
            interval in 1u64..20_000,
        ) {
            let (index, built) = build(3, &batches, interval);
            let size = built.last().map(|b| b.position + b.size as u64).unwrap();
            let parsed = SegmentIndex::parse(&index.offset_file(), &index.time_file(), size).unwrap();
            prop_assert_eq!(&parsed.offsets, &index.offsets);
            prop_assert_eq!(parsed.max_timestamp, index.max_timestamp);
            for b in &built {
                prop_assert_eq!(parsed.position_floor(Offset(3), b.base_offset), index.position_floor(Offset(3), b.base_offset));
            }
        }

        #[test]
        fn an_index_merged_from_two_halves_gives_valid_lookups(
            batches in prop::collection::vec((1u32..50, 61u32..9000, 0i64..1000), 2..100),
            split in 1usize..99, interval in 1u64..20_000,
        ) {
            let (_, built) = build(0, &batches, interval);
            let split = split.min(built.len() - 1);
            let mut front = SegmentIndex::default();
            let mut back = SegmentIndex::starting_at(built[split].position);
            for (i, b) in built.iter().enumerate() {
                let half = if i < split { &mut front } else { &mut back };
                half.add_batch(Offset(0), b.indexed, interval);
            }
            back.prepend(front);
            for b in &built {
                let p = back.position_floor(Offset(0), b.base_offset);
                prop_assert!(p <= b.position && built.iter().any(|x| x.position == p));
                let start = back.offset_before_timestamp(Offset(0), b.max_timestamp);
                let first = built.iter().find(|x| x.max_timestamp >= b.max_timestamp).unwrap();
                prop_assert!(start <= first.base_offset);
            }
            prop_assert_eq!(back.max_timestamp().map(|m| m.timestamp), built.iter().map(|b| b.max_timestamp).max());
        }
    }

    #[test]
    fn invalid_index_files_are_rejected() {
        let (index, built) = build(0, &[(1, 5000, 1), (1, 5000, 2), (1, 5000, 3)], 4096);
        let size = built.last().map(|b| b.position + b.size as u64).unwrap();
        let (o, t) = (index.offset_file(), index.time_file());
        assert!(SegmentIndex::parse(&o, &t, size).is_some());
        assert!(SegmentIndex::parse(&o[..o.len() - 1], &t, size).is_none());
        assert!(SegmentIndex::parse(&o, &t, 6000).is_none());
        let mut duplicated = o.clone();
        duplicated.extend_from_slice(&o);
        assert!(SegmentIndex::parse(&duplicated, &t, size).is_none());
    }
}
