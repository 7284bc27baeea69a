//! Resource limits of the process. Soft limits are raised to the hard limits.

use std::io;
use std::sync::Mutex;
use std::thread::Builder;

/// Raises the soft limit (`RLIMIT_…`) to the hard limit, and returns the effective limit.
pub fn raise(resource: libc::__rlimit_resource_t) -> io::Result<u64> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the pointer is to a valid rlimit that the kernel fills.
    if unsafe { libc::getrlimit(resource, &mut limit) } != 0 {
        return Err(io::Error::last_os_error());
    }
    if limit.rlim_cur < limit.rlim_max {
        let raised = libc::rlimit { rlim_cur: limit.rlim_max, rlim_max: limit.rlim_max };
        // SAFETY: the pointer is to a valid rlimit that the kernel reads.
        if unsafe { libc::setrlimit(resource, &raised) } == 0 {
            limit = raised;
        }
    }
    Ok(limit.rlim_cur)
}

/// Returns the number of open files and the limit.
pub fn open_files() -> (u64, u64) {
    let open = std::fs::read_dir("/proc/self/fd").map_or(0, |entries| entries.count() as u64);
    (open, raise(libc::RLIMIT_NOFILE).unwrap_or(0))
}

/// The maximum segment size: `segment.bytes` is a positive `int`.
const SEGMENT_BYTES_MAX: u64 = i32::MAX as u64;

/// `RLIMIT_FSIZE` is below the size of the broker's files.
#[derive(Debug, thiserror::Error)]
#[error(
    "the file size limit is {bytes} bytes, but segments and journal files can reach {needed}; raise \
         it with LimitFSIZE=infinity in the systemd unit or `ulimit -f unlimited` in the shell"
)]
pub struct FileSizeLimitTooLow {
    pub bytes: u64,
    pub needed: u64,
}

/// Checks that the file size limit allows the largest segment and journal files. A write beyond the limit
/// would kill the process.
pub fn check_file_size(journal_file_bytes: u64) -> Result<(), FileSizeLimitTooLow> {
    let needed = journal_file_bytes.max(SEGMENT_BYTES_MAX);
    match raise(libc::RLIMIT_FSIZE) {
        Ok(bytes) if bytes < needed => Err(FileSizeLimitTooLow { bytes, needed }),
        _ => Ok(()),
    }
}

/// Threads to check for, per process and per shard. A shard needs the most with buffered I/O on io_uring: its
/// executor thread, glommio's blocking thread and the first thread of each of its three I/O thread pools.
const THREADS_PER_PROCESS: usize = 8;
const THREADS_PER_SHARD: usize = 5;

/// Checks the thread limit by briefly starting as many threads as the shards need. glommio panics if it
/// cannot start a thread.
pub fn check_threads(shards: usize) -> io::Result<()> {
    let gate = Mutex::new(());
    std::thread::scope(|scope| {
        let _closed = gate.lock();
        for _ in 0..THREADS_PER_PROCESS + THREADS_PER_SHARD * shards {
            Builder::new().spawn_scoped(scope, || drop(gate.lock()))?;
        }
        Ok(())
    })
}
