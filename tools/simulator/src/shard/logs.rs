//! The state that outlives a broker's processes: its disks and the models of its logs.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;

use broker_engine::controller::ControllerConfig;
use broker_engine::replication::FrameSizes;
use coord::group::Now;
use coord::types::BrokerId;
use storage::disk::SimDisk;
use storage::disk::sim::{SimOp, Survival};
use storage::store::JournalBypass;
use storage::{LogConfig, Offset, PartitionLog, StoreConfig, TopicIdPartition};
use uuid::Uuid;

use super::content::Content;
use super::controller::{MetadataStorage, controller_config};
use super::damage;
use super::event::{ClientRequest, Event};
use super::host::{Character, Shard};
use super::known::{self, Known, KnownLog};
use super::life::{Life, data_dir};
use super::timers::{Conditions, Timers};
use crate::faults::Profile;
use crate::random::Random;
use crate::settings::Settings;
use crate::tiering::{CLONES, SimBucket};

/// The disks that a process starts with.
pub(super) struct Disks {
    pub logs: SimDisk,
    pub bucket: Option<SimBucket>,
    pub metadata: MetadataStorage,
    /// How often the log disk was damaged since all its logs were last found intact.
    pub damages: Rc<Cell<u64>>,
}

/// A copy of the disks and log models of a stopped node.
struct Backup {
    logs: SimDisk,
    metadata: MetadataStorage,
    known: Known,
}

/// A copy of a disk that is not in use.
pub(super) fn copy_of(disk: &mut SimDisk) -> SimDisk {
    let copy = disk.crash(Survival::Everything, 0);
    *disk = disk.crash(Survival::Everything, 1);
    copy
}

/// A broker's disks, and the shard that currently runs on them, if any.
pub struct Logs {
    disk: SimDisk,
    metadata: MetadataStorage,
    controller_config: ControllerConfig,
    bucket: Option<SimBucket>,
    pub(super) config: StoreConfig,
    log_config: LogConfig,
    /// Shared by all processes, except that each gets its own seed.
    character: Character,
    /// See [`Timers`].
    sync_us: u64,
    life: Option<Life>,
    known: Known,
    backup: Option<Backup>,
    /// See [`Disks`].
    damages: Rc<Cell<u64>>,
    /// Whether a disk failure was injected, so that the process is expected to exit.
    is_disk_failing: bool,
    is_full: bool,
}

impl Logs {
    /// Creates a machine with empty disks. Its size limits are small and random.
    pub fn new(me: BrokerId, profile: &Profile, settings: &Settings, random: &mut Random) -> Self {
        let mut one_of = |sizes: &[usize]| *random.pick(sizes).expect("the list is not empty");
        let mut config = StoreConfig::new(data_dir(), 0, 1, Uuid::from_u128(1));
        config.journal.file_bytes = one_of(&[32 << 10, 64 << 10, 256 << 10]) as u64;
        config.journal.max_files = one_of(&[4, 8]);
        config.journal.max_commit_bytes = 8 << 10;
        config.cache_bytes = one_of(&[48 << 10, 128 << 10, 1 << 20]);
        config.read_ahead_bytes = one_of(&[0, 64 << 10]);
        config.max_open_files = one_of(&[2, 64]);
        config.sync_together_from = one_of(&[1, 64]);
        config.idle_flush_ms = one_of(&[200, 1_000, 5_000]) as i64;
        config.recycle_from_bytes = 0;
        config.low_space_bytes = 1 << 20;
        let log_config = LogConfig {
            segment_bytes: one_of(&[2 << 10, 8 << 10, 32 << 10]) as u64,
            index_interval_bytes: 512,
            // Longer than any run, and shorter than a forward jump of the clock.
            retention_ms: 24 * 3_600_000,
            planted: settings.planted,
            ..LogConfig::default()
        };
        let sizes = FrameSizes {
            frame: one_of(&[1_000, 4_000, 1 << 20]),
            partition: one_of(&[100, 1_000, 1 << 20]),
            // The same on all brokers, because followers acknowledge after a fixed fraction of it.
            in_flight: 16_000,
        };
        let character = Character {
            me,
            seed: 0,
            sizes,
            takes: one_of(&[6_000, 24_000, 1 << 20]),
            catch_up_bytes_per_second: one_of(&[0, 200_000]) as u64,
            first_epoch: profile.first_epoch,
            planted: settings.planted,
            traces: settings.traces,
        };
        let disk_seed = random.bits();
        if disk_seed.is_multiple_of(2) {
            // Logs switch between the journal and direct writes, by their own load and by the shard's.
            config.busy_log_bytes = [64, 256][(disk_seed >> 1) as usize % 2];
            config.journal_bypass =
                [JournalBypass::Always, JournalBypass::Auto][(disk_seed >> 2) as usize % 2];
            config.large_batch_bytes = [600, 256 << 10][(disk_seed >> 3) as usize % 2];
        }
        config.retains_eagerly = (disk_seed >> 6).is_multiple_of(2);
        if (disk_seed >> 7).is_multiple_of(2) {
            config.journal.pipelining = storage::journal::Pipelining::Always;
        }
        config.round_logs = [1, 2, 512, 512][(disk_seed >> 4) as usize % 4];
        Logs {
            disk: SimDisk::new(disk_seed),
            metadata: MetadataStorage::new(random.bits()),
            controller_config: controller_config(me, settings, profile.rebalances),
            config,
            log_config,
            character,
            sync_us: profile.sync_us,
            life: None,
            bucket: None,
            known: Known::new(),
            backup: None,
            damages: Rc::default(),
            is_disk_failing: false,
            is_full: false,
        }
    }

    /// Enables tiered storage if `bucket` is set.
    pub fn with_bucket(self, bucket: Option<SimBucket>) -> Self {
        Logs { bucket, ..self }
    }

    /// The largest replication frame that this broker accepts.
    pub fn takes(&self) -> usize {
        self.character.takes
    }

    /// Creates the executor and the shard of a new process.
    pub fn begin_life(&mut self, seed: u64, conditions: Conditions) {
        let timers = Timers::new(seed, self.sync_us, conditions);
        let of_disk = timers.clone();
        self.disk.set_pace(move |op| of_disk.disk_operation(op));
        let of_metadata = timers.clone();
        self.metadata.disk.set_pace(move |op| of_metadata.write_through_operation(op));
        let disks = Disks {
            logs: self.disk.clone(),
            bucket: self.bucket.clone(),
            metadata: self.metadata.clone(),
            damages: Rc::clone(&self.damages),
        };
        let character = Character { seed: !seed, ..self.character };
        self.life = Some(Life::new(
            character,
            self.controller_config.clone(),
            disks,
            self.log_config.clone(),
            timers,
            conditions.now_us,
        ));
        self.set_full(conditions.is_full);
    }

    fn life(&self) -> &Life {
        self.life.as_ref().expect("the process is running")
    }

    /// The shard of the current process.
    pub fn shard(&self) -> &Rc<Shard> {
        &self.life().shard
    }

    /// Sets the process's clocks.
    pub fn set_now(&self, now: Now) {
        self.shard().now.set(now);
    }

    /// Starts the broker. [`Event::Opened`] reports when it is registered and its store is open.
    pub fn start(&self) {
        self.life().start(self.config.clone());
    }

    /// The ids of all local logs.
    pub fn ids(&self) -> Vec<TopicIdPartition> {
        self.known.keys().copied().collect()
    }

    /// Returns a log if it exists and the store is open.
    pub fn log(&self, id: TopicIdPartition) -> Option<PartitionLog<SimDisk>> {
        self.known.get(&id)?;
        self.life.as_ref()?.shard.store.get()?.partition(&id)
    }

    pub fn known(&self, id: TopicIdPartition) -> Option<&KnownLog> {
        self.known.get(&id)
    }

    pub fn known_mut(&mut self, id: TopicIdPartition) -> Option<&mut KnownLog> {
        self.known.get_mut(&id)
    }

    /// The local start offset of a log, or the one that it had when its broker crashed.
    pub fn last_local_start(&self, id: TopicIdPartition) -> Option<Offset> {
        self.log(id)
            .map(|log| log.local_start_offset())
            .or(self.known.get(&id).map(|known| known.memory.start()))
    }

    /// The content that the store has reported as durable.
    pub fn durable(&self, id: TopicIdPartition) -> Option<&Content> {
        self.known.get(&id).map(|known| &known.durable)
    }

    /// Starts a consumer's read of `from..upper`, optionally with the aborted transactions. [`Event::Read`]
    /// delivers the result.
    pub fn read(
        &self,
        id: TopicIdPartition,
        request: ClientRequest,
        from: Offset,
        upper: Offset,
        wants_aborted: bool,
    ) {
        if let (Some(log), Some(known)) = (self.log(id), self.known(id)) {
            self.life().read(log, request, known.cuts, (from, upper), wants_aborted);
        }
    }

    /// Starts a round of log maintenance.
    pub fn maintain(&mut self, now: Now) {
        self.disk.set_time(now.wall.0);
        self.life().maintain();
    }

    /// Starts to move a replica to another data directory, if the broker is running.
    pub fn move_replica(&self) {
        if let Some(life) = &self.life {
            life.move_replica(self.config.clone());
        }
    }

    /// Whether a move between directories is in progress.
    pub fn is_moving(&self) -> bool {
        self.life.as_ref().is_some_and(Life::is_moving)
    }

    /// Applies the current time and disk conditions.
    pub fn update(&mut self, conditions: Conditions) {
        let Some(life) = &self.life else { return };
        life.shard.timers.update(conditions);
        if self.is_full != conditions.is_full {
            self.set_full(conditions.is_full);
            self.life().look_at_space();
        }
    }

    fn set_full(&mut self, is_full: bool) {
        self.is_full = is_full;
        self.disk.set_free_space(if is_full { 0 } else { 1 << 40 });
        if is_full { self.disk.fill_up() } else { self.disk.make_room() }
    }

    /// The deadline of the shard's next timer.
    pub fn next_due_us(&self) -> Option<u64> {
        self.life.as_ref()?.shard.timers.next_due_us()
    }

    /// Runs until all tasks are blocked. [`Machine::next_event`] returns the resulting events.
    pub fn run(&mut self) {
        if let Some(life) = &mut self.life {
            life.run();
            life.shard.events.drop_errors_of_a_failure();
        }
    }

    /// Returns the shard's next event after applying it to the log models. An event that contradicts them, or
    /// a failure that no fault explains, becomes a violation.
    pub fn next_event(&mut self) -> Option<Event> {
        let event = self.life.as_ref()?.shard.events.pop()?;
        known::note(&mut self.known, &event);
        Some(match event {
            Event::Opened(found) => self.opened(found),
            // A store cannot be opened on a full disk.
            Event::Failed(why) if !self.is_disk_failing && !self.is_full => Event::Broken(None, why),
            Event::NotLoaded(id) if !self.is_disk_failing && !self.is_damaged() => {
                Event::Broken(Some(id), format!("the coordinator of {id} cannot be loaded"))
            }
            Event::Read { id, request, from, cuts, result, aborted } => {
                let known = self.known.get(&id).filter(|known| known.cuts == cuts);
                let result = known.map_or(Err(protocol::ErrorCode::NOT_LEADER_OR_FOLLOWER), |_| result);
                // Chunks may be compacted. The client checks them.
                let is_local =
                    self.bucket.is_none() || self.log(id).is_some_and(|log| from >= log.local_start_offset());
                let problem = result
                    .as_ref()
                    .ok()
                    .filter(|_| is_local)
                    .and_then(|batches| known?.misread(from, batches));
                match problem {
                    Some(problem) => Event::Broken(Some(id), format!("{id}: {problem}")),
                    None => Event::Read { id, request, from, cuts, result, aborted },
                }
            }
            event => event,
        })
    }

    /// Advances the model to the log's local start offset, and returns that offset.
    pub fn follow_log_start(&mut self, id: TopicIdPartition) -> Option<Offset> {
        let start = self.log(id)?.local_start_offset();
        self.known.get_mut(&id)?.advance_start(start);
        Some(start)
    }

    /// Checks that recovery has found all durable batches, and none that was never written.
    fn opened(&mut self, found: Vec<(TopicIdPartition, Content)>) -> Event {
        let former = std::mem::take(&mut self.known);
        for (id, content) in found {
            let log = self.life().shard.store.get().and_then(|store| store.partition(&id));
            // The model learns of a restored or cloned log only when it is complete.
            let is_loading = self.bucket.is_some()
                && log.as_ref().is_none_or(|log| log.topic().starts_with(CLONES))
                || self.shard().metadata.image.current().restoring().is_some();
            // A log that was dropped since may have been compacted.
            let is_compacted = log.is_none_or(|log| log.config().cleanup_compact);
            let known = former.get(&id).filter(|_| !is_loading);
            if self.is_damaged() {
                // Reading it now would reveal the damage to the broker. The scrub compares it in the end.
                let assumed = known.map(|known| known.memory.within(content.start(), content.end()));
                self.known.insert(id, KnownLog::found(&assumed.unwrap_or(content)));
                continue;
            }
            if let Some(problem) = known.and_then(|known| known.contradicts(&content, is_compacted)) {
                return Event::Broken(Some(id), format!("recovery of {id}: {problem}"));
            }
            self.known.insert(id, KnownLog::found(&content));
        }
        Event::Opened(Vec::new())
    }

    /// Makes the log disk fail after `after` more operations of kind `op`. A process that writes to it must
    /// then exit.
    pub fn fail_disk(&mut self, op: SimOp, after: u64) {
        self.disk.fail_after(op, after);
        self.is_disk_failing = true;
    }

    /// Whether [`Logs::fail_disk`] is in effect.
    pub fn is_disk_failing(&self) -> bool {
        self.is_disk_failing
    }

    /// Simulates a crash or a power failure, in which an arbitrary subset of the unsynced sectors survives.
    pub fn crash(&mut self, random: u64) {
        // A new log start offset may be durable before it is reported.
        for id in self.ids() {
            let start = self.log(id).map(|log| log.local_start_offset());
            if let (Some(start), Some(known)) = (start, self.known.get_mut(&id)) {
                known.memory.advance_start(start);
            }
        }
        self.life = None;
        self.is_disk_failing = false;
        self.disk = self.disk.crash(Survival::AnySubset, random);
        self.metadata.disk = self.metadata.disk.crash(Survival::AnySubset, !random);
    }

    /// Replaces the log disk with an empty one, and the metadata too if the node `loses_metadata`.
    pub fn wipe(&mut self, seed: u64, loses_metadata: bool) {
        if loses_metadata {
            self.metadata = MetadataStorage::new(!seed);
            self.metadata.is_replacement = true;
        } else {
            self.damages.set(self.damages.get() + 1);
        }
        self.disk = SimDisk::new(seed);
        self.known.clear();
    }

    /// Copies the disks of a stopped node.
    pub fn back_up(&mut self) {
        let (logs, metadata) = (copy_of(&mut self.disk), self.metadata.back_up());
        self.backup = Some(Backup { logs, metadata, known: self.known.clone() });
    }

    /// A node with a copy of the disks of this stopped one, and the same bucket.
    pub fn twin(&mut self) -> Logs {
        Logs {
            disk: copy_of(&mut self.disk),
            metadata: self.metadata.back_up(),
            controller_config: self.controller_config.clone(),
            bucket: self.bucket.clone(),
            config: self.config.clone(),
            log_config: self.log_config.clone(),
            life: None,
            known: self.known.clone(),
            backup: None,
            damages: Rc::default(),
            ..*self
        }
    }

    /// Whether there is a backup that has not been restored yet.
    pub fn has_backup(&self) -> bool {
        self.backup.is_some()
    }

    /// Restores the backup of a stopped node.
    pub fn restore(&mut self) {
        if let Some(backup) = self.backup.take() {
            (self.disk, self.metadata, self.known) = (backup.logs, backup.metadata, backup.known);
            // The broker will repair the restored compacted logs.
            self.damages.set(self.damages.get() + 1);
        }
    }

    /// See [`MetadataStorage::settled_directory`].
    pub fn settled_directory(&self) -> Option<Uuid> {
        self.metadata.settled_directory()
    }

    /// Whether files were damaged, and the logs have not been found intact since.
    pub fn is_damaged(&self) -> bool {
        self.damages.get() > 0
    }

    /// See [`damage::damage_file`].
    pub fn damage_file(&mut self, random: &mut Random, is_relied_on: bool) -> String {
        self.damages.set(self.damages.get() + 1);
        damage::damage_file(&self.disk, is_relied_on, random)
    }

    /// Flips a bit of a batch below `end`. Returns the offsets that become suspect, which are those between
    /// the batch's neighbors. Does nothing if they overlap `except`.
    pub fn flip_in_batch(
        &mut self,
        id: TopicIdPartition,
        end: Offset,
        except: &[Range<Offset>],
        random: &mut Random,
    ) -> Option<Range<Offset>> {
        let (is_compacted, content) = (self.log(id)?.config().cleanup_compact, self.durable(id)?);
        let batches = content.from(content.start());
        let committed: Vec<usize> =
            (0..batches.partition_point(|batch| batch.span.end_offset <= end)).collect();
        let chosen = *random.pick(&committed)?;
        let from = batches[..chosen].last().map_or(content.start(), |before| before.span.end_offset);
        let to = batches.get(chosen + 1).map_or(content.end(), |after| after.span.base_offset);
        if except.iter().any(|other| other.start < to && from < other.end) {
            return None;
        }
        damage::flip_in_batch(&self.disk, &batches[chosen], is_compacted, random).then(|| {
            self.damages.set(self.damages.get() + 1);
            from..to
        })
    }
}
