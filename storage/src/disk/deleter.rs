//! Removes deleted files in the background, and frees their space incrementally.
//!
//! Where freed blocks are discarded synchronously (the `discard` mount option, or ext4 without a journal),
//! removing a 1 GiB file occupies the device for about 250 ms and stalls journal writes for that long. A
//! dedicated thread therefore truncates files in steps, with pauses for other I/O. It starts after a delay,
//! so that in-flight reads can complete. On a nearly full disk, it only unlinks the files, without delay.
//!
//! A file is unlinked first, and truncated only if it has no other link, because a backup made of hard links
//! (`cp -al`, `rsync --link-dest`) shares the inode. If the process exits in between, the kernel frees the
//! rest in one step, when there are no journal writes to stall.

use super::descriptors::open_with_retry;
use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, mpsc},
    thread,
    time::{Duration, Instant},
};

const LOGGER: &str = "storage::disk::giving_back";

/// The size of one truncation step, which delays a concurrent synced write by 3 to 5 ms.
const STEP_BYTES: u64 = 4 << 20;
const STEP_INTERVAL: Duration = Duration::from_millis(4);
/// The delay before removal: a generous upper bound on the duration of a read.
pub(super) const DELAY: Duration = Duration::from_secs(10);

/// A handle to the removal thread, which exits after the handle is dropped. The next startup finds any
/// leftover files.
#[derive(Debug)]
pub(super) struct BackgroundDeleter {
    queue: mpsc::Sender<(Instant, PathBuf)>,
    /// Files that were queued before this time are removed immediately.
    expedited_at: Arc<Mutex<Option<Instant>>>,
    thread: thread::Thread,
}

impl BackgroundDeleter {
    pub(crate) fn start(delay: Duration) -> io::Result<Self> {
        let (queue, queued) = mpsc::channel::<(Instant, PathBuf)>();
        let expedited_at = Arc::new(Mutex::new(None));
        let shared = Arc::clone(&expedited_at);
        let thread = thread::Builder::new().name("file-deleter".to_owned()).spawn(move || {
            for (queued_at, path) in queued {
                let is_expedited = || *shared.lock().expect("no holder panics") >= Some(queued_at);
                while !is_expedited() && queued_at.elapsed() < delay {
                    thread::park_timeout(delay.saturating_sub(queued_at.elapsed()));
                }
                match remove(&path, &is_expedited) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => {
                        tracing::warn!(target: LOGGER, path = %path.display(), %error, "cannot remove deleted file; will retry at the next start");
                    }
                    _ => {}
                }
            }
        })?;
        Ok(Self { queue, expedited_at, thread: thread.thread().clone() })
    }

    pub(crate) fn enqueue(&self, path: &Path) {
        // Cannot fail, because the thread outlives the sender.
        let _ = self.queue.send((Instant::now(), path.to_owned()));
    }

    /// Removes the queued files without a delay or pauses.
    pub(crate) fn expedite(&self) {
        *self.expedited_at.lock().expect("no holder panics") = Some(Instant::now());
        self.thread.unpark();
    }
}

/// Removes a file, or a directory with its files.
fn remove(path: &Path, is_expedited: &dyn Fn() -> bool) -> io::Result<()> {
    if !fs::symlink_metadata(path)?.is_dir() {
        return remove_file(path, is_expedited);
    }
    for entry in open_with_retry(|| fs::read_dir(path))? {
        remove_file(&entry?.path(), is_expedited)?;
    }
    fs::remove_dir(path)
}

/// Removes a file, or a directory with its files, without truncating them, so in-flight reads are unaffected.
pub(super) fn remove_immediately(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path)?.is_dir() {
        true => fs::remove_dir_all(path),
        false => fs::remove_file(path),
    }
}

fn remove_file(path: &Path, is_expedited: &dyn Fn() -> bool) -> io::Result<()> {
    let file = open_with_retry(|| fs::OpenOptions::new().write(true).open(path))?;
    fs::remove_file(path)?;
    let metadata = file.metadata()?;
    if metadata.nlink() > 0 {
        return Ok(());
    }
    let mut bytes = metadata.len();
    while bytes > STEP_BYTES && !is_expedited() {
        bytes -= STEP_BYTES;
        file.set_len(bytes)?;
        thread::sleep(STEP_INTERVAL);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_and_directories_of_any_size_are_removed() {
        let root = tempfile::tempdir().unwrap();
        let (file, directory) = (root.path().join("a.log.deleted"), root.path().join("orders-0-delete"));
        fs::File::create(&file).unwrap().set_len(2 * STEP_BYTES + 1).unwrap();
        fs::create_dir(&directory).unwrap();
        for (name, bytes) in [("large.log", STEP_BYTES + 1), ("empty.index", 0)] {
            fs::File::create(directory.join(name)).unwrap().set_len(bytes).unwrap();
        }
        remove(&file, &|| false).unwrap();
        remove(&directory, &|| false).unwrap();
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0);
        assert_eq!(remove(&file, &|| false).unwrap_err().kind(), io::ErrorKind::NotFound);
    }

    #[test]
    fn an_expedited_file_is_removed_before_its_delay_and_stays_readable() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("a.log.deleted");
        let reader = fs::File::create(&path).unwrap();
        reader.set_len(2 * STEP_BYTES).unwrap();
        let deleter = BackgroundDeleter::start(Duration::MAX).unwrap();
        deleter.enqueue(&path);
        deleter.expedite();
        let deadline = Instant::now() + Duration::from_secs(60);
        while path.exists() {
            assert!(Instant::now() < deadline, "the file was not removed");
            thread::yield_now();
        }
        assert_eq!(reader.metadata().unwrap().len(), 2 * STEP_BYTES);
    }

    #[test]
    fn a_hard_linked_backup_is_not_truncated() {
        let (data, backup) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let directory = data.path().join("orders-0-delete");
        fs::create_dir(&directory).unwrap();
        let content = vec![7; 2 * STEP_BYTES as usize + 1];
        for file in [data.path().join("a.log.deleted"), directory.join("b.log")] {
            fs::write(&file, &content).unwrap();
            fs::hard_link(&file, backup.path().join(file.file_name().unwrap())).unwrap();
        }
        remove(&data.path().join("a.log.deleted"), &|| false).unwrap();
        remove(&directory, &|| false).unwrap();
        assert_eq!(fs::read_dir(data.path()).unwrap().count(), 0);
        for name in ["a.log.deleted", "b.log"] {
            assert!(fs::read(backup.path().join(name)).unwrap() == content, "{name} has changed");
        }
    }
}
