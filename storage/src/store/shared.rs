//! The state that all logs of a shard share: journal, caches, files, flags and counters.

use crate::clock::{MonotonicMs, ValidatedWallClockMs};
use crate::data_dir::FormatVersion;
use crate::disk::Disk;
use crate::error::StorageError;
use crate::journal::{CommitSeq, Journal, Pressure};
use crate::partition::log::LogInner;
use crate::partition::state::LogState;
use crate::retained::RetainedFiles;
use crate::store::cleanup::producers::ProducerLimit;
use crate::store::cleanup::spares::Spares;
use crate::store::config::{CommitEvent, JournalBypass, StoreConfig};
use crate::store::disk_gates::DiskGates;
use crate::store::read::cache::{CommitCache, LogIndex};
use crate::store::read::cache_demand::CacheDemand;
use crate::store::read::read_ahead::{PieceRead, ReadAhead};
use crate::store::reservations::Reservations;
use crate::store::segment_files::FileCache;
use crate::store::write::dirty::{DirtyLog, DirtyLogs};
use crate::store::write::large_batches::LargeBatchQueue;
use crate::store::write::pacing::{PRESSURE_THRESHOLD, Throttle};
use crate::store::write::saturation::Saturation;
use crate::types::TopicIdPartition;
use crate::wake::Notify;
use ahash::AHashMap;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    path::PathBuf,
    rc::Rc,
};

const LOGGER: &str = "storage::store::shared";

/// The part of the `low_space_bytes` reserve that stays free for indexes, checkpoints and metadata, in
/// addition to the unflushed journal data, if the reserve is large enough.
const RESERVE_MARGIN_BYTES: u64 = 64 << 20;

/// Counters since the store was opened.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub appended_batches: Cell<u64>,
    pub appended_bytes: Cell<u64>,
    pub flush_rounds: Cell<u64>,
    pub flushed_bytes: Cell<u64>,
    /// Counted in whole blocks, except for drained spans. A segment's last block counts each time it is
    /// written.
    pub segment_written_bytes: Cell<u64>,
    /// Bytes of batches that were left in retained files.
    pub retained_bytes: Cell<u64>,
    /// Bytes of batches that were written directly to segments.
    pub direct_bytes: Cell<u64>,
    pub recycled_segments: Cell<u64>,
    pub segment_syncs: Cell<u64>,
    pub cache_reads: Cell<u64>,
    pub cold_reads: Cell<u64>,
    pub cold_read_bytes: Cell<u64>,
    pub read_ahead_hits: Cell<u64>,
    pub cleaner_runs: Cell<u64>,
    pub scrubbed_bytes: Cell<u64>,
    pub repaired_segments: Cell<u64>,
    pub cleaner_read_bytes: Cell<u64>,
    pub cleaner_written_bytes: Cell<u64>,
    pub rejected_producer_batches: Cell<u64>,
}

pub(crate) fn add(counter: &Cell<u64>, n: u64) {
    counter.set(counter.get() + n);
}

/// The status flags of a store, including the reasons for rejecting appends.
#[derive(Debug, Default)]
pub(crate) struct StoreFlags {
    /// The available bytes, while appends are rejected for lack of space.
    pub low_space: Cell<Option<u64>>,
    /// The free space is needed for acknowledged data, so not even logs with
    /// [`LogConfig::uses_reserve`](crate::LogConfig) may grow.
    pub is_reserve_exhausted: Cell<bool>,
    /// A flush or a direct write ran out of space, and no round of the flusher has succeeded since. The file
    /// system may still report free space, as with quotas.
    pub is_out_of_space: Cell<bool>,
    pub migrating: Cell<bool>,
    pub closing: Cell<bool>,
    /// The whole file system can be synced instead of each log.
    pub can_sync_all: Cell<bool>,
    /// A flush or a direct write ran out of space, and is not retried before the next tick.
    pub flush_blocked: Cell<bool>,
    /// The file system has no hard links.
    pub cannot_retain: Cell<bool>,
    /// The flusher runs a round that no caller or other shard waits for.
    pub is_flush_paced: Cell<bool>,
    pub has_too_many_spans: Cell<bool>,
    pub failed: RefCell<Option<StorageError>>,
}

/// A callback for commit events.
pub(crate) type CommitObserver = Rc<dyn Fn(CommitEvent<'_>)>;

pub(crate) struct Shared<D: Disk> {
    pub disk: D,
    pub config: StoreConfig,
    pub journal: Journal<D>,
    pub cache: RefCell<CommitCache>,
    pub cache_demand: RefCell<CacheDemand>,
    pub files: FileCache<D::File>,
    pub spares: RefCell<Spares>,
    pub read_ahead: RefCell<ReadAhead>,
    /// Read-ahead reads that have not been started.
    pub read_ahead_queue: RefCell<Vec<PieceRead>>,
    /// Wakes the read-ahead loop.
    pub read_ahead_wakeup: Notify,
    pub gates: Rc<DiskGates>,
    pub flags: StoreFlags,
    /// Incremented whenever the damage of a log may have changed. `damage_notify` wakes the waiters.
    pub damage_changes: Cell<u64>,
    pub damage_notify: Notify,
    /// The format version that the store may write.
    pub format_version: Cell<FormatVersion>,
    pub counters: Counters,
    /// All logs by index. Indexes are never reused, so a deleted log leaves a `None`.
    pub logs: RefCell<Vec<Option<Rc<LogInner<D>>>>>,
    pub by_id: RefCell<AHashMap<TopicIdPartition, LogIndex>>,
    /// Logs with changes that are not checkpointed, each once.
    pub dirty: RefCell<DirtyLogs>,
    /// The newest commit whose bytes are final: its batches can be read.
    pub frozen_commit: Cell<u64>,
    /// The newest commit that is durable.
    pub durable: Cell<u64>,
    /// The newest commit whose batches are all durable in segments or retained files.
    pub released: Cell<u64>,
    /// The monotonic time of the last tick.
    pub now_ms: Cell<MonotonicMs>,
    /// The validated wall-clock time as of the last tick, for the dirty ratio metric.
    pub validated_ms: Cell<ValidatedWallClockMs>,
    /// `producer.id.expiration.ms`, which can change while the store runs.
    pub producer_expiration_ms: Cell<i64>,
    pub producers: ProducerLimit,
    /// Memory used outside the store, by which the cache shrinks.
    pub external_bytes: Cell<usize>,
    /// `counters.appended_bytes` at the last eviction.
    evicted_at_bytes: Cell<u64>,
    /// The deadline for syncing data that has been written but not synced.
    pub sync_due_ms: Cell<Option<MonotonicMs>>,
    /// The time at which compaction last checked for work.
    pub cleaner_checked_ms: Cell<MonotonicMs>,
    /// The free space at the last measurement.
    pub free_bytes: Cell<u64>,
    pub space: super::space::SpaceUsage,
    pub reservations: Reservations,
    /// The time since which data has been waiting for a flush.
    pub dirty_since_ms: Cell<Option<MonotonicMs>>,
    /// Wakes the flusher.
    pub flusher_wakeup: Notify,
    /// Wakes the tasks that wait for cache or journal capacity.
    pub capacity_available: Notify,
    /// Wakes the tasks that wait for a swap of segment files or a truncation to complete.
    pub swap_completed: Notify,
    /// Serializes flushes, retention, deletion, compaction and other maintenance of segment files. Direct
    /// writes and background draining take only the log's write lock.
    pub maintenance: futures::lock::Mutex<()>,
    pub throttle: Throttle,
    /// The observer of commits, such as replication.
    pub commit_observer: RefCell<Option<CommitObserver>>,
    /// Large batches that are written directly to segments.
    pub large_batches: LargeBatchQueue,
    pub retained: Rc<RetainedFiles<D>>,
    pub saturation: RefCell<Saturation>,
    /// Wakes the tasks that wait for a commit to be frozen, which makes its bytes readable.
    pub freeze_notify: Notify,
    /// Wakes the tasks that wait for a log's write lock.
    pub write_lock_released: Notify,
    /// Partitions that recovery found in the journal or in retained files, but that have been reassigned to
    /// other brokers.
    pub moved: RefCell<BTreeSet<TopicIdPartition>>,
    /// The number of partition directories in `strays/` at the last scan.
    pub stray_partitions: Cell<usize>,
    /// The downloads from tiered storage. `None` if the broker has no bucket.
    pub downloads: RefCell<Option<Rc<crate::remote::Downloads>>>,
    pub tiering_changed: Rc<crate::WakeSignal>,
    /// See [`ShardStore::replica_reassigned`](crate::ShardStore::replica_reassigned).
    pub replica_reassigned: Rc<crate::WakeSignal>,
}

impl<D: Disk> Shared<D> {
    pub(crate) fn new(
        disk: D,
        config: StoreConfig,
        journal: Journal<D>,
        retained: Rc<RetainedFiles<D>>,
        now_ms: MonotonicMs,
    ) -> Rc<Self> {
        let throttle = Throttle::new(2 * config.journal.max_commit_bytes, config.cache_bytes / 10);
        Rc::new(Self {
            files: FileCache::new(config.max_open_files, config.index_cache_bytes),
            read_ahead: RefCell::new(ReadAhead::new(config.read_ahead_bytes)),
            saturation: RefCell::default(),
            large_batches: LargeBatchQueue::new(&config),
            spares: RefCell::default(),
            reservations: Reservations::new(&config),
            read_ahead_queue: RefCell::default(),
            read_ahead_wakeup: Notify::default(),
            gates: Rc::clone(&retained.gates),
            retained,
            producer_expiration_ms: Cell::new(config.producer_expiration_ms),
            producers: ProducerLimit::new(now_ms),
            external_bytes: Cell::new(0),
            evicted_at_bytes: Cell::new(0),
            damage_changes: Cell::new(0),
            damage_notify: Notify::default(),
            format_version: Cell::new(config.format_version),
            disk,
            config,
            journal,
            cache: RefCell::default(),
            cache_demand: RefCell::default(),
            flags: StoreFlags::default(),
            counters: Counters::default(),
            logs: RefCell::default(),
            by_id: RefCell::default(),
            dirty: RefCell::default(),
            frozen_commit: Cell::new(0),
            durable: Cell::new(0),
            released: Cell::new(0),
            now_ms: Cell::new(now_ms),
            validated_ms: Cell::default(),
            sync_due_ms: Cell::default(),
            cleaner_checked_ms: Cell::new(now_ms),
            free_bytes: Cell::default(),
            space: Default::default(),
            dirty_since_ms: Cell::new(None),
            flusher_wakeup: Notify::default(),
            capacity_available: Notify::default(),
            swap_completed: Notify::default(),
            maintenance: futures::lock::Mutex::new(()),
            throttle,
            commit_observer: RefCell::default(),
            freeze_notify: Notify::default(),
            write_lock_released: Notify::default(),
            moved: RefCell::default(),
            stray_partitions: Cell::new(0),
            downloads: RefCell::default(),
            tiering_changed: crate::WakeSignal::new(),
            replica_reassigned: crate::WakeSignal::new(),
        })
    }

    pub(crate) fn log(&self, index: LogIndex) -> Option<Rc<LogInner<D>>> {
        self.logs.borrow().get(index as usize)?.clone()
    }

    pub(crate) fn log_by_id(&self, id: &TopicIdPartition) -> Option<Rc<LogInner<D>>> {
        let index = *self.by_id.borrow().get(id)?;
        self.log(index)
    }

    /// Reserves an index in `logs` for a new log.
    pub(crate) fn reserve_log_index(&self) -> LogIndex {
        let mut logs = self.logs.borrow_mut();
        logs.push(None);
        u32::try_from(logs.len() - 1).expect("fewer than 2^32 partitions in the lifetime of a process")
    }

    /// Stores a log at its reserved index.
    pub(crate) fn publish_log(&self, log: &Rc<LogInner<D>>) {
        self.logs.borrow_mut()[log.index as usize] = Some(log.clone());
        self.by_id.borrow_mut().insert(log.id, log.index);
    }

    pub(crate) fn topics_dir(&self) -> PathBuf {
        self.config.data_dir.join("topics")
    }

    /// Checks that appends are currently accepted. With `uses_reserve`, they may use the `low_space_bytes`
    /// reserve.
    pub(crate) fn check_writable(&self, uses_reserve: bool) -> Result<(), StorageError> {
        self.check_healthy()?;
        if let Some(free_bytes) = self.flags.low_space.get()
            && (!uses_reserve || self.flags.is_reserve_exhausted.get())
        {
            return Err(StorageError::LowSpace { free_bytes, low_space_bytes: self.config.low_space_bytes });
        }
        if self.flags.migrating.get() {
            return Err(StorageError::Migrating);
        }
        if self.flags.closing.get() {
            return Err(StorageError::Closing);
        }
        Ok(())
    }

    /// Checks that a copy of a segment fits on the disk, and would not itself cause the low-space state.
    pub(crate) fn check_space_for_copy(&self, bytes: u64) -> Result<(), StorageError> {
        let (free_bytes, low_space_bytes) = (self.free_bytes.get(), self.config.low_space_bytes);
        let is_low = self.flags.low_space.get().is_some();
        let needed = if is_low { bytes } else { bytes + low_space_bytes };
        match free_bytes < needed {
            true => Err(StorageError::LowSpace { free_bytes, low_space_bytes }),
            false => Ok(()),
        }
    }

    /// Signals that the damage of a log may have changed.
    pub(crate) fn damage_changed(&self) {
        add(&self.damage_changes, 1);
        self.damage_notify.notify_all();
    }

    /// Returns the store's fatal error, if it has failed.
    pub(crate) fn check_healthy(&self) -> Result<(), StorageError> {
        self.flags.failed.borrow().clone().map_or(Ok(()), Err)
    }

    /// Whether the store is closing or has failed, so that its loops must exit.
    pub(crate) fn is_stopping(&self) -> bool {
        self.flags.closing.get() || self.flags.failed.borrow().is_some()
    }

    /// Fails the store after an error in writing or syncing segments, unless the disk is merely full. Data
    /// that counts as written may be unsynced, and no later sync would report that, so no more commits may be
    /// released or checkpoints written. Call it before releasing the maintenance lock.
    pub(crate) fn on_flush_error(&self, error: &StorageError) {
        if !error.is_out_of_space() {
            self.fail(error);
        }
    }

    /// Records a fatal error, after which nothing may be acknowledged, and wakes the waiting tasks.
    pub(crate) fn fail(&self, error: &StorageError) {
        self.flags.failed.borrow_mut().get_or_insert_with(|| error.clone());
        self.gates.close();
        self.flusher_wakeup.notify_all();
        self.read_ahead_wakeup.notify_all();
        self.space.wakeup.notify_all();
        self.capacity_available.notify_all();
        self.freeze_notify.notify_all();
        self.large_batches.wake();
        self.retained.changed.notify_all();
    }

    /// Wakes tiered storage if the topic is or was tiered. Called when a log's config or leadership is set.
    pub(crate) fn notify_tiering(&self, config: &crate::LogConfig) {
        if config.was_ever_tiered() {
            self.tiering_changed.wake();
        }
    }

    /// Handles a segment write that failed on a full file system. The condition is transient, so the write is
    /// retried at the next tick.
    pub(crate) fn on_out_of_space(&self, error: &StorageError) {
        tracing::error!(target: LOGGER, %error, "no space left for segments; produce requests are rejected until space is freed");
        self.flags.low_space.set(Some(0));
        self.flags.is_reserve_exhausted.set(true);
        self.flags.is_out_of_space.set(true);
        self.flags.flush_blocked.set(true);
        self.capacity_available.notify_all();
        // A drain that yields to the flusher may free space now.
        self.retained.changed.notify_all();
    }

    /// The free space needed to flush acknowledged data from the journals to segments. Assumes that the other
    /// shards' journals are as full as this one.
    pub(crate) fn needed_reserve_bytes(&self) -> u64 {
        let waiting = self.journal.pressure().used_bytes.saturating_mul(u64::from(self.config.shards));
        waiting.saturating_add(RESERVE_MARGIN_BYTES).min(self.config.low_space_bytes / 2)
    }

    /// Whether the cache and the journal have capacity for more appends than those in flight.
    pub(crate) fn has_capacity(&self) -> bool {
        let pressure = self.journal.pressure();
        let waiting = pressure.waiting_bytes as usize;
        let utilization = self.utilization_at(&pressure);
        utilization < 1.0
            && !self.space.blocks_appends()
            && waiting <= self.config.cache_bytes / 4
            && (self.throttle.admits(utilization) || !self.needs_flush())
    }

    /// The utilization of the append capacity, where 1 or more means full. It is the highest of: unflushed
    /// bytes relative to 3/4 of the cache; used bytes relative to the journal's capacity; and a ratio that
    /// rises to 1 as the preallocated journal space runs out.
    pub(crate) fn utilization(&self) -> f64 {
        self.utilization_at(&self.journal.pressure())
    }

    fn utilization_at(&self, pressure: &Pressure) -> f64 {
        let journal = &self.config.journal;
        let waiting = pressure.waiting_bytes as f64;
        let cache_ratio = (self.cache.borrow().pinned_bytes() as f64 + waiting)
            / (self.config.cache_bytes / 4 * 3).max(1) as f64;
        let ring_ratio = (pressure.used_bytes as f64 + waiting) / pressure.capacity_bytes as f64;
        // Keep a margin of a few commits before the journal rejects appends.
        let reserve = (4 * journal.max_commit_bytes as u64).min(journal.file_bytes / 4);
        let ready = pressure.ready_bytes as f64 - waiting - reserve as f64;
        let ready_ratio = 1.0 - ready / (journal.file_bytes / 4) as f64;
        cache_ratio.max(ring_ratio).max(ready_ratio)
    }

    /// Accounts for `bytes` of batches that were added to a segment, and credits them to the throttle.
    /// `written_bytes` is the size of the disk write, or 0 if the batches stay in a retained file.
    pub(crate) fn on_segment_write(&self, bytes: usize, written_bytes: usize) {
        add(&self.counters.flushed_bytes, bytes as u64);
        add(&self.counters.segment_written_bytes, written_bytes as u64);
        self.throttle.on_flush(bytes, self.utilization());
        self.capacity_available.notify_all();
    }

    /// Takes the maintenance lock.
    pub(crate) async fn lock_maintenance(&self) -> futures::lock::MutexGuard<'_, ()> {
        self.gates.pacer.while_blocked(self.maintenance.lock()).await
    }

    /// Whether the small batches of busy logs are currently written directly to segments.
    pub(crate) fn is_bypassing_journal(&self) -> bool {
        // The recovery of older releases can overlook a batch that is smaller than a block.
        self.format_version.get() >= FormatVersion::V2 && self.config.journal_bypass == JournalBypass::Always
    }

    /// Whether appends will soon have to wait for the flusher.
    pub(crate) fn is_under_pressure(&self) -> bool {
        self.utilization() >= PRESSURE_THRESHOLD
    }

    /// Schedules a sync of written data no later than `due_ms`, if given.
    pub(crate) fn schedule_sync(&self, due_ms: Option<MonotonicMs>) {
        if let Some(due_ms) = due_ms {
            self.sync_due_ms.set(Some(self.sync_due_ms.get().map_or(due_ms, |current| current.min(due_ms))));
        }
    }

    /// Enforces the memory limits after an append. Appends behind one slow commit can fill most of the cache,
    /// so eviction cannot wait until that commit completes.
    pub(crate) fn evict_after_append(&self) {
        const EVICTIONS_PER_CACHE: u64 = 64;
        self.evict_excess_producers();
        let appended = self.counters.appended_bytes.get() - self.evicted_at_bytes.get();
        if appended >= self.config.cache_bytes as u64 / EVICTIONS_PER_CACHE {
            self.evict();
        }
    }

    /// Producer state and external memory, which count against the cache limit.
    pub(crate) fn state_bytes(&self) -> usize {
        self.producers.bytes() + self.external_bytes.get()
    }

    /// The most that the cache cedes to other memory: it keeps a quarter of its size.
    pub(crate) fn ceded_cache_bytes_max(&self) -> usize {
        self.config.cache_bytes / 4 * 3
    }

    /// Evicts released commits beyond the cache limit. Pending journal writes, other disk buffers, producer
    /// state and external memory count against that limit.
    pub(crate) fn evict(&self) {
        self.evicted_at_bytes.set(self.counters.appended_bytes.get());
        let waiting = self.journal.pressure().waiting_bytes as usize;
        let cached = self.cache.borrow().charged_bytes();
        let read_ahead = self.read_ahead.borrow().stats().bytes;
        // Other segment reads and writes, and evicted buffers of which an unsent response still holds a
        // slice.
        let other_buffer_bytes = self.disk.used_buffer_bytes().saturating_sub(cached + waiting + read_ahead);
        let other_buffer_bytes = other_buffer_bytes.min(self.config.cache_bytes / 2);
        let charged = waiting + (self.state_bytes() + other_buffer_bytes).min(self.ceded_cache_bytes_max());
        let limit = self.config.cache_bytes.saturating_sub(charged).min(self.cache_demand.borrow().bytes());
        let evicted = self.cache.borrow_mut().evict(limit);
        for e in evicted {
            if let Some(log) = self.log(e.log) {
                log.state.borrow_mut().evict_through(e.up_to);
            }
        }
    }

    /// Records that an entry of `commit` has changed the log.
    pub(crate) fn mark_dirty(&self, index: LogIndex, state: &mut LogState, commit: CommitSeq) {
        let changed = state.mark_changed(commit.0);
        if changed.is_first_in_commit {
            self.cache.borrow_mut().touch(commit.0, index);
        }
        if changed.is_first_since_flush {
            let (since_ms, is_new) = (self.now_ms.get(), !state.has_directory);
            self.dirty.borrow_mut().insert(DirtyLog { index, from_commit: commit.0, since_ms, is_new });
        }
    }
}
