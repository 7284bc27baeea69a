//! Concurrent durable writes to preallocated space: the cost of appending to segments.
//!
//! The file system marks preallocated extents as unwritten, so each sync also has to update its metadata. A
//! journal that overwrites existing data avoids this cost.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use super::scratch::ScratchFile;
use crate::sys::{self, AlignedBuffer};

/// The number of files that are written concurrently, each with one write in flight.
pub(crate) const WRITERS: usize = 4;
pub(crate) const WRITE_BYTES: usize = 1 << 20;
const PREALLOCATE_BYTES: u64 = 64 << 20;
/// A full file is not overwritten, so the measurement may end early.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// Returns bytes per second with the faster of `fdatasync` and `O_DSYNC`.
pub(crate) fn measure(dir: &Path, duration: Duration, remarks: &mut Vec<String>) -> io::Result<f64> {
    let mut fastest: f64 = 0.0;
    for flags in [0, libc::O_DSYNC] {
        let files: Vec<File> = (0..WRITERS)
            .map(|_| ScratchFile::create(dir)?.open(flags, remarks))
            .collect::<io::Result<_>>()?;
        let start = Instant::now();
        let should_continue = || start.elapsed() < duration / 2;
        let bytes: u64 = thread::scope(|scope| {
            let writers: Vec<_> = files
                .iter()
                .map(|file| scope.spawn(move || write(file, flags == 0, should_continue)))
                .collect();
            writers
                .into_iter()
                .map(|writer| writer.join().expect("a writer does not panic"))
                .sum::<io::Result<_>>()
        })?;
        fastest = fastest.max(bytes as f64 / start.elapsed().as_secs_f64());
    }
    Ok(fastest)
}

/// Writes until the time is up or the file is full. Returns the bytes written.
fn write(file: &File, use_fdatasync: bool, should_continue: impl Fn() -> bool) -> io::Result<u64> {
    let mut buffer = AlignedBuffer::new(WRITE_BYTES);
    let mut position = 0;
    while position == 0 || position < FILE_BYTES_MAX && should_continue() {
        if position % PREALLOCATE_BYTES == 0 {
            sys::preallocate(file, position, PREALLOCATE_BYTES)?;
        }
        buffer.as_mut()[..8].copy_from_slice(&position.to_le_bytes());
        file.write_all_at(buffer.as_ref(), position)?;
        if use_fdatasync {
            file.sync_data()?;
        }
        position += WRITE_BYTES as u64;
    }
    Ok(position)
}
