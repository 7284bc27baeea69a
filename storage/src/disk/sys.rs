//! System calls that have no suitable safe wrapper in std or glommio.

use super::descriptors::open_with_retry;
use std::{
    ffi::CString,
    fs::File,
    io,
    mem::MaybeUninit,
    os::{
        fd::{AsRawFd, RawFd},
        unix::ffi::OsStrExt,
    },
    path::Path,
};

/// The size and free space of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileSystemSpace {
    pub total_bytes: u64,
    /// The space available to an unprivileged process.
    pub available_bytes: u64,
}

/// Returns the size and free space of the file system that contains `path`. Performs no disk I/O.
pub fn file_system_space(path: &Path) -> io::Result<FileSystemSpace> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let mut stat = MaybeUninit::<libc::statvfs>::uninit();
    // SAFETY: `path` is a NUL-terminated string and `stat` is large enough for the structure; both outlive
    // the call.
    if unsafe { libc::statvfs(path.as_ptr(), stat.as_mut_ptr()) } != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the call succeeded, so it has filled the structure.
    let stat = unsafe { stat.assume_init() };
    Ok(FileSystemSpace {
        total_bytes: stat.f_blocks.saturating_mul(stat.f_frsize),
        available_bytes: stat.f_bavail.saturating_mul(stat.f_frsize),
    })
}

/// Whether [`sync_file_system`] is durable on the file system of `path`, including a flush of the device
/// cache. True for ext4 and XFS. Some others (FUSE, network file systems) report success without forwarding
/// the sync.
pub(super) fn has_durable_syncfs(path: &Path) -> io::Result<bool> {
    const EXT4: u64 = 0xef53;
    const XFS: u64 = 0x5846_5342;
    let path = CString::new(path.as_os_str().as_bytes())?;
    let mut stat = MaybeUninit::<libc::statfs>::uninit();
    // SAFETY: `path` is a NUL-terminated string and `stat` is large enough for the structure; both outlive
    // the call.
    if unsafe { libc::statfs(path.as_ptr(), stat.as_mut_ptr()) } != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the call succeeded, so it has filled the structure.
    let kind = unsafe { stat.assume_init() }.f_type;
    // The type of `f_type` differs between platforms, but the magic numbers have 32 bits.
    Ok(matches!(kind as u64 & 0xffff_ffff, EXT4 | XFS))
}

/// Makes all changes to the file system of `dir` durable.
pub(super) fn sync_file_system(dir: &Path) -> io::Result<()> {
    // `syncfs` reports the file system's writeback errors since the descriptor was opened, so use a new one.
    let dir = open_with_retry(|| File::open(dir))?;
    // SAFETY: the descriptor stays open during the call; no memory is involved.
    if unsafe { libc::syncfs(dir.as_raw_fd()) } != 0 {
        return Err(io::Error::last_os_error());
    }
    // Flush again: without a journal, ext4's `syncfs` flushes the device cache before it waits for the last
    // inodes and directories.
    dir.sync_all()
}

/// Returns the length and link count of an open file. glommio stats by path, which is wrong after a rename.
pub(super) fn file_status(fd: RawFd) -> io::Result<(u64, u64)> {
    let mut stat = MaybeUninit::<libc::stat>::uninit();
    // SAFETY: `stat` is large enough for the structure and outlives the call; a bad descriptor only causes an
    // error.
    if unsafe { libc::fstat(fd, stat.as_mut_ptr()) } != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the call succeeded, so it has filled the structure.
    let stat = unsafe { stat.assume_init() };
    #[allow(clippy::unnecessary_cast, reason = "its type differs between platforms")]
    let link_count = stat.st_nlink as u64;
    Ok((u64::try_from(stat.st_size).map_err(io::Error::other)?, link_count))
}

/// fallocate(2) of the first `len` bytes.
pub(super) fn allocate(file: &File, len: u64) -> io::Result<()> {
    let len = libc::off_t::try_from(len).map_err(io::Error::other)?;
    // SAFETY: the descriptor stays open during the call; no memory is involved.
    if unsafe { libc::fallocate(file.as_raw_fd(), 0, 0, len) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// Extends a file to at least `len` bytes without reserving space.
pub(super) fn extend(fd: RawFd, len: u64) -> io::Result<()> {
    let end = libc::off_t::try_from(len).map_err(io::Error::other)?;
    // SAFETY: no memory is involved; a bad descriptor is an error.
    if file_status(fd)?.0 < len && unsafe { libc::ftruncate(fd, end) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// Starts the writeback of a range. The next sync reports its errors.
pub(super) fn start_writeback(file: &File, pos: u64, len: usize) {
    // SAFETY: the descriptor stays open during the call; no memory is involved.
    unsafe { libc::sync_file_range(file.as_raw_fd(), pos as i64, len as i64, libc::SYNC_FILE_RANGE_WRITE) };
}

/// Drops the file's clean pages from the page cache.
pub(super) fn drop_cache(file: &File) {
    drop_cached_range(file, 0, 0);
}

/// Drops the clean pages of a range from the page cache. A `len` of 0 means up to the end of the file.
pub(super) fn drop_cached_range(file: &File, pos: u64, len: usize) {
    // SAFETY: the descriptor stays open during the call; no memory is involved.
    unsafe {
        libc::posix_fadvise(
            file.as_raw_fd(),
            pos as libc::off_t,
            len as libc::off_t,
            libc::POSIX_FADV_DONTNEED,
        )
    };
}

/// Fails unless this process may create files in the directory.
pub fn check_writable(dir: &Path) -> io::Result<()> {
    let dir = CString::new(dir.as_os_str().as_bytes())?;
    // SAFETY: `dir` is a NUL-terminated string that outlives the call.
    if unsafe { libc::access(dir.as_ptr(), libc::W_OK | libc::X_OK) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}
