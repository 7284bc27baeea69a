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
    decide::{Cleanable, Growing, LogFacts, assess, dirty_segments, fits, must_roll},
    filter::{BadBatch, CleanStats, FilterRules, Filtered, LastOfProducer, ReadPiece, filter_all, note_all},
    host::{CleanerConfig, CleanerHost},
    offset_map::OffsetMap,
    outcomes::{Outcomes, Progress},
    output::Output,
    pieces::{Piece, Pieces},
    swap::{NewSegment, cleaned_name},
};
use crate::aborted::Aborted;
use crate::config::LogConfig;
use crate::disk::{Disk, DiskFile};
use crate::error::StorageError;
use crate::partition::error::ReadError;
use crate::partition::log::{LogInner, PartitionLog};
use crate::partition::segment::SegmentMeta;
use crate::partition::state::LogState;
use crate::store::ShardStore;
use crate::store::flusher::checkpoint_logs;
use crate::store::shared::{Shared, add};
use crate::types::{Offset, TopicIdPartition};

/// The depth of the queues between reading, filtering and writing. They let I/O and CPU work overlap, and
/// give an idle-priority thread more work each time it is scheduled.
const PIECES_AHEAD: usize = 4;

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
    /// The size of those segments before and after cleaning.
    pub bytes: (u64, u64),
    pub stats: CleanStats,
}

/// Why a pass ends early.
enum Stop {
    /// The log or one of its segments was deleted or changed, or the store is closing.
    Abandoned,
    /// The segment with this base offset has a batch that cannot be read.
    BadBatch(Offset, String),
    /// The log holds bytes that cannot be cleaned.
    Uncleanable(String),
    Storage(StorageError),
}

impl<E: Into<StorageError>> From<E> for Stop {
    fn from(error: E) -> Self {
        match error.into() {
            // Retention or topic deletion removed the file concurrently.
            StorageError::Disk(error) if error.is_not_found() => Self::Abandoned,
            error => Self::Storage(error),
        }
    }
}

/// Runs one pass over a log. Returns `None` if the pass was abandoned. A log with damaged or unreadable files
/// is marked as uncleanable.
pub(crate) async fn clean<D: Disk, H: CleanerHost>(
    store: &ShardStore<D>,
    log: &Rc<LogInner<D>>,
    host: &H,
    config: &CleanerConfig,
    now_ms: i64,
) -> Result<Option<CleanReport>, StorageError> {
    let (truncations, recycled_files, deleted_segments) = {
        let state = log.state.borrow();
        (state.truncations, state.recycled_files, state.deleted_segments)
    };
    let pass =
        Pass { store, log, host, config, now_ms, truncations, recycled_files, progress: RefCell::default() };
    let has_lost_files = || {
        let state = log.state.borrow();
        pass.is_outdated() || !state.is_online() || state.deleted_segments != deleted_segments
    };
    match pass.run().await {
        Ok(report) => Ok(Some(report)),
        Err(Stop::Abandoned) => Ok(None),
        // The pass ran into a truncation or a deleted segment. Real damage will also stop the next pass.
        Err(Stop::Uncleanable(_) | Stop::BadBatch(..)) if has_lost_files() => Ok(None),
        Err(Stop::Storage(error)) if has_lost_files() && is_of_this_log(&error) => Ok(None),
        Err(Stop::BadBatch(base_offset, why)) => {
            log.give_up(why);
            // If verification finds damage, the repair lets compaction resume.
            drop(
                PartitionLog { inner: log.clone() }
                    .verify_segment(base_offset, async |bytes| host.pace(bytes).await)
                    .await,
            );
            Ok(None)
        }
        Err(Stop::Uncleanable(why)) => {
            log.give_up(why);
            Ok(None)
        }
        Err(Stop::Storage(error)) if is_of_this_log(&error) => {
            log.give_up(error.to_string());
            Ok(None)
        }
        Err(Stop::Storage(error)) => Err(error),
    }
}

/// Whether an error concerns only one log's files, so that other logs can still be cleaned.
pub(crate) fn is_of_this_log(error: &StorageError) -> bool {
    match error {
        StorageError::Corrupt { .. } => true,
        StorageError::Disk(error) => !error.is_out_of_space(),
        _ => false,
    }
}

impl LogState {
    /// Whether a pass may start. False during a restore, and while the log has a
    /// [`Cut`](crate::partition::Cut).
    pub(crate) fn may_begin_pass(&self) -> bool {
        self.is_compacted() && self.upload_limit().is_none() && !self.is_unverified()
    }

    /// Whether the local cleaner currently compacts this log.
    pub(crate) fn is_compacted(&self) -> bool {
        let is_local = self.config.tiering.is_none()
            || self.config.planted.has(crate::planted::PlantedBug::LocalCleanerOn);
        self.config.cleanup_compact
            && is_local
            && self.uncleanable.is_none()
            && self.is_online()
            && !self.is_damaged()
    }

    fn facts(&self, now_ms: i64) -> LogFacts<'_> {
        LogFacts {
            segments: &self.segments,
            clean_end: self.clean_end,
            log_start: self.log_start,
            stable_end: self.last_stable_offset(),
            now_ms,
        }
    }

    /// The dirty ratio according to the in-memory metadata, or `None` if the log is not compacted.
    pub(crate) fn dirty_ratio(&self, now_ms: i64) -> Option<f64> {
        self.is_compacted().then(|| assess(&self.facts(now_ms), &self.config).dirty_ratio())
    }
}

impl<D: Disk> LogInner<D> {
    /// Excludes the log from compaction until the next restart, so that it does not block other logs.
    pub(crate) fn give_up(&self, why: String) {
        let partition = format!("{}-{}", self.topic, self.id.partition);
        tracing::error!(partition, why, "cannot compact the log; skipping it until the next start");
        self.state.borrow_mut().compaction_given_up(why.into());
    }

    /// Whether flushing the journaled batches to segments would give compaction more work now.
    fn is_flush_due(&self, now_ms: i64) -> bool {
        let state = self.state.borrow();
        let Some(ahead) = state.segments_ahead(self.index.into()).filter(|_| state.is_compacted()) else {
            return false;
        };
        let (config, active) = (&state.config, state.segments.last().map(|active| active.base_offset));
        let found = assess(&LogFacts { segments: &ahead, ..state.facts(now_ms) }, config);
        let has_more = active.is_none_or(|active| found.first_uncleanable > active);
        has_more && found.is_due(config) || ahead.last().is_some_and(|s| must_roll(s, config, now_ms))
    }

    /// Returns the cleanable range, after rolling the active segment if it exceeds `max.compaction.lag.ms`.
    pub(crate) async fn cleanable(&self, now_ms: i64) -> Result<Cleanable, ReadError> {
        self.learn_timestamps(now_ms).await?;
        if self.is_flush_due(now_ms) {
            self.flush_early().await?;
        }
        let is_roll_due = || {
            let state = self.state.borrow();
            let active = state.segments.last();
            state.is_compacted() && active.is_some_and(|s| must_roll(s, &state.config, now_ms))
        };
        if is_roll_due() {
            let _lock = self.shared.maintenance.lock().await;
            let _writing = self.writing().await;
            if is_roll_due() {
                self.roll().await?;
            }
        }
        let state = self.state.borrow();
        Ok(assess(&state.facts(now_ms), &state.config))
    }

    /// Loads the timestamps of dirty segments that the compaction lag settings require.
    async fn learn_timestamps(&self, now_ms: i64) -> Result<(), ReadError> {
        let config = self.state.borrow().config.clone();
        if config.min_compaction_lag_ms == 0 && config.max_compaction_lag_ms == i64::MAX {
            return Ok(());
        }
        let dirty = {
            let state = self.state.borrow();
            let facts = state.facts(now_ms);
            state.segments[dirty_segments(&facts)].to_vec()
        };
        for segment in dirty {
            if config.min_compaction_lag_ms > 0 && segment.max_timestamp.is_none() {
                self.largest_timestamp(&segment, false).await?;
            }
            if config.max_compaction_lag_ms < i64::MAX && segment.first_timestamp.is_none() {
                let file = self.open_segment(&segment).await?;
                let header = file.read_at(0, BATCH_HEADER_BYTES).await?;
                let Ok((header, _)) = BatchHeader::ref_from_prefix(&header) else { continue };
                let first_timestamp = Some(header.max_timestamp.get());
                let mut state = self.state.borrow_mut();
                state.segment_looked_into(&segment, |known| known.first_timestamp = first_timestamp);
            }
        }
        Ok(())
    }

    /// Syncs the active segment and writes a checkpoint. Closed segments may change only after a checkpoint
    /// identifies the active one for recovery.
    pub(crate) async fn settle_checkpoint(&self, store: &ShardStore<D>) -> Result<(), StorageError> {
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
    /// The log's truncation count when the pass began.
    truncations: u64,
    /// The log's count of recycled files when the pass began.
    recycled_files: u64,
    /// The transactions and leader epoch seen so far in the second phase.
    progress: RefCell<Progress>,
}

impl<D: Disk, H: CleanerHost> Pass<'_, D, H> {
    async fn run(&self) -> Result<CleanReport, Stop> {
        {
            let _lock = self.shared().maintenance.lock().await;
            self.go_on()?;
            self.log.settle_checkpoint(self.store).await?;
        }
        let (found, segments, ends, dirty) = {
            let state = self.log.state.borrow();
            let facts = state.facts(self.now_ms);
            let found = assess(&facts, &state.config);
            let closed = state.segments.partition_point(|s| s.base_offset < found.first_uncleanable);
            let ends: Vec<Offset> = state.segments.iter().skip(1).map(|s| s.base_offset).collect();
            (found, state.segments[..closed].to_vec(), ends, dirty_segments(&facts).start)
        };
        if !self.log.state.borrow().may_begin_pass() {
            return Err(Stop::Abandoned);
        }
        self.log.state.borrow_mut().rewriting(found.first_uncleanable);
        let aborted = self.aborted_below(found.first_uncleanable).await?;
        let outcomes = Arc::new(Outcomes::new(&aborted, self.log.state.borrow().config.planted));
        let mut stats = CleanStats::default();
        let dirty = &segments[dirty.min(segments.len())..];
        let (map, map_end) = self.note_dirty(&found, dirty, &outcomes, &mut stats).await?;
        let mut report = CleanReport {
            partition: self.log.id,
            topic: self.log.topic.clone(),
            first_dirty: found.first_dirty,
            clean_end: map_end,
            is_map_full: map_end < found.first_uncleanable,
            keys: map.len(),
            map_bytes: map.heap_bytes(),
            segments: (0, 0),
            bytes: (0, 0),
            stats,
        };
        let (rules, config) = {
            let state = self.log.state.borrow();
            let last_of_producer = state.producers.entries();
            let last_of_producer = last_of_producer.map(|entry| {
                let in_sequence = entry.batches.back().map(|last| last.last_offset.0);
                (entry.producer_id.0, LastOfProducer { in_sequence, of_all: entry.last_offset.0 })
            });
            let rules = FilterRules {
                map,
                map_end,
                now_ms: self.now_ms,
                delete_retention_ms: state.config.delete_retention_ms,
                is_fully_replicated: self.host.is_fully_replicated(self.log.id),
                last_of_producer: last_of_producer.collect(),
                outcomes,
            };
            (Arc::new(rules), state.config.clone())
        };
        let known = segments.partition_point(|s| s.base_offset < map_end);
        let mut rest = &segments[..known];
        while !rest.is_empty() {
            let taken = self
                .clean_neighbours(rest, &ends[known - rest.len()..], &aborted, &rules, &config, &mut report)
                .await?;
            rest = &rest[taken..];
        }
        let _lock = self.shared().maintenance.lock().await;
        self.go_on()?;
        self.log.state.borrow_mut().compacted(map_end);
        checkpoint_logs(self.shared(), &self.store.checkpoints, &[self.log.index]).await?;
        Ok(report)
    }

    fn shared(&self) -> &Rc<Shared<D>> {
        &self.store.shared
    }

    /// Whether the log was truncated or had a file recycled since the pass began. After a truncation (unclean
    /// election), the offset map may describe records that were replaced. After recycling (a change of
    /// `cleanup.policy`), the pass may have read another segment's bytes.
    fn is_outdated(&self) -> bool {
        let state = self.log.state.borrow();
        state.truncations != self.truncations || state.recycled_files != self.recycled_files
    }

    /// Fails if the pass must be abandoned.
    fn go_on(&self) -> Result<(), Stop> {
        let is_there = self.log.state.borrow().is_online()
            && !self.log.state.borrow().is_damaged()
            && !self.is_outdated()
            && (self.log.state.borrow().config.tiering.is_none() || self.log.state.borrow().is_compacted());
        let switches = &self.shared().switches;
        match is_there && !switches.closing.get() && switches.failed.borrow().is_none() {
            true => Ok(()),
            false => Err(Stop::Abandoned),
        }
    }

    /// The transactions that were aborted and have records below `end`.
    async fn aborted_below(&self, end: Offset) -> Result<Vec<Aborted>, Stop> {
        let log = self.log;
        let from_start = async || {
            let start = log.state.borrow().first_batch_offset();
            log.aborted_between(start, end).await
        };
        match log.undisturbed(from_start).await {
            Ok(found) => Ok(found),
            Err(ReadError::Storage(error)) => Err(error.into()),
            Err(_) => Err(Stop::Abandoned),
        }
    }

    /// Phase one: builds the offset map of the dirty section. Also returns the end of the mapped range.
    async fn note_dirty(
        &self,
        found: &Cleanable,
        dirty: &[SegmentMeta],
        outcomes: &Arc<Outcomes>,
        stats: &mut CleanStats,
    ) -> Result<(OffsetMap, Offset), Stop> {
        let from = found.first_dirty;
        let records = (found.first_uncleanable - from).max(0) as u64;
        let mut map = OffsetMap::new(records, self.config.dedupe_buffer_bytes, &self.host.secret());
        for segment in dirty {
            let (read, pieces) = mpsc::channel::<ReadPiece>(PIECES_AHEAD);
            let noting = async {
                let mut gathered = pieces.ready_chunks(PIECES_AHEAD);
                while let Some(pieces) = gathered.next().await {
                    stats.bytes_read += pieces.iter().map(|(_, bytes)| bytes.len() as u64).sum::<u64>();
                    let outcomes = outcomes.clone();
                    let noting = self.host.compute(move || {
                        let noted = note_all(&mut map, &outcomes, &pieces, from);
                        (map, noted)
                    });
                    let (returned, noted) = noting.await;
                    map = returned;
                    match noted {
                        Ok(None) => {}
                        Ok(Some(full_at)) => return Ok((map, Some(full_at))),
                        Err((position, bad)) => return Err(self.bad(segment, position, bad)),
                    }
                }
                Ok((map, None))
            };
            let ((), (returned, full_at)) = try_join(self.read_ahead(segment, read), noting).await?;
            map = returned;
            if let Some(full_at) = full_at {
                return Ok((map, full_at));
            }
        }
        Ok((map, found.first_uncleanable))
    }

    /// Phase two for the first of `remaining` and the following segments that can be merged with it. Returns
    /// the number of segments consumed.
    async fn clean_neighbours(
        &self,
        rest: &[SegmentMeta],
        ends: &[Offset],
        aborted: &[Aborted],
        rules: &Arc<FilterRules>,
        config: &LogConfig,
        report: &mut CleanReport,
    ) -> Result<usize, Stop> {
        let (base, base_offset) = (&rest[0], rest[0].base_offset);
        let path = self.log.directory().join(cleaned_name(base_offset));
        self.shared()
            .check_space_for_copy(rest.iter().map(|s| s.size).sum::<u64>().min(config.segment_bytes))?;
        let mut output = {
            // Partition deletion accesses the directory under this lock.
            let _lock = self.shared().maintenance.lock().await;
            self.go_on()?;
            let (interval, piece) = (config.index_interval_bytes, self.config.io_buffer_bytes);
            Output::create(&self.shared().disk, &path, base_offset, interval, piece).await?
        };
        let exchanged = async {
            let mut is_unchanged = true;
            let mut taken = 0;
            while let Some(next) = rest.get(taken) {
                let growing = Growing { base_offset, size: output.size() };
                if taken > 0 && !fits(growing, next, ends[taken], config) {
                    break;
                }
                is_unchanged &= self.copy(next, &mut output, rules, &mut report.stats).await?;
                taken += 1;
            }
            if is_unchanged && taken == 1 {
                return Ok((taken, None));
            }
            let (new, index) = output.finish(&self.shared().gates).await?;
            let (end, newest) = (ends[taken - 1], &rest[taken - 1]);
            let new = SegmentMeta { created_ms: base.created_ms, modified_ms: newest.modified_ms, ..new };
            if new.needs_modification_time() {
                self.shared().disk.set_modified(&path, new.modified_ms).await?;
            }
            // Aborted transactions without batches leave the index, even though their markers remain.
            let had_batches = self.progress.borrow_mut().take_aborted_with_batches();
            let aborted = aborted.iter().filter(|entry| had_batches.binary_search(&entry.marker).is_ok());
            let content = NewSegment {
                path: path.clone(),
                segment: new,
                index,
                aborted: aborted.copied().collect(),
                repair: None,
            };
            match self
                .log
                .replace_segments(self.store, &rest[..taken], end, self.truncations, content)
                .await?
            {
                true => Ok((taken, Some(new.size))),
                false => Err(Stop::Abandoned),
            }
        };
        let exchanged: Result<_, Stop> = exchanged.await;
        if !matches!(exchanged, Ok((_, Some(_)))) {
            // The file is no longer needed. If removal fails, the next startup removes it.
            let _ = self.shared().disk.remove(&path).await;
        }
        let (taken, new_size) = exchanged?;
        let size: u64 = rest[..taken].iter().map(|s| s.size).sum();
        report.segments.0 += taken;
        report.segments.1 += 1;
        report.bytes.0 += size;
        report.bytes.1 += new_size.unwrap_or(size);
        Ok(taken)
    }

    /// Copies the retained records of a segment. Returns whether nothing changed.
    async fn copy(
        &self,
        segment: &SegmentMeta,
        output: &mut Output<D>,
        rules: &Arc<FilterRules>,
        stats: &mut CleanStats,
    ) -> Result<bool, Stop> {
        let (read, pieces) = mpsc::channel(PIECES_AHEAD);
        let (mut cleaned, mut to_write) = mpsc::channel(PIECES_AHEAD);
        let filtering = async move {
            let mut gathered = pieces.ready_chunks(PIECES_AHEAD);
            while let Some(pieces) = gathered.next().await {
                let (rules, mut progress) = (rules.clone(), self.progress.take());
                let computing = self.host.compute(move || {
                    let filtered = filter_all(&rules, &mut progress, &pieces);
                    (progress, filtered)
                });
                let (progress, filtered) = computing.await;
                self.progress.replace(progress);
                let filtered = filtered.map_err(|(position, bad)| self.bad(segment, position, bad))?;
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
        let ((), (), is_unchanged) = try_join3(self.read_ahead(segment, read), filtering, writing).await?;
        Ok(is_unchanged)
    }

    /// Appends a filtered piece to the new segment.
    async fn write(
        &self,
        filtered: Filtered,
        output: &mut Output<D>,
        stats: &mut CleanStats,
        is_unchanged: &mut bool,
    ) -> Result<(), Stop> {
        *is_unchanged &= filtered.is_unchanged;
        if output.size() + filtered.bytes.len() as u64 > i32::MAX as u64 {
            // Recompression can enlarge batches, and index positions have only 31 bits.
            let what = "the compacted segment would exceed 2 GiB".to_owned();
            return Err(Stop::Uncleanable(what));
        }
        self.host.pace(filtered.bytes.len()).await;
        output.add(&filtered, &self.shared().gates).await?;
        *stats += filtered.stats;
        add(&self.shared().counters.cleaner_written_bytes, filtered.bytes.len() as u64);
        Ok(())
    }

    /// Reads a segment until its end, or until the receiver is dropped.
    async fn read_ahead(&self, segment: &SegmentMeta, mut to: mpsc::Sender<ReadPiece>) -> Result<(), Stop> {
        let mut pieces = self.pieces(segment).await?;
        loop {
            self.go_on()?;
            let piece = pieces.next().await?;
            let Some((position, bytes)) = self.whole(segment, piece)? else { return Ok(()) };
            self.host.pace(bytes.len()).await;
            if to.send((position, bytes)).await.is_err() {
                return Ok(());
            }
        }
    }

    async fn pieces(&self, segment: &SegmentMeta) -> Result<Pieces<D>, Stop> {
        let file = self.log.open_uncached(segment.base_offset).await?;
        Ok(Pieces::new(file, segment.size, self.config.io_buffer_bytes))
    }

    /// Returns the batches of a piece, or `None` at the end of the segment.
    fn whole(&self, segment: &SegmentMeta, piece: Piece) -> Result<Option<ReadPiece>, Stop> {
        match piece {
            Piece::Batches(position, bytes) => {
                add(&self.shared().counters.cleaner_read_bytes, bytes.len() as u64);
                Ok(Some((position, bytes)))
            }
            Piece::NotABatch(at, error) => Err(self.bad(segment, at, BadBatch { at: 0, error })),
            Piece::End => Ok(None),
        }
    }

    fn bad(&self, segment: &SegmentMeta, position: u64, bad: BadBatch) -> Stop {
        let path = self.log.segment_file(segment.base_offset, "log");
        Stop::BadBatch(
            segment.base_offset,
            format!("{} at byte {}: {}", path.display(), position + bad.at as u64, bad.error),
        )
    }
}
