//! Detects data directories whose disk fails or hangs, by syncing a small file in each of them.
//!
//! The shards' own writes are not sufficient: an idle directory has none, and a shard that moves a replica
//! writes to two disks.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use broker_config::Config;
use broker_config::directories::DirectoryMarker;
use storage::StorageError;
use storage::error::DiskError;

const CHECK_FILE: &str = "disk-check";
const TIMEOUT_MIN: Duration = Duration::from_secs(1);
const CHECKS_PER_TIMEOUT: u32 = 3;
/// The number of ticks in one timeout. Time is counted in ticks, so that a suspended process does not mistake
/// the pause for a hung write.
const TICKS_PER_TIMEOUT: u32 = 10;

/// How long a check may take.
pub(super) fn timeout(config: &Config) -> Duration {
    Duration::from_millis(config.log_dir_failure_timeout_ms).max(TIMEOUT_MIN)
}

/// The reason for a check that has timed out.
pub(super) fn hang_reason(path: &Path, timeout: Duration) -> String {
    format!("a write to {} has not completed within {} s", path.display(), timeout.as_secs())
}

/// Returns a function that writes and syncs the check file. It reports only errors that indicate a disk
/// failure.
pub(super) fn write_check(directory: &Path) -> impl FnMut() -> Result<(), String> + Send + use<> {
    let (path, mut file) = (directory.join(CHECK_FILE), None::<File>);
    move || {
        let mut write = || {
            let file = match &file {
                Some(file) => file,
                None => {
                    // Unlink the old file first, because a backup may have a hard link to it.
                    let _ = fs::remove_file(&path);
                    file.insert(File::create(&path)?)
                }
            };
            file.write_all_at(b"ok\n", 0).and_then(|()| file.sync_data())
        };
        match write().map_err(|error| StorageError::Disk(DiskError::new("write", &path, error))) {
            Err(error) if error.is_disk_failure() => Err(error.to_string()),
            _ => Ok(()),
        }
    }
}

/// Returns the paths that hang at startup. Writes nothing to an empty mount point.
pub(super) fn find_hung(paths: Vec<PathBuf>, timeout: Duration) -> io::Result<Vec<PathBuf>> {
    let (done, completions) = mpsc::channel();
    for path in paths.iter().cloned() {
        let done = done.clone();
        spawn(move || {
            if DirectoryMarker::exists_in(&path) {
                // Errors are reported later, when the directory is opened.
                let _ = write_check(&path)();
            }
            let _ = done.send(path);
        })?;
    }
    drop(done);
    let (start, mut pending) = (Instant::now(), paths);
    while let Ok(path) = completions.recv_timeout(timeout.saturating_sub(start.elapsed())) {
        pending.retain(|other| *other != path);
    }
    Ok(pending)
}

/// Checks each directory periodically until it fails. Calls `on_failure` with the index of a
/// directory that fails or hangs, and the reason.
pub(super) fn start(
    checks: Vec<(PathBuf, impl FnMut() -> Result<(), String> + Send + 'static)>,
    timeout: Duration,
    on_failure: impl Fn(usize, String) + Clone + Send + 'static,
) -> io::Result<()> {
    // By directory: the ticks that its current check has taken, plus one; 0 between checks.
    let mut watched: Vec<(PathBuf, Arc<AtomicU32>)> = Vec::new();
    for (position, (path, mut check)) in checks.into_iter().enumerate() {
        let (ticks, on_failure) = (Arc::new(AtomicU32::new(0)), on_failure.clone());
        watched.push((path, Arc::clone(&ticks)));
        spawn(move || {
            loop {
                ticks.store(1, Ordering::Relaxed);
                let outcome = check();
                ticks.store(0, Ordering::Relaxed);
                if let Err(reason) = outcome {
                    return on_failure(position, reason);
                }
                thread::sleep(timeout / CHECKS_PER_TIMEOUT);
            }
        })?;
    }
    spawn(move || {
        loop {
            thread::sleep(timeout / TICKS_PER_TIMEOUT);
            for (position, (path, ticks)) in watched.iter().enumerate() {
                let next = |ticks: u32| (ticks > 0).then_some(ticks + 1);
                let before = ticks.fetch_update(Ordering::Relaxed, Ordering::Relaxed, next);
                if before.is_ok_and(|ticks| ticks > TICKS_PER_TIMEOUT) {
                    return on_failure(position, hang_reason(path, timeout));
                }
            }
        }
    })
}

fn spawn(work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    thread::Builder::new().name("disk-watch".to_owned()).spawn(work).map(drop)
}

/// Closes all network connections and stops listening. The kernel does so only after the last thread has
/// exited, and a thread blocked on a hung disk cannot exit, so clients and other nodes would keep waiting.
pub(super) fn disconnect() {
    let entries = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let descriptors = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    // Standard error can be a socket to the system's log.
    for descriptor in descriptors.filter(|descriptor| *descriptor > libc::STDERR_FILENO) {
        // SAFETY: it takes no pointer, and fails without effect on a descriptor that is closed or not a
        // socket.
        unsafe { libc::shutdown(descriptor, libc::SHUT_RDWR) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first failure among a healthy directory and one with this check.
    fn first_failure(second: fn() -> Result<(), String>) -> (usize, String) {
        let (sender, failures) = mpsc::channel();
        let healthy: fn() -> Result<(), String> = || Ok(());
        let checks = vec![("/a".into(), healthy), ("/b".into(), second)];
        start(checks, TIMEOUT_MIN, move |position, reason| drop(sender.send((position, reason)))).unwrap();
        failures.recv().unwrap()
    }

    #[test]
    fn the_directory_that_fails_or_hangs_is_reported() {
        assert_eq!(first_failure(|| Err("broken".to_owned())), (1, "broken".to_owned()));
        let hang = || loop {
            thread::park();
        };
        assert_eq!(first_failure(hang), (1, "a write to /b has not completed within 1 s".to_owned()));
    }
}
