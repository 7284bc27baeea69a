//! Reads a segment through its spans with blocking I/O, for tools that run whether or not the broker is
//! running.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use protocol::records::{BatchError, CRC_START, CheckedBatch};

use super::format::{self, DIRECTORY, FileKind, Index, KEPT_SPANS_FILE, TOMBSTONE_FILES, Tombstone};
use super::markers::{self, Marker, parse_markers};
use super::reader::{parts_of, replace_with_copy};
use super::table::{FileNumber, SegmentPosition, Span, SpanTable};
use crate::clock::MonotonicMs;
use crate::journal::FILE_HEADER_BYTES;
use crate::partition::directory::{METADATA_FILE, parse_metadata};
use crate::partition::read::scan::{CHUNK_BYTES, UNVERIFIED_BYTES_MAX};
use crate::partition::segment::parse_file_name;
use crate::record_log::decode_file;
use crate::store::cleanup::strays::STRAYS;
use crate::types::{Offset, PartitionId, TopicIdPartition};

/// A location of retained files.
#[derive(Debug, Clone)]
enum Source {
    /// A shard's directory.
    Shard(PathBuf),
    /// `strays/NUMBER/OWNER`, which has the data files and the indexes, but no tombstones.
    Strays(PathBuf),
}

impl Source {
    fn directory(&self, kind: FileKind) -> PathBuf {
        match self {
            Source::Shard(directory) => kind.directory(directory),
            Source::Strays(directory) => directory.clone(),
        }
    }

    fn open(&self, kind: FileKind, file: FileNumber) -> io::Result<File> {
        File::open(self.directory(kind).join(kind.name(file)))
    }

    fn owner(&self) -> String {
        match self {
            Source::Shard(directory) => format::owner_name(directory),
            Source::Strays(directory) => directory.file_name().unwrap_or_default().display().to_string(),
        }
    }
}

/// A segment file, including its batches in retained journal files.
#[derive(Debug)]
pub struct SegmentFile {
    file: File,
    /// Sorted by position.
    spans: Vec<(Span, Source)>,
    position: u64,
    /// The last span that was read, by its index, and its bytes.
    loaded: Option<(usize, Vec<u8>)>,
}

impl SegmentFile {
    /// Opens a segment. A segment outside a data directory's `topics/` and `strays/` has no spans.
    ///
    /// # Errors
    /// The segment, or an index of a retained file, cannot be read.
    pub fn open(path: &Path) -> io::Result<Self> {
        // Load the spans before opening the file: a span that a running broker drains concurrently ends only
        // after it has been copied.
        let mut spans = Vec::new();
        let path = &path.canonicalize()?;
        if let Some((sources, id, segment)) = identify(path) {
            let kept = fs::read_to_string(path.with_file_name(KEPT_SPANS_FILE)).unwrap_or_default();
            for source in sources {
                let table = load(&source, id)?;
                let live =
                    table.spans(id, SegmentPosition::segment(segment)).filter_map(|span| match source {
                        Source::Shard(_) => Some(span),
                        Source::Strays(_) => kept_part(&kept, &source, span),
                    });
                spans.extend(live.map(|span| (span, source.clone())));
            }
        }
        spans.sort_by_key(|(span, _)| span.start);
        Ok(SegmentFile { file: File::open(path)?, spans, position: 0, loaded: None })
    }

    /// The segment's length in bytes.
    ///
    /// # Errors
    /// The file cannot be examined.
    pub fn size(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len().max(self.spans.last().map_or(0, |(span, _)| span.range().end)))
    }

    /// Verifies the checksum of a very large batch in pieces, so that a corrupt length field does not cause
    /// an allocation of that `size`. Smaller batches always pass. Preserves the read position.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn check_batch_size(&mut self, position: u64, size: usize) -> io::Result<Result<(), BatchError>> {
        if size <= UNVERIFIED_BYTES_MAX {
            return Ok(Ok(()));
        }
        let (mut stored, mut computed, mut piece) = ([0; 4], 0, vec![0; CHUNK_BYTES]);
        let resume_at = std::mem::replace(&mut self.position, position + (CRC_START - stored.len()) as u64);
        self.read_exact(&mut stored)?;
        let mut covered = self.by_ref().take((size - CRC_START) as u64);
        while let len @ 1.. = covered.read(&mut piece)? {
            computed = crc32c::crc32c_append(computed, &piece[..len]);
        }
        self.position = resume_at;
        let stored = u32::from_be_bytes(stored);
        Ok(if stored == computed { Ok(()) } else { Err(BatchError::CrcMismatch { stored, computed }) })
    }

    fn read_span(&self, index: usize) -> Vec<u8> {
        let (span, source) = &self.spans[index];
        let mut bytes = vec![0; span.bytes as usize];
        let from_retained = |bytes: &mut [u8]| {
            let extent_list = read_range(&source.open(FileKind::Index, span.file)?, span.extents.range())?;
            let extents = span.extents.parse(&extent_list).ok_or(io::ErrorKind::InvalidData)?;
            let data = source.open(FileKind::Data, span.file)?;
            for (range, at) in parts_of(extents, 0..span.bytes.into()) {
                let batch = &mut bytes[at..][..(range.end - range.start) as usize];
                data.read_exact_at(batch, range.start)?;
                let start = span.range().start + at as u64;
                if CheckedBatch::parse(batch).is_err()
                    && let Ok(copy) = read_range(&self.file, start..start + batch.len() as u64)
                {
                    replace_with_copy(batch, &copy, span.start.segment);
                }
            }
            io::Result::Ok(())
        };
        // A running broker may have drained the span. Otherwise the segment has a hole, which the caller
        // reports as corruption.
        if from_retained(&mut bytes).is_err() {
            bytes.fill(0);
            let _ = self.file.read_exact_at(&mut bytes, span.range().start);
        }
        bytes
    }
}

impl Read for SegmentFile {
    fn read(&mut self, target: &mut [u8]) -> io::Result<usize> {
        let index = self.spans.partition_point(|(span, _)| span.range().end <= self.position);
        let count = match self.spans.get(index).map(|(span, _)| span.range().start) {
            Some(start) if start <= self.position => {
                if self.loaded.as_ref().is_none_or(|(loaded, _)| *loaded != index) {
                    self.loaded = Some((index, self.read_span(index)));
                }
                let (_, bytes) = self.loaded.as_ref().expect("the span was just loaded");
                (&bytes[(self.position - start) as usize..]).read(target)?
            }
            Some(start) => {
                let len = target.len().min((start - self.position) as usize);
                target[..len].fill(0);
                Some(self.file.read_at(&mut target[..len], self.position)?)
                    .filter(|read| *read > 0)
                    .unwrap_or(len)
            }
            None => self.file.read_at(target, self.position)?,
        };
        self.position += count as u64;
        Ok(count)
    }
}

impl Seek for SegmentFile {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::End(distance) => self.size()?.checked_add_signed(distance),
            SeekFrom::Current(distance) => self.position.checked_add_signed(distance),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}

/// Returns the part of `span` that is listed in `kept`, the content of [`KEPT_SPANS_FILE`]. The rest was
/// drained or truncated.
fn kept_part(kept: &str, source: &Source, span: Span) -> Option<Span> {
    let prefix = format::kept_span_prefix(&source.owner(), &span);
    let bytes = kept.lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok())?;
    Some(Span { bytes: span.bytes.min(bytes), ..span })
}

/// The sources, the partition and the base offset of `TOPIC-PARTITION/OFFSET.log` in `topics/` or
/// `strays/NUMBER/`.
fn identify(path: &Path) -> Option<(Vec<Source>, TopicIdPartition, Offset)> {
    let (segment, _) = parse_file_name(path.file_name()?.to_str()?).filter(|(_, suffix)| *suffix == "log")?;
    let (directory, parent, root) = (path.parent()?, path.ancestors().nth(2)?, path.ancestors().nth(3)?);
    let grandchildren = |path: PathBuf| children(&path).into_iter().flat_map(|child| children(&child));
    let sources = if parent.ends_with("topics") {
        grandchildren(root.join("shards")).map(Source::Shard).collect()
    } else if root.ends_with(STRAYS) {
        grandchildren(root.to_owned())
            .map(Source::Strays)
            .filter(|it| it.owner().starts_with(DIRECTORY))
            .collect()
    } else {
        return None;
    };
    let partition = directory.file_name()?.to_str()?.rsplit_once('-')?.1.parse().ok()?;
    let topic_id = parse_metadata(&fs::read(directory.join(METADATA_FILE)).ok()?)?;
    Some((sources, TopicIdPartition::new(topic_id, PartitionId(partition)), segment))
}

/// The sorted entries of a directory; empty if it cannot be listed.
fn children(directory: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> =
        fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

fn read_range(file: &File, range: Range<u64>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; (range.end.min(file.metadata()?.len()).saturating_sub(range.start)) as usize];
    file.read_exact_at(&mut bytes, range.start).map(|()| bytes)
}

/// Loads the spans of one partition.
fn load(source: &Source, id: TopicIdPartition) -> io::Result<SpanTable> {
    let directory = &source.directory(FileKind::Data);
    let (mut table, now_ms) = (SpanTable::default(), MonotonicMs::default());
    let shard_files = if let Source::Shard(shard_dir) = source { children(shard_dir) } else { Vec::new() };
    let markers = parse_markers(shard_files.iter().filter_map(|path| path.file_name()?.to_str()));
    for file in
        children(directory).iter().filter_map(|path| FileKind::Data.parse(path.file_name()?.to_str()?))
    {
        if markers.contains(&Marker::Lost(file)) {
            continue;
        }
        let index = match source.open(FileKind::Index, file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            opened => opened?,
        };
        let end = format::spans_end(&read_range(&index, 0..64)?).unwrap_or(0);
        let has_partition = |index: &Index| index.spans.iter().any(|(other, _)| *other == id);
        let is_foreign = |index: &Index| {
            let header = source
                .open(FileKind::Data, file)
                .and_then(|data| read_range(&data, 0..FILE_HEADER_BYTES as u64));
            header.is_ok_and(|header| {
                index.is_for_another_file(&header) || markers::is_foreign(&markers, None, &header)
            })
        };
        let index = format::parse_index(&source.owner(), file, &read_range(&index, 0..end as u64)?);
        let index = index.filter(|index| has_partition(index) && !is_foreign(index));
        let mut spans = index.map_or_else(Vec::new, |index| index.spans);
        spans.retain(|(other, _)| *other == id);
        table.add(file, spans, now_ms);
    }
    let read = |path: PathBuf| decode_file(&path, &fs::read(&path).ok()?.into()).ok();
    let records = TOMBSTONE_FILES.into_iter().filter_map(|name| read(directory.join(name))).flatten();
    for tombstone in records.filter_map(|record| Tombstone::parse(&record)) {
        table.apply_tombstone(&tombstone, now_ms);
    }
    Ok(table)
}
