//! The per-batch work of compaction: building the offset map and filtering records. No I/O.
//!
//! Kafka's rules (`Cleaner.cleanInto`, `MemoryRecords.filterTo`, KIP-534):
//! - A record is removed if the map has a later offset for its key, or if it has no key (it was written
//!   before compaction was enabled).
//! - The first pass over a tombstone retains it, and sets its batch's delete horizon to now plus
//!   `delete.retention.ms`. A pass after the horizon removes it. Older records of its key are in the same
//!   segment or in earlier ones, which are replaced first, so a crash never resurrects a deleted key.
//! - The batch with a producer's last sequence number is retained, even if empty, so that the producer state
//!   can be rebuilt from the log. So is the last batch of the pass, which preserves the end offset of the
//!   cleaned section.
//! - A filtered batch keeps its base offset, last offset, sequence numbers, producer, epoch, codec and
//!   timestamp type.
//!
//! Unlike in Kafka, tombstones and markers are not removed while a replica is out of sync, because that
//! replica would keep the deleted key or the open transaction forever.
//!
//! The first batch of a leader epoch is also retained, even if empty, so that a replica that copies the log
//! finds the start of the epoch. If elected leader, that replica would otherwise accept a follower's
//! uncommitted records of the previous epoch at the offsets that compaction removed.
//!
//! The `transactions` module has the rules for transactional batches.

use super::{
    offset_map::OffsetMap,
    transactions::{AbortedRanges, FilterState},
};
use crate::{partition::index::IndexedBatch, planted::PlantedBug, types::Offset};
use ahash::AHashMap;
use bytes::Bytes;
use protocol::records::{BatchBuilder, BatchError, BatchView, Record, RecordIter, decompress};
use std::{ops::ControlFlow, sync::Arc};

/// The limit on the decompressed size of one batch.
const MAX_DECOMPRESSED_BYTES: usize = 256 << 20;

/// A batch that cannot be parsed or fails its checksum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BadBatch {
    /// The byte position of the batch in the input.
    pub position: usize,
    pub error: BatchError,
}

/// The statistics of a pass.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CleanStats {
    /// Records examined in the second phase.
    pub records_read: u64,
    pub records_kept: u64,
    pub tombstones_removed: u64,
    /// The number of records removed because they had no key.
    pub keyless_removed: u64,
    /// Bytes of batches read in both phases.
    pub bytes_read: u64,
    /// Bytes of batches written.
    pub bytes_written: u64,
}

impl std::ops::AddAssign for CleanStats {
    fn add_assign(&mut self, other: Self) {
        self.records_read += other.records_read;
        self.records_kept += other.records_kept;
        self.tombstones_removed += other.tombstones_removed;
        self.keyless_removed += other.keyless_removed;
        self.bytes_read += other.bytes_read;
        self.bytes_written += other.bytes_written;
    }
}

/// Adds the keys at or above offset `from` to the map, skipping markers and aborted records. If the map fills
/// up, returns the first offset that was not added.
///
/// # Errors
/// [`BadBatch`]: the bytes are damaged.
pub fn map_keys(
    map: &mut OffsetMap,
    aborted_ranges: &AbortedRanges,
    bytes: &[u8],
    from: Offset,
) -> Result<Option<Offset>, BadBatch> {
    let mut full_at = None;
    for_each_batch(bytes, |batch| {
        let is_aborted = aborted_ranges.is_aborted(batch)
            && !aborted_ranges.planted.has(PlantedBug::AbortedRecordSupersedesKey);
        if batch.last_offset() < from.0 || batch.is_control() || is_aborted {
            return Ok(ControlFlow::Continue(()));
        }
        let records = decompress(batch, MAX_DECOMPRESSED_BYTES)?;
        for record in RecordIter::new(batch, &records) {
            let record = record?;
            let offset = Offset(record.offset);
            if offset >= from
                && let Some(key) = record.key
                && !map.put(key, offset)
            {
                full_at = Some(offset);
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(full_at)
}

/// A file position in a segment, and the whole batches that start there.
pub type ReadPiece = (u64, Bytes);

/// Applies [`map_keys`] to several pieces.
///
/// # Errors
/// The position of the damaged piece, and the bad batch within it.
pub fn map_pieces(
    map: &mut OffsetMap,
    aborted_ranges: &AbortedRanges,
    pieces: &[ReadPiece],
    from: Offset,
) -> Result<Option<Offset>, (u64, BadBatch)> {
    for (position, bytes) in pieces {
        if let Some(full_at) = map_keys(map, aborted_ranges, bytes, from).map_err(|bad| (*position, bad))? {
            return Ok(Some(full_at));
        }
    }
    Ok(None)
}

/// Applies [`filter`] to several pieces.
///
/// # Errors
/// The position of the damaged piece, and the bad batch within it.
pub fn filter_pieces(
    rules: &FilterRules,
    state: &mut FilterState,
    pieces: &[ReadPiece],
) -> Result<Vec<FilterResult>, (u64, BadBatch)> {
    let filtered = pieces.iter().map(|(position, bytes)| {
        let filtered = filter(rules, state, bytes);
        filtered.map_err(|bad| (*position, bad))
    });
    filtered.collect()
}

/// The rules of one pass.
#[derive(Debug)]
pub struct FilterRules {
    /// The latest offset of each key in the dirty section below `map_end`.
    pub map: OffsetMap,
    /// The end of the mapped range. Records from this offset on are retained.
    pub map_end: Offset,
    /// The wall-clock time, in milliseconds since the epoch.
    pub now_ms: i64,
    /// `delete.retention.ms`.
    pub delete_retention_ms: i64,
    /// Whether all replicas are in sync.
    pub is_fully_replicated: bool,
    /// The last offsets of each active producer, by producer id.
    pub last_records: AHashMap<i64, LastRecord>,
    /// The aborted transactions in the cleaned range.
    pub aborted_ranges: Arc<AbortedRanges>,
}

impl FilterRules {
    /// Whether the batch's tombstones or marker may be removed.
    fn is_past_delete_horizon(&self, batch: &BatchView<'_>) -> bool {
        self.is_fully_replicated
            && batch.delete_horizon_ms().is_some_and(|horizon_ms| self.now_ms >= horizon_ms)
    }
}

/// A producer's last offsets. The batches at these offsets are retained, so that the producer state can be
/// rebuilt from the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastRecord {
    /// The offset of the last record that has a sequence number, if known.
    pub last_data_offset: Option<i64>,
    /// The offset of the producer's last record or marker.
    pub last_offset: i64,
}

/// The batches that remain after filtering.
#[derive(Debug, Default)]
pub struct FilterResult {
    /// The concatenated batches.
    pub bytes: Vec<u8>,
    /// The index data of each batch, with positions relative to the start of `bytes`.
    pub batches: Vec<IndexedBatch>,
    /// Whether `bytes` equals the input.
    pub is_unchanged: bool,
    pub stats: CleanStats,
}

/// Filters whole batches. `state` carries over between the calls of a pass.
///
/// # Errors
/// [`BadBatch`]: the bytes are damaged.
pub fn filter(rules: &FilterRules, state: &mut FilterState, bytes: &Bytes) -> Result<FilterResult, BadBatch> {
    let mut filtered = FilterResult {
        bytes: Vec::with_capacity(bytes.len()),
        is_unchanged: true,
        ..FilterResult::default()
    };
    filtered.stats.bytes_read = bytes.len() as u64;
    for_each_batch(bytes, |batch| {
        let action =
            match (state.begins_epoch(batch), filter_batch(rules, state, batch, &mut filtered.stats)?) {
                (true, BatchAction::Drop) => epoch_placeholder(batch)?,
                (_, action) => action,
            };
        match action {
            BatchAction::Keep => filtered.push(batch.bytes()),
            BatchAction::Replace(replacement) => {
                filtered.is_unchanged = false;
                filtered.push(&replacement);
            }
            BatchAction::Drop => filtered.is_unchanged = false,
        }
        Ok(ControlFlow::Continue(()))
    })?;
    filtered.stats.bytes_written = filtered.bytes.len() as u64;
    Ok(filtered)
}

impl FilterResult {
    fn push(&mut self, batch: &[u8]) {
        let view = BatchView::parse(batch).expect("the batch was just parsed or built");
        self.batches.push(IndexedBatch::new(self.bytes.len() as u64, &view));
        self.bytes.extend_from_slice(batch);
    }
}

/// The filter's decision for a batch.
enum BatchAction {
    Keep,
    Replace(Bytes),
    Drop,
}

fn filter_batch(
    rules: &FilterRules,
    state: &mut FilterState,
    batch: &BatchView<'_>,
    stats: &mut CleanStats,
) -> Result<BatchAction, BatchError> {
    stats.records_read += batch.record_count().max(0) as u64;
    let transaction_has_batches =
        state.on_batch(batch) && !rules.aborted_ranges.planted.has(PlantedBug::MarkerCleanedTooEarly);
    let is_marker = batch.is_control();
    if batch.base_offset() >= rules.map_end.0 || is_marker && transaction_has_batches {
        stats.records_kept += batch.record_count().max(0) as u64;
        return Ok(BatchAction::Keep);
    }
    if is_marker {
        return filter_marker(rules, batch, stats);
    }
    if rules.aborted_ranges.is_aborted(batch) {
        return match should_retain_empty(rules, batch) {
            true if batch.record_count() > 0 => replace_with_empty(batch),
            true => Ok(BatchAction::Keep),
            false => Ok(BatchAction::Drop),
        };
    }
    let payload = decompress(batch, MAX_DECOMPRESSED_BYTES)?;
    let mut decisions = Vec::with_capacity(batch.record_count().max(0) as usize);
    let mut has_tombstone = false;
    for record in RecordIter::new(batch, &payload) {
        let record = record?;
        let is_retained = should_retain_record(rules, batch, &record, stats);
        has_tombstone |= is_retained && record.value.is_none() && record.offset < rules.map_end.0;
        decisions.push(is_retained);
    }
    let kept = decisions.iter().filter(|is_retained| **is_retained).count();
    stats.records_kept += kept as u64;
    if kept == 0 {
        return match should_retain_empty(rules, batch) {
            false => Ok(BatchAction::Drop),
            true if decisions.is_empty() => Ok(BatchAction::Keep),
            true => replace_with_empty(batch),
        };
    }
    let sets_horizon = has_tombstone && batch.delete_horizon_ms().is_none();
    if kept == decisions.len() && !sets_horizon {
        return Ok(BatchAction::Keep);
    }
    let horizon = match sets_horizon {
        true => Some(rules.now_ms.saturating_add(rules.delete_retention_ms)),
        false => batch.delete_horizon_ms(),
    };
    let mut builder = BatchBuilder::replacing(batch, horizon)?;
    for (record, is_retained) in RecordIter::new(batch, &payload).zip(decisions) {
        if is_retained {
            builder.append_record(&record?);
        }
    }
    Ok(BatchAction::Replace(builder.build()?))
}

/// Replaces the batch with one that has the same header and no records.
fn replace_with_empty(batch: &BatchView<'_>) -> Result<BatchAction, BatchError> {
    Ok(BatchAction::Replace(BatchBuilder::replacing(batch, None)?.build()?))
}

/// An empty batch with the offsets and the leader epoch of `batch`. It has no producer, so it opens no
/// transaction.
fn epoch_placeholder(batch: &BatchView<'_>) -> Result<BatchAction, BatchError> {
    if batch.is_placeholder() {
        return Ok(BatchAction::Keep);
    }
    Ok(BatchAction::Replace(BatchBuilder::placeholder_for(batch).build()?))
}

/// Filters a marker whose transaction has no batches left. A producer's last marker is retained for its
/// epoch, and the last batch of the pass for its end offset.
fn filter_marker(
    rules: &FilterRules,
    batch: &BatchView<'_>,
    stats: &mut CleanStats,
) -> Result<BatchAction, BatchError> {
    let last = rules.last_records.get(&batch.producer_id());
    let is_needed = last.is_some_and(|last| last.last_offset == batch.last_offset())
        || batch.next_offset() == rules.map_end.0;
    if rules.is_past_delete_horizon(batch) && !is_needed {
        return Ok(BatchAction::Drop);
    }
    stats.records_kept += 1;
    if batch.delete_horizon_ms().is_some() {
        return Ok(BatchAction::Keep);
    }
    let horizon_ms = rules.now_ms.saturating_add(rules.delete_retention_ms);
    let mut builder = BatchBuilder::replacing(batch, Some(horizon_ms))?;
    for record in RecordIter::new(batch, batch.payload()) {
        builder.append_record(&record?);
    }
    Ok(BatchAction::Replace(builder.build()?))
}

fn should_retain_record(
    rules: &FilterRules,
    batch: &BatchView<'_>,
    record: &Record<'_>,
    stats: &mut CleanStats,
) -> bool {
    if record.offset >= rules.map_end.0 {
        return true;
    }
    let Some(key) = record.key else {
        stats.keyless_removed += 1;
        return false;
    };
    if rules.map.get(key).is_some_and(|latest| latest.0 > record.offset) {
        return false;
    }
    let is_expired = record.value.is_none() && rules.is_past_delete_horizon(batch);
    stats.tombstones_removed += u64::from(is_expired);
    !is_expired
}

/// Whether a batch without records is still needed.
fn should_retain_empty(rules: &FilterRules, batch: &BatchView<'_>) -> bool {
    let is_last_of_producer = batch.has_producer_id()
        && rules.last_records.get(&batch.producer_id()).and_then(|last| last.last_data_offset)
            == Some(batch.last_offset());
    is_last_of_producer || batch.next_offset() == rules.map_end.0
}

/// Visits each batch after verifying its CRC. Rewritten batches get a new CRC, which must not hide
/// corruption.
fn for_each_batch(
    bytes: &[u8],
    mut visit: impl FnMut(&BatchView<'_>) -> Result<ControlFlow<()>, BatchError>,
) -> Result<(), BadBatch> {
    let mut position = 0;
    while position < bytes.len() {
        let bad = |error| BadBatch { position, error };
        let batch = BatchView::parse(&bytes[position..]).map_err(bad)?;
        batch.check_crc().map_err(bad)?;
        if visit(&batch).map_err(bad)?.is_break() {
            break;
        }
        position += batch.size();
    }
    Ok(())
}

#[cfg(test)]
mod tests;
