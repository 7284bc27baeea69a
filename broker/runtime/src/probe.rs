//! Prevents glommio from using polled disk I/O.
//!
//! When it opens the first `DmaFile` of a device, glommio probes with a polled read. On some file systems the
//! probe succeeds although the device does not support polling, and the executor then spins during disk I/O.
//! The probe always fails on a write-only file, which disables polling for that device and executor.

use std::io;
use std::path::Path;

use glommio::io::OpenOptions;

use crate::reactor::event_loop::with_glommio;

const PROBE_FILE: &str = ".probe";

/// Opens a write-only file in `dir`, on this executor, and removes it. Call it on every executor whose files
/// go through glommio and for every data file system, before any other file of that file system is opened.
pub async fn disable_polled_io(dir: &Path, shard: usize) -> io::Result<()> {
    let path = dir.join(format!("{PROBE_FILE}-{shard}"));
    let file = with_glommio(OpenOptions::new().write(true).create(true).truncate(true).dma_open(&path)).await;
    let file = file.map_err(io::Error::from)?;
    with_glommio(file.close()).await.map_err(io::Error::from)?;
    std::fs::remove_file(&path)
}
