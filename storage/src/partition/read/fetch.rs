//! The read path: from the tail cache if possible, otherwise from segment files (`read_cold`) or tiered
//! storage.
//!
//! A disk read holds no lock, so rolls, retention, eviction, deletion and compaction run concurrently, and
//! the read is validated afterwards. It is retried if a file of the log was swapped, truncated or recycled,
//! because it may have returned the wrong bytes. A failed read is also retried if its segment was deleted,
//! because the file may be missing or already shortened.

use crate::ReadOutcome;
use crate::{
    disk::{Disk, DiskResult, OpenMode},
    error::StorageError,
    partition::{
        error::ReadError,
        log::{LogInner, PartitionLog},
        segment::SegmentMeta,
        state::{Availability, LogState},
    },
    retained::SegmentReader,
    store::shared::add,
    types::Offset,
};
use bytes::Bytes;
use protocol::wire::Few;
use std::rc::Rc;

impl ReadOutcome {
    fn placeholders(from: Offset, next_offset: Offset) -> Self {
        let mut batches = Vec::new();
        protocol::records::fill_gap(from.0, next_offset.0, &mut batches);
        ReadOutcome { bytes: batches.len(), slices: Few::from_iter([batches.into()]), next_offset }
    }

    fn without_placeholders(&self) -> Self {
        let mut slices = Few::new();
        for slice in &self.slices {
            let (mut kept_from, mut position) = (0, 0);
            for batch in protocol::records::iter_batches(slice).map_while(Result::ok) {
                if batch.is_placeholder() {
                    slices.extend((kept_from < position).then(|| slice.slice(kept_from..position)));
                    kept_from = position + batch.size();
                }
                position += batch.size();
            }
            slices.extend((kept_from < slice.len()).then(|| slice.slice(kept_from..)));
        }
        ReadOutcome { bytes: slices.iter().map(Bytes::len).sum(), slices, next_offset: self.next_offset }
    }
}

/// The next step of a read.
enum ReadStep {
    Done(ReadOutcome),
    /// Segment files are being swapped.
    WaitForSwap,
    /// Read from this segment, which holds offsets below `end`.
    Cold {
        segment: SegmentMeta,
        end: Offset,
        is_active: bool,
    },
}

/// The parameters of a read.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReadParams {
    pub from: Offset,
    pub upper_bound: Offset,
    pub max_bytes: usize,
    pub at_least_one: bool,
    /// Whether the read may start below the log start offset, if those batches still exist.
    pub is_for_replica: bool,
}

impl LogState {
    /// Checks that clients can read the log, and that `offset` is in range.
    pub(crate) fn check_read(&self, offset: Offset) -> Result<(), ReadError> {
        self.check_available()?;
        if self.is_unverified() {
            return Err(ReadError::Loading);
        }
        if let Some(reason) = self.unavailable_reason() {
            return Err(ReadError::Offline(reason));
        }
        if offset < self.log_start || offset > self.log_end {
            return Err(ReadError::OffsetOutOfRange {
                offset,
                log_start_offset: self.visible_start(),
                log_end_offset: self.log_end,
            });
        }
        Ok(())
    }

    /// Checks that replicas can read the log, and that `offset` is within the locally stored batches.
    pub(crate) fn check_stored(&self, offset: Offset) -> Result<(), ReadError> {
        self.check_available()?;
        let first = self.first_batch_offset();
        if offset < first || offset > self.log_end {
            return Err(ReadError::OffsetOutOfRange {
                offset,
                log_start_offset: first,
                log_end_offset: self.log_end,
            });
        }
        Ok(())
    }

    /// The offset at which the locally stored batches begin. Never above the local log start offset.
    pub(crate) fn first_batch_offset(&self) -> Offset {
        let first = self.segments.first().map(|segment| segment.base_offset);
        first.or(self.tail.first_offset()).unwrap_or(self.log_end).min(self.log_start)
    }

    pub(crate) fn check_available(&self) -> Result<(), ReadError> {
        match &self.availability {
            Availability::Online => Ok(()),
            Availability::Offline(reason) => Err(ReadError::Offline(reason.clone())),
            Availability::Deleted => Err(ReadError::Deleted),
        }
    }

    /// Whether the batch with `offset` (or the next one) is in memory.
    pub(crate) fn is_in_memory(&self, offset: Offset) -> bool {
        offset >= self.written_end || self.tail.first_offset().is_some_and(|first| offset >= first)
    }
}

impl<D: Disk> PartitionLog<D> {
    /// Reads up to `max_bytes` of whole batches, starting with the one that contains `from` and stopping
    /// before any that reaches `upper_bound` (the high watermark or last stable offset). With `at_least_one`,
    /// the first batch is returned even if it is larger. Gaps are skipped. The read may be short, in which
    /// case the caller continues at `next_offset`.
    ///
    /// Completes immediately if the batches are in memory, and never waits for the bucket: see
    /// [`is_downloading`](Self::is_downloading).
    ///
    /// # Errors
    /// [`ReadError::OffsetOutOfRange`] below the log start or above the log end; see [`ReadError`].
    pub async fn read(
        &self,
        from: Offset,
        upper_bound: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<ReadOutcome, ReadError> {
        let (requested, from) = (from, self.skip_remote_gap(from));
        // No readable record follows the gap, so return placeholder batches that advance the consumer's
        // position.
        if requested < upper_bound && upper_bound <= from {
            return Ok(ReadOutcome::placeholders(requested, upper_bound));
        }
        let params = ReadParams { from, upper_bound, max_bytes, at_least_one, is_for_replica: false };
        let read = self.read_with(params).await?;
        let may_be_compacted = {
            let state = self.inner.state.borrow();
            (state.config.cleanup_compact || from < state.gaps_below) && !self.is_remote(from)
        };
        if may_be_compacted { Box::pin(self.skip_placeholders(read, params)).await } else { Ok(read) }
    }

    /// Removes empty placeholder batches from a consumer's read. They exist for replicas, and some clients
    /// stall or crash on them. A consumer receives them only if no other batch would advance its position to
    /// `upper_bound`.
    async fn skip_placeholders(
        &self,
        mut read: ReadOutcome,
        params: ReadParams,
    ) -> Result<ReadOutcome, ReadError> {
        // The last records were lost, and the loss was accepted.
        if read.bytes == 0 && params.from < params.upper_bound && read.next_offset >= params.upper_bound {
            return Ok(ReadOutcome::placeholders(params.from, params.upper_bound));
        }
        loop {
            let filtered = read.without_placeholders();
            if filtered.bytes > 0 || read.bytes == 0 {
                return Ok(filtered);
            }
            let next = self.read_with(ReadParams { from: read.next_offset, ..params }).await?;
            if next.bytes == 0 && next.next_offset >= params.upper_bound {
                return Ok(read);
            }
            read = next;
        }
    }

    /// Like [`read`](Self::read), but for another replica, which may read from
    /// [`first_batch_offset`](Self::first_batch_offset) on. A replica needs the whole batch or segment that
    /// contains the log start offset.
    ///
    /// In a tiered log, the read never crosses a gap below the local log start. A repair omits those records,
    /// but the bucket has them, and a replica with the gap would hide them from consumers.
    ///
    /// # Errors
    /// As [`read`](Self::read). At such a gap, the error has the offset at which the replica can start.
    pub async fn read_for_replica(
        &self,
        from: Offset,
        upper_bound: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<ReadOutcome, ReadError> {
        let params = ReadParams { from, upper_bound, max_bytes, at_least_one, is_for_replica: true };
        let mut read = self.read_with(params).await?;
        let state = self.inner.state.borrow();
        let gap = (state.config.tiering.is_some() && from < state.log_start.min(state.gaps_below))
            .then(|| read.first_gap(from))
            .flatten();
        match gap.filter(|(_, gap)| gap.start < state.log_start) {
            None => {}
            Some((0, gap)) => {
                let (log_start_offset, log_end_offset) = (gap.end.min(state.log_start), state.log_end);
                return Err(ReadError::OffsetOutOfRange { offset: from, log_start_offset, log_end_offset });
            }
            Some((bytes, gap)) => read.truncate(bytes, gap.start),
        }
        Ok(read)
    }

    async fn read_with(&self, mut params: ReadParams) -> Result<ReadOutcome, ReadError> {
        let from = params.from;
        loop {
            if !params.is_for_replica && self.is_remote(params.from) {
                return self.read_remote(params);
            }
            let (segment, end, is_active) = match self.inner.plan_read(params)? {
                ReadStep::Done(outcome) => {
                    return Ok(ReadOutcome { next_offset: outcome.next_offset.max(from), ..outcome });
                }
                ReadStep::WaitForSwap => {
                    self.inner.wait_for_swap().await;
                    continue;
                }
                ReadStep::Cold { segment, end, is_active } => (segment, end, is_active),
            };
            let (swap_count, upper_bound) = {
                let state = self.inner.state.borrow();
                state.check_not_missing(params.from..params.from.next())?;
                let next_missing = state.damage.missing_within(params.from..params.upper_bound).next();
                (state.swap_count, next_missing.map_or(params.upper_bound, |missing| missing.start))
            };
            // Boxed, because this future takes kilobytes that every read from memory would otherwise move.
            let read = Box::pin(self.inner.read_cold(
                &segment,
                end,
                is_active,
                swap_count,
                ReadParams { upper_bound, ..params },
            ))
            .await;
            if self.inner.files_changed_since(swap_count) {
                continue;
            }
            let remaining = params.from.max(segment.base_offset)..end;
            let read = match read {
                Ok(None) if !self.inner.state.borrow().allows_gap(remaining) => Err(self
                    .inner
                    .corruption_error(&segment, segment.size, "its last records are missing")
                    .into()),
                read => read,
            };
            match read {
                Ok(Some(outcome)) => return Ok(outcome),
                // The segment has nothing at or after `from`, so continue with the next one.
                Ok(None) => params.from = end.min(upper_bound).max(params.from.next()),
                // The segment or the partition was deleted concurrently, which the next iteration reports.
                Err(_) if !self.inner.has_segment(&segment) || !self.inner.state.borrow().is_online() => {}
                Err(error) => {
                    self.inner.on_read_error(&error);
                    return Err(error);
                }
            }
        }
    }

    /// The size of the whole batches in `from..upper_bound`, capped at `max_bytes`. Exact for cached batches,
    /// and estimated for those only in segments. In tiered storage, only downloaded batches count.
    ///
    /// # Errors
    /// The error that [`read`](Self::read) would return for `from`.
    pub fn available_bytes(
        &self,
        from: Offset,
        upper_bound: Offset,
        max_bytes: usize,
    ) -> Result<usize, ReadError> {
        let (requested, from) = (from, self.skip_remote_gap(from));
        if requested < upper_bound && upper_bound <= from {
            return Ok(ReadOutcome::placeholders(requested, upper_bound).bytes.min(max_bytes));
        }
        if self.is_remote(from) {
            return self.available_remote_bytes(from, upper_bound, max_bytes);
        }
        let state = self.inner.state.borrow();
        state.check_read(from)?;
        if from >= upper_bound {
            return Ok(0);
        }
        let mut bytes = 0;
        let mut tail_from = from;
        if !state.is_in_memory(from) {
            let tail_start = state.tail.first_offset().unwrap_or(state.written_end);
            bytes += cold_bytes(&state, from, upper_bound.min(tail_start));
            tail_from = tail_start;
        }
        for batch in state.tail.iter_from(tail_from) {
            if bytes >= max_bytes || batch.end_offset() > upper_bound {
                break;
            }
            bytes += batch.size as usize;
        }
        Ok(bytes.min(max_bytes))
    }
}

/// Estimates the segment bytes between two offsets. At least 1 if the range is not empty.
fn cold_bytes(state: &LogState, from: Offset, to: Offset) -> usize {
    let mut bytes = 0u64;
    for (i, segment) in state.segments.iter().enumerate() {
        let end = state.segments.get(i + 1).map_or(state.written_end, |s| s.base_offset);
        let overlap = end.min(to) - segment.base_offset.max(from);
        if overlap > 0 {
            let span = (end - segment.base_offset).max(1);
            bytes += (segment.size as u128 * overlap as u128 / span as u128) as u64;
        }
    }
    if to > from { bytes.max(1) as usize } else { 0 }
}

impl<D: Disk> LogInner<D> {
    fn plan_read(&self, params: ReadParams) -> Result<ReadStep, ReadError> {
        let state = self.state.borrow();
        match params.is_for_replica {
            true => state.check_stored(params.from)?,
            false => state.check_read(params.from)?,
        }
        if params.from >= params.upper_bound {
            return Ok(ReadStep::Done(ReadOutcome { next_offset: params.from, ..ReadOutcome::default() }));
        }
        if state.is_in_memory(params.from) {
            add(&self.shared.counters.cache_reads, 1);
            return Ok(ReadStep::Done(self.read_memory(&state, params)));
        }
        if state.is_swapping {
            return Ok(ReadStep::WaitForSwap);
        }
        let Some((segment, end)) = state.segment_for(params.from) else {
            return Ok(ReadStep::Done(self.read_memory(&state, params)));
        };
        self.record_cache_miss(&state, params.from);
        let is_active = state.is_active(segment.base_offset);
        Ok(ReadStep::Cold { segment, end, is_active })
    }

    /// Lets the cache grow if it could cover the reader's lag, which is estimated from this log's cached
    /// offsets.
    fn record_cache_miss(&self, state: &LogState, from: Offset) {
        let Some(first) = state.tail.first_offset() else { return };
        let ratio = (state.log_end - from) as f64 / (state.log_end - first) as f64;
        let lag_bytes = (self.shared.cache.borrow().charged_bytes() as f64 * ratio) as usize;
        if lag_bytes <= self.shared.config.cache_bytes {
            self.shared.cache_demand.borrow_mut().record_read(lag_bytes);
        }
    }

    fn read_memory(&self, state: &LogState, params: ReadParams) -> ReadOutcome {
        let cache = self.shared.cache.borrow();
        let mut outcome = ReadOutcome { next_offset: params.from, ..ReadOutcome::default() };
        let mut batches = state.tail.iter_from(params.from).peekable();
        if let Some(first) = batches.peek() {
            let estimated_batches = params.max_bytes / first.size.max(1) as usize;
            let lag_bytes = cache.bytes_from(first.commit);
            self.shared.cache_demand.borrow_mut().record_read(lag_bytes);
            outcome.slices.reserve(estimated_batches.clamp(1, batches.len()));
        }
        for batch in batches {
            let fits = outcome.bytes + batch.size as usize <= params.max_bytes
                || (outcome.bytes == 0 && params.at_least_one);
            if !fits || batch.end_offset() > params.upper_bound {
                break;
            }
            // A commit becomes readable only when its write starts.
            let Some(slice) = cache.slice(batch.commit, batch.location, batch.size) else { break };
            outcome.bytes += slice.len();
            outcome.slices.push(slice);
            outcome.next_offset = batch.end_offset();
        }
        outcome
    }

    /// Waits until no swap or truncation of this log's files is in progress.
    pub(crate) async fn wait_for_swap(&self) {
        self.shared.swap_completed.wait_until(|| !self.state.borrow().is_swapping).await;
    }

    /// Whether a swap, truncation or recycling has begun since the swap count was `swap_count`. Data read in
    /// between may come from inconsistent or deleted files, and must not be cached.
    pub(crate) fn files_changed_since(&self, swap_count: u64) -> bool {
        let state = self.state.borrow();
        state.is_swapping || state.swap_count != swap_count
    }

    /// Runs `lookup` on segment files. Retries if they are swapped or recycled concurrently, or if it fails
    /// while retention deletes a segment.
    pub(crate) async fn retry_on_file_change<R>(
        &self,
        mut lookup: impl AsyncFnMut() -> Result<R, ReadError>,
    ) -> Result<R, ReadError> {
        loop {
            self.wait_for_swap().await;
            let first_segment = || self.state.borrow().segments.first().map(|segment| segment.base_offset);
            let (swap_count, first) = (self.state.borrow().swap_count, first_segment());
            let result = lookup().await;
            if result.is_err() {
                self.state.borrow().check_available()?;
            }
            if !self.files_changed_since(swap_count) && (result.is_ok() || first == first_segment()) {
                return result.inspect_err(|error| self.on_read_error(error));
            }
        }
    }

    /// Opens a segment for reading.
    pub(crate) async fn open_segment(&self, segment: &SegmentMeta) -> Result<SegmentReader<D>, ReadError> {
        let shared = &self.shared;
        let path = || self.segment_file(segment.base_offset, "log");
        Ok(self.reader(
            shared.files.open(&shared.disk, self.segment_key(segment), path).await?,
            segment.base_offset,
        ))
    }

    /// Opens a segment for background work. Bypasses the cache of open files, which may still hold a deleted
    /// file.
    pub(crate) async fn open_uncached(&self, base_offset: Offset) -> DiskResult<SegmentReader<D>> {
        let file = self.shared.disk.open(&self.segment_file(base_offset, "log"), OpenMode::READ).await?;
        Ok(self.reader(Rc::new(file), base_offset).in_background())
    }

    /// Wraps a segment file. All reads must use this reader, because the file may have holes.
    pub(crate) fn reader(&self, file: Rc<D::File>, base_offset: Offset) -> SegmentReader<D> {
        SegmentReader::new(file, Rc::clone(&self.shared.retained), self.id, base_offset)
    }

    pub(crate) fn corruption_error(
        &self,
        segment: &SegmentMeta,
        position: u64,
        reason: &str,
    ) -> StorageError {
        StorageError::Corrupt {
            path: self.segment_file(segment.base_offset, "log"),
            position,
            reason: reason.to_owned(),
            partitions: vec![self.id],
        }
    }
}
