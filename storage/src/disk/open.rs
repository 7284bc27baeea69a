//! Opens files for direct I/O without running into two defects of glommio 0.9.
//!
//! - `dma_open` unwraps `statfs(path)` after the file is open, so it panics if the file is renamed or removed
//!   in between. The file is therefore opened with `buffered_open`, which reports errors, and reopened
//!   through `/proc/self/fd`, a path that stays valid while the first descriptor is open.
//! - An open that is cancelled after the kernel has completed it leaks its descriptor, and a client cancels
//!   reads by disconnecting. So each open runs to completion in its own task.

use super::{OpenMode, descriptors};
use futures::lock::Mutex;
use glommio::{
    GlommioError,
    io::{DmaFile, OpenOptions},
};
use std::{
    io,
    os::fd::AsRawFd,
    path::{Path, PathBuf},
    rc::Rc,
};

const LOGGER: &str = "storage::disk::open";

/// The permissions of new files. Owner only, because the metadata log, journals and segments hold credentials
/// and client data.
pub(super) const FILE_MODE: u32 = 0o600;
const PROC_SELF_FD: &str = "/proc/self/fd";

/// Opens the files of one executor.
#[derive(Debug)]
pub(super) struct Opener {
    has_procfs: bool,
    /// Held while retrying for lack of descriptors. An open needs two, so concurrent retries could livelock
    /// with one each.
    retrying: Mutex<()>,
}

impl Opener {
    pub(crate) fn new() -> Rc<Self> {
        let has_procfs = Path::new(PROC_SELF_FD).is_dir();
        if !has_procfs {
            tracing::warn!(
                target: LOGGER,
                "/proc is not mounted: deleting a topic while it is being read can abort the broker"
            );
        }
        Rc::new(Self { has_procfs, retrying: Mutex::new(()) })
    }

    /// Opens a file, waiting for descriptors if there are none. `guard` is dropped when glommio is done, even
    /// if this future is dropped earlier.
    pub(crate) async fn open(
        self: &Rc<Self>,
        path: &Path,
        mode: OpenMode,
        guard: impl Sized + 'static,
    ) -> io::Result<DmaFile> {
        let (opener, path) = (Rc::clone(self), path.to_owned());
        let task = glommio::spawn_local(async move {
            let _guard = guard;
            opener.open_with_retries(&path, mode).await
        });
        task.detach().await.unwrap_or_else(|| Err(io::Error::other("the executor has stopped")))
    }

    async fn open_with_retries(&self, path: &Path, mut mode: OpenMode) -> io::Result<DmaFile> {
        let mut retrying = None;
        loop {
            match self.try_open(path, &mut mode).await.map_err(io_error) {
                Err(error) if descriptors::are_exhausted(&error) => match retrying {
                    None => retrying = Some(self.retrying.lock().await),
                    Some(_) => glommio::timer::sleep(descriptors::RETRY_BACKOFF).await,
                },
                outcome => return outcome,
            }
        }
    }

    /// Clears `mode.create` once the file exists, so that a retry does not fail on the file that it has
    /// created itself.
    async fn try_open(&self, path: &Path, mode: &mut OpenMode) -> glommio::Result<DmaFile, ()> {
        if !self.has_procfs {
            return options(*mode).dma_open(path).await;
        }
        let first = options(*mode).buffered_open(path).await?;
        mode.create = false;
        let stable_path = PathBuf::from(format!("{PROC_SELF_FD}/{}", first.as_raw_fd()));
        let file = options(*mode).dma_open(stable_path).await;
        first.close().await?;
        file
    }
}

fn options(mode: OpenMode) -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(mode.write).create(mode.create && !mode.exclusive);
    options.create_new(mode.create && mode.exclusive).mode(FILE_MODE);
    if mode.dsync {
        options.custom_flags(libc::O_DSYNC);
    }
    options
}

/// Extracts the OS error, preserving its errno.
pub(super) fn io_error(error: GlommioError<()>) -> io::Error {
    match error {
        GlommioError::IoError(source) | GlommioError::EnhancedIoError { source, .. } => source,
        other => io::Error::from(other),
    }
}
