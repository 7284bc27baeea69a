//! The disk abstraction: aligned direct I/O on files, and the few directory operations that a crash-safe
//! format needs.
//!
//! Two implementations: [`DirectDisk`] (glommio with O_DIRECT, or I/O threads) and [`SimDisk`] (in memory,
//! seeded, loses what was not synced). Both are `!Send`: a disk handle belongs to one executor. Data that
//! leaves the executor is [`Bytes`].
//!
//! Rules that hold for both:
//! - writes start and end on [`BLOCK`] boundaries, both in the file and in the buffer (a write takes a prefix
//!   of its buffer);
//! - a write is durable after [`DiskFile::sync_data`] that started after the write returned, or when the
//!   write returns on a file opened with [`OpenMode::dsync`] (that write only, not earlier ones);
//! - a directory entry (created, renamed, removed) is durable after [`Disk::sync_dir`] of its directory;
//! - [`Disk::sync_all`] makes both writes and directory entries durable, where it is supported.

#[expect(clippy::disallowed_methods, reason = "a thread of the real disk")]
mod deleter;
#[expect(clippy::disallowed_methods, reason = "the clock and the helper threads of the real disk")]
mod descriptors;
#[expect(clippy::disallowed_methods, reason = "the clock of the real disk")]
mod direct;
mod direct_file;
mod io_threads;
mod open;
mod packer;
mod pool;
mod prefault;
pub mod sim;
mod sys;
mod threaded;

pub use direct::{DirectDisk, DiskObserver, FileRing};
pub use direct_file::DirectFile;
pub(crate) use packer::Packer;
pub use pool::{BufferPool, CHUNK_BYTES, FrozenBuf, IoBuf};
pub use sim::{SimDisk, SimFile};
pub use sys::{FileSystemSpace, check_writable, file_system_space};
pub use threaded::FileAccess;

use crate::error::DiskError;
use bytes::Bytes;
use std::{
    path::{Path, PathBuf},
    time::Duration,
};

/// The unit of writing: alignment of positions, lengths and buffers.
pub const BLOCK: usize = 4096;

/// `len` rounded up to whole blocks.
pub const fn block_align(len: usize) -> usize {
    len.next_multiple_of(BLOCK)
}

pub type DiskResult<T> = Result<T, DiskError>;

/// How [`Disk::open`] opens a file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpenMode {
    /// Open for writing too (else only for reading).
    pub write: bool,
    /// Create the file if there is none.
    pub create: bool,
    /// Fail if the file exists already (with `create`).
    pub exclusive: bool,
    /// Every write is durable when it returns (O_DSYNC). Does not affect writes through other handles.
    pub dsync: bool,
}

impl OpenMode {
    /// An existing file, for reading.
    pub const READ: OpenMode = OpenMode { write: false, create: false, exclusive: false, dsync: false };
    /// An existing file, for reading and writing.
    pub const WRITE: OpenMode = OpenMode { write: true, ..OpenMode::READ };
    /// An existing file, for reading and writing; every write is durable when it returns.
    pub const WRITE_DSYNC: OpenMode = OpenMode { dsync: true, ..OpenMode::WRITE };
    /// A file for reading and writing that is created if missing.
    pub const CREATE: OpenMode = OpenMode { create: true, ..OpenMode::WRITE };
    /// A file that must not exist yet, for reading and writing.
    pub const CREATE_NEW: OpenMode = OpenMode { exclusive: true, ..OpenMode::CREATE };
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirEntry {
    /// The last component of the path.
    pub name: String,
    pub is_dir: bool,
}

/// The metadata of a file, from a directory scan.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ScannedFile {
    /// The last component of the path.
    pub name: String,
    /// The file's length.
    pub bytes: u64,
    /// The time of the last write or truncation, or as set by [`Disk::set_modified`], in ms since the epoch.
    pub modified_ms: i64,
    /// Whether the file has more than one hard link.
    pub is_hard_linked: bool,
}

/// The result of [`Disk::scan_dirs`] for one directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DirScan {
    /// Sorted by name.
    pub files: Vec<ScannedFile>,
    /// Up to the first block of the requested file; `None` if it does not exist.
    pub content: Option<Vec<u8>>,
}

/// An operation of [`Disk::execute_batch`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FsOperation {
    /// Creates a directory unless it exists. Its parent must exist.
    CreateDir(PathBuf),
    /// Creates or overwrites a small file.
    WriteFile(PathBuf, Vec<u8>),
    /// Renames a file, replacing any file at `to`.
    Rename { from: PathBuf, to: PathBuf },
}

/// A disk of one executor. Cheap to clone.
#[allow(async_fn_in_trait, reason = "disks are !Send by design; no caller wants a Send bound")]
pub trait Disk: Clone + 'static {
    /// An open file.
    type File: DiskFile;

    /// A block-aligned buffer of at least `len` bytes (rounded up to the pool's size class). Its content is
    /// unspecified.
    fn alloc(&self, len: usize) -> IoBuf;
    /// Opens or creates a file. Creation is durable after [`Disk::sync_dir`].
    async fn open(&self, path: &Path, mode: OpenMode) -> DiskResult<Self::File>;
    /// Lists a directory, sorted by name.
    async fn list(&self, dir: &Path) -> DiskResult<Vec<DirEntry>>;
    /// Lists the files of many directories, and reads the start of `file` in each. For thousands of
    /// directories, this is much faster than separate calls of [`Disk::list`], [`DiskFile::len`] and
    /// [`DiskFile::read_at`]. Fails if a directory does not exist.
    async fn scan_dirs(&self, dirs: Vec<PathBuf>, file: &'static str) -> DiskResult<Vec<DirScan>>;
    /// Executes the operations in order, and stops at the first error. For thousands of them, this is much
    /// faster than separate calls. Durable after [`Disk::sync_all`].
    async fn execute_batch(&self, operations: Vec<FsOperation>) -> DiskResult<()>;
    /// Creates a directory and its missing parents, durably. No error if it exists.
    async fn create_dir_all(&self, dir: &Path) -> DiskResult<()>;
    /// Sets the modification time of a file. Milliseconds since the epoch.
    async fn set_modified(&self, path: &Path, modified_ms: i64) -> DiskResult<()>;
    /// Renames a file or directory, replacing any file at `to`, even a hard link to the same inode. Durable
    /// after [`Disk::sync_dir`] of both directories.
    async fn rename(&self, from: &Path, to: &Path) -> DiskResult<()>;
    /// Creates a hard link at `to`, which must not exist. Durable after [`Disk::sync_dir`].
    async fn hard_link(&self, from: &Path, to: &Path) -> DiskResult<()>;
    async fn remove(&self, path: &Path) -> DiskResult<()>;
    /// Removes a file, or a directory with its files, after a delay and incrementally, because freeing a lot
    /// of space in one step can stall all other writes. The path must already be renamed to mark it as
    /// deleted, because a crash may leave it behind.
    async fn remove_in_background(&self, path: &Path) -> DiskResult<()>;
    /// Frees the space of all pending background removals as fast as possible.
    fn expedite_removals(&self) {}
    /// Removes an empty directory.
    async fn remove_dir(&self, dir: &Path) -> DiskResult<()>;
    /// Makes the entries of a directory durable.
    async fn sync_dir(&self, dir: &Path) -> DiskResult<()>;
    /// Whether [`Disk::sync_all`] is reliable on the file system of `dir`.
    async fn can_sync_all(&self, dir: &Path) -> DiskResult<bool>;
    /// Syncs the whole file system of `dir`: completed writes, file lengths and directory entries, including
    /// those of other processes. For thousands of files, this is much faster than syncing each.
    async fn sync_all(&self, dir: &Path) -> DiskResult<()>;
    /// Bytes that an unprivileged writer can still use on the file system of `path`.
    async fn free_space(&self, path: &Path) -> DiskResult<u64>;
    /// A monotonic clock for measuring the latency of operations.
    fn elapsed(&self) -> Duration;

    /// Bytes of buffers from [`Disk::alloc`] that are still referenced. 0 if the disk does not count them.
    fn used_buffer_bytes(&self) -> usize {
        0
    }
}

/// An open file. All methods take `&self`: wrap it in an `Rc` to share it.
#[allow(async_fn_in_trait, reason = "disks are !Send by design; no caller wants a Send bound")]
#[allow(clippy::len_without_is_empty, reason = "len is fallible I/O, and no caller tests for emptiness")]
pub trait DiskFile: 'static {
    /// Writes the first `len` bytes of `buf` at `pos`; both must be multiples of [`BLOCK`]. Writes all or
    /// fails. If the future is dropped the write may still reach the disk.
    async fn write_at(&self, pos: u64, buf: &FrozenBuf, len: usize) -> DiskResult<()>;
    /// Reads up to `len` bytes at `pos` (no alignment needed); fewer only at the end of the file. Large reads
    /// are not copied, unless they go through glommio's ring.
    async fn read_at(&self, pos: u64, len: usize) -> DiskResult<Bytes>;
    /// Makes all writes that have returned durable, and the file's length with them.
    async fn sync_data(&self) -> DiskResult<()>;
    /// Extends the file with zeros to at least `len` bytes, and reserves the space if the file system can.
    /// Note that the first write to such space still costs a metadata commit; see [`zero_fill`].
    async fn preallocate(&self, len: u64) -> DiskResult<()>;
    /// Truncates the file, or extends it with zeros.
    async fn truncate(&self, len: u64) -> DiskResult<()>;
    async fn len(&self) -> DiskResult<u64>;
    /// Returns whether the file has another hard link. The link may belong to a backup, which writes must not
    /// modify.
    async fn is_hard_linked(&self) -> DiskResult<bool>;
    /// Closes the file; dropping it does the same without waiting.
    async fn close(self) -> DiskResult<()>;
}

/// The suffix of files that are awaiting background removal.
pub const DELETED_FILE_SUFFIX: &str = ".deleted";

/// Renames a possibly large file as deleted, and removes it in the background. The rename is durable after
/// [`Disk::sync_dir`].
pub async fn schedule_removal<D: Disk>(disk: &D, path: &Path) -> DiskResult<()> {
    let mut deleted_path = path.as_os_str().to_owned();
    deleted_path.push(DELETED_FILE_SUFFIX);
    disk.rename(path, Path::new(&deleted_path)).await?;
    disk.remove_in_background(Path::new(&deleted_path)).await
}

/// Writes zeros over `from..to` (multiples of [`BLOCK`]) in large writes, without syncing.
pub async fn zero_fill<D: Disk>(disk: &D, file: &D::File, from: u64, to: u64) -> DiskResult<()> {
    const WRITE_BYTES: usize = 256 * 1024;
    let mut zeros = disk.alloc(WRITE_BYTES);
    zeros.fill(0);
    let zeros = zeros.freeze();
    let mut pos = from;
    while pos < to {
        let len = (to - pos).min(WRITE_BYTES as u64) as usize;
        file.write_at(pos, &zeros, len).await?;
        pos += len as u64;
    }
    Ok(())
}
