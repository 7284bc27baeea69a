//! Dumps a segment file batch by batch, and reports the ranges that hold no valid batch.

use std::{
    io::{self, BufReader, Read, Seek, Write},
    ops::RangeInclusive,
    path::Path,
};

use protocol::records::{
    BATCH_HEADER_BYTES, BatchError, BatchView, Origin, RecordIter, ValidationLimits, decompress, validate,
};
use storage::retained::SegmentFile;

use super::{
    LogDumpError, Output, base_offset_of, kind_of,
    line::{BatchLine, Line, RecordLine},
};

/// Limit on the decompressed size of one batch.
const MAX_DECOMPRESSED_BYTES: usize = 1 << 30;

/// Prints a segment. Returns false if it is damaged.
pub(super) fn dump(path: &Path, output: &mut Output<'_, impl Write>) -> Result<bool, LogDumpError> {
    let read_error = |source| LogDumpError::Read { path: path.to_owned(), source };
    let name = path.display().to_string();
    output.detail(&Line::File { path: name.clone() })?;
    // Look for the next segment first, because a running broker trims a segment before it creates the next.
    let end_offset = next_segment_offset(path);
    let mut reader = SegmentReader::open(path).map_err(read_error)?;
    let (mut batches, mut records, mut is_valid) = (0, 0, true);
    let mut next_offset = base_offset_of(path).unwrap_or(0);
    // A lower bound for the remaining batches. The checksum does not cover a base offset, so a gap counts
    // only once the next batch confirms it.
    let mut min_offset = next_offset;
    let is_recycled = end_offset.is_none() && path.with_file_name("recycled").exists();
    // The search for a valid batch never trusts the length of a corrupt one, which may span other batches.
    let mut search_from = 0;
    loop {
        let position = reader.position;
        let mut report_damage = |output: &mut Output<'_, _>, reason: String| {
            is_valid = false;
            output.print(&Line::Damage { path: &name, position, reason })
        };
        let entry = reader.next().map_err(read_error)?;
        let is_leftover = is_recycled && entry.is_discontinuity(min_offset);
        // In a live segment, leftover data is not damage. It is not searched, because its records may look
        // like batches.
        let may_be_hole =
            if is_leftover { kind_of(path).is_none() } else { matches!(entry, SegmentEntry::Invalid { .. }) };
        // A segment spans at most this many offsets.
        let offsets = min_offset..=next_offset.saturating_add(i32::MAX.into());
        if may_be_hole && reader.skip_damage(search_from, offsets).map_err(read_error)? {
            // If the position is unchanged, a running broker has just written the batch.
            if reader.position != position {
                report_damage(output, format!("no valid batch; continuing at position {}", reader.position))?;
            }
            continue;
        }
        if is_leftover {
            output.print(&Line::OldBytes { path: &name, position, bytes: reader.len - position })?;
            reader.position = position;
            break;
        }
        let bytes = match entry {
            SegmentEntry::End => break,
            SegmentEntry::Zeros(bytes) => {
                if kind_of(path).is_some() && end_offset.is_some_and(|end| next_offset < end) {
                    report_damage(output, format!("a closed segment ends with {bytes} zero bytes"))?;
                } else {
                    output.detail(&Line::Padding { position, bytes })?;
                }
                break;
            }
            SegmentEntry::Invalid { reason, remaining_bytes, .. } => {
                report_damage(
                    output,
                    format!("{reason}; the remaining {remaining_bytes} bytes cannot be read"),
                )?;
                break;
            }
            SegmentEntry::Batch(bytes) => bytes,
        };
        let batch = BatchView::parse(&bytes).expect("the reader has parsed it");
        let validation = validate_batch(&bytes);
        let is_in_range = output.args.from.is_none_or(|from| batch.last_offset() >= from)
            && output.args.to.is_none_or(|to| batch.base_offset() <= to);
        if is_in_range {
            output.detail(&Line::Batch(BatchLine::new(&batch, position, validation.is_ok())))?;
        }
        if batch.base_offset() < next_offset {
            let reason = format!(
                "base offset {} is out of order, expected at least {next_offset}",
                batch.base_offset()
            );
            report_damage(output, reason)?;
        }
        match &validation {
            Err(error) => report_damage(output, error.to_string())?,
            Ok(()) if is_in_range && output.args.records && !output.args.quiet => {
                print_records(&batch, output)?
            }
            Ok(()) => {}
        }
        search_from = if validation.is_ok() { reader.position } else { position + 1 };
        if validation.is_ok() && batch.base_offset() >= min_offset {
            let start = if batch.base_offset() == next_offset { next_offset } else { min_offset };
            min_offset = start.saturating_add(i64::from(batch.last_offset_delta()) + 1);
            next_offset = batch.next_offset();
        }
        batches += 1;
        records += u64::try_from(batch.record_count()).unwrap_or(0);
    }
    output.print(&Line::SegmentSummary {
        path: &name,
        batches,
        records,
        bytes: reader.position,
        sound: is_valid,
    })?;
    Ok(is_valid)
}

/// The base offset of the next segment in the directory, if that can be listed.
fn next_segment_offset(path: &Path) -> Option<i64> {
    let base_offset = base_offset_of(path)?;
    let files = path.with_file_name(".").read_dir().ok()?.flatten().map(|entry| entry.path());
    files
        .filter(|other| other.extension() == path.extension())
        .filter_map(|other| base_offset_of(&other))
        .filter(|other| *other > base_offset)
        .min()
}

fn validate_batch(bytes: &[u8]) -> Result<(), BatchError> {
    let mut limits = ValidationLimits {
        origin: Origin::Replication,
        max_message_bytes: usize::MAX,
        ..ValidationLimits::default()
    };
    limits.decompression.max_bytes = MAX_DECOMPRESSED_BYTES;
    validate(bytes, &limits, 0).map(drop)
}

fn print_records(batch: &BatchView<'_>, output: &mut Output<'_, impl Write>) -> Result<(), LogDumpError> {
    let payload = decompress(batch, MAX_DECOMPRESSED_BYTES).expect("validation has decompressed it");
    for record in RecordIter::new(batch, &payload).flatten() {
        output.detail(&Line::Record(RecordLine::new(batch, &record)))?;
    }
    Ok(())
}

/// The contents of a segment at the reader's position.
pub(super) enum SegmentEntry {
    /// A complete batch that has not been validated.
    Batch(Vec<u8>),
    /// Bytes that cannot be parsed as a batch.
    Invalid {
        reason: BatchError,
        remaining_bytes: u64,
        /// Set if the header is plausible, but the checksum does not confirm its length.
        base_offset: Option<i64>,
    },
    /// Zeros up to the end of the file: segments are written in whole blocks.
    Zeros(u64),
    End,
}

impl SegmentEntry {
    /// Whether this is unparsable data or a batch that starts before `next_offset`.
    fn is_discontinuity(&self, next_offset: i64) -> bool {
        match self {
            SegmentEntry::Batch(bytes) => {
                BatchView::parse(bytes).is_ok_and(|batch| batch.base_offset() < next_offset)
            }
            SegmentEntry::Invalid { base_offset, .. } => base_offset.is_none_or(|base| base < next_offset),
            SegmentEntry::Zeros(_) | SegmentEntry::End => false,
        }
    }
}

/// Reads a segment batch by batch.
pub(super) struct SegmentReader {
    file: BufReader<SegmentFile>,
    len: u64,
    /// Byte position of the next batch.
    pub(super) position: u64,
}

impl SegmentReader {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = SegmentFile::open(path)?;
        let len = file.size()?;
        Ok(Self { file: BufReader::with_capacity(1 << 20, file), len, position: 0 })
    }

    pub(super) fn next(&mut self) -> io::Result<SegmentEntry> {
        let remaining_bytes = self.len - self.position;
        if remaining_bytes == 0 {
            return Ok(SegmentEntry::End);
        }
        let mut bytes = Vec::new();
        self.file.by_ref().take(BATCH_HEADER_BYTES as u64).read_to_end(&mut bytes)?;
        let needed = match BatchView::parse(&bytes) {
            Ok(batch) => batch.size(),
            Err(BatchError::Truncated { needed, .. }) if needed as u64 <= remaining_bytes => needed,
            Err(BatchError::Truncated { needed, .. }) => {
                let reason = BatchError::Truncated {
                    needed,
                    available: usize::try_from(remaining_bytes).unwrap_or(usize::MAX),
                };
                return self.padding_or_invalid(reason, remaining_bytes, &bytes);
            }
            Err(reason) => return self.padding_or_invalid(reason, remaining_bytes, &bytes),
        };
        if let Err(reason) = self.file.get_mut().check_batch_size(self.position, needed)? {
            let base_offset = bytes.first_chunk().copied().map(i64::from_be_bytes);
            return Ok(SegmentEntry::Invalid { reason, remaining_bytes, base_offset });
        }
        self.file.by_ref().take((needed - bytes.len()) as u64).read_to_end(&mut bytes)?;
        if bytes.len() < needed {
            // The file has shrunk while it was read.
            let reason = BatchError::Truncated { needed, available: bytes.len() };
            return Ok(SegmentEntry::Invalid {
                reason,
                remaining_bytes: bytes.len() as u64,
                base_offset: None,
            });
        }
        self.position += needed as u64;
        Ok(SegmentEntry::Batch(bytes))
    }

    /// Moves to the first batch from position `from` on that has a valid checksum and starts within
    /// `offsets`. Returns false if there is none.
    fn skip_damage(&mut self, from: u64, offsets: RangeInclusive<i64>) -> io::Result<bool> {
        const WINDOW_BYTES: usize = 1 << 20;
        for start in (from..self.len).step_by(WINDOW_BYTES) {
            let window = self.read_at(start, WINDOW_BYTES + BATCH_HEADER_BYTES - 1)?;
            for (position, header) in (start..).zip(window.windows(BATCH_HEADER_BYTES)) {
                if header.first_chunk().is_some_and(|base| offsets.contains(&i64::from_be_bytes(*base)))
                    && let Err(BatchError::Truncated { needed, .. }) = BatchView::parse(header)
                    && position + needed as u64 <= self.len
                    && self.file.get_mut().check_batch_size(position, needed)?.is_ok()
                    && BatchView::parse(&self.read_at(position, needed)?).and_then(BatchView::checked).is_ok()
                {
                    self.position = self.file.seek(io::SeekFrom::Start(position))?;
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn read_at(&mut self, position: u64, len: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.file.seek(io::SeekFrom::Start(position))?;
        self.file.by_ref().take(len as u64).read_to_end(&mut bytes).map(|_| bytes)
    }

    fn padding_or_invalid(
        &mut self,
        reason: BatchError,
        remaining_bytes: u64,
        header: &[u8],
    ) -> io::Result<SegmentEntry> {
        if header.iter().all(|byte| *byte == 0) && self.only_zeros_follow()? {
            return Ok(SegmentEntry::Zeros(remaining_bytes));
        }
        self.file.seek(io::SeekFrom::Start(self.position))?;
        Ok(SegmentEntry::Invalid { reason, remaining_bytes, base_offset: None })
    }

    fn only_zeros_follow(&mut self) -> io::Result<bool> {
        let mut block = vec![0; 64 << 10];
        loop {
            match self.file.read(&mut block)? {
                0 => return Ok(true),
                length if block[..length].iter().any(|byte| *byte != 0) => return Ok(false),
                _ => {}
            }
        }
    }
}
