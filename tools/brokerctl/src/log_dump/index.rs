//! Index files in Kafka's formats (`OffsetIndex`, `TimeIndex`): big-endian, with offsets relative to the
//! segment's base offset.
//!
//! ```text
//! .index      8 bytes each: relative offset i32, position in the segment i32
//! .timeindex 12 bytes each: timestamp i64, relative offset i32
//! ```
//! Zeros after the last entry are space that Kafka preallocates. If the segment is in the same directory,
//! entries are checked against its batches.

use std::{fs, io::Write, path::Path};

use protocol::records::{BatchView, EndTxnMarker};

use super::{
    LogDumpError, Output, base_offset_of,
    line::Line,
    segment::{SegmentEntry, SegmentReader},
};

/// A batch of the segment that an index belongs to.
pub(super) struct Batch {
    position: u64,
    pub(super) base_offset: i64,
    pub(super) last_offset: i64,
    /// The producer id, if this may be the marker of an aborted transaction.
    pub(super) abort_producer_id: Option<i64>,
}

/// Prints an offset index. Returns false if it is corrupt.
pub(super) fn dump_offsets(path: &Path, output: &mut Output<'_, impl Write>) -> Result<bool, LogDumpError> {
    let batches = segment_batches(path);
    let mut previous: Option<(i64, u32)> = None;
    dump(path, output, true, |base_offset, entry: &[u8; 8], report| {
        let (relative, position) = entry.split_at(4);
        let offset = base_offset + i64::from(be_u32(relative));
        let position = be_u32(position);
        report.entry(&Line::OffsetIndex { offset, position })?;
        if previous.is_some_and(|(last_offset, last)| offset <= last_offset || position <= last) {
            report.damage(format!("offset {offset} at position {position} does not increase"))?;
        }
        previous = Some((offset, position));
        if let Some(batches) = &batches {
            let found = batches.binary_search_by_key(&u64::from(position), |batch| batch.position);
            let points_at = found.ok().map(|index| &batches[index]);
            if !points_at.is_some_and(|batch| (batch.base_offset..=batch.last_offset).contains(&offset)) {
                report.damage(format!("no batch with offset {offset} starts at position {position}"))?;
            }
        }
        Ok(())
    })
}

/// Prints a time index. Returns false if it is corrupt.
pub(super) fn dump_times(path: &Path, output: &mut Output<'_, impl Write>) -> Result<bool, LogDumpError> {
    let batches = segment_batches(path);
    let mut previous: Option<(i64, i64)> = None;
    dump(path, output, true, |base_offset, entry: &[u8; 12], report| {
        let (timestamp, relative) = entry.split_first_chunk::<8>().expect("an entry has 12 bytes");
        let timestamp = i64::from_be_bytes(*timestamp);
        let offset = base_offset + i64::from(be_u32(relative));
        report.entry(&Line::TimeIndex { timestamp, offset })?;
        if previous.is_some_and(|(time, last_offset)| timestamp <= time || offset < last_offset) {
            report.damage(format!("timestamp {timestamp} at offset {offset} does not increase"))?;
        }
        previous = Some((timestamp, offset));
        let end =
            batches.as_ref().map(|batches| batches.last().map_or(base_offset, |batch| batch.last_offset + 1));
        if end.is_some_and(|end| offset >= end) {
            report.damage(format!("offset {offset} is beyond the segment's end"))?;
        }
        Ok(())
    })
}

/// Prints the entries and corruption of one index, and tracks its validity.
pub(super) struct Report<'a, 'b, W> {
    name: &'a str,
    position: u64,
    is_valid: bool,
    output: &'a mut Output<'b, W>,
}

impl<W: Write> Report<'_, '_, W> {
    pub(super) fn entry(&mut self, line: &Line<'_>) -> Result<(), LogDumpError> {
        Ok(self.output.detail(line)?)
    }

    pub(super) fn damage(&mut self, reason: String) -> Result<(), LogDumpError> {
        self.is_valid = false;
        Ok(self.output.print(&Line::Damage { path: self.name, position: self.position, reason })?)
    }
}

/// Prints an index of `N`-byte entries by calling `visit` for each. Returns false if it is corrupt. If
/// `is_preallocated`, trailing zero entries are ignored.
pub(super) fn dump<const N: usize, W: Write>(
    path: &Path,
    output: &mut Output<'_, W>,
    is_preallocated: bool,
    mut visit: impl FnMut(i64, &[u8; N], &mut Report<'_, '_, W>) -> Result<(), LogDumpError>,
) -> Result<bool, LogDumpError> {
    let name = path.display().to_string();
    let bytes = fs::read(path).map_err(|source| LogDumpError::Read { path: path.to_owned(), source })?;
    output.detail(&Line::File { path: name.clone() })?;
    let base_offset = base_offset_of(path).unwrap_or(0);
    let (entries, remainder) = bytes.as_chunks::<N>();
    // In a valid time index, only the first entry can be all zeros.
    let is_padding = |entry: &&[u8; N]| is_preallocated && entry.iter().all(|byte| *byte == 0);
    let preallocated = entries.iter().rev().take_while(is_padding).count();
    let used = entries.len() - preallocated;
    let mut report = Report { name: &name, position: 0, is_valid: true, output };
    for bytes in &entries[..used] {
        visit(base_offset, bytes, &mut report)?;
        report.position += N as u64;
    }
    if !remainder.is_empty() && preallocated == 0 {
        report.damage(format!("truncated entry of {} bytes", remainder.len()))?;
    }
    let is_valid = report.is_valid;
    output.print(&Line::IndexSummary { path: &name, entries: used as u64, sound: is_valid })?;
    Ok(is_valid)
}

/// Reads the batches of the index's segment, up to the first unreadable one. Returns `None` if the segment
/// cannot be opened.
pub(super) fn segment_batches(path: &Path) -> Option<Vec<Batch>> {
    let mut reader = SegmentReader::open(&path.with_extension("log")).ok()?;
    let mut batches = Vec::new();
    loop {
        let position = reader.position;
        let Ok(SegmentEntry::Batch(bytes)) = reader.next() else { return Some(batches) };
        let batch = BatchView::parse(&bytes).expect("the reader has parsed it");
        let is_commit = EndTxnMarker::read(&batch).is_some_and(|marker| marker.committed);
        batches.push(Batch {
            position,
            base_offset: batch.base_offset(),
            last_offset: batch.last_offset(),
            abort_producer_id: (batch.is_control() && !is_commit).then(|| batch.producer_id()),
        });
    }
}

fn be_u32(bytes: &[u8]) -> u32 {
    u32::from_be_bytes(bytes.try_into().expect("callers pass four bytes"))
}
