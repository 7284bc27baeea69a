//! A shard's retained files, since format version 3. All integers are little-endian, and all checksums
//! CRC-32C.
//!
//! `retained/<number>.data` is a [journal](crate::journal) file. `spans/<number>.index` is created before it
//! and deleted after it. They have separate directories, so that the loss of either is detected, and
//! [markers](super::markers) reveal the loss of both. An empty `spans/unverified` means that segments may
//! have holes which no index describes, until a scrub has read them all.
//!
//! ```text
//! header
//!   0   8  magic "RETAINED"
//!   8   4  version (3)
//!  12   4  number of spans
//!  16   4  checksum of "retained.<generation>.<shard>" (since version 2), the spans and the fingerprint
//!  20   4  checksum of bytes 0..20
//! spans
//!   0  16  topic id
//!  16   4  partition
//!  20   8  base offset of the segment
//!  28   4  position in the segment
//!  32   4  length
//!  36   4  number of extents
//!  40   4  checksum of the extents
//! since version 3
//!   0   4  fingerprint of the data file's header, or 0 if unknown
//! the extents of each span, in the segment's order
//!   0   4  position in the data file
//!   4   4  length
//! ```
//!
//! `retained/tombstones` and `tombstones.copy` are [record logs](crate::record_log) that exist before any
//! data file. Each record ends the spans that match it:
//!
//! ```text
//!   0   8  first file
//!   8   8  last file
//!  16  16  topic id, or zero for all partitions
//!  32   4  partition
//!  36  12  start: segment (8) and position (4)
//!  48  12  exclusive end: segment (8) and position (4)
//! ```
//!
//! A partition that is moved to `strays/` with holes has a text file `kept-spans`, which lists its spans:
//!
//! ```text
//! retained.<generation>.<shard> <file> <segment> <position> <length>
//! ```

use std::num::NonZeroU32;
use std::ops::{Range, RangeInclusive};
use std::path::{Path, PathBuf};

use uuid::Uuid;
use zerocopy::little_endian::{I32, I64, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use super::table::{FileNumber, SegmentPosition, Span};
use crate::journal::file_fingerprint;
use crate::types::{Offset, PartitionId, TopicIdPartition};

pub(super) const DIRECTORY: &str = "retained";
/// The two copies of the tombstone log. A lost tombstone would revive a span that overlays other records.
pub(super) const TOMBSTONE_FILES: [&str; 2] = ["tombstones", "tombstones.copy"];
pub(super) const UNVERIFIED_FILE: &str = "unverified";
pub(super) const KEPT_SPANS_FILE: &str = "kept-spans";
const MAGIC: [u8; 8] = *b"RETAINED";
const VERSION: u32 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum FileKind {
    Data,
    Index,
}

impl FileKind {
    pub(crate) fn directory(self, shard_dir: &Path) -> PathBuf {
        shard_dir.join(if self == FileKind::Data { DIRECTORY } else { "spans" })
    }

    pub(crate) fn path(self, shard_dir: &Path, file: FileNumber) -> PathBuf {
        self.directory(shard_dir).join(self.name(file))
    }

    pub(crate) fn name(self, file: FileNumber) -> String {
        format!("{file:020}.{}", if self == FileKind::Data { "data" } else { "index" })
    }

    /// Parses the file number from a name of this kind.
    pub(crate) fn parse(self, name: &str) -> Option<FileNumber> {
        name.split_once('.')?.0.parse().ok().filter(|file| self.name(*file) == name)
    }
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawHeader {
    magic: [u8; 8],
    version: U32,
    span_count: U32,
    spans_checksum: U32,
    checksum: U32,
}

impl RawHeader {
    fn computed_checksum(&self) -> u32 {
        crc32c::crc32c(&self.as_bytes()[..size_of::<Self>() - 4])
    }

    fn parse(index: &[u8]) -> Option<(&Self, &[u8])> {
        Self::ref_from_prefix(index).ok().filter(|(header, _)| {
            header.magic == MAGIC
                && (1..=VERSION).contains(&header.version.get())
                && header.checksum == header.computed_checksum()
        })
    }
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawPartition {
    topic_id: [u8; 16],
    partition: I32,
}

impl RawPartition {
    fn new(id: TopicIdPartition) -> Self {
        RawPartition { topic_id: id.topic_id.into_bytes(), partition: id.partition.0.into() }
    }

    fn get(&self) -> TopicIdPartition {
        TopicIdPartition::new(Uuid::from_bytes(self.topic_id), PartitionId(self.partition.get()))
    }
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawSegmentPosition {
    segment: I64,
    position: U32,
}

impl RawSegmentPosition {
    fn new(position: SegmentPosition) -> Self {
        RawSegmentPosition { segment: position.segment.0.into(), position: position.position.into() }
    }

    fn get(&self) -> SegmentPosition {
        SegmentPosition { segment: Offset(self.segment.get()), position: self.position.get() }
    }
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawSpan {
    partition: RawPartition,
    start: RawSegmentPosition,
    bytes: U32,
    extent_count: U32,
    extents_checksum: U32,
}

/// The location of one batch in a data file.
#[derive(Debug, Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub(crate) struct Extent {
    position: U32,
    bytes: U32,
}

impl Extent {
    pub(crate) fn new(position: u32, bytes: u32) -> Self {
        Extent { position: position.into(), bytes: bytes.into() }
    }

    pub(crate) fn range(self) -> Range<u64> {
        self.position.get().into()..u64::from(self.position.get()) + u64::from(self.bytes.get())
    }
}

/// The location of a span's extents in the index.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct ExtentList {
    position: u32,
    count: u32,
    checksum: u32,
}

impl ExtentList {
    pub(crate) fn range(self) -> Range<u64> {
        let start = u64::from(self.position);
        start..start + u64::from(self.count) * size_of::<Extent>() as u64
    }

    /// `None` if `bytes`, read from [`range`](Self::range), are damaged.
    pub(crate) fn parse(self, bytes: &[u8]) -> Option<&[Extent]> {
        <[Extent]>::ref_from_bytes(bytes).ok().filter(|_| crc32c::crc32c(bytes) == self.checksum)
    }
}

/// A span of a file that is about to be retained.
#[derive(Debug)]
pub(crate) struct NewSpan {
    pub partition: TopicIdPartition,
    pub start: SegmentPosition,
    pub extents: Vec<Extent>,
}

/// Identifies a shard and its generation. A shard accepts only its own indexes, because it lacks the
/// tombstones of other shards.
pub(super) fn owner_name(shard_dir: &Path) -> String {
    let from_end = |index| shard_dir.iter().nth_back(index).unwrap_or_default().display();
    format!("{DIRECTORY}.{}.{}", from_end(1), from_end(0))
}

/// A span's line in [`KEPT_SPANS_FILE`], without its length.
pub(super) fn kept_span_prefix(owner: &str, span: &Span) -> String {
    format!("{owner} {} {} {} ", span.file, span.start.segment.0, span.start.position)
}

fn spans_checksum(owner: &str, spans_and_fingerprint: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(owner.as_bytes()), spans_and_fingerprint)
}

/// `data_header` is the first block of the data file.
pub(super) fn encode_index(owner: &str, data_header: &[u8], spans: &[NewSpan]) -> Vec<u8> {
    let encode = |span: &NewSpan| RawSpan {
        partition: RawPartition::new(span.partition),
        start: RawSegmentPosition::new(span.start),
        bytes: span.extents.iter().map(|extent| extent.bytes.get()).sum::<u32>().into(),
        extent_count: (span.extents.len() as u32).into(),
        extents_checksum: crc32c::crc32c(span.extents.as_bytes()).into(),
    };
    let raw: Vec<_> = spans.iter().map(encode).collect();
    let fingerprint = file_fingerprint(data_header).map_or(0, NonZeroU32::get);
    let body = [raw.as_bytes(), &fingerprint.to_le_bytes()].concat();
    let mut header = RawHeader {
        magic: MAGIC,
        version: VERSION.into(),
        span_count: (raw.len() as u32).into(),
        spans_checksum: spans_checksum(owner, &body).into(),
        checksum: U32::ZERO,
    };
    header.checksum = header.computed_checksum().into();
    let mut index = [header.as_bytes(), &body].concat();
    spans.iter().for_each(|span| index.extend_from_slice(span.extents.as_bytes()));
    index
}

/// The length of the index prefix that [`parse_index`] needs. `None` if the header is damaged.
pub(super) fn spans_end(index: &[u8]) -> Option<usize> {
    let (header, _) = RawHeader::parse(index)?;
    let fingerprint_bytes = if header.version.get() >= 3 { size_of::<U32>() } else { 0 };
    Some(size_of::<RawHeader>() + header.span_count.get() as usize * size_of::<RawSpan>() + fingerprint_bytes)
}

/// The content of an index, without the extents.
pub(super) struct Index {
    pub spans: Vec<(TopicIdPartition, Span)>,
    fingerprint: Option<NonZeroU32>,
}

impl Index {
    /// Whether the data file with this first block is not the one that was indexed. Its batches would pass
    /// for those of the spans wherever positions and offsets coincide. A damaged header proves nothing.
    pub(crate) fn is_for_another_file(&self, data_header: &[u8]) -> bool {
        self.fingerprint.zip(file_fingerprint(data_header)).is_some_and(|(expected, found)| expected != found)
    }
}

/// `None` if the index is damaged, or has another owner.
pub(super) fn parse_index(owner: &str, file: FileNumber, index: &[u8]) -> Option<Index> {
    let (header, _) = RawHeader::parse(index)?;
    let end = spans_end(index)?;
    let body = index.get(size_of::<RawHeader>()..end)?;
    let owner = if header.version == 1 { "" } else { owner };
    if header.spans_checksum != spans_checksum(owner, body) {
        return None;
    }
    let (raw, rest) = <[RawSpan]>::ref_from_prefix_with_elems(body, header.span_count.get() as usize).ok()?;
    let fingerprint = U32::read_from_bytes(rest).ok().and_then(|raw| NonZeroU32::new(raw.get()));
    let mut position = end as u64;
    let parse = |raw: &RawSpan| {
        let (count, checksum) = (raw.extent_count.get(), raw.extents_checksum.get());
        let extents = ExtentList { position: position.try_into().ok()?, count, checksum };
        position = extents.range().end;
        let (start, bytes) = (raw.start.get(), raw.bytes.get());
        start.position.checked_add(bytes).filter(|_| bytes > 0)?;
        Some((raw.partition.get(), Span { start, bytes, file, extents }))
    };
    Some(Index { spans: raw.iter().map(parse).collect::<Option<_>>()?, fingerprint })
}

/// Ends all matching spans. A span that begins before `positions.start` is truncated there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Tombstone {
    pub files: RangeInclusive<FileNumber>,
    /// `None` matches all partitions.
    pub partition: Option<TopicIdPartition>,
    pub positions: Range<SegmentPosition>,
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct RawTombstone {
    files: [U64; 2],
    partition: RawPartition,
    positions: [RawSegmentPosition; 2],
}

impl Tombstone {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let all = TopicIdPartition::new(Uuid::nil(), PartitionId(0));
        let raw = RawTombstone {
            files: [*self.files.start(), *self.files.end()].map(U64::new),
            partition: RawPartition::new(self.partition.unwrap_or(all)),
            positions: [self.positions.start, self.positions.end].map(RawSegmentPosition::new),
        };
        raw.as_bytes().to_vec()
    }

    pub(crate) fn parse(record: &[u8]) -> Option<Tombstone> {
        let RawTombstone { files, partition, positions } = RawTombstone::ref_from_bytes(record).ok()?;
        Some(Tombstone {
            files: files[0].get()..=files[1].get(),
            partition: Some(partition.get()).filter(|id| !id.topic_id.is_nil()),
            positions: positions[0].get()..positions[1].get(),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn new_span() -> impl Strategy<Value = NewSpan> {
        let extents = prop::collection::vec((any::<u32>(), 1..1u32 << 20), 1..5);
        (1..u128::MAX, 0..i32::MAX, 0..i64::MAX, 0..1u32 << 31, extents).prop_map(
            |(topic_id, partition, segment, position, extents)| NewSpan {
                partition: TopicIdPartition::new(Uuid::from_u128(topic_id), PartitionId(partition)),
                start: SegmentPosition { segment: Offset(segment), position },
                extents: extents.into_iter().map(|(position, bytes)| Extent::new(position, bytes)).collect(),
            },
        )
    }

    type ReadSpan = (TopicIdPartition, SegmentPosition, Vec<Range<u64>>);

    /// All extents of an index, if none is damaged.
    fn read(index: &[u8]) -> Option<Vec<ReadSpan>> {
        let read_span = |(partition, span): (_, Span)| {
            let range = span.extents.range();
            let extents = span.extents.parse(index.get(range.start as usize..range.end as usize)?)?;
            Some((partition, span.start, extents.iter().map(|extent| extent.range()).collect()))
        };
        parse_index("owner", 1, index)?.spans.into_iter().map(read_span).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(62), ..ProptestConfig::default() })]

        #[test]
        fn an_index_round_trips_and_any_damage_is_detected(
            spans in prop::collection::vec(new_span(), 0..5),
            at: prop::sample::Index,
            flipped in 1..=u8::MAX,
        ) {
            let mut index = encode_index("owner", &[], &spans);
            let ranges = |span: &NewSpan| span.extents.iter().map(|extent| extent.range()).collect();
            prop_assert_eq!(read(&index), Some(spans.iter().map(|it| (it.partition, it.start, ranges(it))).collect()));
            let at = at.index(index.len());
            prop_assert_eq!(read(&index[..at]), None);
            index[at] ^= flipped;
            prop_assert_eq!(read(&index), None);
        }

        #[test]
        fn older_indexes_have_no_fingerprint_and_only_version_1_has_no_owner(span in new_span()) {
            let (current, end) = (encode_index("", &[], &[span]), 24 + size_of::<RawSpan>());
            prop_assert_eq!(read(&current), None);
            for (version, owner, expected) in [(1, "", Some(1)), (2, "", None), (2, "owner", Some(1))] {
                let mut index = [&current[..end], &current[end + 4..]].concat();
                index[8] = version;
                let checksum = spans_checksum(owner, &index[24..end]);
                index[16..20].copy_from_slice(&checksum.to_le_bytes());
                let checksum = crc32c::crc32c(&index[..20]);
                index[20..24].copy_from_slice(&checksum.to_le_bytes());
                prop_assert_eq!(read(&index).map(|spans| spans.len()), expected);
            }
        }

        #[test]
        fn a_tombstone_round_trips(span in new_span(), files: (u64, u64), is_for_all: bool) {
            let partition = Some(span.partition).filter(|_| !is_for_all);
            let tombstone = Tombstone { files: files.0..=files.1, partition, positions: span.start..SegmentPosition::MAX };
            prop_assert_eq!(Tombstone::parse(&tombstone.encode()), Some(tombstone));
        }
    }
}
