//! The memory reserved for the worker processes.
//!
//! The size of a schema does not predict its cost: 1 KB of regular expressions can take 100 MiB. So the
//! kernel enforces a heap limit on each worker, and the record cache shrinks by that limit while the worker
//! lives. The reservation is separate from [`super::MEMORY`], so a request that holds memory never waits for
//! more to run its job.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

const HEAP_BYTES_MAX: u64 = 256 << 20;

static RESERVED_BYTES: AtomicU64 = AtomicU64::new(0);

/// The heap limit of each of the four ordinary workers.
pub(crate) fn heap_bytes(node_bytes: u64) -> u64 {
    (node_bytes / 32).clamp(16 << 20, HEAP_BYTES_MAX)
}

/// The heap limit of the large worker. The minimum is enough to compare two Avro schemas of 1 MiB.
pub(crate) fn large_heap_bytes(node_bytes: u64) -> u64 {
    (node_bytes / 3).clamp(96 << 20, HEAP_BYTES_MAX)
}

pub(super) fn reserved_bytes() -> u64 {
    RESERVED_BYTES.load(Relaxed)
}

/// The memory of one worker, released on drop.
pub(crate) struct Reservation(u64);

impl Reservation {
    pub(crate) fn new(bytes: u64) -> Reservation {
        RESERVED_BYTES.fetch_add(bytes, Relaxed);
        Reservation(bytes)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        RESERVED_BYTES.fetch_sub(self.0, Relaxed);
    }
}
