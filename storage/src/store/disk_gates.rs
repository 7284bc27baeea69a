//! Limits on a shard's background I/O. A commit's write and its sync queue behind all I/O that was submitted
//! earlier.
//!
//! A commit is up to three sequential disk operations: the write, the file's inode (a file system without a
//! journal rewrites it whenever its clock has ticked), and the flush. Linux's `mq-deadline` scheduler lets
//! reads overtake each of them. Queueing behind a single read of 256 KiB still doubles the latency of a
//! commit, which is unavoidable on such a disk.

use crate::{
    disk::Disk,
    store::{
        config::Sleep,
        device::{Device, WINDOW_BYTES_MAX, WINDOW_BYTES_MIN},
        pacer::Pacer,
    },
    wake::{ByteGate, ByteGateGuard, Notify},
    window::Sampler,
};
use futures::future::{Either, select};
use std::{
    cell::{Cell, RefCell},
    pin::pin,
    sync::Arc,
    time::Duration,
};
use tokio::sync::{Semaphore, SemaphorePermit};

/// The limit on segment writes in flight.
const WRITE_BYTES_MAX: usize = 3 << 20;
/// Commits count as frequent from this many per tick (about one second).
const FREQUENT_COMMITS_MIN: u32 = 20;
/// After waiting this many ticks for a permit of the [`Device`], an operation proceeds without one.
const DEVICE_TIMEOUT_TICKS: u64 = 2;

/// Admission control for the disk I/O of readers, the flusher and other background tasks.
pub(crate) struct DiskGates {
    pub pacer: Pacer,
    reads: ByteGate,
    writes: ByteGate,
    /// Determines the limits of `reads` and `writes` while commits are frequent.
    window: RefCell<Sampler>,
    commit_rate: CommitRate,
    device: Arc<Device>,
    /// Whether the device counts this shard as committing.
    is_counted_as_committing: Cell<bool>,
    is_under_pressure: Cell<bool>,
    is_closed: Cell<bool>,
    ticks: Cell<u64>,
    /// Wakes the operations that wait for the device.
    changed: Notify,
}

/// Held while an operation is in flight.
#[derive(Debug)]
pub(crate) struct IoPermit<'a> {
    _shard: ByteGateGuard<'a>,
    _device: Option<SemaphorePermit<'a>>,
}

impl<'a> From<ByteGateGuard<'a>> for IoPermit<'a> {
    fn from(guard: ByteGateGuard<'a>) -> Self {
        IoPermit { _shard: guard, _device: None }
    }
}

impl DiskGates {
    pub(crate) fn new(device: Option<Arc<Device>>) -> Self {
        let device = device.unwrap_or_else(|| Arc::new(Device::new(1, None)));
        Self {
            pacer: Pacer::new(None),
            reads: ByteGate::new(WINDOW_BYTES_MAX),
            writes: ByteGate::new(WRITE_BYTES_MAX),
            window: RefCell::new(Sampler::new(Arc::clone(&device.window))),
            commit_rate: CommitRate::default(),
            device,
            is_counted_as_committing: Cell::default(),
            is_under_pressure: Cell::default(),
            is_closed: Cell::default(),
            ticks: Cell::default(),
            changed: Notify::default(),
        }
    }

    /// Enables [`pace`](Self::pace).
    pub(crate) fn with_timer(self, sleep: Option<Sleep>) -> Self {
        Self { pacer: Pacer::new(sleep), ..self }
    }

    fn window_size(&self) -> usize {
        self.window.borrow().size()
    }

    fn window_bytes(&self) -> usize {
        WINDOW_BYTES_MIN * self.window_size()
    }

    /// The size for a read or write that could also be shorter than `preferred_bytes`. A larger one than the
    /// window would run alone, but still delay a commit by its whole length.
    pub(crate) fn transfer_bytes(&self, preferred_bytes: usize) -> usize {
        if self.expects_commit() { preferred_bytes.min(self.window_bytes()) } else { preferred_bytes }
    }

    /// Waits until `bytes` may be read from a segment.
    pub(crate) async fn read(&self, bytes: usize) -> IoPermit<'_> {
        // Equal queues give the shards equal shares of the device.
        if self.busy_device().is_some() {
            self.reads.set_limit(self.window_bytes());
        }
        let _waiting = Arc::clone(&self.device.waiters);
        let shard = self.reads.acquire(bytes).await;
        IoPermit { _shard: shard, _device: self.device_permit(|device| &device.reads, bytes, || false).await }
    }

    /// Waits until the flusher, a drain, compaction or repair may write `bytes` to a segment.
    pub(crate) async fn write(&self, bytes: usize) -> IoPermit<'_> {
        // Under pressure, writes ignore the window. They do not count as waiters, or their high latency would
        // become the window's baseline.
        let _waiting = (!self.is_under_pressure.get()).then(|| Arc::clone(&self.device.waiters));
        let shard = self.writes.acquire(bytes).await;
        let device =
            self.device_permit(|device| &device.writes, bytes, || self.is_under_pressure.get()).await;
        IoPermit { _shard: shard, _device: device }
    }

    /// Pauses before a background write of `bytes`, while commits are frequent.
    pub(crate) async fn pace(&self, disk: &impl Disk, bytes: usize) {
        let is_urgent = || !self.expects_commit() || self.is_under_pressure.get() || self.is_closed.get();
        self.pacer.pace(disk.elapsed(), bytes, is_urgent).await;
    }

    /// Waits for the device's permit to flush many logs, or until `urgent` completes.
    pub(crate) async fn flush_round_permit(
        &self,
        urgent: impl Future<Output = ()>,
    ) -> Option<SemaphorePermit<'_>> {
        acquire_unless(&self.busy_device()?.rounds, 1, urgent).await
    }

    async fn device_permit(
        &self,
        semaphore_of: fn(&Device) -> &Semaphore,
        bytes: usize,
        is_urgent: impl Fn() -> bool,
    ) -> Option<SemaphorePermit<'_>> {
        let (device, deadline) = (self.busy_device()?, self.ticks.get() + DEVICE_TIMEOUT_TICKS);
        let urgent =
            self.changed.wait_until(|| is_urgent() || self.is_closed.get() || self.ticks.get() >= deadline);
        let permits = bytes.div_ceil(self.window_size()).min(WINDOW_BYTES_MIN);
        acquire_unless(semaphore_of(device), permits as u32, urgent).await
    }

    /// The shared disk, while any of its shards commits frequently.
    fn busy_device(&self) -> Option<&Device> {
        (self.device.uses_permits && self.device.expects_commit()).then_some(&self.device)
    }

    /// Stops all waiting for other shards. Called when the store closes or fails, after which there may be no
    /// more ticks.
    pub(crate) fn close(&self) {
        self.is_closed.set(true);
        self.report_commits();
        self.changed.notify_all();
        self.pacer.wake();
    }

    fn report_commits(&self) {
        let is_committing = self.commit_rate.is_high() && !self.is_closed.get();
        if self.is_counted_as_committing.replace(is_committing) != is_committing {
            self.device.on_committing_changed(is_committing);
        }
    }

    /// Records the start of a commit, and narrows the read limit.
    pub(crate) fn on_commit_started(&self) {
        self.commit_rate.record();
        self.report_commits();
        self.reads.set_limit(self.window_bytes());
    }

    /// Records the latency of a completed commit.
    pub(crate) fn on_commit_completed(&self, latency: Duration) {
        let has_demand = !self.is_under_pressure.get() && Arc::strong_count(&self.device.waiters) > 1;
        self.window.borrow_mut().record_commit(latency, has_demand);
        self.widen_reads();
    }

    /// Whether any shard on the disk commits frequently.
    pub(crate) fn expects_commit(&self) -> bool {
        self.commit_rate.is_high() || self.busy_device().is_some()
    }

    /// Restores the full read limit, unless another commit is expected soon.
    fn widen_reads(&self) {
        if !self.expects_commit() {
            self.reads.set_limit(WINDOW_BYTES_MAX);
        }
    }

    /// Updates the commit rate, the timeouts and the limits. Call it about once per second.
    pub(crate) fn tick(&self, is_under_pressure: bool) {
        self.commit_rate.tick();
        self.pacer.tick();
        self.report_commits();
        self.ticks.update(|ticks| ticks + 1);
        self.changed.notify_all();
        self.widen_reads();
        self.limit_writes(is_under_pressure);
    }

    /// Updates and returns the limit on segment write bytes in flight. `is_under_pressure` means that appends
    /// will soon have to wait for the flusher.
    pub(crate) fn limit_writes(&self, is_under_pressure: bool) -> usize {
        if !self.is_under_pressure.replace(is_under_pressure) && is_under_pressure {
            self.pacer.wake();
        }
        let is_throttled = self.expects_commit() && !is_under_pressure;
        let limit = if is_throttled { self.window_bytes().min(WRITE_BYTES_MAX) } else { WRITE_BYTES_MAX };
        self.writes.set_limit(limit);
        limit
    }
}

async fn acquire_unless(
    semaphore: &Semaphore,
    permits: u32,
    urgent: impl Future<Output = ()>,
) -> Option<SemaphorePermit<'_>> {
    match select(pin!(semaphore.acquire_many(permits)), pin!(urgent)).await {
        Either::Left((permit, _)) => permit.ok(),
        Either::Right(_) => None,
    }
}

/// The number of commits in the current and the previous tick.
#[derive(Debug, Default)]
struct CommitRate {
    this_tick: Cell<u32>,
    last_tick: Cell<u32>,
}

impl CommitRate {
    fn record(&self) {
        self.this_tick.set(self.this_tick.get().saturating_add(1));
    }

    /// Starts a new interval. Call it about once per second.
    fn tick(&self) {
        self.last_tick.set(self.this_tick.take());
    }

    /// Whether commits are frequent enough to expect another one soon.
    fn is_high(&self) -> bool {
        self.this_tick.get().max(self.last_tick.get()) >= FREQUENT_COMMITS_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    /// Three shards on one disk. The first commits frequently.
    fn shards() -> [DiskGates; 3] {
        let device = Arc::new(Device::new(3, None));
        let shards = [(); 3].map(|()| DiskGates::new(Some(device.clone())));
        (0..FREQUENT_COMMITS_MIN).for_each(|_| shards[0].on_commit_started());
        shards
    }

    #[test]
    fn the_commits_of_one_shard_limit_the_reads_of_all_until_they_stop() {
        let [committing, reader, other] = shards();
        let first = reader.read(4 << 20).now_or_never().expect("a read above the limit runs alone");
        let mut second = pin!(other.read(WINDOW_BYTES_MIN));
        assert!(second.as_mut().now_or_never().is_none());
        drop(first);
        let _second = second.now_or_never().expect("the first read released its permit");
        assert!(reader.read(1).now_or_never().is_none());
        (0..2).for_each(|_| committing.tick(false));
        assert!(reader.read(1).now_or_never().is_some());
    }

    #[test]
    fn reads_that_do_not_delay_commits_get_a_larger_window_unless_the_limit_is_set() {
        for limit_bytes in [None, Some(WINDOW_BYTES_MIN)] {
            let device = Arc::new(Device::new(2, limit_bytes));
            let [gates, reading] = [(); 2].map(|()| DiskGates::new(Some(device.clone())));
            let commit = |_| {
                gates.on_commit_started();
                gates.on_commit_completed(Duration::from_millis(1));
            };
            let read = || reading.read(WINDOW_BYTES_MIN);
            (0..FREQUENT_COMMITS_MIN).for_each(commit);
            let mut reads = [read(), read()].map(Box::pin);
            let permits = reads.each_mut().map(FutureExt::now_or_never);
            assert_eq!(permits.each_ref().map(Option::is_some), [true, false]);
            (0..2 * FREQUENT_COMMITS_MIN).for_each(commit);
            drop((permits, reads));
            let permits = [read(), read()].map(FutureExt::now_or_never);
            assert_eq!(permits.each_ref().map(Option::is_some), [true, limit_bytes.is_none()]);
        }
    }

    #[test]
    fn a_shard_without_commits_gets_no_larger_share_of_the_reads() {
        let [committing, idle, _] = shards();
        let first = idle.read(WINDOW_BYTES_MIN).now_or_never().expect("the disk is idle");
        let mut waiting = [&idle, &committing].map(|gates| Box::pin(gates.read(WINDOW_BYTES_MIN)));
        assert!(waiting.iter_mut().all(|read| read.now_or_never().is_none()));
        drop(first);
        assert_eq!(waiting.each_mut().map(|read| read.now_or_never().is_some()), [false, true]);
    }

    #[test]
    fn a_shard_that_keeps_its_permit_does_not_stop_the_others() {
        let escapes: [fn(&DiskGates); 3] = [
            DiskGates::close,
            |gates| gates.tick(true),
            |gates| (0..DEVICE_TIMEOUT_TICKS).for_each(|_| gates.tick(false)),
        ];
        for escape in escapes {
            let [_committing, stalled, other] = shards();
            let _held = stalled.write(WINDOW_BYTES_MIN).now_or_never().expect("the disk is idle");
            let mut waiting = pin!(other.write(1));
            assert!(waiting.as_mut().now_or_never().is_none());
            escape(&other);
            assert!(waiting.now_or_never().is_some());
        }
    }

    #[test]
    fn the_commit_rate_stays_high_until_a_whole_tick_has_few_commits() {
        let rate = CommitRate::default();
        (1..FREQUENT_COMMITS_MIN).for_each(|_| rate.record());
        assert!(!rate.is_high());
        rate.record();
        assert!(rate.is_high(), "immediately, not at the next tick");
        rate.tick();
        rate.record();
        assert!(rate.is_high(), "the previous tick had many commits");
        rate.tick();
        assert!(!rate.is_high());
    }

    #[test]
    fn segment_writes_are_throttled_during_frequent_commits_unless_under_pressure() {
        let gates = DiskGates::new(None);
        assert_eq!(gates.limit_writes(false), WRITE_BYTES_MAX);
        (0..FREQUENT_COMMITS_MIN).for_each(|_| gates.on_commit_started());
        assert_eq!(gates.limit_writes(false), WINDOW_BYTES_MIN);
        assert_eq!(gates.limit_writes(true), WRITE_BYTES_MAX);
        (0..2).for_each(|_| gates.tick(false));
        assert_eq!(gates.limit_writes(false), WRITE_BYTES_MAX);
    }
}
