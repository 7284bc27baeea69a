//! The real disk: direct I/O through glommio's ring or a [`FileRing`], directory operations on glommio's
//! helper thread. The fallback does all of it on I/O threads (`threaded.rs`).
//!
//! Workarounds for glommio 0.9:
//! - It probes each device once per process for polled I/O by trying a read. It gets false positives, and
//!   then spins during I/O. The probe fails on a *write-only* file, so [`DirectDisk::new`] opens one first.
//! - `DmaFile::read_at` may return garbage near the end of a file, so only `read_at_aligned` is used.
//! - It panics if a file is renamed or removed while it is being opened (`open.rs`), and on a zero-length
//!   read when its registered buffers are exhausted.
//! - It cannot list or sync directories off the executor's thread, so those operations use `spawn_blocking`.
//!
//! A background thread removes deleted files (`deleter.rs`).

use super::{
    BLOCK, BufferPool, DirEntry, DirScan, Disk, DiskResult, FsOperation, IoBuf, OpenMode, ScannedFile,
    deleter::{self, BackgroundDeleter},
    descriptors::open_with_retry,
    direct_file::{DirectFile, Handle},
    open::{FILE_MODE, Opener, io_error},
    sys,
    threaded::{FileAccess, Threads},
};
use crate::error::{DiskError, DiskOperation};
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use glommio::{GlommioError, io::DmaFile, io::OpenOptions};
use std::{
    cell::OnceCell,
    fmt,
    io::{self, Read, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    rc::Rc,
    time::{Duration, Instant, SystemTime},
};

/// The number of threads for one [`Disk::scan_dirs`].
const SCAN_THREADS: usize = 4;

/// An io_uring that reads, writes and syncs instead of glommio's. It keeps the file and the buffer alive
/// until the operation completes, even if the future is dropped.
pub trait FileRing: fmt::Debug {
    /// Reads into `buffer`, and returns the part that was filled.
    fn read(&self, file: Rc<DmaFile>, pos: u64, buffer: IoBuf) -> LocalBoxFuture<'_, io::Result<IoBuf>>;
    /// Writes at `pos`, and returns the number of bytes written.
    fn write(&self, file: Rc<DmaFile>, pos: u64, bytes: Bytes) -> LocalBoxFuture<'_, io::Result<usize>>;
    /// fdatasync(2).
    fn sync_data(&self, file: Rc<DmaFile>) -> LocalBoxFuture<'_, io::Result<()>>;
}

/// Observes the operations of a [`DirectDisk`] that glommio executes, so that a watchdog can wake an executor
/// that sleeps while one is in flight.
pub trait DiskObserver: fmt::Debug {
    fn on_start(&self);
    /// Called when an operation has completed or been cancelled.
    fn on_finish(&self);
}

#[derive(Clone, Debug, Default)]
pub(super) struct ObserverHandle(Option<Rc<dyn DiskObserver>>);

/// A guard for an in-flight operation, which notifies the observer on drop.
pub(super) struct OperationGuard(ObserverHandle);

impl ObserverHandle {
    pub(crate) fn begin(&self) -> OperationGuard {
        if let Some(observer) = &self.0 {
            observer.on_start();
        }
        OperationGuard(self.clone())
    }
}

impl Drop for OperationGuard {
    fn drop(&mut self) {
        if let Some(observer) = &self.0.0 {
            observer.on_finish();
        }
    }
}

/// The disk of one executor. Cheap to clone.
#[derive(Clone, Debug)]
pub struct DirectDisk {
    pool: BufferPool,
    backend: Backend,
    deleter: Rc<OnceCell<BackgroundDeleter>>,
    pub(super) observer: ObserverHandle,
    pub(super) ring: Option<Rc<dyn FileRing>>,
    created: Instant,
}

#[derive(Clone, Debug)]
enum Backend {
    Glommio(Rc<Opener>),
    Threads(Rc<Threads>),
}

impl DirectDisk {
    /// Creates the disk for `data_dir`, which must exist. Must be called on every executor before glommio
    /// opens any other file on that file system, because it disables polled I/O (see the module
    /// documentation).
    ///
    /// `max_free_buffer_bytes` limits the unused I/O buffers that are kept for reuse.
    pub async fn new(data_dir: &Path, max_free_buffer_bytes: usize) -> DiskResult<Self> {
        disable_polled_io(data_dir).await?;
        Ok(Self::with_backend(Backend::Glommio(Opener::new()), max_free_buffer_bytes))
    }

    /// Creates a disk that uses I/O threads. It works on any executor, and uses neither an observer nor a
    /// ring.
    pub async fn on_threads(
        data_dir: &Path,
        max_free_buffer_bytes: usize,
        access: FileAccess,
    ) -> DiskResult<Self> {
        let threads = Threads::start(access)
            .map_err(|source| DiskError::new("start I/O threads for", data_dir, source))?;
        let disk = Self::with_backend(Backend::Threads(Rc::new(threads)), max_free_buffer_bytes);
        if access == FileAccess::Buffered {
            disk.sync_all(data_dir).await?;
        }
        Ok(disk)
    }

    fn with_backend(backend: Backend, max_free_buffer_bytes: usize) -> Self {
        Self {
            pool: BufferPool::new(max_free_buffer_bytes),
            backend,
            deleter: Rc::default(),
            observer: ObserverHandle::default(),
            ring: None,
            created: Instant::now(),
        }
    }

    /// Runs `work` on glommio's helper thread, or on the fallback's `ordered` I/O thread.
    async fn offload<R: Send + 'static>(&self, work: impl FnOnce() -> R + Send + 'static) -> R {
        match &self.backend {
            Backend::Glommio(_) => {
                let _operation = self.observer.begin();
                glommio::executor().spawn_blocking(work).await
            }
            Backend::Threads(threads) => threads.ordered.run(work).await,
        }
    }

    async fn blocking<R: Send + 'static>(
        &self,
        op: impl Into<DiskOperation>,
        path: &Path,
        work: impl FnOnce(&Path) -> io::Result<R> + Send + 'static,
    ) -> DiskResult<R> {
        let owned = path.to_owned();
        self.offload(move || work(&owned)).await.map_err(|source| DiskError::new(op, path, source))
    }

    /// Reports subsequent operations to `observer`.
    pub fn with_observer(self, observer: Rc<dyn DiskObserver>) -> Self {
        Self { observer: ObserverHandle(Some(observer)), ..self }
    }

    /// Routes reads, writes and syncs through `ring`.
    pub fn with_ring(self, ring: Rc<dyn FileRing>) -> Self {
        Self { ring: Some(ring), ..self }
    }

    pub fn pool(&self) -> &BufferPool {
        &self.pool
    }
}

/// Opens a write-only `DmaFile` on the file system of `dir`, so that glommio does not use polled I/O there.
pub(crate) async fn disable_polled_io(dir: &Path) -> DiskResult<()> {
    let path = dir.join(format!(".probe-{}", std::process::id()));
    // The name must also be unique per executor, because they probe concurrently.
    let path = path.with_extension(format!("{:?}", std::thread::current().id()).replace(['(', ')'], ""));
    let file = OpenOptions::new()
        .write(true)
        .create(true)
        .dma_open(&path)
        .await
        .map_err(|error| disk_error("open", &path, error))?;
    file.close().await.map_err(|error| disk_error("close", &path, error))?;
    std::fs::remove_file(&path).map_err(|source| DiskError::new("remove", &path, source))
}

fn disk_error(op: impl Into<DiskOperation>, path: &Path, error: GlommioError<()>) -> DiskError {
    DiskError::new(op, path, io_error(error))
}

fn sync_directory(dir: &Path) -> io::Result<()> {
    open_with_retry(|| std::fs::File::open(dir))?.sync_all()
}

/// Scans `dirs` on several threads, so that uncached directories and inodes are read concurrently.
fn scan_in_parallel(dirs: &[PathBuf], file: &str) -> DiskResult<Vec<DirScan>> {
    let part = dirs.len().div_ceil(SCAN_THREADS).max(1);
    std::thread::scope(|scope| {
        let scan =
            |dirs: &'_ [PathBuf]| dirs.iter().map(|dir| scan_dir(dir, file)).collect::<DiskResult<Vec<_>>>();
        let spawn = |dirs| {
            let thread = std::thread::Builder::new().name("dir-scan".to_owned());
            // If no thread can be spawned, the current one scans these directories.
            thread.spawn_scoped(scope, move || scan(dirs)).map_err(|_| dirs)
        };
        let parts: Vec<_> = dirs.chunks(part).map(spawn).collect();
        let mut scans = Vec::with_capacity(dirs.len());
        for part in parts {
            scans.extend(match part {
                Ok(thread) => thread.join().expect("scanning a directory does not panic")?,
                Err(dirs) => scan(dirs)?,
            });
        }
        Ok(scans)
    })
}

fn execute(operation: &FsOperation) -> DiskResult<()> {
    let (op, path, result) = match operation {
        FsOperation::CreateDir(dir) => {
            let created = std::fs::create_dir(dir);
            let exists = created.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::AlreadyExists);
            ("create directory", dir, if exists { Ok(()) } else { created })
        }
        FsOperation::WriteFile(path, content) => {
            let mut options = std::fs::OpenOptions::new();
            options.write(true).create(true).truncate(true).mode(FILE_MODE);
            let file = open_with_retry(|| options.open(path));
            ("write", path, file.and_then(|mut file| file.write_all(content)))
        }
        FsOperation::Rename { from, to } => ("rename", from, std::fs::rename(from, to)),
    };
    result.map_err(|source| DiskError::new(op, path, source))
}

fn scan_dir(dir: &Path, file: &str) -> DiskResult<DirScan> {
    let fail = |source| DiskError::new("scan directory", dir, source);
    let mut files = Vec::new();
    for entry in open_with_retry(|| std::fs::read_dir(dir)).map_err(fail)? {
        let entry = entry.map_err(fail)?;
        let metadata = entry.metadata().map_err(fail)?;
        // The broker's file names are ASCII, so names that are not UTF-8 can be skipped.
        if let (Ok(name), false) = (entry.file_name().into_string(), metadata.is_dir()) {
            files.push(ScannedFile {
                name,
                bytes: metadata.len(),
                modified_ms: metadata
                    .mtime()
                    .saturating_mul(1000)
                    .saturating_add(metadata.mtime_nsec() / 1_000_000),
                is_hard_linked: metadata.nlink() > 1,
            });
        }
    }
    files.sort();
    let content = match files.iter().any(|found| found.name == file) {
        false => None,
        true => {
            let path = dir.join(file);
            let mut content = Vec::new();
            let file = open_with_retry(|| std::fs::File::open(&path));
            let read = file.and_then(|file| file.take(BLOCK as u64).read_to_end(&mut content));
            read.map_err(|source| DiskError::new("read", &path, source))?;
            Some(content)
        }
    };
    Ok(DirScan { files, content })
}

/// Renames `from` to `to`. If both are links to one file, removes `from`, because `rename(2)` would do
/// nothing.
fn rename(from: &Path, to: &Path) -> io::Result<()> {
    use std::os::unix::fs::MetadataExt;
    let inode = |path| std::fs::symlink_metadata(path).ok().map(|found| (found.dev(), found.ino()));
    match inode(to) {
        Some(existing) if from != to && inode(from) == Some(existing) => std::fs::remove_file(from),
        _ => std::fs::rename(from, to),
    }
}

impl Disk for DirectDisk {
    type File = DirectFile;

    fn alloc(&self, len: usize) -> IoBuf {
        self.pool.alloc(len)
    }

    async fn open(&self, path: &Path, mode: OpenMode) -> DiskResult<DirectFile> {
        let opened = match &self.backend {
            Backend::Glommio(opener) => {
                opener.open(path, mode, self.observer.begin()).await.map(|file| Handle::Dma(Rc::new(file)))
            }
            Backend::Threads(threads) => threads.open(path, mode).await.map(Handle::Threaded),
        };
        let handle = opened.map_err(|source| DiskError::new("open", path, source))?;
        Ok(DirectFile::new(handle, path, self.clone()))
    }

    async fn list(&self, dir: &Path) -> DiskResult<Vec<DirEntry>> {
        self.blocking("list", dir, |dir| {
            let mut entries = Vec::new();
            for entry in open_with_retry(|| std::fs::read_dir(dir))? {
                let entry = entry?;
                // The broker's file names are ASCII, so names that are not UTF-8 can be skipped.
                if let Ok(name) = entry.file_name().into_string() {
                    entries.push(DirEntry { name, is_dir: entry.file_type()?.is_dir() });
                }
            }
            entries.sort();
            Ok(entries)
        })
        .await
    }

    async fn scan_dirs(&self, dirs: Vec<PathBuf>, file: &'static str) -> DiskResult<Vec<DirScan>> {
        self.offload(move || scan_in_parallel(&dirs, file)).await
    }

    async fn create_dir_all(&self, dir: &Path) -> DiskResult<()> {
        let parents = self
            .blocking("create directory", dir, |dir| {
                let mut parents = Vec::new();
                let mut current = Some(dir);
                while let Some(path) = current.filter(|path| !path.as_os_str().is_empty() && !path.is_dir()) {
                    current = path.parent();
                    parents
                        .extend(current.filter(|parent| !parent.as_os_str().is_empty()).map(Path::to_owned));
                }
                std::fs::create_dir_all(dir)?;
                Ok(parents)
            })
            .await?;
        if parents.is_empty() {
            return Ok(());
        }
        self.blocking(DiskOperation::Sync("sync the parent directory of"), dir, move |_| {
            parents.iter().rev().try_for_each(|parent| sync_directory(parent))
        })
        .await
    }

    async fn execute_batch(&self, operations: Vec<FsOperation>) -> DiskResult<()> {
        self.offload(move || operations.iter().try_for_each(execute)).await
    }

    async fn set_modified(&self, path: &Path, modified_ms: i64) -> DiskResult<()> {
        let since_epoch = Duration::from_millis(u64::try_from(modified_ms).unwrap_or(0));
        self.blocking("set the modification time of", path, move |path| {
            open_with_retry(|| std::fs::File::options().write(true).open(path))?
                .set_modified(SystemTime::UNIX_EPOCH + since_epoch)
        })
        .await
    }

    async fn rename(&self, from: &Path, to: &Path) -> DiskResult<()> {
        let to = to.to_owned();
        self.blocking("rename", from, move |from| rename(from, &to)).await
    }

    async fn hard_link(&self, from: &Path, to: &Path) -> DiskResult<()> {
        let to = to.to_owned();
        self.blocking("link", from, move |from| std::fs::hard_link(from, to)).await
    }

    async fn remove(&self, path: &Path) -> DiskResult<()> {
        self.blocking("remove", path, |path| std::fs::remove_file(path)).await
    }

    async fn remove_in_background(&self, path: &Path) -> DiskResult<()> {
        if self.deleter.get().is_none() {
            match BackgroundDeleter::start(deleter::DELAY) {
                Ok(started) => drop(self.deleter.set(started)),
                // If no thread can be spawned, remove it immediately: a brief stall is better than a full
                // disk.
                Err(_) => {
                    return self.blocking("remove", path, deleter::remove_immediately).await;
                }
            }
        }
        self.deleter.get().expect("started above").enqueue(path);
        Ok(())
    }

    fn expedite_removals(&self) {
        if let Some(deleter) = self.deleter.get() {
            deleter.expedite();
        }
    }

    async fn remove_dir(&self, dir: &Path) -> DiskResult<()> {
        self.blocking("remove directory", dir, |dir| std::fs::remove_dir(dir)).await
    }

    async fn sync_dir(&self, dir: &Path) -> DiskResult<()> {
        self.blocking(DiskOperation::Sync("sync directory"), dir, sync_directory).await
    }

    async fn can_sync_all(&self, dir: &Path) -> DiskResult<bool> {
        self.blocking("stat the file system of", dir, sys::has_durable_syncfs).await
    }

    async fn sync_all(&self, dir: &Path) -> DiskResult<()> {
        self.blocking(DiskOperation::Sync("sync the file system of"), dir, sys::sync_file_system).await
    }

    async fn free_space(&self, path: &Path) -> DiskResult<u64> {
        let space = self.blocking("stat the file system of", path, sys::file_system_space).await?;
        // ramfs and some FUSE file systems report no size.
        Ok(if space.total_bytes == 0 { u64::MAX } else { space.available_bytes })
    }

    fn elapsed(&self) -> Duration {
        self.created.elapsed()
    }

    fn used_buffer_bytes(&self) -> usize {
        self.pool.used_bytes()
    }
}
