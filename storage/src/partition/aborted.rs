//! The aborted transaction index (`TransactionIndex`, KIP-98). Fetch responses list the aborted transactions,
//! so that `read_committed` consumers can skip their records.
//!
//! An entry belongs to the segment that holds its marker. Entries for the active segment and for unflushed
//! batches are kept in memory, and the former also in the checkpoint. When a segment is closed, its entries,
//! if any, are written to `<base offset>.txnindex` in Kafka's format. A damaged file is rebuilt from the
//! batches. First offsets are never estimated, because one that is too low would hide committed records.
//!
//! ```text
//! entry = version i16 (0), producer id i64, first offset i64, last offset i64 (of the marker),
//!         last stable offset i64
//! ```
//! All integers are big-endian.

use crate::ReadOutcome;
use crate::aborted::{AbortedTxnEntry, collect_overlapping, stop_at_lost_marker};
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::error::StorageError;
use crate::partition::directory::write_file;
use crate::partition::error::ReadError;
use crate::partition::log::{LogInner, PartitionLog};
use crate::partition::producer_state::{BatchKind, ProducerBatch, ProducerStates};
use crate::partition::repair::intact_batches::{IntactBatches, ScanItem};
use crate::partition::segment::SegmentMeta;
use crate::partition::transactions::Transactions;
use crate::planted::PlantedBug;
use crate::types::{Offset, ProducerId};
use protocol::records::iter_batches;
use std::rc::Rc;

const LOGGER: &str = "storage::partition::aborted";

/// The file name suffix of a transaction index.
pub(crate) const SUFFIX: &str = "txnindex";
const ENTRY_BYTES: usize = 34;
const VERSION: i16 = 0;

/// An aborted transaction, as listed in a fetch response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AbortedTransaction {
    pub producer_id: ProducerId,
    /// The producer's records from this offset up to its next marker are aborted.
    pub first_offset: Offset,
}

impl AbortedTxnEntry {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&VERSION.to_be_bytes());
        for value in
            [self.producer_id.0, self.first_offset.0, self.marker_offset.0, self.last_stable_offset.0]
        {
            out.extend_from_slice(&value.to_be_bytes());
        }
    }

    fn decode(bytes: &[u8; ENTRY_BYTES]) -> Option<Self> {
        let (version, values) = bytes.split_first_chunk()?;
        let (values, _) = values.as_chunks::<8>();
        let [producer_id, first_offset, marker, last_stable_offset] =
            *<&[[u8; 8]; 4]>::try_from(values).ok()?;
        let offset = |bytes| Offset(i64::from_be_bytes(bytes));
        let entry = Self {
            producer_id: ProducerId(i64::from_be_bytes(producer_id)),
            first_offset: offset(first_offset),
            marker_offset: offset(marker),
            last_stable_offset: offset(last_stable_offset),
        };
        let is_valid = i16::from_be_bytes(*version) == VERSION
            && entry.producer_id.0 >= 0
            && entry.first_offset.0 >= 0
            && entry.first_offset < entry.marker_offset
            && entry.last_stable_offset <= entry.marker_offset.next();
        is_valid.then_some(entry)
    }
}

/// Encodes a transaction index file.
pub(crate) fn encode(entries: &[AbortedTxnEntry]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(entries.len() * ENTRY_BYTES);
    entries.iter().for_each(|entry| entry.encode(&mut bytes));
    bytes
}

/// The CRC-32C of the index file. `None` without entries, because no file is written then.
pub(crate) fn checksum(entries: &[AbortedTxnEntry]) -> Option<u32> {
    (!entries.is_empty()).then(|| crc32c::crc32c(&encode(entries)))
}

/// Decodes the index file of a segment that ends at `end`. Returns `None` if it is corrupt.
fn decode(bytes: &[u8], end: Offset) -> Option<Vec<AbortedTxnEntry>> {
    let (entries, []) = bytes.as_chunks::<ENTRY_BYTES>() else { return None };
    let entries = entries.iter().map(AbortedTxnEntry::decode).collect::<Option<Vec<_>>>()?;
    let is_valid = !entries.is_empty()
        && entries.is_sorted_by(|a, b| a.marker_offset < b.marker_offset)
        && entries.last().is_none_or(|last| last.marker_offset < end);
    is_valid.then_some(entries)
}

impl<D: Disk> PartitionLog<D> {
    /// Returns the aborted transactions that overlap a read at `from`, in marker order. The read must not exceed
    /// the last stable offset. It is shortened if it passes an abort marker that was lost.
    ///
    /// Call this directly after the read, because compaction drops the entries of transactions whose records
    /// it has removed. Completes immediately if the log has no entries or they are in memory.
    ///
    /// # Errors
    /// [`ReadError::OffsetOutOfRange`] if retention has deleted the range, and its entries, since the read.
    /// See [`ReadError`].
    pub async fn aborted_transactions(
        &self,
        from: Offset,
        read: &mut ReadOutcome,
    ) -> Result<Vec<AbortedTransaction>, ReadError> {
        let (from, next_offset) = (self.skip_remote_gap(from), read.next_offset);
        let mut found = match self.local_aborted_between(from, next_offset).await {
            Err(ReadError::OffsetOutOfRange { .. }) if self.is_remote(from) && from >= next_offset => {
                Vec::new()
            }
            Err(ReadError::OffsetOutOfRange { .. }) if self.is_remote(from) => {
                self.remote_aborted_between(from, next_offset)?
            }
            found => found?,
        };
        if !found.is_empty() && (self.has_gaps() || self.is_remote(from)) {
            stop_at_lost_marker(read, &mut found);
        }
        Ok(found
            .into_iter()
            .map(|AbortedTxnEntry { producer_id, first_offset, .. }| AbortedTransaction {
                producer_id,
                first_offset,
            })
            .collect())
    }

    async fn local_aborted_between(
        &self,
        from: Offset,
        next_offset: Offset,
    ) -> Result<Vec<AbortedTxnEntry>, ReadError> {
        let has_entries = {
            let state = self.inner.state.borrow();
            // A repair omits the records below the local log start, so in a tiered log their aborted
            // transactions must come from the chunk footer.
            if state.config.tiering.is_some() {
                state.check_read(from)?
            } else {
                state.check_stored(from)?
            }
            !state.aborted().is_empty() || state.next_segment_with_txn_index(from).is_some()
        };
        if from >= next_offset || !has_entries {
            return Ok(Vec::new());
        }
        let found =
            self.inner.retry_on_file_change(async || self.inner.aborted_between(from, next_offset).await);

        // Boxed to keep the caller's future small, as for segment reads.
        Box::pin(found).await
    }
}

impl<D: Disk> LogInner<D> {
    /// Returns the aborted transactions that overlap `from..next_offset`.
    pub(crate) async fn aborted_between(
        &self,
        from: Offset,
        next_offset: Offset,
    ) -> Result<Vec<AbortedTxnEntry>, ReadError> {
        let mut found = Vec::new();
        let mut cursor = from;
        loop {
            // Look up one segment at a time, because a roll or retention may change the list during an await.
            let (segment, end) = {
                let state = self.state.borrow();
                state.check_stored(from)?;
                match state.next_segment_with_txn_index(cursor) {
                    Some(segment) => segment,
                    None => {
                        collect_overlapping(state.aborted(), cursor, next_offset, &mut found);
                        return Ok(found);
                    }
                }
            };
            let entries = match self.load_txn_index(&segment, end).await {
                Err(ReadError::Storage(StorageError::Disk(error)))
                    if error.is_not_found() && !self.has_segment(&segment) =>
                {
                    continue;
                }
                loaded => loaded?,
            };
            let ends_early = self.state.borrow().config.planted.has(PlantedBug::AbortedSearchEndsEarly);
            if collect_overlapping(&entries, cursor, next_offset, &mut found) || ends_early {
                return Ok(found);
            }
            cursor = end.max(cursor);
        }
    }

    pub(super) fn has_segment(&self, segment: &SegmentMeta) -> bool {
        let state = self.state.borrow();
        state.segments.iter().any(|s| (s.base_offset, s.revision) == (segment.base_offset, segment.revision))
    }

    /// Loads the aborted transactions of a closed segment that ends at `end` and has `has_txn_index` set:
    /// from the cache, from the index file, or from the batches if that file is missing or corrupt.
    pub(crate) async fn load_txn_index(
        &self,
        segment: &SegmentMeta,
        end: Offset,
    ) -> Result<Rc<[AbortedTxnEntry]>, ReadError> {
        let (shared, key) = (&self.shared, self.segment_key(segment));
        if let Some(entries) = shared.files.aborted(key) {
            return Ok(entries);
        }
        let swap_count = self.state.borrow().swap_count;
        let entries: Rc<[AbortedTxnEntry]> = match self.read_txn_index(segment, end).await? {
            Some(entries) => entries.into(),
            None => self.rebuild_txn_index(segment, end).await?.into(),
        };
        if self.has_segment(segment) && !self.files_changed_since(swap_count) {
            shared.files.put_aborted(key, entries.clone());
        }
        Ok(entries)
    }

    /// Reads the index file of a closed segment. Returns `None` if it is missing or corrupt.
    pub(super) async fn read_txn_index(
        &self,
        segment: &SegmentMeta,
        end: Offset,
    ) -> Result<Option<Vec<AbortedTxnEntry>>, ReadError> {
        let path = self.segment_file(segment.base_offset, SUFFIX);
        let file = match self.shared.disk.open(&path, OpenMode::READ).await {
            Err(error) if error.is_not_found() => return Ok(None),
            opened => opened?,
        };
        let bytes = file.read_at(0, usize::try_from(file.len().await?).unwrap_or(usize::MAX)).await?;
        file.close().await?;
        Ok(decode(&bytes, end)
            .filter(|_| segment.txn_index_crc.is_none_or(|crc| crc == crc32c::crc32c(&bytes))))
    }

    /// Rebuilds a segment's entries by scanning from the start of the log, which is the only way to find
    /// where each transaction began. The result is valid only up to `end`. It is not persisted while the
    /// shard's segment files are being changed, so the rebuild may be repeated after a restart.
    async fn rebuild_txn_index(
        &self,
        segment: &SegmentMeta,
        end: Offset,
    ) -> Result<Vec<AbortedTxnEntry>, ReadError> {
        let swap_count = self.state.borrow().swap_count;
        let mut closed: Vec<_> = {
            let state = self.state.borrow();
            state.check_not_missing(state.log_start..end)?;
            state.segment_ranges().collect()
        };
        // Later segments may have lost their indexes too, and one scan rebuilds them all.
        let is_needed = |(other, _): &(SegmentMeta, _)| other.base_offset <= segment.base_offset;
        closed.pop_if(|active| !is_needed(active));
        closed.truncate(
            closed
                .iter()
                .rposition(|other| other.0.has_txn_index || is_needed(other))
                .map_or(0, |last| last + 1),
        );
        let (mut producers, mut transactions) = (ProducerStates::default(), Transactions::default());
        let mut found = Vec::new();
        for (scanned, offsets) in closed {
            let is_later = scanned.base_offset > segment.base_offset;
            if is_later && self.state.borrow().check_not_missing(offsets.clone()).is_err() {
                break;
            }
            let before = transactions.aborted().len();
            match self.replay_transactions(&scanned, offsets.clone(), &mut producers, &mut transactions).await
            {
                Err(_) if is_later => break,
                replayed => replayed?,
            }
            let entries = &transactions.aborted()[before..];
            if scanned.base_offset == segment.base_offset {
                found = entries.to_vec();
                if end < offsets.end {
                    break;
                }
            } else if !is_later
                || !scanned.has_txn_index
                || self.read_txn_index(&scanned, offsets.end).await?.is_some()
            {
                continue;
            }
            self.persist_rebuilt_txn_index(&scanned, entries, swap_count).await;
        }
        Ok(found)
    }

    async fn replay_transactions(
        &self,
        segment: &SegmentMeta,
        offsets: std::ops::Range<Offset>,
        producers: &mut ProducerStates,
        transactions: &mut Transactions,
    ) -> Result<(), ReadError> {
        let mut batches = IntactBatches::open(self, segment, offsets).await?;
        loop {
            let bytes = match batches.next().await? {
                ScanItem::Batches(bytes) => bytes,
                ScanItem::Damage(position, reason) => {
                    return Err(self.corruption_error(segment, position, &reason.to_string()).into());
                }
                ScanItem::End => return Ok(()),
            };
            let batches =
                iter_batches(&bytes).flatten().filter_map(|batch| ProducerBatch::from_batch(&batch));
            for batch in batches.filter(|batch| batch.kind != BatchKind::Plain) {
                let before = producers.get(batch.producer_id).cloned();
                producers.apply(&batch);
                transactions.on_appended(&batch, before, Offset(i64::MAX), batch.timestamp_ms);
            }
        }
    }

    /// Writes a rebuilt index, unless any of the shard's segment files are being changed, or the log's files
    /// have changed since its swap count was `swap_count`.
    async fn persist_rebuilt_txn_index(
        &self,
        segment: &SegmentMeta,
        entries: &[AbortedTxnEntry],
        swap_count: u64,
    ) {
        let path = self.segment_file(segment.base_offset, SUFFIX);
        if !entries.is_empty() {
            tracing::warn!(target: LOGGER, path = %path.display(), "rebuilt a corrupt or missing aborted transaction index");
        }
        if let Some(_lock) = self.shared.maintenance.try_lock()
            && self.has_segment(segment)
            && !self.files_changed_since(swap_count)
        {
            match self.write_txn_index(segment.base_offset, entries).await {
                Ok(()) => self.state.borrow_mut().update_segment(segment.base_offset, |segment| {
                    (segment.has_txn_index, segment.txn_index_crc) = (!entries.is_empty(), checksum(entries));
                }),
                Err(error) => {
                    tracing::warn!(target: LOGGER, path = %path.display(), %error, "cannot write the aborted transaction index")
                }
            }
        }
    }

    /// Writes the transaction index of the active segment before a roll. It must be durable before the next
    /// segment exists.
    pub(crate) async fn write_active_txn_index(&self, active: &SegmentMeta) -> Result<(), StorageError> {
        let entries: Rc<[AbortedTxnEntry]> = {
            let state = self.state.borrow();
            state.aborted_below(state.written_end).into()
        };
        if entries.is_empty() && !active.has_txn_index {
            return Ok(());
        }
        self.write_txn_index(active.base_offset, &entries).await?;
        self.state.borrow_mut().on_txn_index_written(checksum(&entries));
        self.shared.files.put_aborted(self.segment_key(active), entries);
        Ok(())
    }

    /// Returns the aborted transactions of the segment that becomes active after a truncation to `to`.
    /// `segments` are the remaining segments.
    pub(crate) async fn aborted_after_truncation(
        &self,
        to: Offset,
        segments: &[SegmentMeta],
    ) -> Result<Vec<AbortedTxnEntry>, ReadError> {
        let (in_memory, next, log_start) = {
            let state = self.state.borrow();
            (state.aborted_below(to), state.segments.get(segments.len()).copied(), state.log_start)
        };
        let mut entries = match (segments.last(), next) {
            (Some(last), Some(next)) if last.has_txn_index => {
                match self.load_txn_index(last, next.base_offset).await {
                    // The missing records are deleted or being truncated, and possibly no replica has them.
                    Err(ReadError::Missing { first, .. }) if first.max(log_start) >= to => {
                        self.rebuild_txn_index(last, to).await?
                    }
                    loaded => loaded?.to_vec(),
                }
            }
            _ => Vec::new(),
        };
        entries.retain(|entry| entry.marker_offset < to);
        entries.extend(in_memory);
        Ok(entries)
    }

    /// Writes a segment's index file durably, or removes it if there are no entries.
    pub(crate) async fn write_txn_index(
        &self,
        base_offset: Offset,
        entries: &[AbortedTxnEntry],
    ) -> Result<(), StorageError> {
        let (disk, path) = (&self.shared.disk, self.segment_file(base_offset, SUFFIX));
        if !entries.is_empty() {
            return write_file(disk, &path, &encode(entries)).await;
        }
        match disk.remove(&path).await {
            Err(error) if !error.is_not_found() => Err(error.into()),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn aborted(first_offset: i64, marker: i64, last_stable_offset: i64) -> AbortedTxnEntry {
        AbortedTxnEntry {
            producer_id: ProducerId(marker),
            first_offset: Offset(first_offset),
            marker_offset: Offset(marker),
            last_stable_offset: Offset(last_stable_offset),
        }
    }

    #[test]
    fn entries_have_kafkas_format_and_corruption_is_detected() {
        let entries = vec![aborted(1, 5, 3), aborted(3, 9, 10)];
        let bytes = encode(&entries);
        let first: Vec<u8> = [&[0, 0][..], &5i64.to_be_bytes(), &1i64.to_be_bytes()].concat();
        assert_eq!((bytes.len(), &bytes[..18]), (68, &first[..]));
        assert_eq!(decode(&bytes, Offset(10)), Some(entries));
        assert_eq!(decode(&bytes, Offset(9)), None, "a marker beyond the segment");
        for len in 0..68 {
            assert!(len == 34 || decode(&bytes[..len], Offset(10)).is_none(), "{len}");
        }
        let swapped = [&bytes[34..], &bytes[..34]].concat();
        assert_eq!(decode(&swapped, Offset(10)), None);
        assert_eq!(decode(&[0xff; 34], Offset(10)), None);
    }

    #[test]
    fn a_read_returns_the_aborted_transactions_that_overlap_it() {
        // One transaction spans offsets 0 to 20, and two others are nested in it.
        let entries = [aborted(2, 5, 0), aborted(7, 9, 0), aborted(0, 20, 21), aborted(30, 35, 36)];
        let overlapping = |from, next| {
            let mut found = Vec::new();
            let is_complete = collect_overlapping(&entries, Offset(from), Offset(next), &mut found);
            (found.iter().map(|found| found.first_offset.0).collect::<Vec<_>>(), is_complete)
        };
        assert_eq!(overlapping(0, 1), (vec![0], true));
        assert_eq!(overlapping(0, 8), (vec![2, 7, 0], true));
        assert_eq!(overlapping(6, 7), (vec![0], true), "the end offset is exclusive");
        assert_eq!(overlapping(9, 21), (vec![7, 0], true));
        assert_eq!(overlapping(21, 30), (vec![], true));
        assert_eq!(overlapping(35, 100), (vec![30], false));
    }
}
