//! Reads from segment files: aligned direct I/O, with read-ahead for sequential readers.
//!
//! All these reads share one I/O limit, so journal writes never queue behind them for long, regardless of the
//! number of readers. Data is returned as slices without copying, and never enters the tail cache.
//!
//! Kernel read-ahead with `sendfile` takes 1.6 to 2.4 times the CPU time, for half to two thirds of the
//! throughput: `cargo bench -p storage --bench cold_read`.

use std::{ops::Range, pin::pin, rc::Rc};

use bytes::Bytes;
use futures::{
    FutureExt, StreamExt,
    future::{LocalBoxFuture, select},
    stream::FuturesUnordered,
};
use protocol::records::{BatchView, iter_batches};

use super::fetch::ReadParams;
use super::scan::{batch_size_at, may_allocate};
use crate::ReadOutcome;
use crate::clock::MonotonicMs;
use crate::disk::{Disk, DiskResult};
use crate::error::StorageError;
use crate::partition::error::ReadError;
use crate::partition::index::holds_offset;
use crate::partition::log::{LogInner, PartitionLog};
use crate::partition::repair::damage::Corruption;
use crate::partition::segment::SegmentMeta;
use crate::retained::SegmentReader;
use crate::store::read::read_ahead::{
    FoundPiece, PIECE_BYTES_MAX, PIECE_BYTES_MIN, PieceContent, PieceRead, ReadAhead, Reader,
};
use crate::store::segment_files::SegmentKey;
use crate::store::shared::{Shared, add};
use crate::types::Offset;

/// The maximum size of a read without read-ahead, unless a single batch is larger.
const RANDOM_READ_BYTES_MAX: usize = 2 << 20;
/// The minimum target size of a read without read-ahead, which may then be cut at a batch boundary. Smaller
/// reads cost the same.
const RANDOM_READ_BYTES_MIN: usize = 64 << 10;
/// The read size for finding a batch header from the preceding index entry.
const HEADER_SEARCH_BYTES: u64 = 8 << 10;

/// Part of a segment in memory.
pub(crate) struct ReadBuffer {
    /// The byte position in the segment.
    start: u64,
    bytes: Bytes,
    /// See [`PieceContent::verified_bytes`].
    verified_bytes: usize,
}

impl ReadBuffer {
    /// The bytes from segment position `position` on.
    pub(crate) fn bytes_from(&self, position: u64) -> &[u8] {
        self.bytes.get(self.index_of(position)..).unwrap_or_default()
    }

    fn index_of(&self, position: u64) -> usize {
        (position - self.start) as usize
    }
}

/// The range of whole batches in a buffer that a read returns.
struct BatchSelection {
    start: usize,
    end: usize,
    next_offset: Offset,
    /// Whether the next batch exceeds the read's size or offset limit.
    is_full: bool,
    /// The validation error of the batch at `end`, if any.
    error: Option<Corruption>,
}

/// Verifies the batches of one read, in order.
struct Verifier<'a, D: Disk> {
    log: &'a LogInner<D>,
    /// The segment's offsets.
    offsets: Range<Offset>,
    /// The end offset of the previous batch, if known.
    previous_end: Option<Offset>,
}

/// Selects and validates the batches for `params`, starting at index `start` of a buffer. `bytes_read` is the
/// size of the result so far.
fn select_batches<D: Disk>(
    ReadBuffer { bytes, verified_bytes, .. }: &ReadBuffer,
    start: usize,
    params: ReadParams,
    bytes_read: usize,
    verifier: &mut Verifier<'_, D>,
) -> BatchSelection {
    let state = verifier.log.state.borrow();
    let mut selection =
        BatchSelection { start, end: start, next_offset: params.from, is_full: false, error: None };
    while selection.end < bytes.len()
        && let Ok(batch) = BatchView::parse(&bytes[selection.end..])
    {
        let last_offset = Offset(batch.base_offset().saturating_add(batch.last_offset_delta().into()));
        let is_skipped = last_offset < params.from;
        let bytes_before = bytes_read + selection.end - selection.start;
        let fits =
            bytes_before + batch.size() <= params.max_bytes || (bytes_before == 0 && params.at_least_one);
        selection.is_full = !is_skipped && (!fits || last_offset >= params.upper_bound);
        // Also verify batches that appear to precede `from`, and a first batch that appears to reach
        // `upper_bound`: their offsets may be damaged, and a reader would never get past them.
        if !selection.is_full || bytes_before == 0 && fits {
            let following = &bytes[selection.end + batch.size()..];
            selection.error =
                state.check_header(&batch, verifier.previous_end, &verifier.offsets, following).err();
            if selection.end + batch.size() > *verified_bytes {
                selection.error = selection.error.or_else(|| state.check_checksum(&batch).err());
            }
        }
        if selection.is_full || selection.error.is_some() {
            break;
        }
        selection.end += batch.size();
        verifier.previous_end = Some(last_offset.next());
        match is_skipped {
            true => selection.start = selection.end,
            false => selection.next_offset = last_offset.next(),
        }
    }
    selection
}

/// One read of one segment.
struct SegmentRead<'a, D: Disk> {
    log: &'a LogInner<D>,
    segment: &'a SegmentMeta,
    is_active: bool,
    /// The log's swap count when the read was planned.
    swap_count: u64,
    key: SegmentKey,
    file: SegmentReader<D>,
    /// The size of a read without read-ahead.
    read_bytes: usize,
    now_ms: MonotonicMs,
}

impl<D: Disk> LogInner<D> {
    /// Reads from a segment file. `swap_count` is the log's swap count when the caller looked up the segment.
    /// Returns `None` if the segment has nothing at or after the requested offset.
    pub(super) async fn read_cold(
        &self,
        segment: &SegmentMeta,
        end: Offset,
        is_active: bool,
        swap_count: u64,
        params: ReadParams,
    ) -> Result<Option<ReadOutcome>, ReadError> {
        let shared = &self.shared;
        add(&shared.counters.cold_reads, 1);
        if segment.size == 0 {
            return Ok(None);
        }
        let read = SegmentRead::open(self, segment, is_active, swap_count, params.max_bytes).await?;
        let previous_reader = shared.read_ahead.borrow_mut().take_reader(self.index, params.from);
        let mut window = previous_reader.as_ref().map_or(0, |reader| reader.window);
        let known_position = previous_reader.as_ref().and_then(|reader| match reader.segment == read.key {
            true => Some(reader.position),
            // The reader has finished the previous segment.
            false => (params.from <= segment.base_offset).then_some(0),
        });
        if !params.at_least_one
            && read.oversized_batch_bytes(known_position, params.from, params.max_bytes).await?.is_some()
        {
            if let Some(reader) = previous_reader.filter(|_| !read.is_outdated()) {
                shared.read_ahead.borrow_mut().put_reader(reader, read.now_ms);
            }
            return Ok(Some(ReadOutcome { next_offset: params.from, ..ReadOutcome::default() }));
        }
        let (mut position, mut buffer) = match known_position {
            Some(position) if position >= segment.size => return Ok(None),
            Some(position) => {
                window = read.read_ahead(position, window.max(PIECE_BYTES_MIN), params.max_bytes);
                let (buffer, has_waited) = read.buffer_at(position).await?;
                if has_waited {
                    window *= 2;
                }
                (position, buffer)
            }
            None => {
                let read_at = async |position| Ok(read.buffer_at(position).await?.0);
                self.read_via_index(segment, is_active, params.from, read_at).await?
            }
        };

        let previous_end =
            if position == 0 { Some(segment.base_offset) } else { known_position.map(|_| params.from) };
        let mut verifier = Verifier { log: self, offsets: segment.base_offset..end, previous_end };
        let mut outcome = ReadOutcome { next_offset: params.from, ..ReadOutcome::default() };
        loop {
            let params = ReadParams { from: outcome.next_offset, ..params };
            let selection =
                select_batches(&buffer, buffer.index_of(position), params, outcome.bytes, &mut verifier);
            position = buffer.start + selection.end as u64;
            let has_batches = selection.start < selection.end;
            if has_batches {
                outcome.bytes += selection.end - selection.start;
                outcome.slices.push(buffer.bytes.slice(selection.start..selection.end));
                outcome.next_offset = selection.next_offset;
                shared.read_ahead.borrow_mut().record_read(read.key, buffer.start, position, read.now_ms);
            }
            if let Some(reason) = selection.error.filter(|_| outcome.slices.is_empty()) {
                return Err(read.corruption_error(position, &reason.to_string()));
            }
            if selection.is_full || selection.error.is_some() || position >= segment.size {
                break;
            }
            if outcome.slices.is_empty() {
                buffer = read.next_buffer(&buffer, position).await?;
            } else if has_batches && let Some(next) = read.cached_buffer(position) {
                buffer = next;
            } else {
                break;
            }
        }
        if outcome.slices.is_empty() && position >= segment.size {
            return Ok(None);
        }
        // The next read assumes that the batch before `position` ends at `next_offset`.
        if !read.is_outdated() && verifier.previous_end == Some(outcome.next_offset) {
            let reader = Reader { segment: read.key, next_offset: outcome.next_offset, position, window };
            shared.read_ahead.borrow_mut().put_reader(reader, read.now_ms);
        }
        Ok(Some(outcome))
    }
}

impl<D: Disk> PartitionLog<D> {
    /// Returns the size of the batch at `from` if that batch is large, exceeds `max_bytes`, and must be read
    /// from a segment. Returns 0 otherwise, and on an error, which the subsequent read reports. A caller that
    /// reads with `at_least_one` reserves this much memory first.
    pub async fn oversized_batch_bytes(&self, from: Offset, max_bytes: usize) -> usize {
        let (log, from) = (&*self.inner, self.skip_remote_gap(from));
        if self.is_in_memory(from) || self.is_remote(from) {
            return 0;
        }
        let probe = async {
            log.wait_for_swap().await;
            let (segment, is_active, swap_count) = {
                let state = log.state.borrow();
                state.check_read(from).ok()?;
                let (segment, _) = state.segment_for(from).filter(|(segment, _)| segment.size > 0)?;
                let is_active = state.is_active(segment.base_offset);
                (segment, is_active, state.swap_count)
            };
            let read = SegmentRead::open(log, &segment, is_active, swap_count, max_bytes).await.ok()?;
            let bytes = read.oversized_batch_bytes(None, from, max_bytes).await.ok()??;
            // Clamp the size, because the header has not been verified.
            Some(bytes.min(segment.size as usize))
        };
        Box::pin(probe).await.unwrap_or(0)
    }
}

impl<'a, D: Disk> SegmentRead<'a, D> {
    async fn open(
        log: &'a LogInner<D>,
        segment: &'a SegmentMeta,
        is_active: bool,
        swap_count: u64,
        max_bytes: usize,
    ) -> Result<Self, ReadError> {
        let file = log.open_segment(segment).await?;
        let max_bytes = file.read_bytes_max().map_or(max_bytes, |bytes| max_bytes.min(bytes as usize));
        let read_bytes = max_bytes.clamp(RANDOM_READ_BYTES_MIN, RANDOM_READ_BYTES_MAX);
        Ok(SegmentRead {
            log,
            segment,
            is_active,
            swap_count,
            key: log.segment_key(segment),
            file,
            read_bytes: log.shared.gates.transfer_bytes(read_bytes),
            now_ms: log.shared.now_ms.get(),
        })
    }

    /// Whether the log's files were swapped or truncated since the read was planned. An outdated read runs to
    /// completion, but must not add to the read-ahead cache, which the change has invalidated.
    fn is_outdated(&self) -> bool {
        self.log.files_changed_since(self.swap_count)
    }

    /// Returns the size of the batch that contains `from`, if that batch is large and exceeds `max_bytes`.
    /// Uses `known_position` or the index. Reads only the header, because a fetch returns at most one
    /// oversized batch across all its partitions.
    async fn oversized_batch_bytes(
        &self,
        known_position: Option<u64>,
        from: Offset,
        max_bytes: usize,
    ) -> Result<Option<usize>, ReadError> {
        let (segment, small_bytes) = (self.segment, max_bytes.max(PIECE_BYTES_MAX) as u64);
        let positions = match known_position {
            Some(_) => [known_position, None],
            None => {
                let lookup = self
                    .log
                    .with_index(segment, self.is_active, |i| i.lookup(segment.base_offset, from))
                    .await?;
                [lookup.likely_target.map(|(position, _)| position), Some(lookup.position)]
            }
        };
        for position in positions.into_iter().flatten() {
            if segment.size.saturating_sub(position) <= small_bytes || self.find(position).is_some() {
                continue;
            }
            let end =
                self.log.with_index(segment, self.is_active, |i| i.piece_end(position, 1, segment.size));
            if end.await?.is_some_and(|end| end - position <= small_bytes) {
                continue;
            }
            let bytes = self.read_range(position, position + HEADER_SEARCH_BYTES).await?;
            let earlier = iter_batches(&bytes)
                .map_while(Result::ok)
                .take_while(|batch| batch.base_offset() < from.0 && !holds_offset(batch.bytes(), from));
            let header = &bytes[earlier.map(|batch| batch.size()).sum()..];
            if known_position.is_some() || holds_offset(header, from) {
                return Ok(batch_size_at(header).filter(|size| *size > max_bytes));
            }
        }
        Ok(None)
    }

    /// Starts reading the piece at `position` and those in the following window. Returns the granted window
    /// size.
    fn read_ahead(&self, position: u64, window: usize, max_bytes: usize) -> usize {
        let shared = &self.log.shared;
        let cache = &mut *shared.read_ahead.borrow_mut();
        let window_max = cache.window_bytes_max(self.now_ms);
        if window_max < 2 * PIECE_BYTES_MIN || self.is_outdated() {
            return 0;
        }
        let window = window.min(window_max);
        // Limit the piece size, because a slow reader pins a whole piece while it consumes a small part.
        let piece_bytes =
            max_bytes.saturating_mul(4).clamp(PIECE_BYTES_MIN, PIECE_BYTES_MAX).min(window_max / 2);
        let end = self.segment.size.min(position + (piece_bytes + window) as u64);
        let mut piece_start = position;
        while piece_start < end {
            if let Some(piece) = cache.find(self.key, piece_start, self.now_ms) {
                piece_start = piece.end;
                continue;
            }
            let Some(piece_end) = self.piece_end(piece_start, piece_bytes) else { break };
            if !cache.evict_to_fit((piece_end - piece_start) as usize, self.now_ms) {
                break;
            }
            let _background_read = self.start_piece(cache, (piece_start, piece_end), piece_start != position);
            piece_start = piece_end;
        }
        window
    }

    /// Returns a buffer that contains `position`, from the read-ahead cache or a new read, and whether the
    /// call had to wait for it.
    async fn buffer_at(&self, position: u64) -> Result<(ReadBuffer, bool), ReadError> {
        let shared = &self.log.shared;
        let (mut found, mut len) = (self.find(position), self.read_bytes);
        if found.is_none() {
            let (bytes, size) = (self.read_bytes, self.segment.size);
            let end = self
                .log
                .with_index(self.segment, self.is_active, |i| i.piece_end(position, bytes as u64, size))
                .await?;
            // A large batch is fetched in a single read, even if it cannot be cached.
            len = end.map_or(len, |end| len.max(end.saturating_sub(position) as usize));
            // Another reader may have started this piece during the await.
            found = self.find(position).or_else(|| {
                let (end, cache) = (end?, &mut *shared.read_ahead.borrow_mut());
                let can_cache =
                    !self.is_outdated() && cache.evict_to_fit((end - position) as usize, self.now_ms);
                can_cache.then(|| {
                    let read = self.start_piece(cache, (position, end), false);
                    FoundPiece { start: position, end, read }
                })
            });
        }
        let Some(FoundPiece { start, end, read }) = found else {
            let remaining = usize::try_from(self.segment.size - position).unwrap_or(usize::MAX);
            return Ok((self.read_uncached(position, len.min(remaining)).await?, true));
        };
        let has_waited = read.peek().is_none();
        if !has_waited {
            add(&shared.counters.read_ahead_hits, 1);
        }
        match read.await {
            Ok(PieceContent { bytes, verified_bytes }) if bytes.len() as u64 == end - start => {
                Ok((ReadBuffer { start, bytes, verified_bytes }, has_waited))
            }
            failed => {
                shared.read_ahead.borrow_mut().discard(self.key, start);
                failed?;
                Err(self.corruption_error(position, "the file is truncated"))
            }
        }
    }

    fn find(&self, position: u64) -> Option<FoundPiece> {
        self.log.shared.read_ahead.borrow_mut().find(self.key, position, self.now_ms)
    }

    /// The cached buffer that contains `position`, if its read has completed.
    fn cached_buffer(&self, position: u64) -> Option<ReadBuffer> {
        let found = self.find(position)?;
        match found.read.peek()? {
            Ok(PieceContent { bytes, verified_bytes }) if bytes.len() as u64 == found.end - found.start => {
                Some(ReadBuffer { start: found.start, bytes: bytes.clone(), verified_bytes: *verified_bytes })
            }
            _ => None,
        }
    }

    /// Reads more data at `position`, where `buffer` does not hold a whole batch.
    async fn next_buffer(&self, buffer: &ReadBuffer, position: u64) -> Result<ReadBuffer, ReadError> {
        let buffered = buffer.bytes_from(position);
        if buffered.is_empty() {
            return Ok(self.buffer_at(position).await?.0);
        }
        let remaining = usize::try_from(self.segment.size - position).unwrap_or(usize::MAX);
        let needed = batch_size_at(buffered).unwrap_or(0);
        let len = self.read_bytes.max(needed).min(remaining);
        if buffered.len() >= len || needed > remaining || !may_allocate(&self.file, position, needed).await? {
            return Err(self.corruption_error(position, "incomplete record batch"));
        }
        let buffer = self.read_uncached(position, len).await?;
        if BatchView::parse(&buffer.bytes).is_err() && batch_size_at(&buffer.bytes).is_none() {
            return Err(self.corruption_error(position, "not a record batch"));
        }
        Ok(buffer)
    }

    /// The batch boundary that ends a piece of about `bytes` from `position`. Uses the index only if it is in
    /// memory.
    fn piece_end(&self, position: u64, bytes: usize) -> Option<u64> {
        let state = self.log.state.borrow();
        match self.is_active && state.is_active(self.segment.base_offset) {
            true => state.active_index.piece_end(position, bytes as u64, self.segment.size),
            false => {
                let index = self.log.shared.files.index(self.key)?;
                index.piece_end(position, bytes as u64, self.segment.size)
            }
        }
    }

    /// Returns a future that reads `start..end` of the segment when polled.
    fn read_range(&self, start: u64, end: u64) -> LocalBoxFuture<'static, DiskResult<Bytes>> {
        let (file, gates, len) = (self.file.clone(), self.log.shared.gates.clone(), (end - start) as usize);
        add(&self.log.shared.counters.cold_read_bytes, len as u64);
        async move {
            let _permit = gates.read(len).await;
            file.read_at(start, len).await
        }
        .boxed_local()
    }

    /// Starts reading a piece that other readers can share. The read-ahead loop drives it to completion even
    /// if this reader is dropped; otherwise it would hold its I/O permit indefinitely.
    fn start_piece(&self, cache: &mut ReadAhead, (start, end): (u64, u64), is_ahead: bool) -> PieceRead {
        assert!(!self.is_outdated(), "an outdated read must not cache a piece");
        let shared = &self.log.shared;
        let read = self.read_range(start, end).map(|read| read.map(PieceContent::verify)).boxed_local();
        let read = cache.insert(self.key, (start, end), is_ahead, read, self.now_ms);
        shared.read_ahead_queue.borrow_mut().push(read.clone());
        shared.read_ahead_wakeup.notify_all();
        read
    }

    /// Reads part of the segment without caching it.
    async fn read_uncached(&self, position: u64, len: usize) -> Result<ReadBuffer, ReadError> {
        let bytes = self.read_range(position, position + len as u64).await?;
        if bytes.len() < len {
            return Err(self.corruption_error(position, "the file is truncated"));
        }
        Ok(ReadBuffer { start: position, bytes, verified_bytes: 0 })
    }

    fn corruption_error(&self, position: u64, reason: &str) -> ReadError {
        self.log.corruption_error(self.segment, position, reason).into()
    }
}

/// Drives read-ahead I/O in the background until the store is closed.
pub(crate) async fn run<D: Disk>(shared: Rc<Shared<D>>) -> Result<(), StorageError> {
    let mut in_flight: FuturesUnordered<PieceRead> = FuturesUnordered::new();
    loop {
        // Errors are returned to the readers of the piece.
        in_flight.extend(shared.read_ahead_queue.take());
        if shared.is_stopping() {
            shared.read_ahead.borrow_mut().clear();
            return shared.check_healthy();
        }
        let has_work = || shared.is_stopping() || !shared.read_ahead_queue.borrow().is_empty();
        let work = pin!(shared.read_ahead_wakeup.wait_until(has_work));
        if in_flight.is_empty() {
            work.await;
        } else {
            select(work, in_flight.next()).await;
        }
    }
}
