//! Retries opens that fail for lack of file descriptors.
//!
//! The process's limit is known, and the network layer reserves some descriptors for storage. The system-wide
//! table (ENFILE), however, is shared with other programs. Exhaustion is transient and not a disk failure, so
//! the open is retried while the caller waits. As with a slow disk, appends continue while the journal has
//! capacity.

use std::{
    io,
    sync::{
        LazyLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

const LOGGER: &str = "storage::disk::descriptors";

pub(super) const RETRY_BACKOFF: Duration = Duration::from_millis(20);
/// The minimum interval between log lines about exhaustion.
const LOG_INTERVAL_MS: u64 = 60_000;

/// Whether `error` is EMFILE or ENFILE. Logs it, with a rate limit.
pub(super) fn are_exhausted(error: &io::Error) -> bool {
    let are_exhausted = matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE));
    if are_exhausted && is_log_due() {
        tracing::error!(target: LOGGER, %error, "cannot open files in the data directory: too many open files; raise LimitNOFILE, or fs.file-max if the system-wide limit is reached");
    }
    are_exhausted
}

fn is_log_due() -> bool {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    static NEXT_MS: AtomicU64 = AtomicU64::new(0);
    let (now_ms, next_ms) = (START.elapsed().as_millis() as u64, NEXT_MS.load(Ordering::Relaxed));
    let next = now_ms + LOG_INTERVAL_MS;
    now_ms >= next_ms && NEXT_MS.compare_exchange(next_ms, next, Ordering::Relaxed, Ordering::Relaxed).is_ok()
}

/// Retries `open` until a descriptor is available. Blocks, so it must run on a helper thread.
pub(super) fn open_with_retry<T>(mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match open() {
            Err(error) if are_exhausted(&error) => std::thread::sleep(RETRY_BACKOFF),
            outcome => return outcome,
        }
    }
}
