//! The limit on space that is held without records: the preallocated or recycled end of active segments, and
//! spare files.
//!
//! The limit is a fraction of the volume's *unused* space, which is what would be free above
//! `low_space_bytes` without any reservation. It applies to all shards of a file system together, and shrinks
//! to zero as records fill the volume.
//!
//! Appends do no accounting. A shard adds what it claims to the volume's sum, and corrects its part whenever
//! it [measures](super::space) the free space.

use super::StoreConfig;
use super::read::cache::LogIndex;
use super::shared::Shared;
use crate::{clock::MonotonicMs, disk::Disk, error::StorageError, partition::directory::ignore_not_found};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
};
use tokio::sync::watch;

const LOGGER: &str = "storage::store::shard_store";

/// Reservations are granted up to the unused space divided by this value.
const LIMIT_DIVISOR: u64 = 4;
/// Once reservations exceed the unused space divided by this value, they are released down to the limit.
const EXCESS_DIVISOR: u64 = 3;
/// Spare files are kept only up to the unused space divided by this value, which leaves space for
/// preallocation.
const SPARE_DIVISOR: u64 = 5;
/// The preallocation steps of all logs add up to at most the unused space divided by this value, except that
/// a step has a minimum size. A log holds at most two steps.
const STEPS_DIVISOR: u64 = 16;
const STEP_BYTES_MIN: u64 = 1 << 20;
/// A reservation is idle if its log has used at most 1/[`PROGRESS_DIVISOR`] of it in this time.
const IDLE_MS: i64 = 60_000;
const PROGRESS_DIVISOR: u64 = 16;
/// Idle space that a shard releases per tick. Freeing much in one call can delay commits.
const IDLE_RELEASE_BYTES: u64 = 64 << 20;

/// The reservation state that the shards of one file system share.
#[derive(Debug, Default)]
pub(super) struct VolumeReservations {
    total_bytes: AtomicU64,
    /// Makes all shards measure the free space.
    measurement_requests: watch::Sender<()>,
}

/// Why a segment is preallocated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Preallocation makes writes faster.
    FasterWrites,
    /// A batch that no regular journal file can hold needs its space before it is retried. Exempt from the
    /// limit until space is short.
    OversizedBatch,
}

/// The reservation of one active segment.
#[derive(Debug, Clone, Copy)]
struct Reservation {
    /// The reserved size at the last measurement.
    bytes: u64,
    /// The time at which the log last made progress. `renewed_bytes` is the reserved size at that time.
    renewed_ms: MonotonicMs,
    renewed_bytes: u64,
    purpose: Purpose,
}

impl Reservation {
    fn new(bytes: u64, purpose: Purpose, now_ms: MonotonicMs) -> Self {
        Self { bytes, renewed_ms: now_ms, renewed_bytes: bytes, purpose }
    }

    fn is_idle(&self, now_ms: MonotonicMs) -> bool {
        self.bytes > 0 && now_ms - self.renewed_ms >= IDLE_MS
    }
}

/// The reservations of one shard.
pub(crate) struct Reservations {
    volume: Arc<VolumeReservations>,
    shards: u64,
    by_log: RefCell<BTreeMap<LogIndex, Reservation>>,
    /// This shard's part of the volume's sum.
    own_bytes: Cell<u64>,
    /// The size of the allocations and releases in progress.
    in_flight_bytes: Cell<u64>,
    /// The volume's unused space at the last measurement. Zero during recovery.
    unused_bytes: Cell<u64>,
    /// Whether the last measurement found too little space to accept produce requests.
    is_short_of_space: Cell<bool>,
    /// Whether a measurement has requested a release. A flag keeps the wakeup check of the release loop
    /// cheap.
    is_release_requested: Cell<bool>,
    /// The tick in which idle space was last released.
    idle_released_ms: Cell<Option<MonotonicMs>>,
}

/// A guard that keeps space counted as reserved during a file operation.
pub(crate) struct ReservationGuard<'a> {
    reservations: &'a Reservations,
    bytes: u64,
}

impl Drop for ReservationGuard<'_> {
    fn drop(&mut self) {
        self.reservations.in_flight_bytes.update(|bytes| bytes - self.bytes);
    }
}

impl Drop for Reservations {
    fn drop(&mut self) {
        self.publish(0);
    }
}

impl Reservations {
    pub(crate) fn new(config: &StoreConfig) -> Self {
        Self {
            volume: config.device.as_ref().map_or_else(Arc::default, |device| device.reservations.clone()),
            shards: config.shards.into(),
            by_log: RefCell::default(),
            own_bytes: Cell::new(0),
            in_flight_bytes: Cell::new(0),
            unused_bytes: Cell::new(0),
            is_short_of_space: Cell::new(false),
            is_release_requested: Cell::new(false),
            idle_released_ms: Cell::new(None),
        }
    }

    pub(crate) fn own_bytes(&self) -> u64 {
        self.own_bytes.get()
    }

    /// The sum over all shards of the volume.
    pub(crate) fn total_bytes(&self) -> u64 {
        self.volume.total_bytes.load(SeqCst)
    }

    fn fraction(&self, divisor: u64) -> u64 {
        self.unused_bytes.get() / divisor
    }

    /// The largest preallocation step that leaves a share for the other logs. A power of two.
    pub(crate) fn step_bytes_max(&self) -> u64 {
        let logs = self.by_log.borrow().len().max(1) as u64;
        1 << (self.fraction(STEPS_DIVISOR) / self.shards / logs).max(STEP_BYTES_MIN).ilog2()
    }

    /// Claims space for a preallocation, unless that exceeds the limit.
    pub(crate) fn claim(&self, bytes: u64, purpose: Purpose) -> Option<ReservationGuard<'_>> {
        match purpose {
            Purpose::FasterWrites => self.claim_up_to(bytes, self.fraction(LIMIT_DIVISOR)),
            Purpose::OversizedBatch => self.claim_up_to(bytes, u64::MAX),
        }
    }

    /// Whether [`claim_spare`](Self::claim_spare) would succeed now.
    pub(crate) fn admits_spare(&self, bytes: u64) -> bool {
        self.total_bytes() + bytes <= self.fraction(SPARE_DIVISOR)
    }

    /// Claims the space of a deleted segment's file, unless that exceeds the limit.
    pub(crate) fn claim_spare(&self, bytes: u64) -> Option<ReservationGuard<'_>> {
        self.claim_up_to(bytes, self.fraction(SPARE_DIVISOR))
    }

    fn claim_up_to(&self, bytes: u64, limit: u64) -> Option<ReservationGuard<'_>> {
        let add = |total: u64| Some(total + bytes).filter(|total| *total <= limit);
        self.volume.total_bytes.fetch_update(SeqCst, SeqCst, add).ok()?;
        self.own_bytes.update(|own| own + bytes);
        Some(self.hold_reservation(bytes))
    }

    /// Keeps `bytes` in the volume's sum until the guard is dropped, although they belong to no segment or
    /// spare file.
    pub(crate) fn hold_reservation(&self, bytes: u64) -> ReservationGuard<'_> {
        self.in_flight_bytes.update(|in_flight| in_flight + bytes);
        ReservationGuard { reservations: self, bytes }
    }

    /// Records that a log's active segment was extended or recycled, and has `bytes` reserved.
    pub(crate) fn renew(&self, log: LogIndex, bytes: u64, purpose: Purpose, now_ms: MonotonicMs) {
        self.by_log.borrow_mut().insert(log, Reservation::new(bytes, purpose, now_ms));
    }

    /// Replaces this shard's part of the sum, and returns the new sum.
    fn publish(&self, bytes: u64) -> u64 {
        let change = bytes.wrapping_sub(self.own_bytes.replace(bytes));
        self.volume.total_bytes.fetch_add(change, SeqCst).wrapping_add(change)
    }

    /// Makes all shards of the volume measure the free space, including this one.
    pub(super) fn request_measurement(&self) {
        self.volume.measurement_requests.send_replace(());
    }

    pub(super) fn measurement_requests(&self) -> watch::Receiver<()> {
        self.volume.measurement_requests.subscribe()
    }

    /// How much the volume's shards must release together.
    fn excess_bytes(&self) -> u64 {
        let total = self.total_bytes();
        if total > self.fraction(EXCESS_DIVISOR) { total - self.fraction(LIMIT_DIVISOR) } else { 0 }
    }

    fn is_releasable(&self, reservation: &Reservation) -> bool {
        reservation.bytes > 0
            && (reservation.purpose == Purpose::FasterWrites || self.is_short_of_space.get())
    }

    /// The logs whose reservations match `predicate`, those with the oldest progress first.
    fn logs_by_last_progress(&self, predicate: impl Fn(&Reservation) -> bool) -> Vec<LogIndex> {
        let by_log = self.by_log.borrow();
        let mut logs: Vec<_> =
            by_log.iter().filter(|(_, r)| predicate(r)).map(|(log, r)| (r.renewed_ms, *log)).collect();
        logs.sort_unstable();
        logs.into_iter().map(|(_, log)| log).collect()
    }
}

/// Releases excess and idle reservations, until the store is closed.
pub(super) async fn run<D: Disk>(shared: Rc<Shared<D>>) -> Result<(), StorageError> {
    loop {
        shared
            .space
            .wakeup
            .wait_until(|| shared.is_stopping() || shared.reservations.is_release_requested.take())
            .await;
        if shared.is_stopping() {
            return shared.check_healthy();
        }
        if shared.has_excess() {
            shared.release_excess().await;
            shared.publish_reserved();
            shared.reservations.request_measurement();
        } else if shared.has_idle() {
            shared.release_idle().await;
            shared.publish_reserved();
        }
    }
}

impl<D: Disk> Shared<D> {
    /// Recounts this shard's reservations, and returns the volume's sum.
    pub(super) fn publish_reserved(&self) -> u64 {
        let (reservations, now_ms) = (&self.reservations, self.now_ms.get());
        let mut sum = self.spares.borrow().bytes() + reservations.in_flight_bytes.get();
        reservations.by_log.borrow_mut().retain(|index, reservation| {
            let Some(log) = self.log(*index) else { return false };
            let state = log.state.borrow();
            reservation.bytes = state.reserved_bytes();
            if reservation.bytes < reservation.renewed_bytes - reservation.renewed_bytes / PROGRESS_DIVISOR {
                *reservation = Reservation::new(reservation.bytes, Purpose::FasterWrites, now_ms);
            }
            sum += reservation.bytes;
            state.has_reservation()
        });
        reservations.publish(sum)
    }

    /// Applies a measurement of the unused space, and starts a release if one is due.
    pub(super) fn limit_reservations(&self, unused_bytes: u64, is_short_of_space: bool) {
        self.reservations.unused_bytes.set(unused_bytes);
        self.reservations.is_short_of_space.set(is_short_of_space);
        if self.has_excess() || self.has_idle() {
            self.reservations.is_release_requested.set(true);
            self.space.wakeup.notify_all();
        }
    }

    fn has_idle(&self) -> bool {
        let (reservations, now_ms) = (&self.reservations, self.now_ms.get());
        reservations.idle_released_ms.get() != Some(now_ms)
            && reservations.by_log.borrow().values().any(|reservation| reservation.is_idle(now_ms))
    }

    /// Whether the volume's reservations exceed the threshold for a release, and this shard can release
    /// something.
    fn has_excess(&self) -> bool {
        let reservations = &self.reservations;
        reservations.excess_bytes() > 0
            && (self.spares.borrow().bytes() > 0
                || reservations
                    .by_log
                    .borrow()
                    .values()
                    .any(|reservation| reservations.is_releasable(reservation)))
    }

    /// Releases spare files first, then the stalest preallocations.
    async fn release_excess(&self) {
        let reservations = &self.reservations;
        let mut excess = reservations.excess_bytes();
        while excess > 0 {
            let Some((index, spare)) = self.spares.borrow_mut().take_any() else { break };
            let _reservation = reservations.hold_reservation(spare.bytes);
            excess = excess.saturating_sub(spare.bytes);
            // The spare files of a deleted log are removed with its directory.
            if let Some(log) = self.log(index)
                && let Err(error) =
                    ignore_not_found(self.disk.remove(&log.spare_file(spare.base_offset)).await)
            {
                tracing::warn!(target: LOGGER, %error, "cannot remove a spare segment file");
            }
        }
        for index in reservations.logs_by_last_progress(|reservation| reservations.is_releasable(reservation))
        {
            if excess > 0 {
                excess = excess.saturating_sub(self.release(index, u64::MAX).await);
            }
        }
    }

    async fn release_idle(&self) {
        let (reservations, now_ms) = (&self.reservations, self.now_ms.get());
        reservations.idle_released_ms.set(Some(now_ms));
        let mut remaining = IDLE_RELEASE_BYTES;
        for index in reservations.logs_by_last_progress(|reservation| reservation.is_idle(now_ms)) {
            if remaining > 0 {
                remaining = remaining.saturating_sub(self.release(index, remaining).await);
            }
        }
    }

    /// Releases about `bytes_max` of a log's reservation, and returns the amount. A reservation that cannot
    /// be released is no longer counted.
    async fn release(&self, index: LogIndex, bytes_max: u64) -> u64 {
        let Some(log) = self.log(index) else { return 0 };
        let write_guard = log.lock_writes().await;
        let released = log.release_reserved(&write_guard, bytes_max).await;
        let mut by_log = self.reservations.by_log.borrow_mut();
        match released {
            Ok(bytes) => {
                // A release must not count as progress of the log.
                by_log.entry(index).and_modify(|r| r.renewed_bytes = r.renewed_bytes.saturating_sub(bytes));
                bytes
            }
            Err(error) => {
                tracing::warn!(target: LOGGER, %error, "cannot release preallocated space");
                by_log.remove(&index);
                0
            }
        }
    }
}
