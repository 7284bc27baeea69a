//! The limits that the shards on one disk share, because the background I/O of each delays the commits of
//! all.
//!
//! The I/O limits are not needed for correctness, and a stalled shard cannot stop the others. Reads and
//! writes proceed without a permit after a timeout, writes and flush rounds when the shard's journal or cache
//! is filling up, and all of them when the shard closes.

use super::reservations::VolumeReservations;
use crate::{
    journal::{COMMITS_IN_FLIGHT_MAX, Pipelining},
    window::Window,
};
use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
};
use tokio::sync::Semaphore;

/// The bytes of background reads, and of writes, that one shard may have in flight during commits when the
/// window has size 1.
pub(super) const WINDOW_BYTES_MIN: usize = 256 << 10;
/// The maximum bytes of background reads that one shard has in flight, which is enough to saturate a disk.
pub(super) const WINDOW_BYTES_MAX: usize = 4 << 20;

/// The limits of one disk.
#[derive(Debug)]
pub struct Device {
    /// Whether the permits apply. A shard that has the disk to itself needs none, unless a limit is
    /// configured.
    pub(super) uses_permits: bool,
    /// The number of shards that currently commit frequently.
    committing_shards: AtomicUsize,
    /// The bytes that all shards have yet to write to segments, as of their last measurement of the free
    /// space.
    unflushed_bytes: AtomicU64,
    pub(super) reservations: Arc<VolumeReservations>,
    /// Multiplies the limits on background I/O, unless they are configured.
    pub(super) window: Arc<Window>,
    /// Counts the waiting background operations: each holds a clone while it waits.
    pub(super) waiters: Arc<()>,
    /// The commits that each shard may have in flight.
    commit_window: Arc<Window>,
    /// An operation takes one permit per byte, divided by the size of `window` and capped at
    /// `WINDOW_BYTES_MIN`.
    pub(super) reads: Semaphore,
    pub(super) writes: Semaphore,
    /// One permit per flusher round that syncs many logs.
    pub(super) rounds: Semaphore,
}

impl Device {
    /// Creates the limits for a disk with `shards` shards. Without `limit_bytes`, they grow with the square
    /// root of that number: larger machines have disks that need deeper queues.
    pub fn new(shards: usize, limit_bytes: Option<usize>) -> Self {
        let bytes = limit_bytes
            .unwrap_or(WINDOW_BYTES_MIN * shards.isqrt())
            .clamp(WINDOW_BYTES_MIN, Semaphore::MAX_PERMITS);
        Device {
            uses_permits: shards > 1 || limit_bytes.is_some(),
            committing_shards: AtomicUsize::new(0),
            unflushed_bytes: AtomicU64::new(0),
            reservations: Arc::default(),
            window: Window::new(limit_bytes.map_or(WINDOW_BYTES_MAX / WINDOW_BYTES_MIN, |_| 1), shards),
            commit_window: Window::new(COMMITS_IN_FLIGHT_MAX, shards),
            waiters: Arc::default(),
            reads: Semaphore::new(bytes),
            writes: Semaphore::new(bytes),
            rounds: Semaphore::new(1),
        }
    }

    /// The pipelining mode for the journals on this disk, if they use direct I/O.
    pub fn pipelining(&self) -> Pipelining {
        Pipelining::Adaptive(Arc::clone(&self.commit_window))
    }

    /// Replaces one shard's part of the unflushed bytes, and returns the new sum.
    pub(super) fn replace_unflushed(&self, before: u64, after: u64) -> u64 {
        let change = after.wrapping_sub(before);
        self.unflushed_bytes.fetch_add(change, Relaxed).wrapping_add(change)
    }

    /// Whether any shard commits frequently.
    pub(super) fn expects_commit(&self) -> bool {
        self.committing_shards.load(Relaxed) > 0
    }

    /// Records that a shard has started or stopped committing frequently.
    pub(super) fn on_committing_changed(&self, is_committing: bool) {
        match is_committing {
            true => self.committing_shards.fetch_add(1, Relaxed),
            false => self.committing_shards.fetch_sub(1, Relaxed),
        };
    }
}
