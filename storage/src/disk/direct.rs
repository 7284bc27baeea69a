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
    BLOCK, BufferPool, DirEntry, Disk, DiskResult, IoBuf, NameStep, OpenMode, Surveyed, SurveyedFile,
    descriptors::open_patiently,
    direct_file::{DirectFile, Handle},
    giving_back::{self, GivingBack},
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
const SURVEY_THREADS: usize = 4;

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
    fn begun(&self);
    /// Called when an operation has completed or been cancelled.
    fn ended(&self);
}

#[derive(Clone, Debug, Default)]
pub(super) struct Observed(Option<Rc<dyn DiskObserver>>);

/// A guard for an in-flight operation, which notifies the observer on drop.
pub(super) struct Operation(Observed);

impl Observed {
    pub fn begin(&self) -> Operation {
        if let Some(observer) = &self.0 {
            observer.begun();
        }
        Operation(self.clone())
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        if let Some(observer) = &self.0.0 {
            observer.ended();
        }
    }
}

/// The disk of one executor. Cheap to clone.
#[derive(Clone, Debug)]
pub struct DirectDisk {
    pool: BufferPool,
    backend: Backend,
    giving_back: Rc<OnceCell<GivingBack>>,
    pub(super) observed: Observed,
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
        settle_poll_probe(data_dir).await?;
        Ok(Self::with(Backend::Glommio(Opener::new()), max_free_buffer_bytes))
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
        let disk = Self::with(Backend::Threads(Rc::new(threads)), max_free_buffer_bytes);
        if access == FileAccess::Buffered {
            disk.sync_all(data_dir).await?;
        }
        Ok(disk)
    }

    fn with(backend: Backend, max_free_buffer_bytes: usize) -> Self {
        Self {
            pool: BufferPool::new(max_free_buffer_bytes),
            backend,
            giving_back: Rc::default(),
            observed: Observed::default(),
            ring: None,
            created: Instant::now(),
        }
    }

    /// Runs `work` on the executor's helper thread.
    async fn offload<R: Send + 'static>(&self, work: impl FnOnce() -> R + Send + 'static) -> R {
        match &self.backend {
            Backend::Glommio(_) => {
                let _operation = self.observed.begin();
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
    pub fn observed_by(self, observer: Rc<dyn DiskObserver>) -> Self {
        Self { observed: Observed(Some(observer)), ..self }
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
pub async fn settle_poll_probe(dir: &Path) -> DiskResult<()> {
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
    open_patiently(|| std::fs::File::open(dir))?.sync_all()
}

/// Uses several threads, so that uncached directories and inodes are read concurrently.
fn survey_in_parallel(dirs: &[PathBuf], file: &str) -> DiskResult<Vec<Surveyed>> {
    let part = dirs.len().div_ceil(SURVEY_THREADS).max(1);
    std::thread::scope(|scope| {
        let look = |dirs: &'_ [PathBuf]| {
            dirs.iter().map(|dir| survey_one(dir, file)).collect::<DiskResult<Vec<_>>>()
        };
        let begin = |dirs| {
            let thread = std::thread::Builder::new().name("survey".to_owned());
            // If no thread can be spawned, the current one scans these directories.
            thread.spawn_scoped(scope, move || look(dirs)).map_err(|_| dirs)
        };
        let parts: Vec<_> = dirs.chunks(part).map(begin).collect();
        let mut all = Vec::with_capacity(dirs.len());
        for part in parts {
            all.extend(match part {
                Ok(thread) => thread.join().expect("scanning a directory does not panic")?,
                Err(dirs) => look(dirs)?,
            });
        }
        Ok(all)
    })
}

fn carry_out(step: &NameStep) -> DiskResult<()> {
    let (op, path, done) = match step {
        NameStep::CreateDir(dir) => {
            let created = std::fs::create_dir(dir);
            let is_there = created.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::AlreadyExists);
            ("create directory", dir, if is_there { Ok(()) } else { created })
        }
        NameStep::WriteFile(path, content) => {
            let mut options = std::fs::OpenOptions::new();
            options.write(true).create(true).truncate(true).mode(FILE_MODE);
            let file = open_patiently(|| options.open(path));
            ("write", path, file.and_then(|mut file| file.write_all(content)))
        }
        NameStep::Rename { from, to } => ("rename", from, std::fs::rename(from, to)),
    };
    done.map_err(|source| DiskError::new(op, path, source))
}

fn survey_one(dir: &Path, file: &str) -> DiskResult<Surveyed> {
    let fail = |source| DiskError::new("survey", dir, source);
    let mut files = Vec::new();
    for entry in open_patiently(|| std::fs::read_dir(dir)).map_err(fail)? {
        let entry = entry.map_err(fail)?;
        let metadata = entry.metadata().map_err(fail)?;
        // The broker's file names are ASCII, so names that are not UTF-8 can be skipped.
        if let (Ok(name), false) = (entry.file_name().into_string(), metadata.is_dir()) {
            files.push(SurveyedFile {
                name,
                bytes: metadata.len(),
                modified_ms: metadata
                    .mtime()
                    .saturating_mul(1000)
                    .saturating_add(metadata.mtime_nsec() / 1_000_000),
                is_shared: metadata.nlink() > 1,
            });
        }
    }
    files.sort();
    let content = match files.iter().any(|found| found.name == file) {
        false => None,
        true => {
            let path = dir.join(file);
            let mut content = Vec::new();
            let file = open_patiently(|| std::fs::File::open(&path));
            let read = file.and_then(|file| file.take(BLOCK as u64).read_to_end(&mut content));
            read.map_err(|source| DiskError::new("read", &path, source))?;
            Some(content)
        }
    };
    Ok(Surveyed { files, content })
}

/// `rename(2)` does nothing if both names are links to one file.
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
                opener.open(path, mode, self.observed.begin()).await.map(|file| Handle::Dma(Rc::new(file)))
            }
            Backend::Threads(threads) => threads.open(path, mode).await.map(Handle::Threaded),
        };
        let handle = opened.map_err(|source| DiskError::new("open", path, source))?;
        Ok(DirectFile::new(handle, path, self.clone()))
    }

    async fn list(&self, dir: &Path) -> DiskResult<Vec<DirEntry>> {
        self.blocking("list", dir, |dir| {
            let mut entries = Vec::new();
            for entry in open_patiently(|| std::fs::read_dir(dir))? {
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

    async fn survey(&self, dirs: Vec<PathBuf>, file: &'static str) -> DiskResult<Vec<Surveyed>> {
        self.offload(move || survey_in_parallel(&dirs, file)).await
    }

    async fn create_dir_all(&self, dir: &Path) -> DiskResult<()> {
        let parents = self
            .blocking("create directory", dir, |dir| {
                let mut parents = Vec::new();
                let mut at = Some(dir);
                while let Some(path) = at.filter(|path| !path.as_os_str().is_empty() && !path.is_dir()) {
                    at = path.parent();
                    parents.extend(at.filter(|parent| !parent.as_os_str().is_empty()).map(Path::to_owned));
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

    async fn carry_out(&self, steps: Vec<NameStep>) -> DiskResult<()> {
        self.offload(move || steps.iter().try_for_each(carry_out)).await
    }

    async fn set_modified(&self, path: &Path, modified_ms: i64) -> DiskResult<()> {
        let since_epoch = Duration::from_millis(u64::try_from(modified_ms).unwrap_or(0));
        self.blocking("set the modification time of", path, move |path| {
            std::fs::File::options()
                .write(true)
                .open(path)?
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

    async fn give_back(&self, path: &Path) -> DiskResult<()> {
        if self.giving_back.get().is_none() {
            match GivingBack::start() {
                Ok(started) => drop(self.giving_back.set(started)),
                // If no thread can be spawned, remove it immediately: a brief stall is better than a full
                // disk.
                Err(_) => {
                    return self.blocking("remove", path, giving_back::remove_at_once).await;
                }
            }
        }
        self.giving_back.get().expect("started above").take(path);
        Ok(())
    }

    async fn remove_dir(&self, dir: &Path) -> DiskResult<()> {
        self.blocking("remove directory", dir, |dir| std::fs::remove_dir(dir)).await
    }

    async fn sync_dir(&self, dir: &Path) -> DiskResult<()> {
        self.blocking(DiskOperation::Sync("sync directory"), dir, sync_directory).await
    }

    async fn can_sync_all(&self, dir: &Path) -> DiskResult<bool> {
        self.blocking("stat the file system of", dir, sys::syncs_as_a_whole).await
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
