//! File I/O by blocking system calls on I/O threads, for systems without io_uring or without direct I/O.
//!
//! Buffered files are as durable as direct ones, because the same syncs and O_DSYNC writes precede an
//! acknowledgment. Two more steps keep recovery from trusting data that is only in the page cache: the file
//! system is synced at startup, and a file's cached pages are dropped after a failed write or sync, because
//! the kernel marks them clean despite the failure.

use super::{
    BLOCK, BufferPool, IoBuf, OpenMode, descriptors::open_with_retry, io_threads::IoThreads, open::FILE_MODE,
    sys,
};
use bytes::Bytes;
use std::{
    fs::{self, File},
    io,
    os::{
        fd::{AsRawFd, RawFd},
        unix::fs::{FileExt, OpenOptionsExt},
    },
    path::Path,
    rc::Rc,
    sync::Arc,
};

/// The maximum number of threads, and thus the queue depth, in each of a shard's `commits` and `background`
/// pools.
const THREADS_MAX: usize = 16;
/// O_DSYNC writes of at least this size are evicted from the page cache immediately. The shard has its own
/// cache, and reusing these pages costs far less than touching new ones.
const UNCACHED_WRITE_BYTES: usize = 256 << 10;
const PROBE_FILE: &str = ".probe-direct";

/// Whether file data bypasses the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileAccess {
    /// O_DIRECT.
    Direct,
    /// Through the page cache.
    Buffered,
}

impl FileAccess {
    /// The name in logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            FileAccess::Direct => "direct",
            FileAccess::Buffered => "buffered",
        }
    }

    /// Probes the file system of a locked data directory with a direct write of one block. Unrelated errors,
    /// such as a full disk, do not cause a fallback to buffered I/O.
    pub fn supported_in(dir: &Path) -> FileAccess {
        let path = dir.join(PROBE_FILE);
        let block = BufferPool::new(0).alloc(BLOCK);
        let written =
            open(&path, OpenMode::CREATE, FileAccess::Direct).and_then(|file| file.write_at(&block, 0));
        let _ = fs::remove_file(path);
        match written.map_err(|error| error.raw_os_error()) {
            Err(Some(libc::EINVAL | libc::EOPNOTSUPP)) => FileAccess::Buffered,
            _ => FileAccess::Direct,
        }
    }
}

/// The I/O threads of one executor.
#[derive(Debug)]
pub(super) struct Threads {
    /// A single thread, so that namespace operations and truncations stay in order.
    pub ordered: IoThreads,
    /// The pool for O_DSYNC files. Producers wait for their writes, which must not queue behind background
    /// I/O.
    commits: IoThreads,
    background: IoThreads,
    access: FileAccess,
}

impl Threads {
    pub(crate) fn start(access: FileAccess) -> io::Result<Self> {
        let [ordered, commits, background] = [1, THREADS_MAX, THREADS_MAX].map(IoThreads::start);
        Ok(Self { ordered: ordered?, commits: commits?, background: background?, access })
    }

    pub(crate) async fn open(self: &Rc<Self>, path: &Path, mode: OpenMode) -> io::Result<ThreadedFile> {
        let (path, access) = (path.to_owned(), self.access);
        let file = self.background.run(move || open_with_retry(|| open(&path, mode, access))).await?;
        Ok(ThreadedFile { file: Arc::new(file), is_dsync: mode.dsync, threads: Rc::clone(self) })
    }
}

fn open(path: &Path, mode: OpenMode, access: FileAccess) -> io::Result<File> {
    let dsync = if mode.dsync { libc::O_DSYNC } else { 0 };
    let direct = if access == FileAccess::Direct { libc::O_DIRECT } else { 0 };
    let mut options = File::options();
    options.read(true).write(mode.write).create(mode.create).create_new(mode.create && mode.exclusive);
    options.mode(FILE_MODE).custom_flags(dsync | direct).open(path)
}

/// An open file. Each operation keeps it open until the operation completes.
#[derive(Clone, Debug)]
pub(super) struct ThreadedFile {
    file: Arc<File>,
    is_dsync: bool,
    threads: Rc<Threads>,
}

impl ThreadedFile {
    async fn run<R: Send + 'static>(&self, work: impl FnOnce(&File) -> R + Send + 'static) -> R {
        let pool = if self.is_dsync { &self.threads.commits } else { &self.threads.background };
        let file = Arc::clone(&self.file);
        pool.run(move || work(&file)).await
    }

    /// Returns the number of bytes written.
    pub(crate) async fn write_at(&self, pos: u64, bytes: Bytes) -> io::Result<usize> {
        let (is_buffered, is_dsync) = (self.threads.access == FileAccess::Buffered, self.is_dsync);
        self.run(move |file| {
            let written =
                retry_on_interrupt(|| file.write_at(&bytes, pos)).inspect_err(|_| sys::drop_cache(file))?;
            if is_buffered && !is_dsync {
                // Otherwise the next sync writes everything in one burst, and stalls the journal.
                sys::start_writeback(file, pos, written);
            } else if is_buffered && written >= UNCACHED_WRITE_BYTES {
                sys::drop_cached_range(file, pos, written);
            }
            Ok(written)
        })
        .await
    }

    /// Reads whole blocks into `buffer`, and returns the part that was filled.
    pub(crate) async fn read_at(&self, pos: u64, mut buffer: IoBuf) -> io::Result<IoBuf> {
        let len = buffer.len();
        self.run(move |file| {
            let mut filled = 0;
            while filled < len {
                let read =
                    retry_on_interrupt(|| file.read_at(&mut buffer[filled..len], pos + filled as u64))?;
                filled += read;
                // A short read is either the end of the file, or precedes an error.
                if read == 0 || filled < len && pos + filled as u64 >= file.metadata()?.len() {
                    break;
                }
            }
            Ok(buffer.split_to(filled))
        })
        .await
    }

    pub(crate) async fn sync_data(&self) -> io::Result<()> {
        self.run(|file| file.sync_data().inspect_err(|_| sys::drop_cache(file))).await
    }

    pub(crate) async fn preallocate(&self, len: u64) -> io::Result<()> {
        self.run(move |file| retry_on_interrupt(|| sys::allocate(file, len))).await
    }

    pub(crate) async fn truncate(&self, len: u64) -> io::Result<()> {
        let file = Arc::clone(&self.file);
        self.threads.ordered.run(move || file.set_len(len)).await
    }

    /// Closes the file on an I/O thread, because closing a deleted file frees its blocks, which can be slow.
    pub(crate) async fn close(self) {
        let Self { file, threads, .. } = self;
        threads.background.run(move || drop(file)).await;
    }
}

impl AsRawFd for ThreadedFile {
    fn as_raw_fd(&self) -> RawFd {
        self.file.as_raw_fd()
    }
}

fn retry_on_interrupt<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            outcome => return outcome,
        }
    }
}
