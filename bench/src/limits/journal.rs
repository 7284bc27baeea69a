//! Sequential synced direct writes to a zero-filled file: the minimum cost of a journal commit.
//!
//! The file is filled first, because a write that extends a file or fills a hole makes each sync commit the
//! file system's journal too. A well-designed journal avoids that cost.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::scratch::{FILE_BYTES, ScratchFile};
use crate::stats::new_histogram;
use crate::sys::AlignedBuffer;

const WRITE_BYTES: [usize; 2] = [4 << 10, 1 << 20];

/// The result for one write size and sync method.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct JournalLimit {
    pub write_bytes: usize,
    /// The sync method: `fdatasync` after the write, or `O_DSYNC` on the file.
    pub sync: String,
    /// Durable bytes per second, one write at a time.
    pub bytes_per_second: f64,
    /// Median latency of a write and its sync.
    pub p50_ns: u64,
    pub p99_ns: u64,
}

/// Measures each write size with each sync method. Without direct I/O, falls back to buffered I/O and adds a
/// remark.
pub(crate) fn measure(
    scratch: &ScratchFile,
    duration: Duration,
    remarks: &mut Vec<String>,
) -> io::Result<Vec<JournalLimit>> {
    let mut limits = Vec::new();
    for (sync, flags) in [("fdatasync", 0), ("O_DSYNC", libc::O_DSYNC)] {
        let file = scratch.open(flags, remarks)?;
        for write_bytes in WRITE_BYTES {
            limits.push(measure_one(&file, write_bytes, sync, duration / WRITE_BYTES.len() as u32)?);
        }
    }
    Ok(limits)
}

fn measure_one(file: &File, write_bytes: usize, sync: &str, duration: Duration) -> io::Result<JournalLimit> {
    let mut buffer = AlignedBuffer::new(write_bytes);
    let mut histogram = new_histogram();
    let mut position = 0;
    let start = Instant::now();
    while histogram.is_empty() || start.elapsed() < duration {
        // Vary the data to defeat deduplication in the storage stack.
        buffer.as_mut()[..8].copy_from_slice(&histogram.len().to_le_bytes());
        let write_start = Instant::now();
        file.write_all_at(buffer.as_ref(), position)?;
        if sync == "fdatasync" {
            file.sync_data()?;
        }
        histogram.saturating_record(write_start.elapsed().as_nanos() as u64);
        position = (position + write_bytes as u64) % FILE_BYTES;
    }
    let bytes = histogram.len() as f64 * write_bytes as f64;
    Ok(JournalLimit {
        write_bytes,
        sync: sync.to_owned(),
        bytes_per_second: bytes / start.elapsed().as_secs_f64(),
        p50_ns: histogram.value_at_quantile(0.5),
        p99_ns: histogram.value_at_quantile(0.99),
    })
}
