//! Returns free heap memory to the system before HTTP takes more.
//!
//! Each thread has its own heap, so memory freed by one port is unavailable to the others. The periodic check
//! of `broker_runtime::memory` is too slow for a burst of requests.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use broker_runtime::memory::{resident_bytes, trim};

use super::{MEMORY, workers};

/// The growth in budget usage that triggers a check.
const STEP_BYTES: usize = 8 << 20;

/// The setting `memory`.
pub(super) static NODE_BYTES: AtomicU64 = AtomicU64::new(u64::MAX);
/// The lowest usage since the last check.
static LOWEST_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Trims the heap if the process and its workers would exceed `memory`. Call it after charging `bytes` and
/// before allocating them.
pub(super) fn prepare(bytes: usize) {
    let used = MEMORY.usage().used;
    let before = used.saturating_sub(bytes);
    if used - LOWEST_BYTES.fetch_min(before, Relaxed).min(before) < STEP_BYTES {
        return;
    }
    LOWEST_BYTES.store(used, Relaxed);
    if resident_bytes() + workers::reserved_bytes() + (bytes + STEP_BYTES) as u64 > NODE_BYTES.load(Relaxed) {
        trim();
    }
}
