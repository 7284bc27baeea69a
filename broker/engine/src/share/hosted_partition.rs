//! One share partition on its leader's shard, with its waiting fetches.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use coord::config::group::share::ShareConfig;
use coord::planted::PlantedBug;
use coord::replica::Role;
use coord::share::{HolderId, SharePartition};
use protocol::ErrorCode;
use storage::disk::Disk;
use storage::wake::Notify;
use storage::{LeaderEpoch, MonotonicMs, PartitionLog, WakeSignal};

use super::ShareHost;
use crate::node::share_sessions::LockHolder;

/// The estimated memory of a share partition with its tasks, and of each of its sessions.
const PARTITION_BYTES: usize = 8 << 10;
const HOLDER_BYTES: usize = 96;
/// The limit on a share partition's in-flight records while the shard's share partitions are at their memory
/// limit.
const IN_FLIGHT_MAX_WHEN_FULL: i64 = 100;
/// The time that a woken fetch has to acquire records before the next one is woken. Fetches are woken one at
/// a time.
const HANDOFF_MS: i64 = 5;

pub(super) struct HostedSharePartition<D: Disk> {
    pub group: Arc<str>,
    pub log: PartitionLog<D>,
    pub leader_epoch: LeaderEpoch,
    /// `None` while the share partition is loading, and after it is closed.
    pub core: RefCell<Option<SharePartition>>,
    /// The error returned to fetches if the share partition cannot be loaded.
    pub load_error: Cell<Option<ErrorCode>>,
    /// The fencing token of the loaded state.
    pub token: Cell<i64>,
    pub is_closed: Cell<bool>,
    /// Whether the last state write failed. No records are delivered while acknowledgements cannot be stored.
    pub is_write_failing: Cell<bool>,
    /// Why dead letters keep failing, if they do.
    pub dead_letter_failure: RefCell<Option<String>>,
    /// Whether the last read found nothing below the end of the log. Cleared when the timer task next runs.
    pub last_read_was_empty: Cell<bool>,
    /// For each session, its [assignment version](LockHolder::assignment_version) and the number of the state
    /// write that must be durable before it may acquire records. That write detects an offset reset made
    /// before the assignment.
    holders: RefCell<BTreeMap<HolderId, (usize, u64)>>,
    waiters: RefCell<VecDeque<Weak<WakeSignal>>>,
    /// The deadline for the last woken fetch to acquire records.
    pub handoff_until: Cell<Option<MonotonicMs>>,
    /// Serializes the reads of fetches.
    pub read_lock: tokio::sync::Mutex<()>,
    /// The number of the last durable state write. Kept outside `core`, because pending acknowledgements read
    /// it after the share partition is closed.
    pub durable_write: Cell<u64>,
    /// Notified when a write succeeds or the share partition is closed.
    pub write_completed: Notify,
    pub write_signal: WakeSignal,
    pub timer_signal: Rc<WakeSignal>,
    /// When the timer task wakes next.
    pub timer_at: Cell<MonotonicMs>,
    /// The metadata offset and the value of `HostedSharePartitions::is_full` when the config was last
    /// computed.
    last_config_inputs: Cell<Option<(i64, bool)>>,
    bytes: Cell<usize>,
}

impl<D: Disk> HostedSharePartition<D> {
    pub(crate) fn new(group: Arc<str>, log: PartitionLog<D>, leader_epoch: LeaderEpoch) -> Self {
        HostedSharePartition {
            group,
            log,
            leader_epoch,
            core: RefCell::default(),
            load_error: Cell::default(),
            token: Cell::default(),
            is_closed: Cell::default(),
            is_write_failing: Cell::default(),
            dead_letter_failure: RefCell::default(),
            last_read_was_empty: Cell::default(),
            holders: RefCell::default(),
            waiters: RefCell::default(),
            handoff_until: Cell::default(),
            read_lock: tokio::sync::Mutex::default(),
            durable_write: Cell::default(),
            write_completed: Notify::default(),
            write_signal: WakeSignal::default(),
            timer_signal: WakeSignal::new(),
            timer_at: Cell::new(MonotonicMs::NEVER),
            last_config_inputs: Cell::default(),
            bytes: Cell::default(),
        }
    }

    pub(crate) fn inspect<R>(&self, inspect: impl FnOnce(&SharePartition) -> R) -> Option<R> {
        self.core.borrow().as_ref().map(inspect)
    }

    /// Updates the state, and wakes the tasks and fetches that can then proceed. Returns `None` if no state
    /// is loaded.
    pub(crate) fn update<R>(
        &self,
        host: &impl ShareHost,
        update: impl FnOnce(&mut SharePartition) -> R,
    ) -> Option<R> {
        let (mut core, now) = (self.core.borrow_mut(), host.now_ms());
        let mut deadline = MonotonicMs::NEVER;
        let result = core.as_mut().map(|core| {
            let result = update(core);
            deadline = core.tick(now);
            core.skip_deleted(self.log.offsets().log_start_offset.0);
            host.share_partitions()
                .events
                .iter()
                .zip(core.take_events())
                .for_each(|(counter, count)| counter.add(count));
            self.durable_write.set(core.durable_write());
            if core.last_write() > core.durable_write() {
                self.write_signal.wake();
            }
            result
        });
        drop(core);
        self.update_memory_usage(host);
        deadline = deadline.min(self.wake_one(now));
        if deadline < self.timer_at.get() {
            self.timer_at.set(deadline);
            self.timer_signal.wake();
        }
        result
    }

    fn update_memory_usage(&self, host: &impl ShareHost) {
        let bytes = match self.is_closed.get() {
            true => 0,
            false => {
                PARTITION_BYTES
                    + self.group.len()
                    + HOLDER_BYTES * self.holders.borrow().len()
                    + self.inspect(SharePartition::bytes).unwrap_or(0)
            }
        };
        host.share_partitions().bytes.update(|total| total + bytes - self.bytes.replace(bytes));
    }

    /// Wakes the longest-waiting fetch if there are records for it. Returns when to try the next one.
    fn wake_one(&self, now: MonotonicMs) -> MonotonicMs {
        let mut waiters = self.waiters.borrow_mut();
        if waiters.is_empty() || self.next_acquirable(0).is_none() {
            return MonotonicMs::NEVER;
        }
        if self.handoff_until.get().is_none_or(|until| until <= now) {
            let next = std::iter::from_fn(|| waiters.pop_front())
                .filter_map(|waiter| waiter.upgrade())
                .find(|waiter| !waiter.has_fired());
            self.handoff_until.set(next.inspect(|waiter| waiter.wake()).map(|_| now + HANDOFF_MS));
        }
        self.handoff_until.get().filter(|_| !waiters.is_empty()).unwrap_or(MonotonicMs::NEVER)
    }

    pub(crate) fn wake_all(&self) {
        self.waiters.take().iter().filter_map(Weak::upgrade).for_each(|waiter| waiter.wake());
    }

    pub(crate) fn add_waiter(&self, signal: &Rc<WakeSignal>) {
        let mut waiters = self.waiters.borrow_mut();
        if waiters.len() > 2 * self.holders.borrow().len() {
            waiters.retain(|waiter| waiter.strong_count() > 0);
        }
        waiters.push_back(Rc::downgrade(signal));
    }

    /// Returns the end offset that the group's isolation level allows it to read.
    pub(crate) fn readable_end(&self, config: &ShareConfig) -> i64 {
        let offsets = self.log.offsets();
        if config.is_read_committed { offsets.last_stable_offset.0 } else { offsets.high_watermark.0 }
    }

    /// Returns the first range at or above `from` that can be acquired now.
    pub(crate) fn next_acquirable(&self, from: i64) -> Option<Range<i64>> {
        let run = self.inspect(|core| core.next_acquirable(from..self.readable_end(core.config())))?;
        run.filter(|_| !self.is_write_failing.get() && !self.last_read_was_empty.get())
    }

    /// Whether the session may acquire records.
    pub(crate) fn may_acquire(&self, holder: &LockHolder) -> bool {
        let write = self.holders.borrow().get(&holder.id).copied();
        !holder.is_closed() && write.is_some_and(|(_, write)| write <= self.durable_write.get())
    }

    pub(crate) fn add_holder(&self, host: &impl ShareHost, holder: &LockHolder) {
        let assignment = holder.assignment_version();
        if !holder.is_closed()
            && self.holders.borrow().get(&holder.id).is_none_or(|entry| entry.0 != assignment)
        {
            let write = self.update(host, SharePartition::force_write).unwrap_or(0);
            self.holders.borrow_mut().insert(holder.id, (assignment, write));
        }
    }

    pub(crate) fn remove_holder(&self, host: &impl ShareHost, holder: &LockHolder) {
        if self.holders.borrow_mut().remove(&holder.id).is_some() {
            self.update(host, |core| core.release_all(holder.id, host.now_ms()));
        }
    }

    pub(crate) fn has_holders(&self) -> bool {
        !self.holders.borrow().is_empty()
    }

    pub(crate) fn config(&self, host: &impl ShareHost) -> ShareConfig {
        let mut config =
            ShareConfig::from_configs(host.image().group_configs(&self.group), host.groups().config());
        if host.share_partitions().is_full() {
            config.max_in_flight = config.max_in_flight.min(IN_FLIGHT_MAX_WHEN_FULL);
        }
        config
    }

    /// Applies changes of leadership and configs. Returns whether the share partition is still open.
    pub(crate) fn refresh(&self, host: &impl ShareHost<Disk = D>) -> bool {
        let (image, id) = (host.image(), self.log.id());
        let state = image.partition(id);
        let is_leader = state
            .is_some_and(|state| (state.leader, state.leader_epoch) == (host.broker_id(), self.leader_epoch))
            && host.store().partition(&id).is_some_and(|log| log.is_same(&self.log))
            && (!self.log.is_replicated()
                || host.replicas().get(&id).is_some_and(|replica| {
                    let is_unfenced = host.replicas().planted().has(PlantedBug::ShareWriterNotFenced);
                    matches!(replica.role(), Role::Leader { .. }) || is_unfenced
                }));
        if !is_leader || host.is_closing() {
            self.close(host);
        }
        let config_inputs = Some((image.next_offset(), host.share_partitions().is_full()));
        if self.last_config_inputs.replace(config_inputs) != config_inputs {
            self.update(host, |core| core.set_config(self.config(host), host.now_ms()));
        }
        !self.is_closed.get()
    }

    /// Unloads the share partition. The next fetch reloads the stored state.
    pub(crate) fn close(&self, host: &impl ShareHost) {
        if self.is_closed.replace(true) {
            return;
        }
        host.share_partitions().remove(&self.group, &self.log.id());
        self.core.take();
        self.update_memory_usage(host);
        self.wake_all();
        self.write_completed.notify_all();
        self.write_signal.wake();
        self.timer_signal.wake();
    }
}
