//! Want of file descriptors passes.
//!
//! How many a process may have is known, and who serves clients leaves some for the disk. But the system's own table (ENFILE) is shared with all other
//! programs. A file that cannot be opened for that reason is no failure of the disk: it is opened a little later, and who needs it waits. As with a slow
//! disk, appends go on while the journal has room.

use std::{
    io,
    sync::{
        LazyLock,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

/// Time between two attempts.
pub(super) const PAUSE: Duration = Duration::from_millis(20);
/// While it lasts, the log has a line as often as this.
const COMPLAINT_INTERVAL_MS: u64 = 60_000;

/// Whether `error` means that no descriptor is left, of this process's or of the system's. Tells it in the log, now and then.
pub(super) fn are_used_up(error: &io::Error) -> bool {
    let are_used_up = matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE));
    if are_used_up && is_complaint_due() {
        tracing::error!(%error, "cannot open files in the data directory: too many open files; raise LimitNOFILE, or fs.file-max if the system-wide limit is reached");
    }
    are_used_up
}

fn is_complaint_due() -> bool {
    static BEGAN: LazyLock<Instant> = LazyLock::new(Instant::now);
    static NEXT_MS: AtomicU64 = AtomicU64::new(0);
    let (now_ms, next_ms) = (BEGAN.elapsed().as_millis() as u64, NEXT_MS.load(Ordering::Relaxed));
    let next = now_ms + COMPLAINT_INTERVAL_MS;
    now_ms >= next_ms && NEXT_MS.compare_exchange(next_ms, next, Ordering::Relaxed, Ordering::Relaxed).is_ok()
}

/// Opens something on a helper thread, as soon as there is a descriptor for it.
pub(super) fn open_patiently<T>(mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match open() {
            Err(error) if are_used_up(&error) => std::thread::sleep(PAUSE),
            outcome => return outcome,
        }
    }
}
