//! The in-memory state of a partition's log.
//!
//! [`LogState`] exposes its fields read-only, and all changes go through its methods. In debug builds and in
//! the simulator, `check_invariants` validates the state after the main transitions.

mod damage;
mod lifecycle;
mod recovery;
#[cfg(test)]
mod tests;

use std::{
    ops::{Deref, Range},
    rc::Rc,
};

use crate::aborted::AbortedTxnEntry;
use crate::clock::{MonotonicMs, WallClockMs};
use crate::config::LogConfig;
use crate::journal::Durability;
use crate::partition::index::{IndexedBatch, SegmentIndex};
use crate::partition::leader_epoch::LeaderEpochCache;
use crate::partition::producer_state::{
    BatchKind, ProducerBatch, ProducerEntry, ProducerSnapshot, ProducerStates,
};
use crate::partition::recovery::stash::Stash;
use crate::partition::repair::damage::Damage;
use crate::partition::segment::SegmentMeta;
use crate::partition::tail::{Tail, TailBatch};
use crate::partition::transactions::Transactions;
use crate::partition::write::backlog::Backlog;
use crate::partition::write::flush_policy::UnsyncedRecords;
use crate::partition::write::large_batch::{Bypass, LargeBatchEnd, LargeBatches};
use crate::planted::PlantedBug;
use crate::store::checkpoint::PartitionCheckpoint;
use crate::store::config::HighWatermarkMode;
use crate::types::{LeaderEpoch, Offset, ProducerId};
use crate::wake::{WakeList, WakeSignal};

/// A consistent snapshot of a log's offsets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogOffsets {
    /// The first offset that may be read.
    pub log_start_offset: Offset,
    /// The offset that the next record gets.
    pub log_end_offset: Offset,
    /// All records below this offset are durable on this replica.
    pub durable_end_offset: Offset,
    /// All records below this offset are committed and visible to consumers.
    pub high_watermark: Offset,
    /// No record below this offset belongs to an open transaction.
    pub last_stable_offset: Offset,
}

/// Whether a log serves requests.
#[derive(Debug, Clone, Default)]
pub(crate) enum Availability {
    #[default]
    Online,
    /// The log is damaged, as described by the message.
    Offline(Rc<str>),
    /// The log is deleted or being deleted.
    Deleted,
}

/// A batch with its assigned offsets and location.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AppendedBatch {
    pub tail: TailBatch,
    pub leader_epoch: LeaderEpoch,
    pub producer: Option<ProducerBatch>,
}

/// Indicates which of the shard's lists a changed log must be added to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ChangeFlags {
    /// Whether this is the log's first change in the commit.
    pub is_first_in_commit: bool,
    /// Whether this is the log's first change since its last flush.
    pub is_first_since_flush: bool,
}

/// The fields of a [`LogState`], which exposes them read-only.
#[derive(Debug, Default)]
pub(crate) struct LogFields {
    pub config: Rc<LogConfig>,
    pub availability: Availability,
    /// The local log start offset. Consumers of a tiered log can read from `visible_start` on.
    pub log_start: Offset,
    /// The leader epoch, if this broker leads the partition according to the metadata.
    pub leadership_epoch: Option<LeaderEpoch>,
    pub tier: Option<Box<super::tier::TieringState>>,
    pub log_end: Offset,
    pub durable_end: Offset,
    pub high_watermark: Offset,
    pub high_watermark_mode: HighWatermarkMode,
    /// The committed offset according to replication. The high watermark reaches it once it is also durable
    /// locally.
    pub committed_end: Offset,
    /// All batches below this offset can be read from segment files or retained journal files. Later ones are
    /// in memory.
    pub written_end: Offset,
    pub leader_epochs: LeaderEpochCache,
    /// Producers as of the log end.
    pub producers: ProducerStates,
    /// The producer state as of `written_end`, for the checkpoint.
    pub written_producers: ProducerSnapshot,
    /// None in a log without transactions.
    pub transactions: Option<Box<Transactions>>,
    pub tail: Tail,
    /// The segments in offset order; the last one is active. Empty until the first segment is created.
    pub segments: Vec<SegmentMeta>,
    /// Index of the active segment, possibly only of its later part.
    pub active_index: SegmentIndex,
    /// The preallocated length of the active segment's file, in bytes.
    pub preallocated: u64,
    /// The size of the batches from `written_end` on, in bytes.
    pub unwritten_bytes: u64,
    /// The log is compacted below this offset: each key occurs only once.
    pub clean_end: Offset,
    /// Whether segment files are being swapped or truncated. They must not be opened while this is set.
    pub is_swapping: bool,
    /// The number of swaps, truncations and recycled files. Readers use it to detect concurrent changes.
    pub swap_count: u64,
    pub truncations_and_repairs: u64,
    /// The number of segments that retention has deleted.
    pub deleted_segments: u64,
    /// The number of deleted segments whose files were recycled.
    pub recycled_files: u64,
    /// If set, the reason why compaction skips this log until a repair or the next restart.
    pub uncleanable_reason: Option<Rc<str>>,
    /// The records that may be written but not synced.
    pub unsynced: UnsyncedRecords,
    /// The commit that last touched this log.
    pub last_commit: u64,
    /// Recovery ignores the log's journal entries up to this commit. Set when the log is truncated,
    /// recreated, reset or moved.
    pub replay_after_commit: u64,
    /// Whether a batch was appended after a gap. If so, recovery may not accept all segment data past the
    /// checkpoint.
    pub has_gaps: bool,
    /// Whether a truncation is in progress, during which appends are rejected.
    pub is_truncating: bool,
    /// Whether the log rejects changes because its replica does not run on this shard, for example at the end
    /// of a move to another directory.
    pub is_sealed: bool,
    /// Whether the directory and its metadata file exist.
    pub has_directory: bool,
    /// Whether the log is in the shard's list of logs to flush, or in the current flush round.
    pub is_dirty: bool,
    pub waiters: WakeList,
    pub backlog: Backlog,
    /// The state of the journal bypass, if it was used recently.
    pub large_batches: Option<Box<LargeBatches>>,
    /// The offset below which gaps are allowed. From here on, every offset has a record, except for the
    /// missing ranges in `damage`.
    pub gaps_below: Offset,
    /// The value assumed for `gaps_below` after loading a checkpoint of format version 1, which does not
    /// record it.
    pub assumed_gaps_below: Offset,
    pub damage: Damage,
    /// How many of `segments` are corrupt.
    pub corrupt_segments: usize,
    /// Whether the checkpoint may still list damage that has been repaired.
    pub has_unrecorded_repair: bool,
    /// Whether the directory may have files that were quarantined for a repair.
    pub has_damaged_files: bool,
    /// Whether checkpoints list the log's segments and damage, as in format version 2.
    pub has_integrity_checkpoints: bool,
    /// The stashed copy, kept while the log is replicated again.
    pub stash: Option<Stash>,
    /// The checkpoint to preserve while the log is offline or being truncated.
    pub last_checkpoint: Option<Box<PartitionCheckpoint>>,
    /// `None` unless the topic belongs to a mirror.
    pub rollback: Option<Box<super::rollback::RollbackPoint>>,
}

/// The state of a log: read-only access to [`LogFields`], and the transitions that change them.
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

/// Queries and internal helpers.
impl LogFields {
    pub(crate) fn is_online(&self) -> bool {
        matches!(self.availability, Availability::Online)
    }

    /// The first offset of the oldest transaction that has no marker below the high watermark, or else the
    /// high watermark.
    pub(crate) fn last_stable_offset(&self) -> Offset {
        let first_unstable =
            self.transactions.as_ref().and_then(|transactions| transactions.first_unstable());
        match first_unstable {
            // Retention may have deleted the start of the transaction.
            Some(start) => start.max(self.log_start).min(self.high_watermark),
            None => self.high_watermark,
        }
    }

    pub(crate) fn offsets(&self) -> LogOffsets {
        LogOffsets {
            log_start_offset: self.visible_start(),
            log_end_offset: self.log_end,
            durable_end_offset: self.durable_end,
            high_watermark: self.high_watermark,
            last_stable_offset: self.last_stable_offset(),
        }
    }

    /// Whether the producer has an open transaction here.
    pub(crate) fn has_open_transaction(&self, id: ProducerId) -> bool {
        let has_open = || self.producers.get(id).is_some_and(|entry| entry.transaction_start.is_some());
        self.transactions.is_some() && has_open()
    }

    /// Producers as of `written_end`.
    pub(crate) fn producers_as_written(&self) -> Vec<ProducerEntry> {
        self.written_producers.entries(&self.producers)
    }

    /// The size of all batches, including those not yet in segments.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.segments.iter().map(|s| s.size).sum::<u64>() + self.unwritten_bytes
    }

    /// The aborted transactions that are not in the index of a closed segment.
    pub(crate) fn aborted(&self) -> &[AbortedTxnEntry] {
        self.transactions.as_ref().map_or(&[], |transactions| transactions.aborted())
    }

    /// The entries of `aborted` whose markers are below `end`.
    pub(crate) fn aborted_below(&self, end: Offset) -> Vec<AbortedTxnEntry> {
        self.aborted().iter().take_while(|aborted| aborted.marker_offset < end).copied().collect()
    }

    /// The first closed segment with aborted transactions that ends after `offset`, and its end offset.
    pub(crate) fn next_segment_with_txn_index(&self, offset: Offset) -> Option<(SegmentMeta, Offset)> {
        let first = self.segments.partition_point(|s| s.base_offset <= offset).saturating_sub(1);
        let pairs = self.segments[first.min(self.segments.len())..].windows(2);
        let ends = pairs.map(|pair| (pair[0], pair[1].base_offset));
        ends.into_iter().find(|(segment, end)| segment.has_txn_index && *end > offset)
    }

    /// The segment that may contain `offset`, and its end offset.
    pub(crate) fn segment_for(&self, offset: Offset) -> Option<(SegmentMeta, Offset)> {
        let next = self.segments.partition_point(|s| s.base_offset <= offset);
        // An offset below the first segment belongs to it: the log may start in a gap.
        let index = next.saturating_sub(1);
        let end = self.segments.get(index + 1).map_or(self.written_end, |s| s.base_offset);
        Some((*self.segments.get(index)?, end))
    }

    /// Whether the segment with this base offset is the active one.
    pub(crate) fn is_active(&self, base_offset: Offset) -> bool {
        self.segments.last().is_some_and(|active| active.base_offset == base_offset)
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.tail.heap_bytes()
            + self.segments.capacity() * size_of::<SegmentMeta>()
            + self.active_index.heap_bytes()
            + self.producers.heap_bytes()
            + self.written_producers.heap_bytes()
            + self.transactions.as_ref().map_or(0, |transactions| transactions.heap_bytes())
            + self.leader_epochs.entries().len() * 16
            + self.waiters.heap_bytes()
    }

    /// Asserts the invariants of an online log, in debug builds.
    fn check_invariants(&self) {
        if !cfg!(debug_assertions) || !self.is_online() {
            return;
        }
        assert!(self.log_start <= self.log_end, "the log start is within the log: {self:?}");
        assert!(self.high_watermark <= self.durable_end, "committed records are durable: {self:?}");
        assert!(self.durable_end <= self.log_end, "the durable end is within the log: {self:?}");
        assert!(self.written_end <= self.log_end, "the written end is within the log: {self:?}");
        assert!(self.clean_end <= self.written_end, "clean records are in segments: {self:?}");

        let bases = || self.segments.iter().map(|segment| segment.base_offset);
        assert!(bases().is_sorted_by(|a, b| a < b), "segment base offsets are increasing: {self:?}");
        assert!(
            bases().next().is_none_or(|first| first <= self.log_start),
            "the segments cover the log start: {self:?}"
        );
        assert!(bases().next_back().is_none_or(|active| active <= self.written_end), "{self:?}");

        let is_written = self.written_end == self.log_end;
        assert_eq!(is_written, self.unwritten_bytes == 0, "unwritten bytes match the offsets: {self:?}");
        assert!(
            !is_written || self.written_producers.is_empty(),
            "the producer snapshot is current: {self:?}"
        );
        let end_in_memory = self.tail.last().map(TailBatch::end_offset);
        assert!(end_in_memory.is_none_or(|end| end == self.log_end), "the log's end is in memory: {self:?}");
        assert!(is_written || end_in_memory.is_some(), "unwritten batches are in memory: {self:?}");
        let latest = self.leader_epochs.entries().last();
        assert!(latest.is_none_or(|epoch| epoch.start_offset <= self.log_end), "{self:?}");
        if let Some(transactions) = &self.transactions {
            transactions.check_invariants(&self.producers, self.high_watermark);
        }
    }

    /// Updates the producer and transaction state for a batch that was appended at `now_ms`, or recovered.
    fn apply_producer_batch(&mut self, batch: &ProducerBatch, now_ms: i64) {
        if batch.kind == BatchKind::Plain {
            return self.producers.apply(batch);
        }
        let before = self.producers.get(batch.producer_id).cloned();
        self.producers.apply(batch);
        let transactions = self.transactions.get_or_insert_default();
        transactions.on_appended(batch, before, self.high_watermark, now_ms);
        if self.config.planted.has(PlantedBug::LsoPassesUncommittedMarker) {
            transactions.remove_ended();
        }
    }

    /// Sets the high watermark. It moves back only on truncation.
    fn set_high_watermark(&mut self, to: Offset) {
        let (before, stable_before) = (self.high_watermark, self.last_stable_offset());
        self.high_watermark = to;
        if let Some(transactions) = &mut self.transactions {
            transactions.on_high_watermark(to);
            if transactions.is_empty() {
                self.transactions = None;
            }
        }
        let has_regressed = self.last_stable_offset() < stable_before;
        assert!(
            to < before || !has_regressed,
            "the last stable offset moves back from {stable_before}: {self:?}"
        );
    }
}

/// Appends, durability and the high watermark.
impl LogState {
    /// The state of an empty log.
    pub(crate) fn new(config: Rc<LogConfig>, high_watermark_mode: HighWatermarkMode) -> Self {
        Self { log: LogFields { config, high_watermark_mode, ..LogFields::default() } }
    }

    /// Counts records that are about to be appended, and returns their required durability; see
    /// [`UnsyncedRecords::durability`].
    pub(crate) fn prepare_append(
        &mut self,
        records: i64,
        min_durability: Durability,
        synced: u64,
        now: (WallClockMs, MonotonicMs),
    ) -> Durability {
        self.log.unsynced.durability(&self.log.config, min_durability, synced, records, now)
    }

    /// Adds a batch at the log end, for an append or during journal replay.
    pub(crate) fn on_appended(&mut self, batch: &AppendedBatch) {
        let log = &mut self.log;
        assert!(batch.tail.base_offset >= log.log_end, "batches are appended in order");
        if batch.tail.base_offset > log.log_end {
            (log.has_gaps, log.gaps_below) = (true, batch.tail.base_offset);
        }
        log.leader_epochs.assign(batch.leader_epoch, batch.tail.base_offset);
        if let Some(producer) = &batch.producer {
            log.written_producers.save(producer.producer_id, &log.producers);
            log.apply_producer_batch(producer, batch.tail.appended_ms());
        }
        log.tail.push(batch.tail);
        log.log_end = batch.tail.end_offset();
        log.unwritten_bytes += u64::from(batch.tail.size);
        log.backlog.bytes += u64::from(batch.tail.size);
        log.unsynced.record_commit(batch.tail.commit);
        log.check_invariants();
    }

    /// Records that an entry of `commit` changed the log.
    pub(crate) fn mark_changed(&mut self, commit: u64) -> ChangeFlags {
        ChangeFlags {
            is_first_in_commit: std::mem::replace(&mut self.log.last_commit, commit) != commit,
            is_first_since_flush: !std::mem::replace(&mut self.log.is_dirty, true),
        }
    }

    /// Advances the durable end to `end`, and the high watermark as far as that allows.
    pub(crate) fn advance_durable_end(&mut self, end: Offset) {
        let log = &mut self.log;
        log.durable_end = log.durable_end.max(end);
        assert!(log.durable_end <= log.log_end, "nothing is durable that was not appended");
        log.backlog.bytes = match log.durable_end == log.log_end {
            true => 0,
            false => log.tail.iter_from(log.durable_end).map(|batch| u64::from(batch.size)).sum(),
        };
        let committed_end = match log.high_watermark_mode {
            HighWatermarkMode::FollowsDurableEnd => log.durable_end,
            HighWatermarkMode::Replicated => log.committed_end,
        };
        self.advance_high_watermark(committed_end);
    }

    /// Records that all offsets below `end` are committed. The high watermark never moves back or beyond the
    /// durable end; it catches up when the rest is durable. Returns whether it advanced.
    pub(crate) fn advance_high_watermark(&mut self, end: Offset) -> bool {
        let log = &mut self.log;
        log.committed_end = log.committed_end.max(end);
        let high_watermark = end.min(log.durable_end);
        let has_moved = high_watermark > log.high_watermark;
        if has_moved {
            log.set_high_watermark(high_watermark);
            log.waiters.wake_all();
        }
        log.check_invariants();
        has_moved
    }

    pub(crate) fn set_high_watermark_mode(&mut self, mode: HighWatermarkMode) {
        self.log.high_watermark_mode = mode;
        if mode == HighWatermarkMode::FollowsDurableEnd {
            self.advance_high_watermark(self.log.durable_end);
        }
    }

    /// Advances the log start to `to`, which must be within the log.
    pub(crate) fn advance_log_start(&mut self, to: Offset) {
        let log = &mut self.log;
        let stable_before = log.last_stable_offset();
        log.log_start = log.log_start.max(to);
        if log.last_stable_offset() > stable_before {
            log.waiters.wake_all();
        }
        self.forget_transactions_below(self.visible_start());
    }

    /// Forgets the open transactions whose records are all below `start`, and so deleted. A replica or mirror
    /// that begins at `start` does not know them, so it would write no marker for them in a failover.
    pub(crate) fn forget_transactions_below(&mut self, start: Offset) {
        let log = &mut self.log;
        if log.transactions.as_mut().is_some_and(|it| it.forget_below(start, &mut log.producers)) {
            log.waiters.wake_all();
        }
        log.check_invariants();
    }

    /// Raises the high watermark to a log start offset adopted from the leader, which deletes only committed
    /// records.
    pub(crate) fn raise_high_watermark_to_log_start(&mut self) {
        let log = &mut self.log;
        log.set_high_watermark(log.high_watermark.max(log.log_start.min(log.durable_end)));
        log.check_invariants();
    }

    /// Removes the producers that have been idle for `expiration_ms` and have no open transaction.
    pub(crate) fn expire_producers(&mut self, now_ms: MonotonicMs, expiration_ms: i64) {
        self.log.producers.expire(now_ms, expiration_ms);
        // The log start may have moved in the bucket, or a recovery may have restored a deleted transaction.
        self.forget_transactions_below(self.visible_start());
    }

    /// Evicts up to `count` of the least recently active producers, and returns their number.
    pub(crate) fn evict_producers(&mut self, count: usize) -> usize {
        let evicted = self.log.producers.evict_oldest(count);
        self.log.check_invariants();
        evicted
    }

    /// Returns the tiering state, creating it if necessary.
    pub(crate) fn tier_mut(&mut self) -> &mut super::tier::TieringState {
        self.log.tier.get_or_insert_default()
    }

    /// Records that compaction or a repair uses or changes the records below `end`.
    pub(crate) fn mark_rewritten(&mut self, end: Offset) {
        self.log.tier.iter_mut().for_each(|tier| tier.rewritten_below = tier.rewritten_below.max(end));
    }

    /// Returns whether the leadership changed. If so, discards the tiering state, because another leader may
    /// have changed the remote log.
    pub(crate) fn set_leadership(&mut self, leadership_epoch: Option<LeaderEpoch>) -> bool {
        let has_changed =
            std::mem::replace(&mut self.log.leadership_epoch, leadership_epoch) != leadership_epoch;
        self.log.tier.take_if(|_| has_changed);
        has_changed
    }

    pub(crate) fn set_rollback_offset(&mut self, offset: Option<Offset>) {
        let now = (self.high_watermark, self.last_stable_offset());
        let point = self.log.rollback.as_deref().copied().unwrap_or_default();
        self.log.rollback = offset.map(|offset| Box::new(point.moved(offset, now)));
    }

    pub(crate) fn set_config(&mut self, config: Rc<LogConfig>) {
        if let Some(tier) = self.log.tier.as_mut().filter(|_| config.tiering.is_none()) {
            (tier.manifest, tier.last_log_start) = (None, None);
        }
        self.log.config = config;
    }

    /// Registers a signal that fires when the high watermark or the last stable offset advances, or the log
    /// is deleted or goes offline.
    pub(crate) fn subscribe(&mut self, signal: &Rc<WakeSignal>) {
        match self.log.is_online() {
            true => self.log.waiters.subscribe(signal),
            false => signal.wake(),
        }
    }

    pub(crate) fn wake_waiters(&mut self) {
        self.log.waiters.wake_all();
    }

    /// Drops the tail entries of the commits that were evicted from the cache.
    pub(crate) fn evict_through(&mut self, up_to_commit: u64) {
        self.log.tail.evict_through(up_to_commit);
        self.log.check_invariants();
    }
}

/// The journal bypass.
impl LogState {
    /// Returns the bypass state, creating it if necessary.
    pub(crate) fn large_batches_mut(&mut self) -> &mut LargeBatches {
        self.log.large_batches.get_or_insert_default()
    }

    /// Samples the backlog before a batch is appended. Returns whether the log is busy.
    pub(crate) fn sample_backlog(&mut self, batch_bytes: usize, threshold: u64) -> bool {
        self.log.backlog.sample(batch_bytes as u64, threshold)
    }

    /// Records that the last appended batch bypasses the journal. `end` is its end in the segment, if known.
    pub(crate) fn on_large_batch_appended(
        &mut self,
        batch: &TailBatch,
        bypass: Bypass,
        end: Option<LargeBatchEnd>,
    ) {
        assert_eq!(batch.end_offset(), self.log.log_end, "the batch is the last in the log");
        self.large_batches_mut().on_appended(batch, bypass, end);
    }
}

/// Segments.
impl LogState {
    /// Records that the directory and its metadata file exist.
    pub(crate) fn on_directory_created(&mut self) {
        self.log.has_directory = true;
    }

    /// Adds an empty active segment at `written_end`.
    pub(crate) fn on_segment_opened(&mut self) {
        let log = &mut self.log;
        let is_indexed = log.segments.last().is_some_and(|closed| closed.has_txn_index);
        if let Some(transactions) = log.transactions.as_mut().filter(|_| is_indexed) {
            transactions.on_txn_index_written(log.written_end);
        }
        log.segments.push(SegmentMeta::new(log.written_end));
        log.active_index = SegmentIndex::default();
        log.preallocated = 0;
        log.check_invariants();
    }

    /// Records the checksum of the active segment's transaction index before a roll. `None` if it has no
    /// index.
    pub(crate) fn on_txn_index_written(&mut self, crc: Option<u32>) {
        let active = self.log.segments.last_mut().expect("there is an active segment");
        (active.has_txn_index, active.txn_index_crc) = (crc.is_some(), crc);
    }

    /// Records that the active segment's file is at least `to` bytes long.
    pub(crate) fn on_file_extended(&mut self, to: u64) {
        self.log.preallocated = self.log.preallocated.max(to);
    }

    /// Records that the active segment's file is about to be truncated to `to` bytes.
    pub(crate) fn on_preallocation_released(&mut self, to: u64) {
        self.log.preallocated = self.log.preallocated.min(to);
    }

    /// Records that the oldest unwritten batch is now part of the active segment, in the segment's file or in
    /// a retained journal file.
    pub(crate) fn on_batch_written(&mut self, batch: &TailBatch, producer: Option<&ProducerBatch>) {
        let log = &mut self.log;
        assert!(batch.base_offset >= log.written_end, "batches are written in order");
        let active = log.segments.last_mut().expect("a segment was opened before the write");
        let indexed = IndexedBatch {
            last_offset: batch.last_offset(),
            position: active.size,
            size: batch.size,
            max_timestamp: batch.max_timestamp,
        };
        log.active_index.add_batch(active.base_offset, indexed, log.config.index_interval_bytes);
        active.add_batch(batch.size, batch.max_timestamp, batch.appended_ms());
        log.written_end = batch.end_offset();
        log.unwritten_bytes -= u64::from(batch.size);
        if let Some(producer) = producer {
            log.written_producers.apply(producer);
        }
        if log.written_end == log.log_end {
            log.written_producers = ProducerSnapshot::default();
        }
        log.check_invariants();
    }

    /// Records that all changes have been flushed, so the log is no longer dirty.
    pub(crate) fn on_flushed(&mut self) {
        self.log.is_dirty = false;
        self.log.large_batches.take_if(|large| large.is_idle());
    }

    /// Records that the active segment's file is no longer shared with a backup.
    pub(crate) fn on_active_unshared(&mut self) {
        let active = self.log.segments.last_mut().expect("there is an active segment");
        active.is_hard_linked = false;
        self.log.preallocated = active.size;
    }

    /// Lets `update` store lazily loaded timestamps, unless the segment was deleted or replaced.
    pub(crate) fn update_segment_timestamps(
        &mut self,
        segment: &SegmentMeta,
        update: impl FnOnce(&mut SegmentMeta),
    ) {
        let is_same =
            |s: &&mut SegmentMeta| (s.base_offset, s.revision) == (segment.base_offset, segment.revision);
        if let Some(meta) = self.log.segments.iter_mut().find(is_same) {
            let before = *meta;
            update(meta);
            assert_eq!(
                (before.base_offset, before.size),
                (meta.base_offset, meta.size),
                "only timestamps may change"
            );
        }
    }

    /// Prepends the part of the active segment's index that was not in memory.
    pub(crate) fn prepend_active_index(&mut self, front: SegmentIndex) {
        self.log.active_index.prepend(front);
    }

    /// Takes the active segment's index. The new one covers only later batches.
    pub(crate) fn take_active_index(&mut self) -> SegmentIndex {
        let size = self.log.segments.last().map_or(0, |active| active.size);
        std::mem::replace(&mut self.log.active_index, SegmentIndex::starting_at(size))
    }

    /// Removes the oldest segment, which must be entirely below the log start.
    pub(crate) fn remove_first_segment(&mut self) -> SegmentMeta {
        let segment = self.log.segments.remove(0);
        self.log.deleted_segments += 1;
        self.on_segments_changed();
        let first = self.first_batch_offset().min(self.visible_start());
        self.log.leader_epochs.truncate_from_start(first);
        self.log.check_invariants();
        segment
    }

    /// Blocks segment reads while files are swapped.
    pub(crate) fn begin_swap(&mut self) {
        self.log.is_swapping = true;
    }

    /// Unblocks segment reads after a failed swap.
    pub(crate) fn abort_swap(&mut self) {
        self.log.is_swapping = false;
    }

    /// Removes the closed segments `old`, which ended at `end`, and puts `new` in their place if
    /// `keeps_new_segment`. Returns `new` with its revision.
    pub(crate) fn complete_swap(
        &mut self,
        old: Range<usize>,
        new: SegmentMeta,
        keeps_new_segment: bool,
        end: Offset,
    ) -> SegmentMeta {
        let log = &mut self.log;
        assert!(log.is_swapping && old.end < log.segments.len(), "the active segment is not compacted");
        log.swap_count += 1;
        log.is_swapping = false;
        let new = SegmentMeta { revision: log.swap_count, ..new };
        log.segments.splice(old, keeps_new_segment.then_some(new));
        // Cached batches for these offsets predate the swap.
        log.tail.evict_below(end);
        log.check_invariants();
        self.on_segments_changed();
        new
    }

    /// Records that the log is clean below `end`, capped at `written_end`.
    pub(crate) fn set_clean_end(&mut self, end: Offset) {
        self.log.clean_end = end.min(self.log.written_end);
        self.log.check_invariants();
    }

    /// Excludes the log from compaction.
    pub(crate) fn mark_uncleanable(&mut self, reason: Rc<str>) {
        self.log.uncleanable_reason = Some(reason);
    }
}
