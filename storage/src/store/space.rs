//! Free disk space: when it is measured, and when the store stops accepting records.
//!
//! Data that is not yet in segments counts as used. A small volume can fill up between two ticks, so space is
//! also measured after a number of bytes. While [reservations](super::reservations) can still be released,
//! appends wait instead of being rejected.

use super::shared::Shared;
use crate::{clock::MonotonicMs, disk::Disk, error::StorageError, wake::Notify};
use futures::future::select;
use std::{cell::Cell, pin::pin, rc::Rc};

const LOGGER: &str = "storage::store::shard_store";

/// The measurement interval, summed over the shards of a data directory, is `low_space_bytes` divided by this
/// value. Appends block after twice the interval.
const RESERVE_DIVISOR: u64 = 8;
/// The interval is at least the free space above `low_space_bytes` divided by this value.
const HEADROOM_DIVISOR: u64 = 64;
const INTERVAL_BYTES_MIN: u64 = 256 << 10;
/// How long appends wait for the release of reservations. A stalled shard must not block the others.
const RELEASE_TIMEOUT_MS: i64 = 5_000;

/// Tracks the space that a shard has used since it last measured the free space.
#[derive(Default)]
pub(crate) struct SpaceUsage {
    /// Bytes appended, preallocated or drained from retained files since the store was opened.
    used_bytes: Cell<u64>,
    /// `used_bytes` when the last measurement began.
    measured_at_bytes: Cell<u64>,
    /// The next measurement is due after this many bytes.
    interval_bytes: Cell<u64>,
    /// This shard's share of the space above `low_space_bytes`. Zero during recovery.
    headroom_bytes: Cell<u64>,
    /// This shard's part of the device's unflushed bytes.
    published_bytes: Cell<u64>,
    /// The time at which appends began to wait for the release of reservations.
    awaits_release_since_ms: Cell<Option<MonotonicMs>>,
    /// Wakes the loops that measure space and release reservations.
    pub wakeup: Notify,
}

impl SpaceUsage {
    fn unmeasured_bytes(&self) -> u64 {
        self.used_bytes.get() - self.measured_at_bytes.get()
    }

    fn is_due(&self) -> bool {
        self.unmeasured_bytes() > self.interval_bytes.get()
    }

    /// Whether appends must wait for the next measurement, or for the release of reservations.
    pub(crate) fn blocks_appends(&self) -> bool {
        self.unmeasured_bytes() > 2 * self.interval_bytes.get()
            || self.awaits_release_since_ms.get().is_some()
    }

    pub(crate) fn record_used(&self, bytes: u64) {
        self.used_bytes.update(|used| used + bytes);
        if self.is_due() {
            self.wakeup.notify_all();
        }
    }

    /// Whether this much can be preallocated without touching the `low_space_bytes` reserve.
    pub(crate) fn has_headroom(&self, bytes: u64) -> bool {
        self.unmeasured_bytes() + bytes <= self.headroom_bytes.get()
    }
}

/// Measures the free space whenever that is due, until the store is closed.
pub(super) async fn run<D: Disk>(shared: Rc<Shared<D>>) -> Result<(), StorageError> {
    let mut requests = shared.reservations.measurement_requests();
    loop {
        let due = shared.space.wakeup.wait_until(|| shared.is_stopping() || shared.space.is_due());
        select(pin!(due), pin!(requests.changed())).await;
        if shared.is_stopping() {
            return shared.check_healthy();
        }
        // The next tick reports a persistent error.
        let _ = shared.check_space().await;
    }
}

impl<D: Disk> Shared<D> {
    /// Measures the free space, and starts or stops rejecting appends.
    pub(super) async fn check_space(&self) -> Result<(), StorageError> {
        let (space, used_bytes) = (&self.space, self.space.used_bytes.get());
        let unflushed_bytes = self.publish_unflushed();
        let reserved_before = self.publish_reserved();
        let free = self.disk.free_space(&self.config.data_dir).await;
        if space.blocks_appends() {
            self.capacity_available.notify_all();
        }
        space.measured_at_bytes.update(|bytes| bytes.max(used_bytes));
        let free = free?;
        let (available, limit) = (free.saturating_sub(unflushed_bytes), self.config.low_space_bytes);
        let (headroom, shards) = (available.saturating_sub(limit), u64::from(self.config.shards));
        space.headroom_bytes.set(headroom / shards);
        let interval = (limit / RESERVE_DIVISOR).max(headroom / HEADROOM_DIVISOR) / shards;
        space.interval_bytes.set(interval.max(INTERVAL_BYTES_MIN));

        let was_low = self.flags.low_space.get().is_some();
        let awaits_space = self.flags.is_out_of_space.get() && self.durable.get() > self.released.get()
            || self.large_batches.awaits_space();
        // Apply hysteresis, so that the state does not flap.
        let threshold = if was_low { limit + limit / 16 } else { limit };
        let is_short = awaits_space || available < threshold;
        // Space may have been reserved or released during the measurement.
        let reserved = self.reservations.total_bytes().max(reserved_before);
        let unused =
            if awaits_space { 0 } else { available.saturating_add(reserved).saturating_sub(threshold) };
        self.limit_reservations(unused, is_short);
        let awaits_release = self.update_release_wait(is_short && !was_low && !awaits_space && reserved > 0);
        let is_low = is_short && !awaits_release;
        if is_low != was_low {
            tracing::warn!(
                target: LOGGER,
                free_bytes = free,
                unflushed_bytes,
                low_space_bytes = limit,
                "free disk space: produce requests are {}",
                match is_low {
                    true => "rejected until space is freed",
                    false => "accepted again",
                }
            );
        }
        let is_reserve_exhausted = is_low && (awaits_space || free < self.needed_reserve_bytes());
        if is_reserve_exhausted && !self.flags.is_reserve_exhausted.get() {
            tracing::warn!(
                target: LOGGER,
                free_bytes = free,
                "free disk space: the reserve is exhausted; writes for groups, transactions and znodes also fail until space is freed"
            );
        }
        self.flags.low_space.set(is_low.then_some(available));
        self.flags.is_reserve_exhausted.set(is_reserve_exhausted);
        self.free_bytes.set(free);
        if !self.has_space_headroom() {
            self.disk.expedite_removals();
        }
        if is_low {
            self.capacity_available.notify_all();
        }
        Ok(())
    }

    /// Starts or stops blocking appends until the volume's reservations are released. Returns whether they
    /// are blocked.
    fn update_release_wait(&self, release_could_help: bool) -> bool {
        let (since_ms, now_ms) = (&self.space.awaits_release_since_ms, self.now_ms.get());
        if release_could_help && since_ms.get().is_none() {
            since_ms.set(Some(now_ms));
            self.reservations.request_measurement();
        }
        since_ms.update(|since_ms| {
            since_ms.filter(|since_ms| release_could_help && now_ms - *since_ms < RELEASE_TIMEOUT_MS)
        });
        since_ms.get().is_some()
    }

    /// Publishes this shard's unflushed bytes to the other shards of the disk, and returns the sum.
    fn publish_unflushed(&self) -> u64 {
        let bytes = self.cache.borrow().pinned_bytes() as u64 + self.journal.pressure().waiting_bytes;
        let before = self.space.published_bytes.replace(bytes);
        self.config.device.as_ref().map_or(bytes, |device| device.replace_unflushed(before, bytes))
    }
}
