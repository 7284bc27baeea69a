//! The state of one partition's log in memory.
//!
//! Everybody may read it; it changes here only. [`LogState`] gives its fields out for reading, and its methods that change something are named by what has happened. After
//! each of them `check` looks whether all fits together, in debug builds and in the simulator.

mod damage;
mod ending;
mod opening;
#[cfg(test)]
mod tests;

use std::{
    ops::{Deref, Range},
    rc::Rc,
};

use crate::aborted::Aborted;
use crate::clock::{MonotonicMs, WallClockMs};
use crate::config::LogConfig;
use crate::journal::Durability;
use crate::partition::aside::Aside;
use crate::partition::backlog::Backlog;
use crate::partition::damage::Damage;
use crate::partition::index::{IndexedBatch, SegmentIndex};
use crate::partition::large_batch::{Bypass, LargeBatchEnd, LargeBatches};
use crate::partition::leader_epoch::LeaderEpochCache;
use crate::partition::producer_state::{
    BatchKind, EarlierProducers, ProducerBatch, ProducerEntry, ProducerStates,
};
use crate::partition::segment::SegmentMeta;
use crate::partition::tail::{Tail, TailBatch};
use crate::partition::transactions::Transactions;
use crate::partition::unsynced::Unsynced;
use crate::planted::PlantedBug;
use crate::store::checkpoint::PartitionCheckpoint;
use crate::store::config::HighWatermarkMode;
use crate::types::{LeaderEpoch, Offset, ProducerId};
use crate::wake::{WakeList, WakeSignal};

/// The offsets of a log, all at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogOffsets {
    /// The first offset that may be read.
    pub log_start_offset: Offset,
    /// The offset that the next record gets.
    pub log_end_offset: Offset,
    /// Everything below is durable here.
    pub durable_end_offset: Offset,
    /// Everything below is committed and may be read by consumers.
    pub high_watermark: Offset,
    /// Everything below belongs to no open transaction.
    pub last_stable_offset: Offset,
}

/// Why a log does not serve.
#[derive(Debug, Clone, Default)]
pub(crate) enum Availability {
    #[default]
    Online,
    /// Its data is damaged: the message says where.
    Offline(Rc<str>),
    /// It is being deleted, or is gone.
    Deleted,
}

/// A batch that has been placed in the log.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PlacedBatch {
    pub tail: TailBatch,
    pub leader_epoch: LeaderEpoch,
    pub producer: Option<ProducerBatch>,
}

/// What the shard has to note about a log that has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Changed {
    /// It is the log's first change in that commit.
    pub is_first_in_commit: bool,
    /// It is the first since the log was flushed.
    pub is_first_since_flush: bool,
}

/// What is known of a log. Read it through [`LogState`].
#[derive(Debug, Default)]
pub(crate) struct LogFields {
    pub config: Rc<LogConfig>,
    pub availability: Availability,
    /// The local start. Consumers of a tiered log can read from `visible_start` on.
    pub log_start: Offset,
    /// The epoch in which the metadata has this broker lead the partition.
    pub led_in: Option<LeaderEpoch>,
    pub tier: Option<Box<super::tier::Tier>>,
    pub log_end: Offset,
    pub durable_end: Offset,
    pub high_watermark: Offset,
    pub high_watermark_mode: HighWatermarkMode,
    /// Up to where replication has said that all is committed; what of it is not durable here waits for that.
    pub committed_end: Offset,
    /// Everything below can be read from segment files. From here on batches exist in memory (and in the journal).
    pub written_end: Offset,
    pub leader_epochs: LeaderEpochCache,
    /// Producers as of the log end.
    pub producers: ProducerStates,
    /// What producers were as of `written_end`, for the checkpoint.
    pub written_producers: EarlierProducers,
    /// None in a log without transactions.
    pub transactions: Option<Box<Transactions>>,
    pub tail: Tail,
    /// In order of offset; the last one is active. Empty until the first flush.
    pub segments: Vec<SegmentMeta>,
    /// Index of the active segment, possibly only of its later part.
    pub active_index: SegmentIndex,
    /// How far the active segment's file has been preallocated. Bytes.
    pub preallocated: u64,
    /// Bytes of batches that are not in segment files.
    pub unwritten_bytes: u64,
    /// Everything below was compacted: each key occurs there once.
    pub clean_end: Offset,
    /// Compaction is putting new segment files in the place of old ones, or the log is being truncated: nobody should open any meanwhile.
    pub is_swapping: bool,
    /// How often that has happened, or a file was recycled.
    pub swaps: u64,
    /// How often the log was truncated.
    pub truncations: u64,
    /// How many of its segments retention has deleted.
    pub deleted_segments: u64,
    /// How many files of those were recycled.
    pub recycled_files: u64,
    /// Why compaction leaves this log alone until the next start, if it does.
    pub uncleanable: Option<Rc<str>>,
    /// What may have been written and not synced.
    pub unsynced: Unsynced,
    /// The commit that last touched this log.
    pub last_commit: u64,
    /// Up to this commit the journal has nothing to add to the segments; 0 if the log was never truncated or recreated.
    pub journal_from: u64,
    /// Batches were appended behind a gap: what the segments hold behind the checkpoint may not be all that continues the log.
    pub has_gaps: bool,
    /// The log is being truncated: nothing is appended meanwhile.
    pub is_truncating: bool,
    /// It is about to be handed over to another directory, and takes no more changes.
    pub is_sealed: bool,
    /// Directory and metadata file exist.
    pub has_directory: bool,
    /// It waits in the shard's list of logs to be flushed.
    pub is_dirty: bool,
    pub waiters: WakeList,
    pub backlog: Backlog,
    /// Batches that go straight to the segment, if there have been any lately.
    pub large_batches: Option<Box<LargeBatches>>,
    /// From here on every offset has a record, unless that is missing.
    pub gaps_below: Offset,
    /// What format version 1 made `gaps_below`, which it does not record.
    pub assumed_gaps_below: Offset,
    pub damage: Damage,
    /// How many of `segments` are corrupt.
    pub corrupt_segments: usize,
    /// The checkpoint may still show damage that is repaired.
    pub has_unrecorded_repair: bool,
    /// Its directory may have files that were set aside for a repair.
    pub has_damaged_files: bool,
    /// Its checkpoints list its segments and its damage: format version 2.
    pub records_integrity: bool,
    /// Records that are set aside while the log is copied again.
    pub aside: Option<Aside>,
    /// Of a log that is offline: what was known of it before.
    pub last_checkpoint: Option<Box<PartitionCheckpoint>>,
}

/// The state of a log: [`LogFields`] for everybody to read, and all that changes them.
#[derive(Debug)]
pub(crate) struct LogState {
    log: LogFields,
}

impl Deref for LogState {
    type Target = LogFields;

    fn deref(&self) -> &LogFields {
        &self.log
    }
}

/// What can be told from the fields.
impl LogFields {
    pub fn is_online(&self) -> bool {
        matches!(self.availability, Availability::Online)
    }

    /// Where the oldest transaction begins that has no end below the high watermark; without one that is the high watermark.
    pub fn last_stable_offset(&self) -> Offset {
        let first_unstable =
            self.transactions.as_ref().and_then(|transactions| transactions.first_unstable());
        match first_unstable {
            // Retention may have passed its beginning.
            Some(start) => start.max(self.log_start).min(self.high_watermark),
            None => self.high_watermark,
        }
    }

    pub fn offsets(&self) -> LogOffsets {
        LogOffsets {
            log_start_offset: self.visible_start(),
            log_end_offset: self.log_end,
            durable_end_offset: self.durable_end,
            high_watermark: self.high_watermark,
            last_stable_offset: self.last_stable_offset(),
        }
    }

    /// Whether the producer has an open transaction here.
    pub fn has_open_transaction(&self, id: ProducerId) -> bool {
        let has_open = || self.producers.get(id).is_some_and(|entry| entry.transaction_start.is_some());
        self.transactions.is_some() && has_open()
    }

    /// Producers as of `written_end`.
    pub fn producers_as_written(&self) -> Vec<ProducerEntry> {
        self.written_producers.all(&self.producers)
    }

    /// Bytes of all batches, on disk or not yet.
    pub fn size_bytes(&self) -> u64 {
        self.segments.iter().map(|s| s.size).sum::<u64>() + self.unwritten_bytes
    }

    /// The aborted transactions that no closed segment tells of.
    pub fn aborted(&self) -> &[Aborted] {
        self.transactions.as_ref().map_or(&[], |transactions| transactions.aborted())
    }

    /// Those of them that ended below `end`.
    pub fn aborted_below(&self, end: Offset) -> Vec<Aborted> {
        self.aborted().iter().take_while(|aborted| aborted.marker < end).copied().collect()
    }

    /// The first closed segment with aborted transactions that ends behind `offset`, and where it ends.
    pub fn next_with_aborted(&self, offset: Offset) -> Option<(SegmentMeta, Offset)> {
        let first = self.segments.partition_point(|s| s.base_offset <= offset).saturating_sub(1);
        let neighbours = self.segments[first.min(self.segments.len())..].windows(2);
        let ends = neighbours.map(|pair| (pair[0], pair[1].base_offset));
        ends.into_iter().find(|(segment, end)| segment.has_aborted && *end > offset)
    }

    /// Number of the segment that may hold `offset`, and the offset where it ends.
    pub fn segment_for(&self, offset: Offset) -> Option<(SegmentMeta, Offset)> {
        let next = self.segments.partition_point(|s| s.base_offset <= offset);
        // An offset below the first segment belongs to it: the log may start in a gap.
        let at = next.saturating_sub(1);
        let end = self.segments.get(at + 1).map_or(self.written_end, |s| s.base_offset);
        Some((*self.segments.get(at)?, end))
    }

    /// Whether the segment with this base offset is the active one.
    pub fn is_active(&self, base_offset: Offset) -> bool {
        self.segments.last().is_some_and(|active| active.base_offset == base_offset)
    }

    /// Bytes on the heap.
    pub fn heap_bytes(&self) -> usize {
        self.tail.heap_bytes()
            + self.segments.capacity() * size_of::<SegmentMeta>()
            + self.active_index.heap_bytes()
            + self.producers.heap_bytes()
            + self.written_producers.heap_bytes()
            + self.transactions.as_ref().map_or(0, |transactions| transactions.heap_bytes())
            + self.leader_epochs.entries().len() * 16
            + self.waiters.heap_bytes()
    }

    /// What holds at any time while the log is online.
    fn check(&self) {
        if !cfg!(debug_assertions) || !self.is_online() {
            return;
        }
        assert!(self.log_start <= self.log_end, "the log start is within the log: {self:?}");
        assert!(self.high_watermark <= self.durable_end, "what is committed is durable here: {self:?}");
        assert!(self.durable_end <= self.log_end, "what is durable was appended: {self:?}");
        assert!(self.written_end <= self.log_end, "what is in segments was appended: {self:?}");
        assert!(self.clean_end <= self.written_end, "what is clean is in segments: {self:?}");

        let bases = || self.segments.iter().map(|segment| segment.base_offset);
        assert!(
            bases().is_sorted_by(|a, b| a < b),
            "each segment begins where the one before it ends: {self:?}"
        );
        assert!(
            bases().next().is_none_or(|first| first <= self.log_start),
            "no segment is missing: {self:?}"
        );
        assert!(bases().next_back().is_none_or(|active| active <= self.written_end), "{self:?}");

        let is_written = self.written_end == self.log_end;
        assert_eq!(is_written, self.unwritten_bytes == 0, "bytes are counted as offsets are: {self:?}");
        assert!(!is_written || self.written_producers.is_empty(), "two states of the same moment: {self:?}");
        let end_in_memory = self.tail.last().map(TailBatch::end_offset);
        assert!(end_in_memory.is_none_or(|end| end == self.log_end), "the log's end is in memory: {self:?}");
        assert!(is_written || end_in_memory.is_some(), "what is not in segments is in memory: {self:?}");
        let latest = self.leader_epochs.entries().last();
        assert!(latest.is_none_or(|epoch| epoch.start_offset <= self.log_end), "{self:?}");
        if let Some(transactions) = &self.transactions {
            transactions.check(&self.producers, self.high_watermark);
        }
    }

    /// The log's end has this batch of a producer: appended at `now_ms`, or found there at a start.
    fn producer_appended(&mut self, batch: &ProducerBatch, now_ms: i64) {
        if batch.kind == BatchKind::Plain {
            return self.producers.apply(batch);
        }
        let before = self.producers.get(batch.producer_id).cloned();
        self.producers.apply(batch);
        let transactions = self.transactions.get_or_insert_default();
        transactions.appended(batch, before, self.high_watermark, now_ms);
        if self.config.planted.has(PlantedBug::UnreplicatedMarkerCounts) {
            transactions.forget_ended();
        }
    }

    /// Moves the high watermark, forward or to where a truncated log ends.
    fn set_high_watermark(&mut self, to: Offset) {
        let (before, stable_before) = (self.high_watermark, self.last_stable_offset());
        self.high_watermark = to;
        if let Some(transactions) = &mut self.transactions {
            transactions.committed(to);
            if transactions.is_empty() {
                self.transactions = None;
            }
        }
        let is_back = self.last_stable_offset() < stable_before;
        assert!(to < before || !is_back, "the last stable offset moves back from {stable_before}: {self:?}");
    }
}

/// Appends, and up to where they are safe.
impl LogState {
    /// The state of an empty log.
    pub fn new(config: Rc<LogConfig>, high_watermark_mode: HighWatermarkMode) -> Self {
        Self { log: LogFields { config, high_watermark_mode, ..LogFields::default() } }
    }

    /// Records are about to be appended: answers how durable that has to be, see [`Unsynced::durability`].
    pub fn appending(
        &mut self,
        records: i64,
        at_least: Durability,
        synced: u64,
        now: (WallClockMs, MonotonicMs),
    ) -> Durability {
        self.log.unsynced.durability(&self.log.config, at_least, synced, records, now)
    }

    /// A batch has come to the log's end: just now, or from the journal at a start.
    pub fn appended(&mut self, batch: &PlacedBatch) {
        let log = &mut self.log;
        assert!(batch.tail.base_offset >= log.log_end, "batches are appended in order");
        if batch.tail.base_offset > log.log_end {
            (log.has_gaps, log.gaps_below) = (true, batch.tail.base_offset);
        }
        log.leader_epochs.assign(batch.leader_epoch, batch.tail.base_offset);
        if let Some(producer) = &batch.producer {
            log.written_producers.keep(producer.producer_id, &log.producers);
            log.producer_appended(producer, batch.tail.appended_ms());
        }
        log.tail.push(batch.tail);
        log.log_end = batch.tail.end_offset();
        log.unwritten_bytes += u64::from(batch.tail.size);
        log.backlog.bytes += u64::from(batch.tail.size);
        log.unsynced.note(batch.tail.commit);
        log.check();
    }

    /// Something of the log was changed by an entry of this commit.
    pub fn changed_in(&mut self, commit: u64) -> Changed {
        Changed {
            is_first_in_commit: std::mem::replace(&mut self.log.last_commit, commit) != commit,
            is_first_since_flush: !std::mem::replace(&mut self.log.is_dirty, true),
        }
    }

    /// Everything below `end` is durable.
    pub fn made_durable(&mut self, end: Offset) {
        let log = &mut self.log;
        log.durable_end = log.durable_end.max(end);
        assert!(log.durable_end <= log.log_end, "nothing is durable that was not appended");
        log.backlog.bytes = match log.durable_end == log.log_end {
            true => 0,
            false => log.tail.from(log.durable_end).map(|batch| u64::from(batch.size)).sum(),
        };
        let committed_end = match log.high_watermark_mode {
            HighWatermarkMode::FollowsDurableEnd => log.durable_end,
            HighWatermarkMode::Replicated => log.committed_end,
        };
        self.committed(committed_end);
    }

    /// Everything below `end` is committed. The high watermark moves forward to there, never back and never past what is durable here: the rest follows when that
    /// is. Answers whether it has moved.
    pub fn committed(&mut self, end: Offset) -> bool {
        let log = &mut self.log;
        log.committed_end = log.committed_end.max(end);
        let high_watermark = end.min(log.durable_end);
        let has_moved = high_watermark > log.high_watermark;
        if has_moved {
            log.set_high_watermark(high_watermark);
            log.waiters.wake_all();
        }
        log.check();
        has_moved
    }

    /// From now on this is who moves the high watermark.
    pub fn high_watermark_mode_changed(&mut self, mode: HighWatermarkMode) {
        self.log.high_watermark_mode = mode;
        if mode == HighWatermarkMode::FollowsDurableEnd {
            self.committed(self.log.durable_end);
        }
    }

    /// Records below `to`, which is within the log, cannot be read any more.
    pub fn log_start_moved(&mut self, to: Offset) {
        let log = &mut self.log;
        let stable_before = log.last_stable_offset();
        log.log_start = log.log_start.max(to);
        if log.last_stable_offset() > stable_before {
            log.waiters.wake_all();
        }
        log.check();
    }

    /// The leader has moved its log start to where this log's is now. What it has deleted was committed.
    pub fn leaders_log_start_taken_over(&mut self) {
        let log = &mut self.log;
        log.set_high_watermark(log.high_watermark.max(log.log_start.min(log.durable_end)));
        log.check();
    }

    /// Producers that were silent for too long are forgotten.
    pub fn producers_expired(&mut self, now_ms: MonotonicMs, expiration_ms: i64) {
        self.log.producers.expire(now_ms, expiration_ms);
        self.log.check();
    }

    /// Up to `count` of the least recently active producers are forgotten; returns how many.
    pub fn producers_evicted(&mut self, count: usize) -> usize {
        let evicted = self.log.producers.evict_oldest(count);
        self.log.check();
        evicted
    }

    /// What is known of the remote part, to be changed.
    pub fn tier(&mut self) -> &mut super::tier::Tier {
        self.log.tier.get_or_insert_default()
    }

    /// Compaction or a repair uses or changes the records below `end`.
    pub fn rewriting(&mut self, end: Offset) {
        self.log.tier.iter_mut().for_each(|tier| tier.rewritten_below = tier.rewritten_below.max(end));
    }

    /// Returns whether that is news. If so, another leader may have changed the remote part.
    pub fn leadership_changed(&mut self, led_in: Option<LeaderEpoch>) -> bool {
        let is_news = std::mem::replace(&mut self.log.led_in, led_in) != led_in;
        self.log.tier.take_if(|_| is_news);
        is_news
    }

    /// The topic's configuration has changed.
    pub fn configured(&mut self, config: Rc<LogConfig>) {
        if let Some(tier) = self.log.tier.as_mut().filter(|_| config.tiering.is_none()) {
            tier.manifest = None;
        }
        self.log.config = config;
    }

    /// Somebody waits for the high watermark to move, or for the log to go away.
    pub fn subscribed(&mut self, signal: &Rc<WakeSignal>) {
        match self.log.is_online() {
            true => self.log.waiters.subscribe(signal),
            false => signal.wake(),
        }
    }

    /// Wakes all who wait.
    pub fn wake_waiters(&mut self) {
        self.log.waiters.wake_all();
    }

    /// Commits up to this one have left memory.
    pub fn evicted(&mut self, up_to_commit: u64) {
        self.log.tail.evict_through(up_to_commit);
        self.log.check();
    }
}

/// Large batches that go straight to the segment.
impl LogState {
    /// What is known of them, to be changed by its own transitions.
    pub fn large_batches(&mut self) -> &mut LargeBatches {
        self.log.large_batches.get_or_insert_default()
    }

    /// Samples the backlog before a batch is appended. Returns whether the log is busy.
    pub fn sample_backlog(&mut self, batch_bytes: usize, threshold: u64) -> bool {
        self.log.backlog.sample(batch_bytes as u64, threshold)
    }

    /// A batch was appended that goes straight to the segment; `end` is where it ends there, if that is known.
    pub fn large_batch_appended(&mut self, batch: &TailBatch, bypass: Bypass, end: Option<LargeBatchEnd>) {
        assert_eq!(batch.end_offset(), self.log.log_end, "it was appended as any other");
        self.large_batches().appended(batch, bypass, end);
    }
}

/// Segments.
impl LogState {
    /// The log has its directory, with the metadata file.
    pub fn directory_created(&mut self) {
        self.log.has_directory = true;
    }

    /// An empty segment was opened at `written_end`, behind the others.
    pub fn segment_opened(&mut self) {
        let log = &mut self.log;
        let is_indexed = log.segments.last().is_some_and(|closed| closed.has_aborted);
        if let Some(transactions) = log.transactions.as_mut().filter(|_| is_indexed) {
            transactions.aborted_written(log.written_end);
        }
        log.segments.push(SegmentMeta::new(log.written_end));
        log.active_index = SegmentIndex::default();
        log.preallocated = 0;
        log.check();
    }

    /// The active segment is about to be closed. If it has aborted transactions, a file with this checksum tells of them.
    pub fn aborted_indexed(&mut self, crc: Option<u32>) {
        let active = self.log.segments.last_mut().expect("it is the active one");
        (active.has_aborted, active.aborted_crc) = (crc.is_some(), crc);
    }

    /// The active segment's file reaches to this position at least.
    pub fn file_extended(&mut self, to: u64) {
        self.log.preallocated = self.log.preallocated.max(to);
    }

    /// The active segment's file is about to be shortened to this length.
    pub fn reservation_released(&mut self, to: u64) {
        self.log.preallocated = self.log.preallocated.min(to);
    }

    /// The oldest batch that no segment had was written to the active segment's end.
    pub fn written_to_segment(&mut self, batch: &TailBatch, producer: Option<&ProducerBatch>) {
        let log = &mut self.log;
        assert!(batch.base_offset >= log.written_end, "batches are written in order");
        let active = log.segments.last_mut().expect("a segment was opened before the write");
        let indexed = IndexedBatch {
            last_offset: batch.last_offset(),
            position: active.size,
            size: batch.size,
            max_timestamp: batch.max_timestamp,
        };
        log.active_index.note(active.base_offset, indexed, log.config.index_interval_bytes);
        active.note(batch.size, batch.max_timestamp, batch.appended_ms());
        log.written_end = batch.end_offset();
        log.unwritten_bytes -= u64::from(batch.size);
        if let Some(producer) = producer {
            log.written_producers.apply(producer);
        }
        if log.written_end == log.log_end {
            log.written_producers = EarlierProducers::default();
        }
        log.check();
    }

    /// All changes of the log are in synced segments and in the checkpoint.
    pub fn flushed(&mut self) {
        self.log.is_dirty = false;
        self.log.large_batches.take_if(|large| large.is_idle());
    }

    /// The active segment has a file of its own now, which a backup does not share.
    pub fn parted_from_backup(&mut self) {
        let active = self.log.segments.last_mut().expect("it is the active one");
        active.is_shared = false;
        self.log.preallocated = active.size;
    }

    /// Something was found out about a segment: `learn` notes it, if the segment is still there and the same.
    pub fn segment_looked_into(&mut self, segment: &SegmentMeta, learn: impl FnOnce(&mut SegmentMeta)) {
        let is_it =
            |s: &&mut SegmentMeta| (s.base_offset, s.revision) == (segment.base_offset, segment.revision);
        if let Some(known) = self.log.segments.iter_mut().find(is_it) {
            let before = *known;
            learn(known);
            assert_eq!(
                (before.base_offset, before.size),
                (known.base_offset, known.size),
                "only times are learnt"
            );
        }
    }

    /// The part of the active segment's index that was not in memory has been read.
    pub fn active_index_completed(&mut self, front: SegmentIndex) {
        self.log.active_index.prepend(front);
    }

    /// What is known of the active segment's index is given up, and answered: from now on only what comes is indexed.
    pub fn active_index_dropped(&mut self) -> SegmentIndex {
        let size = self.log.segments.last().map_or(0, |active| active.size);
        std::mem::replace(&mut self.log.active_index, SegmentIndex::starting_at(size))
    }

    /// The oldest segment, all of which lies before the log start, is no longer part of the log.
    pub fn first_segment_deleted(&mut self) -> SegmentMeta {
        let segment = self.log.segments.remove(0);
        self.log.deleted_segments += 1;
        self.segments_changed();
        let first = self.first_batch_offset().min(self.visible_start());
        self.log.leader_epochs.truncate_front(first);
        self.log.check();
        segment
    }

    /// New segment files begin to take the place of old ones.
    pub fn swap_began(&mut self) {
        self.log.is_swapping = true;
    }

    /// No files are exchanged any more.
    pub fn swap_ended(&mut self) {
        self.log.is_swapping = false;
    }

    /// A compacted segment has taken the place of these closed ones, which ended at `end`; unless `is_kept`, nothing has. Answers it as the log knows it.
    pub fn swapped(
        &mut self,
        old: Range<usize>,
        new: SegmentMeta,
        is_kept: bool,
        end: Offset,
    ) -> SegmentMeta {
        let log = &mut self.log;
        assert!(log.is_swapping && old.end < log.segments.len(), "the active segment is not compacted");
        log.swaps += 1;
        log.is_swapping = false;
        let new = SegmentMeta { revision: log.swaps, ..new };
        log.segments.splice(old, is_kept.then_some(new));
        // What is cached of these offsets is as it was before.
        log.tail.forget_below(end);
        log.check();
        self.segments_changed();
        new
    }

    /// Below `end` each key occurs once, as far as that is in segments.
    pub fn compacted(&mut self, end: Offset) {
        self.log.clean_end = end.min(self.log.written_end);
        self.log.check();
    }

    /// Compaction leaves the log alone from now on.
    pub fn compaction_given_up(&mut self, why: Rc<str>) {
        self.log.uncleanable = Some(why);
    }
}
