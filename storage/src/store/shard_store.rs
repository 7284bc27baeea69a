//! [`ShardStore`]: startup, the creation and deletion of partitions, and shutdown.

use std::{cell::RefCell, path::Path, rc::Rc};

use futures::{
    FutureExt,
    future::{LocalBoxFuture, try_join, try_join3},
};
use uuid::Uuid;

use crate::clock::{MonotonicMs, ValidatedWallClockMs};
use crate::config::LogConfig;
use crate::data_dir::FormatVersion;
use crate::disk::Disk;
use crate::error::{JournalError, StorageError};
use crate::journal::{CommitSeq, Durability, EntryHeader, EntryKind, Journal, Scan};
use crate::partition::directory::{remove_directory, write_file};
use crate::partition::log::{LogInner, PartitionLog, directory_name};
use crate::partition::read::cold;
use crate::partition::recovery::segments::{RecoveryError, RecoveryHints};
use crate::partition::state::Availability;
use crate::retained::{RetainedFiles, SegmentPosition};
use crate::store::checkpoint::Checkpoints;
use crate::store::checkpoint_log::{self, CheckpointLog};
use crate::store::config::{
    CommitEvent, PartitionSpec, RecoveryReport, StoreConfig, StoreStats, TopicStatus,
};
use crate::store::disk_gates::DiskGates;
use crate::store::recovery::layout::Layout;
use crate::store::recovery::replay::{
    JOURNAL_LOST_FILE, Replay, are_checkpoints_lost, is_journal_lost, recover_logs, recover_without_journal,
    release,
};
use crate::store::shared::Shared;
use crate::store::write::flusher::Round;
use crate::store::write::{drain, flusher, large_batches};
use crate::types::{LeaderEpoch, Offset, TopicIdPartition};

const LOGGER: &str = "storage::store::shard_store";

/// The maximum size of the block cache for retained files.
const BLOCK_CACHE_BYTES_MAX: usize = 512 << 20;

/// The data of one shard: its journal and the logs of its partitions. Belongs to one executor. Dropping it
/// without [`shutdown`](ShardStore::shutdown) is like a crash: nothing acknowledged is lost, the next start
/// takes longer.
pub struct ShardStore<D: Disk> {
    pub(crate) shared: Rc<Shared<D>>,
    pub(crate) checkpoints: Rc<CheckpointLog<D>>,
    layout: Layout,
}

impl<D: Disk> Drop for ShardStore<D> {
    fn drop(&mut self) {
        // Break the reference cycle between the logs and the shared state.
        self.shared.logs.borrow_mut().clear();
        self.shared.by_id.borrow_mut().clear();
        self.shared.read_ahead.borrow_mut().clear();
        self.shared.read_ahead_queue.borrow_mut().clear();
        self.shared.commit_observer.borrow_mut().take();
    }
}

impl<D: Disk> ShardStore<D> {
    /// Opens the store of one shard with its `assigned` partitions, and replays the journal. Afterward every
    /// acknowledged record is readable, either from synced segments or, like a recent append, from the
    /// journal's cached commits. Partitions that are offline because of damage are listed in the report; the
    /// others are served.
    ///
    /// `data_dir` must exist and be locked ([`crate::data_dir::open`]).
    ///
    /// # Errors
    /// A failing disk, unrecoverable corruption such as an invalid layout file, or a newer format.
    pub async fn open(
        disk: D,
        config: StoreConfig,
        assigned: Vec<PartitionSpec>,
        now_ms: MonotonicMs,
    ) -> Result<(Self, RecoveryReport), StorageError> {
        let data_dir = config.data_dir.clone();
        let stored = Layout::read(&disk, &data_dir).await?;
        let format_version = config.format_version;
        let first = Layout { generation: 0, shards: config.shards };
        let old = stored.unwrap_or(first);
        let is_migrating = old.shards != config.shards;
        let layout = match is_migrating {
            true => Layout { generation: old.generation + 1, shards: config.shards },
            false => old,
        };
        let dir = layout.shard_dir(&data_dir, config.shard);
        if is_migrating {
            // A migration that a crash interrupted starts over.
            remove_stale(&disk, &dir).await?;
        } else if stored.is_some() && config.shard == 0 {
            layout.remove_abandoned(&disk, &data_dir).await?;
        }
        disk.create_dir_all(&data_dir.join("topics")).await?;
        disk.create_dir_all(&dir).await?;
        if stored.is_none() && config.shard == 0 {
            layout.write(&disk, &data_dir).await?;
        }
        if old.generation > 0 && config.shard == 0 {
            Layout::finish_removal(&disk, &data_dir).await?;
        }

        let (checkpoint_log, mut checkpoints) =
            CheckpointLog::open(&disk, &dir, config.format_version).await?;
        let mut has_lost_journal = is_journal_lost(&disk, &dir, &checkpoints).await?;
        let lost_marker = dir.join("journal").join(JOURNAL_LOST_FILE);
        if has_lost_journal {
            disk.create_dir_all(&dir.join("journal")).await?;
            write_file(&disk, &lost_marker, &[]).await?;
        }
        let (journal, mut scan) =
            Journal::open(disk.clone(), &dir.join("journal"), config.journal.clone()).await?;
        let last = scan.last();
        let was_opened = config.was_opened;
        let mut has_lost_checkpoints = !is_migrating && are_checkpoints_lost(&checkpoints, &scan, was_opened);
        let shard = config.shard;
        let gates = Rc::new(DiskGates::new(config.device.clone()).with_timer(config.sleep.clone()));
        let block_cache_bytes = (config.cache_bytes / 2).min(BLOCK_CACHE_BYTES_MAX);
        let load_retained = async |dir: &Path, journal_id| {
            RetainedFiles::load(disk.clone(), dir, journal_id, Rc::clone(&gates), block_cache_bytes, now_ms)
                .await
        };
        let retained = load_retained(&dir, scan.journal_id()).await?;
        let shared = Shared::new(disk.clone(), config, journal, retained, now_ms);
        shared.require_scrub_if_damaged(&shared.retained).await?;
        shared.retained.clean_up().await?;
        shared.flags.migrating.set(is_migrating);
        shared.flags.can_sync_all.set(shared.disk.can_sync_all(&shared.topics_dir()).await?);
        for spec in &assigned {
            insert_log(&shared, spec);
        }

        let mut report = RecoveryReport { is_migrating, ..RecoveryReport::default() };
        let (mut old_scans, mut old_retained) = (Vec::new(), Vec::new());
        if is_migrating {
            let mut retained_bytes = 0;
            for old_shard in 0..old.shards {
                let retained = load_retained(&old.shard_dir(&data_dir, old_shard), None).await?;
                retained_bytes += retained.table().live_bytes();
            }
            shared.check_space_to_migrate(retained_bytes).await?;
            let mut clean_shards = 0;
            for old_shard in 0..old.shards {
                let old_dir = old.shard_dir(&data_dir, old_shard);
                let state = match read_old_checkpoints(&disk, &old_dir, format_version).await? {
                    Some(found) => Some((found, Scan::open(disk.clone(), &old_dir.join("journal")).await?)),
                    None => None,
                };
                let journal_id = state.as_ref().and_then(|(_, old_scan)| old_scan.journal_id());
                let retained = load_retained(&old_dir, journal_id).await?;
                shared.migrate_spans(&retained).await?;
                // Shard 0 resolves the spans of partitions that are assigned to no shard.
                if shard == 0 || !retained.suspect_spans().await?.is_empty() {
                    old_retained.push(retained);
                }
                let Some((found, old_scan)) = state else {
                    has_lost_checkpoints |= was_opened;
                    continue;
                };
                has_lost_journal |= is_journal_lost(&disk, &old_dir, &found).await?;
                if found.has_downgrade_guard {
                    checkpoint_log.write_downgrade_guard().await?;
                }
                has_lost_checkpoints |= are_checkpoints_lost(&found, &old_scan, was_opened);
                checkpoints.has_records |= found.has_records;
                checkpoints.partitions.extend(found.partitions);
                clean_shards += u32::from(found.is_clean);
                old_scans.push(old_scan);
            }
            checkpoints.is_clean = clean_shards == old.shards;
        }
        if has_lost_checkpoints && format_version >= FormatVersion::V2 {
            checkpoints = Checkpoints { are_lost: true, ..Checkpoints::default() };
        }
        report.was_clean = checkpoints.is_clean && !is_migrating;
        let mut scans: Vec<_> = old_scans.iter_mut().chain([&mut scan]).collect();
        let with_salvaged = recover_logs(&shared, &checkpoints, &mut scans, &mut report).await?;
        let mut verified = Vec::new();
        for retained in old_retained.into_iter().chain([Rc::clone(&shared.retained)]) {
            shared.resolve_unassigned_spans(&retained).await?;
            verified.push((Box::pin(shared.verify_suspect_segments(&retained)).await?, retained));
        }
        if has_lost_journal && shared.format_version.get() >= FormatVersion::V2 {
            recover_without_journal(&shared, &checkpoints).await?;
        }
        let mut replay = Replay::new(&shared, &mut report);
        for old_scan in &mut old_scans {
            replay.apply(old_scan).await?;
        }
        replay.apply(&mut scan).await?;
        let flushed = replay.finish(last).await?.map_or(last, |flushed| flushed.max(scan.released()));
        shared.expire_producers();
        for (lost, retained) in verified {
            shared.quarantine_unusable_files(&retained, &lost).await?;
        }

        checkpoint_log.set_covered_commit(flushed.0);
        checkpoint_log.rewrite(&shared, false).await?;
        shared.retained.remove_orphaned_indexes().await?;
        // A failed start may have left the marker although no lost journal was detected now, if the
        // checkpoints were lost or an older release has run since.
        if has_lost_journal || has_lost_checkpoints || format_version < FormatVersion::V2 {
            match disk.remove(&lost_marker).await {
                Ok(()) => disk.sync_dir(&dir.join("journal")).await?,
                Err(error) if error.is_not_found() => {}
                Err(error) => return Err(error.into()),
            }
        }
        release(&shared, last, flushed);
        // A migration that a crash interrupts begins again from the old checkpoints.
        for log in with_salvaged.iter().filter(|_| !is_migrating) {
            log.remove_salvaged().await?;
        }
        for log in shared.logs.borrow().iter().flatten() {
            let state = log.state.borrow();
            match &state.availability {
                Availability::Online => report.partitions += 1,
                Availability::Offline(reason) => report.offline.push((log.id, reason.to_string())),
                Availability::Deleted => {}
            }
        }
        let weak = Rc::downgrade(&shared);
        shared.journal.set_observer(move |event| {
            if let Some(shared) = weak.upgrade() {
                shared.on_journal_event(event);
            }
        });
        tracing::info!(
            target: LOGGER,
            shard,
            partitions = report.partitions,
            offline = report.offline.len(),
            clean = report.was_clean,
            replayed_batches = report.replayed_batches,
            replayed_bytes = report.replayed_bytes,
            "store opened"
        );
        let store = Self { shared, checkpoints: Rc::new(checkpoint_log), layout };
        store.shared.check_space().await?;
        Ok((store, report))
    }

    /// Returns the store's background loops: the journal writer, the segment writers, read-ahead and space
    /// management. The caller spawns them once, and stops the broker if one fails, because pending data can
    /// then not be made durable.
    pub fn run(&self) -> Vec<LocalBoxFuture<'static, Result<(), StorageError>>> {
        let (shared, checkpoints) = (self.shared.clone(), self.checkpoints.clone());
        let journal = self.shared.journal.clone();
        let segments = try_join3(
            flusher::run(shared.clone(), checkpoints),
            large_batches::run(shared.clone()),
            drain::run(shared.clone()),
        );
        let cold = cold::run(shared.clone()).boxed_local();
        let space = try_join(super::space::run(shared.clone()), super::reservations::run(shared.clone()));
        let space = space.map(|outcome| outcome.map(drop)).boxed_local();
        let segments = async move {
            // Commits may be waiting for a large batch that will never be written.
            segments.await.map(|_| ()).inspect_err(|error| shared.journal.abort(error))
        };
        vec![async move { journal.run().await }.boxed_local(), segments.boxed_local(), cold, space]
    }

    /// Adds a partition, or returns the existing one. If its directory already exists, the log is recovered
    /// from it. Otherwise this is cheap: the directory and files are created by the first flush.
    ///
    /// # Errors
    /// A directory with that name belongs to another live topic, or the disk fails.
    pub async fn create_partition(&self, spec: PartitionSpec) -> Result<PartitionLog<D>, StorageError> {
        if let Some(log) = self.partition(&spec.id()) {
            return Ok(log);
        }
        let directory = self.shared.topics_dir().join(directory_name(&spec.topic, spec.partition));
        let has_directory = self.shared.claim_directory_name(&directory, spec.id()).await?;
        // Another task may have created the partition meanwhile.
        if let Some(log) = self.partition(&spec.id()) {
            return Ok(log);
        }
        let log = insert_log(&self.shared, &spec);
        if has_directory {
            adopt(&log).await?;
        } else {
            self.shared.retained.discard(log.id, SegmentPosition::MIN..SegmentPosition::MAX);
        }
        Ok(PartitionLog { inner: log })
    }

    /// Deletes a partition and its data. Reads in progress can succeed until the files are removed.
    ///
    /// # Errors
    /// [`StorageError::Disk`], [`StorageError::Journal`]. Some data may remain on disk, which
    /// [`crate::store::remove_deleted_partitions`] removes at the next start.
    pub async fn delete_partition(&self, id: &TopicIdPartition) -> Result<(), StorageError> {
        let Some(log) = self.shared.log_by_id(id) else { return Ok(()) };
        let status = (self.shared.config.topic_status)(*id);
        assert_ne!(status, TopicStatus::Unknown, "{id} was neither deleted nor reassigned");
        log.state.borrow_mut().mark_deleted();
        self.remove_log(&log).await
    }

    /// Takes a partition out of the store, and moves its directory with all its records to `strays/`, or to
    /// `reassigned/` if it is [tiered](TopicStatus::Tiered). Nothing may append to it any more.
    ///
    /// # Errors
    /// [`StorageError::Disk`], [`StorageError::Journal`]: the next start moves any remaining files.
    pub async fn set_aside_partition(&self, id: &TopicIdPartition) -> Result<(), StorageError> {
        let Some(log) = self.shared.log_by_id(id) else { return Ok(()) };
        {
            // Drain most spans before taking the lock, which blocks the flusher.
            log.preserve_spans().await?;
            let _lock = log.lock_flushed().await?;
            log.preserve_spans().await?;
            self.shared.retained.try_sync_tombstones().await?;
            let _write_guard = log.lock_writes().await;
            log.state.borrow_mut().mark_deleted();
            let (disk, directory) = (&self.shared.disk, log.directory());
            match disk.list(&directory).await {
                Ok(_) if (self.shared.config.topic_status)(*id) == TopicStatus::Tiered => {
                    self.shared.move_to_reassigned(*id, &directory).await?;
                }
                Ok(_) => {
                    super::cleanup::strays::move_to_strays(disk, &self.shared.config.data_dir, &directory)
                        .await?
                }
                Err(error) if error.is_not_found() => {}
                Err(error) => return Err(error.into()),
            }
        }
        self.remove_log(&log).await
    }

    /// Durably records the deletion of a log that is marked as deleted, and removes its directory if it has
    /// one.
    async fn remove_log(&self, log: &LogInner<D>) -> Result<(), StorageError> {
        let id = &log.id;
        let (leader_epoch, log_end) = {
            let state = log.state.borrow();
            (state.leader_epochs.latest().unwrap_or_default(), state.log_end)
        };
        self.shared.by_id.borrow_mut().remove(id);
        let commit = self.journal_deletion(id, log_end, leader_epoch).await?;
        self.durable(commit).await?;

        let _lock = self.shared.lock_maintenance().await;
        let _write_guard = log.lock_writes().await;
        self.shared.retained.discard(*id, SegmentPosition::MIN..SegmentPosition::MAX);
        // The partition may be created again on another shard, which would not sync this shard's tombstones.
        self.shared.retained.try_sync_tombstones().await?;
        self.checkpoints.write_deleted(id).await?;
        remove_directory(&self.shared.disk, &log.directory(), id.topic_id).await?;
        self.shared.files.remove_log(log.index);
        self.shared.read_ahead.borrow_mut().remove_log(log.index);
        self.shared.logs.borrow_mut()[log.index as usize] = None;
        log.state.borrow_mut().on_files_deleted();
        Ok(())
    }

    /// Appends a partition's deletion to the journal. Waits while the journal is full, because the caller,
    /// unlike a producer, would not retry.
    pub(super) async fn journal_deletion(
        &self,
        id: &TopicIdPartition,
        log_end: Offset,
        leader_epoch: LeaderEpoch,
    ) -> Result<CommitSeq, StorageError> {
        let entry = EntryHeader {
            kind: EntryKind::PartitionDeleted,
            partition: *id,
            base_offset: log_end,
            last_offset: log_end,
            leader_epoch,
        };
        let shared = &self.shared;
        let mut result = Err(JournalError::Full);
        let try_append = || {
            // Always synced: the directory is removed durably, so the log's earlier entries must never be
            // replayed.
            result = shared.journal.add_entry(&entry, Durability::Sync, &[], |_| {});
            !matches!(result, Err(JournalError::Full))
        };
        shared.capacity_available.wait_until(try_append).await;
        Ok(result?.commit)
    }

    /// The log of a partition, if this shard has it.
    pub fn partition(&self, id: &TopicIdPartition) -> Option<PartitionLog<D>> {
        self.shared.log_by_id(id).map(|inner| PartitionLog { inner })
    }

    /// All partitions, in the order of their ids.
    #[expect(clippy::disallowed_methods, reason = "the ids are sorted afterward")]
    pub fn partitions(&self) -> Vec<TopicIdPartition> {
        let mut ids: Vec<TopicIdPartition> = self.shared.by_id.borrow().keys().copied().collect();
        ids.sort_unstable();
        ids
    }

    /// All logs, including those that are being deleted, in an arbitrary but reproducible order.
    pub fn logs(&self) -> Vec<PartitionLog<D>> {
        self.shared.logs.borrow().iter().flatten().map(|log| PartitionLog { inner: Rc::clone(log) }).collect()
    }

    /// Applies a new config to all logs of a topic.
    pub fn update_config(&self, topic_id: Uuid, config: &Rc<LogConfig>) {
        self.shared.notify_tiering(config);
        for log in self.shared.logs.borrow().iter().flatten().filter(|log| log.id.topic_id == topic_id) {
            log.state.borrow_mut().set_config(config.clone());
        }
    }

    /// Applies new configs to all logs. A topic for which `config_of` returns `None` keeps its config.
    pub fn update_configs(&self, mut config_of: impl FnMut(Uuid) -> Option<Rc<LogConfig>>) {
        for log in self.shared.logs.borrow().iter().flatten() {
            if let Some(config) = config_of(log.id.topic_id) {
                self.shared.notify_tiering(&config);
                log.state.borrow_mut().set_config(config);
            }
        }
    }

    /// Updates `producer.id.expiration.ms`.
    pub fn set_producer_expiration(&self, expiration_ms: i64) {
        self.shared.producer_expiration_ms.set(expiration_ms);
    }

    /// Waits until everything appended so far is durable.
    pub fn all_durable(&self) -> impl Future<Output = Result<(), StorageError>> + use<D> {
        self.durable(self.shared.journal.last_appended())
    }

    /// Sets the commit observer, replacing any earlier one. It is called from the journal's loop: it must not
    /// block, and may call the store.
    pub fn observe_commits(&self, observer: impl Fn(CommitEvent<'_>) + 'static) {
        *self.shared.commit_observer.borrow_mut() = Some(Rc::new(observer));
    }

    /// Waits until a commit is durable.
    pub fn durable(&self, commit: CommitSeq) -> impl Future<Output = Result<(), StorageError>> + use<D> {
        let durable = self.shared.journal.durable(commit);
        async move { Ok(durable.await?) }
    }

    /// Checks that appends are currently accepted. Cheap enough to call for every request.
    ///
    /// # Errors
    /// The disk is low on space or has failed, or the store is migrating or closing.
    pub fn writable(&self) -> Result<(), StorageError> {
        self.shared.check_writable(false)
    }

    /// Whether the store has capacity for more appends. While it does not, the broker stops reading from
    /// producers.
    pub fn has_capacity(&self) -> bool {
        self.shared.has_capacity()
    }

    /// Waits until there is capacity, or until the store rejects all appends, in which case waiting would not
    /// help.
    pub async fn wait_for_capacity(&self) {
        let shared = self.shared.clone();
        // While some logs may still use the `low_space_bytes` reserve, appends to the others wait too: the
        // flusher frees capacity soon.
        shared
            .capacity_available
            .wait_until(|| shared.check_writable(true).is_err() || shared.has_capacity())
            .await;
    }

    /// Advances the store's clock and the wall clock for compaction, measures the free space, syncs as
    /// `flush.ms` requires, and triggers the flush of old data. Call it about once per second.
    ///
    /// # Errors
    /// The free space cannot be determined, or the journal has failed.
    pub async fn tick(
        &self,
        now_ms: MonotonicMs,
        validated_ms: ValidatedWallClockMs,
    ) -> Result<(), StorageError> {
        self.shared.now_ms.set(now_ms);
        self.shared.validated_ms.set(validated_ms);
        self.shared.gates.tick(self.shared.is_under_pressure());
        self.shared.saturation.borrow_mut().tick(now_ms, self.shared.counters.appended_bytes.get());
        self.shared.check_span_limit();
        self.shared.cache_demand.borrow_mut().tick(now_ms);
        self.shared.read_ahead.borrow_mut().expire(now_ms);
        self.shared.check_space().await?;
        self.shared.retained.tick(now_ms);
        self.shared.evict();
        self.shared.journal.retry_maintenance();
        if self.shared.sync_due_ms.get().is_some_and(|due_ms| now_ms >= due_ms) {
            self.shared.sync_due_ms.set(None);
            self.shared.journal.sync_now().await?;
        }
        if self.shared.flags.flush_blocked.replace(false) {
            self.shared.capacity_available.notify_all();
        }
        if self.shared.needs_flush() {
            self.shared.flusher_wakeup.notify_all();
        }
        Ok(self.shared.expire_spares().await?)
    }

    /// Flushes all durable batches to synced segments, without waiting for the flusher's next round.
    ///
    /// # Errors
    /// As in the flusher, any error other than a full disk is fatal.
    pub async fn flush(&self) -> Result<(), StorageError> {
        flusher::flush_round(&self.shared, &self.checkpoints, Round::COPY_ALL).await
    }

    /// Stops accepting appends, waits until all are durable, flushes them, and writes the indexes and the
    /// clean shutdown record, which makes the next start fast. The loops of [`run`](ShardStore::run) must be
    /// running; this call ends them.
    ///
    /// # Errors
    /// A disk error. Data that has not reached the segments is still in the journal.
    pub async fn shutdown(&self) -> Result<(), StorageError> {
        let shared = &self.shared;
        shared.flags.closing.set(true);
        shared.gates.close();
        shared.capacity_available.notify_all();
        self.durable(shared.journal.last_appended()).await?;
        shared.flusher_wakeup.notify_all();
        shared.read_ahead_wakeup.notify_all();
        shared.space.wakeup.notify_all();
        shared.capacity_available.notify_all();
        shared.large_batches.wake();
        shared.retained.changed.notify_all();
        self.flush().await?;
        {
            let _lock = shared.lock_maintenance().await;
            let logs: Vec<_> = shared.logs.borrow().iter().flatten().cloned().collect();
            flusher::for_each(&logs, shared.config.log_concurrency(16), async |log| {
                log.close_active_segment().await
            })
            .await?;
        }
        shared.remove_spares().await?;
        shared.retained.try_sync_tombstones().await?;
        shared.journal.shutdown().await?;
        self.checkpoints.rewrite(shared, true).await?;
        shared.files.clear();
        shared.read_ahead.borrow_mut().clear();
        Ok(())
    }

    /// Commits a change of the number of shards, removes the old generation, and starts to accept appends.
    /// Call it on every shard once all stores are open, first on the data directory's shard 0, which does the
    /// work.
    ///
    /// # Errors
    /// [`StorageError::Disk`]: the next start repeats the migration, unless the layout file was already
    /// replaced.
    pub async fn finish_migration(&self) -> Result<(), StorageError> {
        let config = &self.shared.config;
        if !self.shared.flags.migrating.get() {
            return Ok(());
        }
        if config.shard == 0 {
            self.layout.remove_surplus(&self.shared.disk, &config.data_dir).await?;
            self.layout.write(&self.shared.disk, &config.data_dir).await?;
            self.layout.remove_previous(&self.shared.disk, &config.data_dir).await?;
        }
        self.shared.flags.migrating.set(false);
        Ok(())
    }

    /// A counter that is incremented whenever the damage of a log may have changed.
    pub fn damage_changes(&self) -> u64 {
        self.shared.damage_changes.get()
    }

    /// Waits until [`damage_changes`](Self::damage_changes) differs from `known`.
    pub async fn damage_changed(&self, known: u64) {
        self.shared.damage_notify.wait_until(|| self.damage_changes() != known).await;
    }

    /// The number of batches appended since the store was opened.
    pub fn appended_batches(&self) -> u64 {
        self.shared.counters.appended_batches.get()
    }

    /// The size of each partition's log in bytes.
    pub fn sizes(&self) -> Vec<(TopicIdPartition, u64)> {
        let logs = self.shared.logs.borrow();
        logs.iter().flatten().map(|log| (log.id, log.state.borrow().size_bytes())).collect()
    }

    /// Shrinks the cache by memory that the shard uses outside the store. The cache keeps at least a quarter
    /// of its size.
    pub fn set_external_bytes(&self, bytes: usize) {
        if self.shared.external_bytes.replace(bytes) < bytes {
            self.shared.evict();
        }
    }

    /// The external memory and producer state that the cache cannot make room for, because it keeps a minimum
    /// size and all unflushed data.
    pub fn excess_state_bytes(&self) -> usize {
        let shared = &self.shared;
        let unpinned = shared.config.cache_bytes.saturating_sub(shared.cache.borrow().pinned_bytes());
        shared.state_bytes().saturating_sub(unpinned.min(shared.ceded_cache_bytes_max()))
    }

    /// Returns the current statistics. Iterates over all partitions.
    pub fn stats(&self) -> StoreStats {
        let shared = &self.shared;
        let counters = &shared.counters;
        let pressure = shared.journal.pressure();
        let read_ahead = shared.read_ahead.borrow().stats();
        let mut stats = StoreStats {
            stray_partitions: self.stray_partitions(),
            cache_bytes: shared.cache.borrow().charged_bytes(),
            pinned_bytes: shared.cache.borrow().pinned_bytes(),
            max_producers: shared.config.max_producers,
            rejected_producer_batches: counters.rejected_producer_batches.get(),
            open_files: shared.files.open_files(),
            appended_batches: counters.appended_batches.get(),
            appended_bytes: counters.appended_bytes.get(),
            flush_rounds: counters.flush_rounds.get(),
            flushed_bytes: counters.flushed_bytes.get(),
            segment_written_bytes: counters.segment_written_bytes.get(),
            direct_bytes: counters.direct_bytes.get(),
            is_bypassing_journal: shared.is_bypassing_journal(),
            retained_bytes: counters.retained_bytes.get(),
            undrained_bytes: shared.retained.table().live_bytes(),
            retained_files: shared.retained.table().files().len(),
            journal_written_bytes: shared.journal.written_bytes(),
            recycled_segments: counters.recycled_segments.get(),
            segment_syncs: counters.segment_syncs.get(),
            cache_reads: counters.cache_reads.get(),
            cold_reads: counters.cold_reads.get(),
            cold_read_bytes: counters.cold_read_bytes.get(),
            read_ahead_bytes: read_ahead.bytes,
            read_ahead_hits: counters.read_ahead_hits.get(),
            read_ahead_wasted_bytes: read_ahead.wasted_bytes,
            scrubbed_bytes: counters.scrubbed_bytes.get(),
            repaired_segments: counters.repaired_segments.get(),
            cleaner_runs: counters.cleaner_runs.get(),
            cleaner_read_bytes: counters.cleaner_read_bytes.get(),
            cleaner_written_bytes: counters.cleaner_written_bytes.get(),
            ms_since_cleaner_check: shared.now_ms.get() - shared.cleaner_checked_ms.get(),
            is_low_on_space: shared.flags.low_space.get().is_some(),
            free_bytes: shared.free_bytes.get(),
            reserved_bytes: shared.reservations.own_bytes(),
            journal_used_ratio: pressure.used_bytes as f64 / pressure.capacity_bytes as f64,
            ..StoreStats::default()
        };
        for log in shared.logs.borrow().iter().flatten() {
            let state = log.state.borrow();
            stats.partitions += 1;
            stats.offline_partitions += usize::from(matches!(state.availability, Availability::Offline(_)));
            stats.damaged_partitions += usize::from(state.is_damaged());
            stats.producers += state.producers.len();
            stats.log_bytes += state.size_bytes();
            stats.uncleanable_partitions += usize::from(state.uncleanable_reason.is_some());
            if let Some(ratio) = state.dirty_ratio(shared.validated_ms.get().0) {
                stats.max_dirty_ratio = stats.max_dirty_ratio.max(ratio);
            }
            stats.partition_heap_bytes += size_of::<RefCell<LogInner<D>>>() + 32 + state.heap_bytes();
        }
        stats
    }
}

/// Recovers a new log from its existing directory, for which this store has no checkpoint.
async fn adopt<D: Disk>(log: &Rc<LogInner<D>>) -> Result<(), StorageError> {
    let found = log.list_directory().await?;
    match log.recover(None, Some(found), RecoveryHints::default()).await {
        Ok(_) => {
            log.sync_recovered().await?;
            log.trim_after_recovery().await?;
            log.findings.take();
            log.state.borrow_mut().on_directory_adopted();
        }
        Err(RecoveryError::Storage(error)) => return Err(error),
        Err(RecoveryError::Damaged(reason)) => log.fail_recovery(reason, None),
    }
    Ok(())
}

/// Adds an empty log to the store.
fn insert_log<D: Disk>(shared: &Rc<Shared<D>>, spec: &PartitionSpec) -> Rc<LogInner<D>> {
    let log = Rc::new(LogInner::new(shared, spec, shared.reserve_log_index()));
    shared.publish_log(&log);
    log
}

/// Reads the checkpoints of a shard of the old generation; `None` if it never ran.
async fn read_old_checkpoints<D: Disk>(
    disk: &D,
    dir: &Path,
    format: FormatVersion,
) -> Result<Option<Checkpoints>, StorageError> {
    let entries = match disk.list(dir).await {
        Err(error) if error.is_not_found() => return Ok(None),
        other => other?,
    };
    if !entries.iter().any(|entry| entry.name == "journal") {
        if !entries.iter().any(|entry| entry.name == checkpoint_log::FILE_NAME) {
            return Ok(None);
        }
        disk.create_dir_all(&dir.join("journal")).await?;
    }
    // All shards read the old generation, so none may change its files.
    match checkpoint_log::read(disk, dir).await {
        Err(StorageError::Corrupt { .. }) if format >= FormatVersion::V2 => {
            Ok(Some(Checkpoints { are_lost: true, ..Checkpoints::default() }))
        }
        read => read.map(Some),
    }
}

async fn remove_stale<D: Disk>(disk: &D, dir: &Path) -> Result<(), StorageError> {
    match disk.list(dir).await {
        Err(error) if error.is_not_found() => Ok(()),
        Err(error) => Err(error.into()),
        Ok(_) => super::recovery::layout::remove_tree(disk, dir).await,
    }
}
