//! The state that outlives a broker's incarnations: its disks and the models of its logs.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;

use broker_engine::controller::ControllerConfig;
use broker_engine::replication::{FrameSizes, Host};
use coord::group::Now;
use coord::types::BrokerId;
use storage::disk::SimDisk;
use storage::disk::sim::{SimOp, Survival};
use storage::store::JournalBypass;
use storage::{LogConfig, Offset, PartitionLog, StoreConfig, TopicIdPartition};
use uuid::Uuid;

use super::content::LogContent;
use super::controller::{MetadataStorage, controller_config};
use super::damage;
use super::event::{ClientRequest, Event};
use super::host::{Shard, ShardConfig};
use super::incarnation::{Incarnation, data_dir};
use super::log_model::{self, LogModel, LogModels};
use super::timers::{Conditions, Timers};
use crate::faults::Profile;
use crate::random::Random;
use crate::settings::Settings;
use crate::tiering::{CLONE_PREFIX, SimBucket};

/// The disks that a process starts with.
pub(super) struct Disks {
    pub logs: SimDisk,
    pub bucket: Option<SimBucket>,
    pub metadata: MetadataStorage,
    /// How many times the log disk was damaged since all its logs were last found intact.
    pub damage_count: Rc<Cell<u64>>,
}

/// A copy of the disks and log models of a stopped node.
struct Backup {
    logs: SimDisk,
    metadata: MetadataStorage,
    models: LogModels,
}

/// A copy of a disk that is not in use.
pub(super) fn copy_disk(disk: &mut SimDisk) -> SimDisk {
    let copy = disk.crash(Survival::Everything, 0);
    *disk = disk.crash(Survival::Everything, 1);
    copy
}

/// A broker's disks, and the shard that currently runs on them, if any.
pub(crate) struct Machine {
    disk: SimDisk,
    metadata: MetadataStorage,
    controller_config: ControllerConfig,
    bucket: Option<SimBucket>,
    pub(super) config: StoreConfig,
    log_config: LogConfig,
    /// The config of all incarnations, except that each gets its own seed.
    shard_config: ShardConfig,
    /// The maximum sync latency of a healthy disk.
    max_sync_us: u64,
    incarnation: Option<Incarnation>,
    models: LogModels,
    /// The last models of deleted logs. A crash may prevent the deletion.
    deleted_models: LogModels,
    backup: Option<Backup>,
    /// See [`Disks`].
    damage_count: Rc<Cell<u64>>,
    /// Whether a disk failure was injected, so that the process is expected to exit.
    is_disk_failing: bool,
    is_full: bool,
    /// Whether the disk was full while this process opened its store, which may then fail.
    was_full_at_startup: bool,
}

impl Machine {
    /// Creates a machine with empty disks. Its size limits are small and random.
    pub(crate) fn new(
        broker_id: BrokerId,
        profile: &Profile,
        settings: &Settings,
        random: &mut Random,
    ) -> Self {
        let mut one_of = |sizes: &[usize]| *random.pick(sizes).expect("the list is not empty");
        let mut config = StoreConfig::new(data_dir(), 0, 1, Uuid::from_u128(1));
        config.journal.file_bytes = one_of(&[32 << 10, 64 << 10, 256 << 10]) as u64;
        config.journal.max_files = one_of(&[4, 8]);
        config.journal.max_commit_bytes = 8 << 10;
        config.cache_bytes = one_of(&[48 << 10, 128 << 10, 1 << 20]);
        config.read_ahead_bytes = one_of(&[0, 64 << 10]);
        config.max_open_files = one_of(&[2, 64]);
        config.group_sync_min_logs = one_of(&[1, 64]);
        config.idle_flush_ms = one_of(&[200, 1_000, 5_000]) as i64;
        config.recycle_min_bytes = 0;
        config.low_space_bytes = 1 << 20;
        let log_config = LogConfig {
            segment_bytes: one_of(&[2 << 10, 8 << 10, 32 << 10]) as u64,
            index_interval_bytes: 512,
            // Longer than any run, and shorter than a forward jump of the clock.
            retention_ms: 24 * 3_600_000,
            planted: settings.planted,
            ..LogConfig::default()
        };
        let frame_sizes = FrameSizes {
            frame_bytes: one_of(&[1_000, 4_000, 1 << 20]),
            partition_bytes: one_of(&[100, 1_000, 1 << 20]),
            // The same on all brokers, because followers acknowledge after a fixed fraction of this limit.
            in_flight_bytes: 16_000,
        };
        let shard_config = ShardConfig {
            broker_id,
            seed: 0,
            frame_sizes,
            max_frame_bytes: one_of(&[6_000, 24_000, 1 << 20]),
            catch_up_bytes_per_second: one_of(&[0, 200_000]) as u64,
            first_epoch: profile.first_epoch,
            planted: settings.planted,
            is_tracing: settings.is_tracing,
        };
        let disk_seed = random.bits();
        if disk_seed.is_multiple_of(2) {
            // Logs switch between journaled and direct writes, depending on log and shard load.
            config.busy_log_bytes = [64, 256][(disk_seed >> 1) as usize % 2];
            config.journal_bypass =
                [JournalBypass::Always, JournalBypass::Auto][(disk_seed >> 2) as usize % 2];
            config.large_batch_bytes = [600, 256 << 10][(disk_seed >> 3) as usize % 2];
        }
        config.retains_eagerly = (disk_seed >> 6).is_multiple_of(2);
        if (disk_seed >> 7).is_multiple_of(2) {
            config.journal.pipelining = storage::journal::Pipelining::Always;
        }
        config.max_round_logs = [1, 2, 512, 512][(disk_seed >> 4) as usize % 4];
        Machine {
            disk: SimDisk::new(disk_seed),
            metadata: MetadataStorage::new(random.bits()),
            controller_config: controller_config(broker_id, settings, profile.rebalances),
            config,
            log_config,
            shard_config,
            max_sync_us: profile.max_sync_us,
            incarnation: None,
            bucket: None,
            models: LogModels::new(),
            deleted_models: LogModels::new(),
            backup: None,
            damage_count: Rc::default(),
            is_disk_failing: false,
            is_full: false,
            was_full_at_startup: false,
        }
    }

    /// Enables tiered storage if `bucket` is set.
    pub(crate) fn with_bucket(self, bucket: Option<SimBucket>) -> Self {
        Machine { bucket, ..self }
    }

    /// The largest replication frame that this broker accepts.
    pub(crate) fn max_frame_bytes(&self) -> usize {
        self.shard_config.max_frame_bytes
    }

    /// Creates the executor and the shard of a new incarnation.
    pub(crate) fn boot(&mut self, seed: u64, conditions: Conditions) {
        let timers = Timers::new(seed, self.max_sync_us, conditions);
        let log_timers = timers.clone();
        self.disk.set_latency(move |op| log_timers.disk_operation(op));
        let metadata_timers = timers.clone();
        self.metadata.disk.set_latency(move |op| metadata_timers.write_through_operation(op));
        let disks = Disks {
            logs: self.disk.clone(),
            bucket: self.bucket.clone(),
            metadata: self.metadata.clone(),
            damage_count: Rc::clone(&self.damage_count),
        };
        let shard_config = ShardConfig { seed: !seed, ..self.shard_config };
        self.incarnation = Some(Incarnation::new(
            shard_config,
            self.controller_config.clone(),
            disks,
            self.log_config.clone(),
            timers,
            conditions.now_us,
        ));
        self.was_full_at_startup = false;
        self.set_full(conditions.is_full);
    }

    fn incarnation(&self) -> &Incarnation {
        self.incarnation.as_ref().expect("the process is running")
    }

    /// The shard of the current process.
    pub(crate) fn shard(&self) -> &Rc<Shard> {
        &self.incarnation().shard
    }

    /// Sets the process's clocks.
    pub(crate) fn set_now(&self, now: Now) {
        self.shard().now.set(now);
    }

    /// Starts the broker. [`Event::Opened`] reports when it is registered and its store is open.
    pub(crate) fn start(&self) {
        self.incarnation().start(self.config.clone());
    }

    /// The ids of all local logs.
    pub(crate) fn log_ids(&self) -> Vec<TopicIdPartition> {
        self.models.keys().copied().collect()
    }

    /// Returns a log if it exists and the store is open.
    pub(crate) fn log(&self, id: TopicIdPartition) -> Option<PartitionLog<SimDisk>> {
        self.models.get(&id)?;
        self.incarnation.as_ref()?.shard.store.get()?.partition(&id)
    }

    pub(crate) fn model(&self, id: TopicIdPartition) -> Option<&LogModel> {
        self.models.get(&id)
    }

    pub(crate) fn model_mut(&mut self, id: TopicIdPartition) -> Option<&mut LogModel> {
        self.models.get_mut(&id)
    }

    /// A log's local start offset, or its last known value if the broker is down.
    pub(crate) fn last_local_start(&self, id: TopicIdPartition) -> Option<Offset> {
        self.log(id)
            .map(|log| log.local_start_offset())
            .or(self.models.get(&id).map(|model| model.appended.start()))
    }

    /// The content that the store has reported as durable.
    pub(crate) fn durable(&self, id: TopicIdPartition) -> Option<&LogContent> {
        self.models.get(&id).map(|model| &model.durable)
    }

    /// Starts a consumer's read of `from..upper`, optionally with the aborted transactions. [`Event::Read`]
    /// delivers the result.
    pub(crate) fn read(
        &self,
        id: TopicIdPartition,
        request: ClientRequest,
        from: Offset,
        upper: Offset,
        wants_aborted: bool,
    ) {
        if let (Some(log), Some(model)) = (self.log(id), self.model(id)) {
            self.incarnation().read(log, request, model.truncations, (from, upper), wants_aborted);
        }
    }

    /// Starts a round of log maintenance.
    pub(crate) fn maintain(&mut self, now: Now) {
        self.disk.set_time(now.wall.0);
        self.incarnation().maintain();
    }

    /// Starts to move a replica to another data directory, if the broker is running.
    pub(crate) fn move_replica(&self) {
        if let Some(incarnation) = &self.incarnation {
            incarnation.move_replica(self.config.clone());
        }
    }

    /// Whether a move between directories is in progress.
    pub(crate) fn is_moving(&self) -> bool {
        self.incarnation.as_ref().is_some_and(Incarnation::is_moving)
    }

    /// Applies the current time and disk conditions.
    pub(crate) fn update(&mut self, conditions: Conditions) {
        let Some(incarnation) = &self.incarnation else { return };
        incarnation.shard.timers.update(conditions);
        if self.is_full != conditions.is_full {
            self.set_full(conditions.is_full);
            self.incarnation().check_free_space();
        }
    }

    fn set_full(&mut self, is_full: bool) {
        self.is_full = is_full;
        self.was_full_at_startup |= is_full && self.shard().store.get().is_none();
        self.disk.set_free_space(if is_full { 0 } else { 1 << 40 });
        if is_full { self.disk.fill_up() } else { self.disk.clear_disk_full() }
    }

    /// The deadline of the shard's next timer.
    pub(crate) fn next_due_us(&self) -> Option<u64> {
        self.incarnation.as_ref()?.shard.timers.next_due_us()
    }

    /// Runs until all tasks are blocked. [`Machine::next_event`] returns the resulting events.
    pub(crate) fn run(&mut self) {
        if let Some(incarnation) = &mut self.incarnation {
            incarnation.run();
            incarnation.shard.events.drop_secondary_errors();
        }
    }

    /// Returns the shard's next event after applying it to the log models. An event that contradicts them, or
    /// a failure that no fault explains, becomes a violation.
    pub(crate) fn next_event(&mut self) -> Option<Event> {
        let event = self.incarnation.as_ref()?.shard.events.pop()?;
        if let Event::Deleted(id) = &event {
            self.deleted_models.extend(self.models.remove_entry(id));
        }
        log_model::apply(&mut self.models, &event);
        Some(match event {
            Event::Opened(found) => {
                self.was_full_at_startup = false;
                self.check_recovery(found)
            }
            Event::Failed(reason) if !self.is_explained(&reason) => Event::Violation(None, reason),
            Event::LoadFailed(id) if !self.is_disk_failing && !self.is_damaged() => {
                Event::Violation(Some(id), format!("the coordinator of {id} cannot be loaded"))
            }
            Event::Read { id, request, from, truncations, result, aborted } => {
                // A truncation may put the offset out of range. A real client then retries with the leader.
                let is_current = |model: &&LogModel| {
                    model.truncations == truncations
                        && !(model.is_truncating
                            && matches!(result, Err(protocol::ErrorCode::OFFSET_OUT_OF_RANGE)))
                };
                let model = self.models.get(&id).filter(is_current);
                let result = model.map_or(Err(protocol::ErrorCode::NOT_LEADER_OR_FOLLOWER), |_| result);
                // The model learns of compaction late, and never of that of chunks. The client checks those reads.
                let is_local =
                    self.bucket.is_none() || self.log(id).is_some_and(|log| from >= log.local_start_offset());
                let problem = result
                    .as_ref()
                    .ok()
                    .filter(|_| is_local && !self.log(id).is_some_and(|log| log.config().cleanup_compact))
                    .and_then(|batches| model?.read_mismatch(from, batches));
                match problem {
                    Some(problem) => Event::Violation(Some(id), format!("{id}: {problem}")),
                    None => Event::Read { id, request, from, truncations, result, aborted },
                }
            }
            event => event,
        })
    }

    /// Whether an injected fault explains a fatal error. A store needs free space to open, and to keep the files of a
    /// tiered replica that is reassigned.
    fn is_explained(&self, reason: &str) -> bool {
        let cannot_keep_replica = reason.contains("cannot rename") && reason.contains("No space left");
        self.is_disk_failing || self.was_full_at_startup || cannot_keep_replica && self.bucket.is_some()
    }

    /// Advances the model to the log's local start offset, and returns that offset.
    pub(crate) fn update_log_start(&mut self, id: TopicIdPartition) -> Option<Offset> {
        let start = self.log(id)?.local_start_offset();
        self.models.get_mut(&id)?.advance_start(start);
        Some(start)
    }

    /// Checks that recovery has found all durable batches, and none that was never written.
    fn check_recovery(&mut self, found: Vec<(TopicIdPartition, LogContent)>) -> Event {
        let previous = std::mem::take(&mut self.models);
        for (id, content) in found {
            let log = self.incarnation().shard.store.get().and_then(|store| store.partition(&id));
            // Do not compare a restored or cloned log: its model is set only once it is fully loaded.
            let is_loading = self.bucket.is_some()
                && log.as_ref().is_none_or(|log| log.topic().starts_with(CLONE_PREFIX))
                || self.shard().metadata.image.current().restoring().is_some();
            // Treat a log that has since been deleted as compacted, because its config is unknown.
            let is_compacted = log.is_none_or(|log| log.config().cleanup_compact);
            let model = previous.get(&id).filter(|_| !is_loading);
            if self.is_damaged() {
                // Reading the log now would reveal the damage to the broker. The scrub checks it after the
                // repair.
                let model = model.or(self.deleted_models.get(&id).filter(|_| !is_loading));
                let assumed = model.map(|model| model.appended.within(content.start(), content.end()));
                self.models.insert(id, LogModel::new(&assumed.unwrap_or(content)));
                continue;
            }
            if let Some(problem) = model.and_then(|model| model.recovery_mismatch(&content, is_compacted)) {
                return Event::Violation(Some(id), format!("recovery of {id}: {problem}"));
            }
            self.models.insert(id, LogModel::new(&content));
        }
        Event::Opened(Vec::new())
    }

    /// Makes the log disk fail after `after` more operations of kind `op`. A process that writes to it must
    /// then exit.
    pub(crate) fn fail_disk(&mut self, op: SimOp, after: u64) {
        self.disk.fail_after(op, after);
        self.is_disk_failing = true;
    }

    /// Whether [`Machine::fail_disk`] is in effect.
    pub(crate) fn is_disk_failing(&self) -> bool {
        self.is_disk_failing
    }

    /// Simulates a crash or a power failure, in which an arbitrary subset of the unsynced sectors survives.
    pub(crate) fn crash(&mut self, seed: u64) {
        // A new log start offset may be durable before it is reported.
        for id in self.log_ids() {
            let start = self.log(id).map(|log| log.local_start_offset());
            if let (Some(start), Some(model)) = (start, self.models.get_mut(&id)) {
                model.appended.advance_start(start);
            }
        }
        self.incarnation = None;
        self.is_disk_failing = false;
        self.disk = self.disk.crash(Survival::AnySubset, seed);
        self.metadata.disk = self.metadata.disk.crash(Survival::AnySubset, !seed);
    }

    /// Replaces the log disk with an empty one, and the metadata too if the node `loses_metadata`.
    pub(crate) fn wipe(&mut self, seed: u64, loses_metadata: bool) {
        if loses_metadata {
            self.metadata = MetadataStorage::new(!seed);
            self.metadata.is_replacement = true;
        } else {
            self.damage_count.set(self.damage_count.get() + 1);
        }
        self.disk = SimDisk::new(seed);
        self.models.clear();
    }

    /// Copies the disks of a stopped node.
    pub(crate) fn back_up(&mut self) {
        let (logs, metadata) = (copy_disk(&mut self.disk), self.metadata.back_up());
        self.backup = Some(Backup { logs, metadata, models: self.models.clone() });
    }

    /// Returns a machine with a copy of this stopped machine's disks, and the same bucket.
    pub(crate) fn duplicate(&mut self) -> Machine {
        Machine {
            disk: copy_disk(&mut self.disk),
            metadata: self.metadata.back_up(),
            controller_config: self.controller_config.clone(),
            bucket: self.bucket.clone(),
            config: self.config.clone(),
            log_config: self.log_config.clone(),
            incarnation: None,
            models: self.models.clone(),
            deleted_models: self.deleted_models.clone(),
            backup: None,
            damage_count: Rc::default(),
            ..*self
        }
    }

    /// Whether there is a backup that has not been restored yet.
    pub(crate) fn has_backup(&self) -> bool {
        self.backup.is_some()
    }

    /// Restores the backup of a stopped node.
    pub(crate) fn restore(&mut self) {
        if let Some(backup) = self.backup.take() {
            (self.disk, self.metadata, self.models) = (backup.logs, backup.metadata, backup.models);
            // The broker will repair the restored compacted logs.
            self.damage_count.set(self.damage_count.get() + 1);
        }
    }

    /// See [`MetadataStorage::directory_id_unless_rejoining`].
    pub(crate) fn directory_id_unless_rejoining(&self) -> Option<Uuid> {
        self.metadata.directory_id_unless_rejoining()
    }

    /// Whether files were damaged, and the logs have not been found intact since.
    pub(crate) fn is_damaged(&self) -> bool {
        self.damage_count.get() > 0
    }

    /// Whether the broker knows of no damage, and an unsynced write hides a flipped bit from it.
    pub(crate) fn has_only_hidden_damage(&self) -> bool {
        let mut logs = self.log_ids().into_iter().filter_map(|id| self.log(id));
        self.disk.has_hidden_corruption() && !logs.any(|log| log.is_damaged())
    }

    /// See [`damage::damage_file`].
    pub(crate) fn damage_file(&mut self, random: &mut Random, is_relied_on: bool) -> String {
        self.damage_count.set(self.damage_count.get() + 1);
        damage::damage_file(&self.disk, is_relied_on, random)
    }

    /// Flips a bit of a batch below `end`. Returns the affected offset range, from the end of the previous
    /// batch to the start of the next. Does nothing if that range overlaps `except`.
    pub(crate) fn flip_in_batch(
        &mut self,
        id: TopicIdPartition,
        end: Offset,
        except: &[Range<Offset>],
        random: &mut Random,
    ) -> Option<Range<Offset>> {
        let (is_compacted, content) = (self.log(id)?.config().cleanup_compact, self.durable(id)?);
        let batches = content.batches_from(content.start());
        let committed: Vec<usize> =
            (0..batches.partition_point(|batch| batch.span.end_offset <= end)).collect();
        let chosen = *random.pick(&committed)?;
        let from = batches[..chosen].last().map_or(content.start(), |before| before.span.end_offset);
        let to = batches.get(chosen + 1).map_or(content.end(), |after| after.span.base_offset);
        if except.iter().any(|other| other.start < to && from < other.end) {
            return None;
        }
        damage::flip_in_batch(&self.disk, &batches[chosen], is_compacted, random).then(|| {
            self.damage_count.set(self.damage_count.get() + 1);
            self.shard().repaired_before_flip.set(Some(self.shard().store().stats().repaired_segments));
            from..to
        })
    }
}
