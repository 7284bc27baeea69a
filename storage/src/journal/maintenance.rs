//! Creates, recycles and opens ring files. This runs concurrently with the writer and never blocks it.

use super::{
    config::JournalConfig,
    entry::{CommitSeq, FileSeq},
    format::{FILE_HEADER_BYTES, FileHeader, Identity},
    handle::Inner,
    ring::{RetiredFile, RingFile},
};
use crate::disk::{BLOCK, Disk, DiskFile, DiskResult, OpenMode, zero_fill};
use std::{
    path::{Path, PathBuf},
    rc::Rc,
};

pub(crate) const FILE_SUFFIX: &str = ".journal";
/// The suffix of a file that is being created and holds no data.
pub(super) const NEW_SUFFIX: &str = ".journal.new";
/// The suffix of a damaged file, which is quarantined once its commits are released.
pub(super) const DAMAGED_SUFFIX: &str = ".journal.damaged";
/// Bytes zeroed between two checks of whether the ring needs the file.
const ZERO_STEP_BYTES: usize = 1 << 20;

pub(super) fn file_path(dir: &Path, seq: FileSeq) -> PathBuf {
    dir.join(format!("{:020}{FILE_SUFFIX}", seq.0))
}

/// Opens a ring file twice: with and without O_DSYNC.
pub(super) async fn open_ring_file<D: Disk>(
    disk: &D,
    seq: FileSeq,
    path: PathBuf,
    bytes: u64,
) -> DiskResult<RingFile<D::File>> {
    let write_through = Rc::new(disk.open(&path, OpenMode::WRITE_DSYNC).await?);
    let plain = Rc::new(disk.open(&path, OpenMode::WRITE).await?);
    Ok(RingFile { seq, path, bytes, write_through, plain })
}

/// Creates a file: zero-fills it if that is enabled, writes the header, syncs, and only then renames it.
/// Without zero-filling, writes would convert unwritten extents or fill holes, so each sync would also commit
/// the file system's journal. That is still cheaper than stalling appends, so zero-filling stops when the
/// ring is about to need the file.
pub(super) async fn create<D: Disk>(
    inner: &Inner<D>,
    config: &JournalConfig,
    seq: FileSeq,
    released: CommitSeq,
) -> DiskResult<RingFile<D::File>> {
    let Inner { disk, dir, identity, .. } = inner;
    let should_zero_fill = || {
        let state = inner.state.borrow();
        state.zero_fills && !state.ring.needs_file_soon()
    };
    let new_path = dir.join(format!("{:020}{NEW_SUFFIX}", seq.0));
    let path = file_path(dir, seq);
    let outcome = async {
        let file = disk.open(&new_path, OpenMode::CREATE).await?;
        file.preallocate(config.file_bytes).await?;
        let starts = (FILE_HEADER_BYTES as u64..config.file_bytes).step_by(ZERO_STEP_BYTES);
        for start in starts.take_while(|_| should_zero_fill()) {
            zero_fill(disk, &file, start, config.file_bytes.min(start + ZERO_STEP_BYTES as u64)).await?;
        }
        write_header(disk, &file, *identity, seq, released, config.file_bytes).await?;
        file.sync_data().await?;
        file.close().await?;
        disk.rename(&new_path, &path).await?;
        disk.sync_dir(dir).await
    }
    .await;
    if let Err(error) = outcome {
        if error.is_out_of_space() {
            // Free the preallocated space. If this fails too, the next startup removes the file.
            let _ = disk.remove(&new_path).await;
        }
        return Err(error);
    }
    open_ring_file(disk, seq, path, config.file_bytes).await
}

/// Prepares a retired file for reuse: renames it and then rewrites its header, both durably before the first
/// commit. A crash in between leaves an outdated or invalid header. Recovery then finds the old commits,
/// which are known to be released.
///
/// A file that cannot be reused (damaged, of another size, or hard-linked because it is retained or backed
/// up) is quarantined or removed only after a replacement exists. The replacement's header marks the old
/// commits as released, so recovery does not report them as missing.
///
/// After an out-of-space error, `retired` records the progress and can be recycled again.
pub(super) async fn recycle<D: Disk>(
    inner: &Inner<D>,
    config: &JournalConfig,
    retired: &mut RetiredFile<D::File>,
    seq: FileSeq,
    released: CommitSeq,
) -> DiskResult<RingFile<D::File>> {
    let (Inner { disk, dir, identity, .. }, old) = (inner, retired.file.clone());
    if !retired.is_reusable(config) || old.plain.is_hard_linked().await? {
        if retired.replacement.is_none() {
            retired.replacement = Some(create(inner, config, seq, released).await?);
        }
        if retired.is_damaged {
            let quarantine_path = dir.join(format!("{:020}{DAMAGED_SUFFIX}", old.seq.0));
            disk.rename(&old.path, &quarantine_path).await?;
        } else {
            disk.remove(&old.path).await?;
        }
        disk.sync_dir(dir).await?;
        return Ok(retired.replacement.take().expect("created above"));
    }
    let path = file_path(dir, seq);
    disk.rename(&old.path, &path).await?;
    retired.file = Rc::new(RingFile { path: path.clone(), ..(*old).clone() });
    disk.sync_dir(dir).await?;
    write_header(disk, &*old.plain, *identity, seq, released, old.bytes).await?;
    old.plain.sync_data().await?;
    Ok(RingFile { seq, path, ..(*old).clone() })
}

async fn write_header<D: Disk>(
    disk: &D,
    file: &D::File,
    identity: Identity,
    file_seq: FileSeq,
    released: CommitSeq,
    file_bytes: u64,
) -> DiskResult<()> {
    let mut block = disk.alloc(BLOCK);
    FileHeader { identity, file_seq, released, file_bytes }.encode(&mut block[..FILE_HEADER_BYTES]);
    file.write_at(0, &block.freeze(), FILE_HEADER_BYTES).await
}
