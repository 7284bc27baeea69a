//! Temporary files for disk measurements.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Size of a filled file.
pub(super) const FILE_BYTES: u64 = 128 << 20;
const FILL_BYTES: usize = 1 << 20;

/// An unlinked file, which disappears even if the process is killed.
pub(super) struct ScratchFile(File);

impl ScratchFile {
    /// An empty file on the file system of `dir`.
    pub(super) fn create(dir: &Path) -> io::Result<ScratchFile> {
        let path = dir.join(format!(".bench-limits-{}.tmp", std::process::id()));
        let file = OpenOptions::new().write(true).create_new(true).open(&path)?;
        std::fs::remove_file(&path)?;
        Ok(ScratchFile(file))
    }

    /// A path through which the file can be reopened.
    pub(super) fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }

    /// A file filled with zeros.
    pub(super) fn zero_filled(dir: &Path) -> io::Result<ScratchFile> {
        let scratch = ScratchFile::create(dir)?;
        let zeros = vec![0; FILL_BYTES];
        for position in (0..FILE_BYTES).step_by(FILL_BYTES) {
            scratch.0.write_all_at(&zeros, position)?;
        }
        scratch.0.sync_all()?;
        Ok(scratch)
    }

    /// Opens the file for direct writes, or for buffered ones with a remark if the file system lacks direct
    /// I/O.
    pub(super) fn open(&self, flags: i32, remarks: &mut Vec<String>) -> io::Result<File> {
        match OpenOptions::new().write(true).custom_flags(libc::O_DIRECT | flags).open(self.path()) {
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => {
                let remark = "the file system does not support direct I/O: write results use the page cache";
                if !remarks.iter().any(|existing| existing == remark) {
                    remarks.push(remark.to_owned());
                }
                OpenOptions::new().write(true).custom_flags(flags).open(self.path())
            }
            other => other,
        }
    }
}
