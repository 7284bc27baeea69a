//! Concurrent sequential direct reads: the throughput limit for reading cold data.
//!
//! The file is at least as large as that of any other limit, and is written with direct I/O, so that reads go
//! to the device.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::scratch::ScratchFile;
use crate::sys::AlignedBuffer;

pub(crate) const READ_BYTES: usize = 1 << 20;
pub(crate) const READS_IN_FLIGHT: usize = 4;
/// The size of the reads that run concurrently with another measurement.
pub(crate) const BACKGROUND_READ_BYTES: usize = 256 << 10;
const FILE_BYTES_MIN: u64 = 256 << 20;
const FILE_BYTES_PER_SECOND: u64 = 1 << 30;

/// A temporary file for read measurements.
pub(crate) struct ReadFile {
    file: File,
    bytes: u64,
}

impl ReadFile {
    /// Creates and fills the file. Without direct I/O, falls back to buffered I/O and adds a remark.
    pub(crate) fn create(dir: &Path, duration: Duration, remarks: &mut Vec<String>) -> io::Result<ReadFile> {
        let scratch = ScratchFile::create(dir)?;
        let path = scratch.path();
        let target_bytes = (FILE_BYTES_PER_SECOND as f64 * duration.as_secs_f64()) as u64;
        let bytes = target_bytes.max(FILE_BYTES_MIN).next_multiple_of(READ_BYTES as u64);
        let is_direct = fill(&path, bytes)?;
        if !is_direct {
            remarks.push(
                "the file system does not support direct I/O: read results use the page cache".to_owned(),
            );
        }
        let file = open(&path, OpenOptions::new().read(true), is_direct)?;
        Ok(ReadFile { file, bytes })
    }

    /// Returns bytes per second with several large reads in flight.
    pub(crate) fn measure(&self, duration: Duration) -> io::Result<f64> {
        let next = AtomicU64::new(0);
        let start = Instant::now();
        let should_continue = || start.elapsed() < duration;
        thread::scope(|scope| {
            let readers: Vec<_> = (0..READS_IN_FLIGHT)
                .map(|_| scope.spawn(|| self.read(&next, READ_BYTES, should_continue)))
                .collect();
            readers.into_iter().try_for_each(|reader| reader.join().expect("a reader does not panic"))
        })?;
        let bytes = next.load(Ordering::Relaxed) * READ_BYTES as u64;
        Ok(bytes as f64 / start.elapsed().as_secs_f64())
    }

    /// Runs `work` with one small read in flight. Returns its result and the read throughput in bytes per
    /// second.
    pub(crate) fn with_background_reads<R>(
        &self,
        work: impl FnOnce() -> io::Result<R>,
    ) -> io::Result<(R, f64)> {
        let next = AtomicU64::new(0);
        let is_done = AtomicBool::new(false);
        let start = Instant::now();
        let should_continue = || !is_done.load(Ordering::Relaxed);
        thread::scope(|scope| {
            let reader = scope.spawn(|| self.read(&next, BACKGROUND_READ_BYTES, should_continue));
            let result = work();
            is_done.store(true, Ordering::Relaxed);
            reader.join().expect("the reader does not panic")?;
            let bytes = next.load(Ordering::Relaxed) * BACKGROUND_READ_BYTES as u64;
            Ok((result?, bytes as f64 / start.elapsed().as_secs_f64()))
        })
    }

    /// Reads the chunks that the shared counter `next` selects, wrapping around at the end of the file.
    fn read(
        &self,
        next: &AtomicU64,
        read_bytes: usize,
        should_continue: impl Fn() -> bool,
    ) -> io::Result<()> {
        let mut buffer = AlignedBuffer::new(read_bytes);
        while should_continue() || next.load(Ordering::Relaxed) == 0 {
            let position = next.fetch_add(1, Ordering::Relaxed) * read_bytes as u64 % self.bytes;
            self.file.read_exact_at(buffer.as_mut(), position)?;
        }
        Ok(())
    }
}

/// Fills the file. Returns whether direct I/O was used.
fn fill(path: &Path, file_bytes: u64) -> io::Result<bool> {
    let mut write = OpenOptions::new();
    write.write(true);
    let (file, is_direct) = match open(path, &write, true) {
        Err(error) if error.raw_os_error() == Some(libc::EINVAL) => (open(path, &write, false)?, false),
        other => (other?, true),
    };
    let mut buffer = AlignedBuffer::new(READ_BYTES);
    // Random data defeats compression and deduplication in the storage stack.
    let mut seed = 0x9e37_79b9_7f4a_7c15_u64;
    for position in (0..file_bytes).step_by(READ_BYTES) {
        for word in buffer.as_mut().chunks_exact_mut(8) {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            word.copy_from_slice(&seed.to_le_bytes());
        }
        file.write_all_at(buffer.as_ref(), position)?;
    }
    file.sync_all()?;
    Ok(is_direct)
}

fn open(path: &Path, options: &OpenOptions, is_direct: bool) -> io::Result<File> {
    options.clone().custom_flags(if is_direct { libc::O_DIRECT } else { 0 }).open(path)
}
