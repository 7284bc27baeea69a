//! One compaction pass over one log: eligibility, both phases and the final checkpoint.

use std::{cell::RefCell, rc::Rc, sync::Arc};

use futures::{
    SinkExt, StreamExt,
    channel::mpsc,
    future::{try_join, try_join3},
};
use protocol::records::{BATCH_HEADER_BYTES, BatchHeader};
use zerocopy::FromBytes;

use super::{
    filter::{
        BadBatch, CleanStats, FilterResult, FilterRules, LastRecord, ReadPiece, filter_pieces, map_pieces,
    },
    host::{CleanerConfig, CleanerHost},
    offset_map::OffsetMap,
    policy::{
        CleanableRange, CompactionInput, SegmentGroup, can_merge, cleanable_range, dirty_segments, must_roll,
    },
    reader::{Piece, PieceReader},
    swap::{NewSegment, cleaned_name},
    transactions::{AbortedRanges, FilterState},
    writer::SegmentWriter,
};
use crate::aborted::AbortedTxnEntry;
use crate::config::LogConfig;
use crate::disk::{Disk, DiskFile, schedule_removal};
use crate::error::StorageError;
use crate::partition::error::ReadError;
use crate::partition::log::{LogInner, PartitionLog};
use crate::partition::segment::SegmentMeta;
use crate::partition::state::LogState;
use crate::store::ShardStore;
use crate::store::shared::{Shared, add};
use crate::store::write::flusher::checkpoint_logs;
use crate::types::{Offset, TopicIdPartition};

const LOGGER: &str = "storage::partition::cleaner::pass";

/// The depth of the queues between reading, filtering and writing. They let I/O and CPU work overlap, and
/// give a low-priority thread more work each time it is scheduled.
const QUEUE_DEPTH: usize = 4;

/// The result of a pass.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CleanReport {
    pub partition: TopicIdPartition,
    pub topic: Rc<str>,
    /// The start of the dirty section before the pass.
    pub first_dirty: Offset,
    /// The log is now clean below this offset.
    pub clean_end: Offset,
    /// Whether the offset map filled up, which leaves the rest for another pass.
    pub is_map_full: bool,
    /// Keys in the map.
    pub keys: usize,
    /// The memory used by the offset map.
    pub map_bytes: usize,
    /// The number of segments before and after cleaning.
    pub segments: (usize, usize),
    /// The total size of the cleaned segments before and after cleaning.
    pub bytes: (u64, u64),
    pub stats: CleanStats,
}

/// Why a pass ends early.
enum PassError {
    /// The log or one of its segments was deleted or changed, the log may no longer be compacted, or the
    /// store is closing or has failed.
    Abandoned,
    /// The segment with this base offset has a batch that cannot be read.
    BadBatch(Offset, String),
    /// The cleaned segment would exceed 2 GiB.
    Uncleanable(String),
    Storage(StorageError),
}

impl<E: Into<StorageError>> From<E> for PassError {
    fn from(error: E) -> Self {
        match error.into() {
            // Retention or topic deletion removed the file concurrently.
            StorageError::Disk(error) if error.is_not_found() => Self::Abandoned,
            error => Self::Storage(error),
        }
    }
}

/// Runs one pass over a log. Returns `None` if the pass was abandoned, or if it marked the log as
/// uncleanable, as it does for damaged or unreadable files.
pub(crate) async fn clean<D: Disk, H: CleanerHost>(
    store: &ShardStore<D>,
    log: &Rc<LogInner<D>>,
    host: &H,
    config: &CleanerConfig,
    now_ms: i64,
) -> Result<Option<CleanReport>, StorageError> {
    let (truncations_and_repairs, recycled_files, deleted_segments) = {
        let state = log.state.borrow();
        (state.truncations_and_repairs, state.recycled_files, state.deleted_segments)
    };
    let pass = Pass {
        store,
        log,
        host,
        config,
        now_ms,
        truncations_and_repairs,
        recycled_files,
        filter_state: RefCell::default(),
    };
    let files_changed = || {
        let state = log.state.borrow();
        pass.is_outdated() || !state.is_online() || state.deleted_segments != deleted_segments
    };
    match pass.run().await {
        Ok(report) => Ok(Some(report)),
        Err(PassError::Abandoned) => Ok(None),
        // The pass ran into a truncation or a deleted segment. Real damage will also stop the next pass.
        Err(PassError::Uncleanable(_) | PassError::BadBatch(..)) if files_changed() => Ok(None),
        Err(PassError::Storage(error)) if files_changed() && is_log_specific(&error) => Ok(None),
        Err(PassError::BadBatch(base_offset, reason)) => {
            log.mark_uncleanable(reason);
            // If verification finds damage, the repair lets compaction resume.
            drop(
                PartitionLog { inner: log.clone() }
                    .verify_segment(base_offset, async |bytes| host.throttle(bytes).await)
                    .await,
            );
            Ok(None)
        }
        Err(PassError::Uncleanable(reason)) => {
            log.mark_uncleanable(reason);
            Ok(None)
        }
        Err(PassError::Storage(error)) if is_log_specific(&error) => {
            log.mark_uncleanable(error.to_string());
            Ok(None)
        }
        Err(PassError::Storage(error)) => Err(error),
    }
}

/// Whether an error concerns only one log's files, so that other logs can still be cleaned.
pub(crate) fn is_log_specific(error: &StorageError) -> bool {
    match error {
        StorageError::Corrupt { .. } => true,
        StorageError::Disk(error) => !error.is_out_of_space(),
        _ => false,
    }
}

impl LogState {
    /// Whether a pass may start. False during a restore, while a leader's log awaits comparison with the
    /// tiering catalog, and while the log has a [`Cut`](crate::partition::Cut).
    pub(crate) fn may_begin_pass(&self) -> bool {
        self.is_compacted() && self.upload_limit().is_none() && !self.is_unverified()
    }

    /// Whether the local cleaner currently compacts this log.
    pub(crate) fn is_compacted(&self) -> bool {
        let is_local = self.config.tiering.is_none()
            || self.config.planted.has(crate::planted::PlantedBug::TieredLogCompactedLocally);
        self.config.cleanup_compact
            && is_local
            && self.uncleanable_reason.is_none()
            && self.is_online()
            && !self.is_damaged()
    }

    fn compaction_input(&self, now_ms: i64) -> CompactionInput<'_> {
        CompactionInput {
            segments: &self.segments,
            clean_end: self.clean_end,
            log_start: self.log_start,
            last_stable_offset: self.irreversible_end(),
            now_ms,
        }
    }

    /// The dirty ratio according to the in-memory metadata, or `None` if the log is not compacted.
    pub(crate) fn dirty_ratio(&self, now_ms: i64) -> Option<f64> {
        self.is_compacted()
            .then(|| cleanable_range(&self.compaction_input(now_ms), &self.config).dirty_ratio())
    }
}

impl<D: Disk> LogInner<D> {
    /// Excludes the log from compaction until a repair or the next restart, so that it does not block other
    /// logs.
    pub(crate) fn mark_uncleanable(&self, reason: String) {
        let partition = format!("{}-{}", self.topic, self.id.partition);
        tracing::error!(target: LOGGER, partition, why = reason, "cannot compact the log; skipping it until the next start");
        self.state.borrow_mut().mark_uncleanable(reason.into());
    }

    /// Whether flushing the journaled batches to segments would give compaction more work now.
    fn is_flush_due(&self, now_ms: i64) -> bool {
        let state = self.state.borrow();
        let Some(projected) = state.projected_segments(self.index.into()).filter(|_| state.is_compacted())
        else {
            return false;
        };
        let (config, active) = (&state.config, state.segments.last().map(|active| active.base_offset));
        let range = cleanable_range(
            &CompactionInput { segments: &projected, ..state.compaction_input(now_ms) },
            config,
        );
        let has_more = active.is_none_or(|active| range.first_uncleanable > active);
        has_more && range.is_due(config) || projected.last().is_some_and(|s| must_roll(s, config, now_ms))
    }

    /// Returns the cleanable range, after rolling the active segment if it exceeds `max.compaction.lag.ms`.
    pub(crate) async fn prepare_cleaning(&self, now_ms: i64) -> Result<CleanableRange, ReadError> {
        self.load_dirty_timestamps(now_ms).await?;
        if self.is_flush_due(now_ms) {
            self.flush_early().await?;
        }
        let is_roll_due = || {
            let state = self.state.borrow();
            let active = state.segments.last();
            state.is_compacted() && active.is_some_and(|s| must_roll(s, &state.config, now_ms))
        };
        if is_roll_due() {
            let _lock = self.shared.lock_maintenance().await;
            let _write_guard = self.lock_writes().await;
            if is_roll_due() {
                self.roll().await?;
            }
        }
        let state = self.state.borrow();
        Ok(cleanable_range(&state.compaction_input(now_ms), &state.config))
    }

    /// Loads the timestamps of dirty segments that the compaction lag settings require.
    async fn load_dirty_timestamps(&self, now_ms: i64) -> Result<(), ReadError> {
        let config = self.state.borrow().config.clone();
        if config.min_compaction_lag_ms == 0 && config.max_compaction_lag_ms == i64::MAX {
            return Ok(());
        }
        let dirty = {
            let state = self.state.borrow();
            let input = state.compaction_input(now_ms);
            state.segments[dirty_segments(&input)].to_vec()
        };
        for segment in dirty {
            // Verification reads the whole segment, so it waits until the segment appears old enough.
            if config.min_compaction_lag_ms > 0
                && segment.verified_max_timestamp().is_none()
                && !self.shared.flags.closing.get()
                && self.largest_timestamp(&segment, false).await?
                    <= now_ms.saturating_sub(config.min_compaction_lag_ms)
            {
                let log = PartitionLog { inner: self.shared.log(self.index).ok_or(ReadError::Deleted)? };
                Box::pin(log.load_or_verify_timestamp(segment.base_offset)).await?;
            }
            if config.max_compaction_lag_ms < i64::MAX && segment.first_timestamp.is_none() {
                let file = self.open_segment(&segment).await?;
                let header = file.read_at(0, BATCH_HEADER_BYTES).await?;
                let Ok((header, _)) = BatchHeader::ref_from_prefix(&header) else { continue };
                let first_timestamp = Some(header.max_timestamp.get());
                let mut state = self.state.borrow_mut();
                state.update_segment_timestamps(&segment, |meta| meta.first_timestamp = first_timestamp);
            }
        }
        Ok(())
    }

    /// Syncs the active segment and writes a checkpoint. Closed segments may change only after a checkpoint
    /// identifies the active one for recovery.
    pub(crate) async fn sync_and_checkpoint(&self, store: &ShardStore<D>) -> Result<(), StorageError> {
        let active = self.state.borrow().segments.last().copied();
        // A corrupt segment is never written to, and its file may be missing.
        if let Some(active) = active.filter(|active| !active.is_corrupt) {
            self.segment_for_writing(active.base_offset).await?.sync_data().await?;
        }
        checkpoint_logs(&self.shared, &store.checkpoints, &[self.index]).await
    }
}

struct Pass<'a, D: Disk, H> {
    store: &'a ShardStore<D>,
    log: &'a Rc<LogInner<D>>,
    host: &'a H,
    config: &'a CleanerConfig,
    now_ms: i64,
    /// The log's count of truncations and repairs when the pass began.
    truncations_and_repairs: u64,
    /// The log's count of recycled files when the pass began.
    recycled_files: u64,
    /// The transactions and leader epoch seen so far in the second phase.
    filter_state: RefCell<FilterState>,
}

impl<D: Disk, H: CleanerHost> Pass<'_, D, H> {
    async fn run(&self) -> Result<CleanReport, PassError> {
        {
            let _lock = self.shared().lock_maintenance().await;
            self.check_not_abandoned()?;
            self.log.sync_and_checkpoint(self.store).await?;
        }
        let (range, segments, ends, dirty) = {
            let state = self.log.state.borrow();
            let input = state.compaction_input(self.now_ms);
            let range = cleanable_range(&input, &state.config);
            let ends: Vec<Offset> = state.segments.iter().skip(1).map(|s| s.base_offset).collect();
            (range, range.segments(&state.segments).to_vec(), ends, dirty_segments(&input).start)
        };
        // The range may have become empty since the log was chosen.
        if range.dirty_bytes == 0 || !self.log.state.borrow().may_begin_pass() {
            return Err(PassError::Abandoned);
        }
        self.log.state.borrow_mut().mark_rewritten(range.first_uncleanable);
        let aborted = self.aborted_below(range.first_uncleanable).await?;
        let aborted_ranges = Arc::new(AbortedRanges::new(&aborted, self.log.state.borrow().config.planted));
        let mut stats = CleanStats::default();
        let dirty = &segments[dirty.min(segments.len())..];
        let (map, map_end) = self.build_offset_map(&range, dirty, &aborted_ranges, &mut stats).await?;
        // Even if the pass is interrupted, a later failback must know which records it may have relied on.
        self.log.state.borrow_mut().allow_gaps_below(map_end);
        let mut report = CleanReport {
            partition: self.log.id,
            topic: self.log.topic.clone(),
            first_dirty: range.first_dirty,
            clean_end: map_end,
            is_map_full: map_end < range.first_uncleanable,
            keys: map.len(),
            map_bytes: map.heap_bytes(),
            segments: (0, 0),
            bytes: (0, 0),
            stats,
        };
        let (rules, config) = {
            let state = self.log.state.borrow();
            let last_records = state.producers.entries();
            let last_records = last_records.map(|entry| {
                let last_data_offset = entry.batches.back().map(|last| last.last_offset.0);
                (entry.producer_id.0, LastRecord { last_data_offset, last_offset: entry.last_offset.0 })
            });
            let rules = FilterRules {
                map,
                map_end,
                now_ms: self.now_ms,
                delete_retention_ms: state.config.delete_retention_ms,
                is_fully_replicated: self.host.is_fully_replicated(self.log.id),
                last_records: last_records.collect(),
                aborted_ranges,
            };
            (Arc::new(rules), state.config.clone())
        };
        let mapped_segments = segments.partition_point(|s| s.base_offset < map_end);
        let mut remaining = &segments[..mapped_segments];
        while !remaining.is_empty() {
            let consumed = self
                .clean_group(
                    remaining,
                    &ends[mapped_segments - remaining.len()..],
                    &aborted,
                    &rules,
                    &config,
                    &mut report,
                )
                .await?;
            remaining = &remaining[consumed..];
        }
        let _lock = self.shared().lock_maintenance().await;
        self.check_not_abandoned()?;
        self.log.state.borrow_mut().set_clean_end(map_end);
        checkpoint_logs(self.shared(), &self.store.checkpoints, &[self.log.index]).await?;
        Ok(report)
    }

    fn shared(&self) -> &Rc<Shared<D>> {
        &self.store.shared
    }

    /// Whether the log was truncated or repaired, or had a file recycled, since the pass began. After a
    /// truncation (unclean election), the offset map may describe records that were replaced. After recycling
    /// (a change of `cleanup.policy`), the pass may have read another segment's bytes.
    fn is_outdated(&self) -> bool {
        let state = self.log.state.borrow();
        state.truncations_and_repairs != self.truncations_and_repairs
            || state.recycled_files != self.recycled_files
    }

    /// Fails if the pass must be abandoned.
    fn check_not_abandoned(&self) -> Result<(), PassError> {
        let is_cleanable = self.log.state.borrow().is_online()
            && !self.log.state.borrow().is_damaged()
            && !self.is_outdated()
            && !self.log.state.borrow().is_frozen()
            && (self.log.state.borrow().config.tiering.is_none() || self.log.state.borrow().is_compacted());
        let flags = &self.shared().flags;
        match is_cleanable && !flags.closing.get() && flags.failed.borrow().is_none() {
            true => Ok(()),
            false => Err(PassError::Abandoned),
        }
    }

    /// The transactions that were aborted and have records below `end`.
    async fn aborted_below(&self, end: Offset) -> Result<Vec<AbortedTxnEntry>, PassError> {
        let log = self.log;
        let from_start = async || {
            let start = log.state.borrow().first_batch_offset();
            log.aborted_between(start, end).await
        };
        match log.retry_on_file_change(from_start).await {
            Ok(aborted) => Ok(aborted),
            Err(ReadError::Storage(error)) => Err(error.into()),
            Err(_) => Err(PassError::Abandoned),
        }
    }

    /// Phase one: builds the offset map of the dirty section. Also returns the end of the mapped range.
    async fn build_offset_map(
        &self,
        range: &CleanableRange,
        dirty: &[SegmentMeta],
        aborted_ranges: &Arc<AbortedRanges>,
        stats: &mut CleanStats,
    ) -> Result<(OffsetMap, Offset), PassError> {
        let from = range.first_dirty;
        let records = (range.first_uncleanable - from).max(0) as u64;
        let mut map = OffsetMap::new(records, self.config.dedupe_buffer_bytes, &self.host.random_hash_key());
        for segment in dirty {
            let (sender, pieces) = mpsc::channel::<ReadPiece>(QUEUE_DEPTH);
            let mapping = async {
                let mut groups = pieces.ready_chunks(QUEUE_DEPTH);
                while let Some(pieces) = groups.next().await {
                    stats.bytes_read += pieces.iter().map(|(_, bytes)| bytes.len() as u64).sum::<u64>();
                    let aborted_ranges = aborted_ranges.clone();
                    let mapping = self.host.compute(move || {
                        let result = map_pieces(&mut map, &aborted_ranges, &pieces, from);
                        (map, result)
                    });
                    let (returned, result) = mapping.await;
                    map = returned;
                    match result {
                        Ok(None) => {}
                        Ok(Some(full_at)) => return Ok((map, Some(full_at))),
                        Err((position, bad)) => return Err(self.bad_batch(segment, position, bad)),
                    }
                }
                Ok((map, None))
            };
            let ((), (returned, full_at)) = try_join(self.read_ahead(segment, sender), mapping).await?;
            map = returned;
            if let Some(full_at) = full_at {
                return Ok((map, full_at));
            }
        }
        Ok((map, range.first_uncleanable))
    }

    /// Phase two for the first of `remaining` and the following segments that can be merged with it. Returns
    /// the number of segments consumed.
    async fn clean_group(
        &self,
        remaining: &[SegmentMeta],
        ends: &[Offset],
        aborted: &[AbortedTxnEntry],
        rules: &Arc<FilterRules>,
        config: &LogConfig,
        report: &mut CleanReport,
    ) -> Result<usize, PassError> {
        let (base, base_offset) = (&remaining[0], remaining[0].base_offset);
        let path = self.log.directory().join(cleaned_name(base_offset));
        self.shared()
            .check_space_for_copy(remaining.iter().map(|s| s.size).sum::<u64>().min(config.segment_bytes))?;
        let mut output = {
            // Partition deletion accesses the directory under this lock.
            let _lock = self.shared().lock_maintenance().await;
            self.check_not_abandoned()?;
            let (interval, buffer_bytes) = (config.index_interval_bytes, self.config.io_buffer_bytes);
            SegmentWriter::create(&self.shared().disk, &path, base_offset, interval, buffer_bytes).await?
        };
        let swap_result = async {
            let mut is_unchanged = true;
            let mut consumed = 0;
            while let Some(next) = remaining.get(consumed) {
                let group = SegmentGroup { base_offset, size: output.size() };
                if consumed > 0 && !can_merge(group, next, ends[consumed], config) {
                    break;
                }
                is_unchanged &= self.clean_segment(next, &mut output, rules, &mut report.stats).await?;
                consumed += 1;
            }
            // Taken for an unchanged segment too, or its markers would be indexed with the next group.
            let had_batches = self.filter_state.borrow_mut().take_aborted_with_batches();
            if is_unchanged && consumed == 1 {
                return Ok((consumed, None));
            }
            let (new, index) = output.finish(&self.shared().gates).await?;
            let (end, newest) = (ends[consumed - 1], &remaining[consumed - 1]);
            let new = SegmentMeta { created_ms: base.created_ms, modified_ms: newest.modified_ms, ..new };
            if new.needs_modification_time() {
                self.shared().disk.set_modified(&path, new.modified_ms).await?;
            }
            // Aborted transactions with no batches left are dropped from the index, even though their markers
            // remain.
            let aborted =
                aborted.iter().filter(|entry| had_batches.binary_search(&entry.marker_offset).is_ok());
            let content = NewSegment {
                path: path.clone(),
                segment: new,
                index,
                aborted: aborted.copied().collect(),
                repair: None,
            };
            match self
                .log
                .replace_segments(
                    self.store,
                    &remaining[..consumed],
                    end,
                    self.truncations_and_repairs,
                    content,
                )
                .await?
            {
                true => Ok((consumed, Some(new.size))),
                false => Err(PassError::Abandoned),
            }
        };
        let swap_result: Result<_, PassError> = swap_result.await;
        // The next startup removes an unused copy if this fails.
        let _ = match swap_result {
            Ok((_, Some(_))) => Ok(()),
            Ok((_, None)) if self.shared().has_space_headroom() => {
                schedule_removal(&self.shared().disk, &path).await
            }
            _ => self.shared().disk.remove(&path).await,
        };
        let (consumed, new_size) = swap_result?;
        let size: u64 = remaining[..consumed].iter().map(|s| s.size).sum();
        report.segments.0 += consumed;
        report.segments.1 += 1;
        report.bytes.0 += size;
        report.bytes.1 += new_size.unwrap_or(size);
        Ok(consumed)
    }

    /// Copies the retained records of a segment. Returns whether nothing changed.
    async fn clean_segment(
        &self,
        segment: &SegmentMeta,
        output: &mut SegmentWriter<D>,
        rules: &Arc<FilterRules>,
        stats: &mut CleanStats,
    ) -> Result<bool, PassError> {
        let (sender, pieces) = mpsc::channel(QUEUE_DEPTH);
        let (mut cleaned, mut to_write) = mpsc::channel(QUEUE_DEPTH);
        let filtering = async move {
            let mut groups = pieces.ready_chunks(QUEUE_DEPTH);
            while let Some(pieces) = groups.next().await {
                let (rules, mut filter_state) = (rules.clone(), self.filter_state.take());
                let computing = self.host.compute(move || {
                    let filtered = filter_pieces(&rules, &mut filter_state, &pieces);
                    (filter_state, filtered)
                });
                let (filter_state, filtered) = computing.await;
                self.filter_state.replace(filter_state);
                let filtered = filtered.map_err(|(position, bad)| self.bad_batch(segment, position, bad))?;
                for piece in filtered {
                    if cleaned.send(piece).await.is_err() {
                        return Ok(());
                    }
                }
            }
            Ok(())
        };
        let writing = async {
            let mut is_unchanged = true;
            while let Some(filtered) = to_write.next().await {
                self.write(filtered, output, stats, &mut is_unchanged).await?;
            }
            Ok(is_unchanged)
        };
        let ((), (), is_unchanged) = try_join3(self.read_ahead(segment, sender), filtering, writing).await?;
        Ok(is_unchanged)
    }

    /// Appends a filtered piece to the new segment.
    async fn write(
        &self,
        filtered: FilterResult,
        output: &mut SegmentWriter<D>,
        stats: &mut CleanStats,
        is_unchanged: &mut bool,
    ) -> Result<(), PassError> {
        *is_unchanged &= filtered.is_unchanged;
        if output.size() + filtered.bytes.len() as u64 > i32::MAX as u64 {
            // Recompression can enlarge batches, and index positions have only 31 bits.
            let reason = "the compacted segment would exceed 2 GiB".to_owned();
            return Err(PassError::Uncleanable(reason));
        }
        self.host.throttle(filtered.bytes.len()).await;
        output.add(&filtered, &self.shared().gates).await?;
        *stats += filtered.stats;
        add(&self.shared().counters.cleaner_written_bytes, filtered.bytes.len() as u64);
        Ok(())
    }

    /// Reads a segment until its end, or until the receiver is dropped.
    async fn read_ahead(
        &self,
        segment: &SegmentMeta,
        mut sender: mpsc::Sender<ReadPiece>,
    ) -> Result<(), PassError> {
        let mut pieces = self.open_reader(segment).await?;
        loop {
            self.check_not_abandoned()?;
            let piece = pieces.next().await?;
            let Some((position, bytes)) = self.unpack_piece(segment, piece)? else { return Ok(()) };
            self.host.throttle(bytes.len()).await;
            if sender.send((position, bytes)).await.is_err() {
                return Ok(());
            }
        }
    }

    async fn open_reader(&self, segment: &SegmentMeta) -> Result<PieceReader<D>, PassError> {
        let file = self.log.open_uncached(segment.base_offset).await?;
        Ok(PieceReader::new(file, segment.size, self.config.io_buffer_bytes))
    }

    /// Returns the batches of a piece, or `None` at the end of the segment.
    fn unpack_piece(&self, segment: &SegmentMeta, piece: Piece) -> Result<Option<ReadPiece>, PassError> {
        match piece {
            Piece::Batches(position, bytes) => {
                add(&self.shared().counters.cleaner_read_bytes, bytes.len() as u64);
                Ok(Some((position, bytes)))
            }
            Piece::NotABatch(at, error) => Err(self.bad_batch(segment, at, BadBatch { position: 0, error })),
            Piece::End => Ok(None),
        }
    }

    fn bad_batch(&self, segment: &SegmentMeta, position: u64, bad_batch: BadBatch) -> PassError {
        let path = self.log.segment_file(segment.base_offset, "log");
        PassError::BadBatch(
            segment.base_offset,
            format!(
                "{} at byte {}: {}",
                path.display(),
                position + bad_batch.position as u64,
                bad_batch.error
            ),
        )
    }
}
