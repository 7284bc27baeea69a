//! The stash: a copy of a log that is kept while the log is dropped and replicated again.
//!
//! Each segment and transaction index gets a hard link whose name ends in `.aside`. The marker file
//! `<end offset>.<leader epoch>.aside` indicates that the stash is complete: it is created last and removed
//! first. It holds a checkpoint record of the log, followed by its CRC-32C as a little-endian u32. Older
//! releases ignore these files.

use super::segments::segments_in;
use crate::disk::{Disk, DiskFile, OpenMode, schedule_removal};
use crate::error::StorageError;
use crate::partition::aborted;
use crate::partition::directory::write_file;
use crate::partition::error::ReadError;
use crate::partition::log::{LogInner, PartitionLog};
use crate::partition::segment::{SegmentMeta, file_name, parse_file_name};
use crate::store::checkpoint::{Checkpoints, PartitionCheckpoint, RecordBuilder};
use crate::types::{LeaderEpoch, Offset};

const STASH_SUFFIX: &str = ".aside";

/// A summary of a stashed log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stash {
    /// The log end offset of the stashed log.
    pub end: Offset,
    /// The partition's leader epoch when the stash was created.
    pub leader_epoch: LeaderEpoch,
}

impl Stash {
    fn marker_name(self) -> String {
        file_name(self.end, &format!("{}{STASH_SUFFIX}", self.leader_epoch.0))
    }

    fn from_marker_name(name: &str) -> Option<Stash> {
        let (end, rest) = parse_file_name(name)?;
        Some(Stash { end, leader_epoch: LeaderEpoch(rest.strip_suffix(STASH_SUFFIX)?.parse().ok()?) })
    }
}

/// Whether `name` is a stashed link, the marker, or a partially written marker.
fn is_stash_file(name: &str) -> bool {
    name.strip_suffix(".tmp").unwrap_or(name).ends_with(STASH_SUFFIX)
}

/// The checkpoint and segments of a stashed log.
pub(crate) struct StashContents {
    pub checkpoint: PartitionCheckpoint,
    /// Never empty.
    pub segments: Vec<SegmentMeta>,
}

impl<D: Disk> PartitionLog<D> {
    pub fn stash(&self) -> Option<Stash> {
        self.inner.state.borrow().stash
    }

    /// Stashes the log durably, unless it has no segments or an existing stash reaches at least as far. The
    /// caller must prevent concurrent appends.
    ///
    /// # Errors
    /// See [`ReadError`]. The log is unchanged in any case.
    pub async fn create_stash(&self, leader_epoch: LeaderEpoch) -> Result<(), ReadError> {
        let log = &self.inner;
        let _lock = log.lock_drained().await?;
        log.state.borrow().check_available()?;
        let (segments, checkpoint) =
            (log.state.borrow().segments.clone(), PartitionCheckpoint::from_state(&log.state.borrow()));
        let stash = Stash { end: checkpoint.flushed_end, leader_epoch };
        if segments.is_empty() || self.stash().is_some_and(|earlier| earlier.end >= stash.end) {
            return Ok(());
        }
        log.remove_stash().await?;
        let mut record = RecordBuilder::new();
        record.put(&log.id, &checkpoint);
        let mut marker = record.finish();
        marker.extend(crc32c::crc32c(&marker).to_le_bytes());
        let linked = async {
            log.link_segments(&segments, "", STASH_SUFFIX).await?;
            write_file(&log.shared.disk, &log.directory().join(stash.marker_name()), &marker).await
        };
        if let Err(error) = linked.await {
            log.remove_stash().await?;
            return Err(error.into());
        }
        log.state.borrow_mut().set_stash(Some(stash));
        Ok(())
    }

    /// Deletes the stash, after waiting for any restore in progress.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn discard_stash(&self) -> Result<(), ReadError> {
        let log = &self.inner;
        log.shared.swap_completed.wait_until(|| !log.state.borrow().is_truncating).await;
        let _lock = log.shared.lock_maintenance().await;
        log.state.borrow().check_available()?;
        Ok(log.remove_stash().await?)
    }
}

impl<D: Disk> LogInner<D> {
    /// Durably hard-links the files of `segments` that end in `from` to names that end in `to`. A transaction
    /// index never exists without its segment.
    async fn link_segments(
        &self,
        segments: &[SegmentMeta],
        from: &str,
        to: &str,
    ) -> Result<(), StorageError> {
        let disk = &self.shared.disk;
        for suffix in ["log", aborted::SUFFIX] {
            for segment in segments.iter().filter(|segment| suffix == "log" || segment.has_txn_index) {
                let path =
                    |extension| self.segment_file(segment.base_offset, &format!("{suffix}{extension}"));
                match disk.hard_link(&path(from), &path(to)).await {
                    // The index has yet to be rebuilt. An empty file is rebuilt too, whereas without a file
                    // the restored segment would appear to have no aborted transactions.
                    Err(error) if error.is_not_found() && suffix == aborted::SUFFIX => {
                        disk.open(&path(to), OpenMode::CREATE).await?.close().await?;
                    }
                    linked => linked?,
                }
            }
            disk.sync_dir(&self.directory()).await?;
        }
        Ok(())
    }

    /// Loads the stash. Its log start offset is raised to the current one.
    pub(crate) async fn load_stash(&self) -> Result<Option<StashContents>, StorageError> {
        let Some(stash) = self.state.borrow().stash else { return Ok(None) };
        let path = self.directory().join(stash.marker_name());
        let file = self.shared.disk.open(&path, OpenMode::READ).await?;
        let marker = file.read_at(0, usize::try_from(file.len().await?).unwrap_or(usize::MAX)).await?;
        let segments = segments_in(&self.list_directory().await?.files, STASH_SUFFIX);
        let mut checkpoints = Checkpoints::default();
        let is_intact = marker.split_last_chunk().is_some_and(|(record, crc)| {
            crc32c::crc32c(record) == u32::from_le_bytes(*crc) && checkpoints.apply(record).is_ok()
        });
        let is_complete = |checkpoint: &PartitionCheckpoint| {
            let active = checkpoint.active.zip(segments.last());
            active.is_some_and(|(expected, found)| {
                expected.base_offset == found.base_offset && expected.size <= found.size
            })
        };
        let Some(mut checkpoint) =
            checkpoints.partitions.remove(&self.id).filter(|found| is_intact && is_complete(found))
        else {
            let reason = "the stashed copy of the log is incomplete".to_owned();
            return Err(StorageError::Corrupt { path, position: 0, reason, partitions: vec![self.id] });
        };
        checkpoint.log_start =
            self.state.borrow().log_start.clamp(checkpoint.log_start, checkpoint.flushed_end);
        Ok(Some(StashContents { checkpoint, segments }))
    }

    /// Links the stashed files back into this log, which must have no segment files.
    pub(crate) async fn link_from_stash(&self, contents: &StashContents) -> Result<(), StorageError> {
        self.link_segments(&contents.segments, STASH_SUFFIX, "").await
    }

    async fn remove_stash(&self) -> Result<(), StorageError> {
        self.state.borrow_mut().set_stash(None);
        let (disk, directory) = (&self.shared.disk, self.directory());
        let entries = match disk.list(&directory).await {
            // A log has no directory until its first flush.
            Err(error) if error.is_not_found() => return Ok(()),
            entries => entries?,
        };
        let names = entries.into_iter().map(|entry| entry.name).filter(|name| is_stash_file(name));
        let (markers, links): (Vec<_>, Vec<_>) =
            names.partition(|name| Stash::from_marker_name(name).is_some());
        for marker in markers {
            disk.remove(&directory.join(marker)).await?;
            disk.sync_dir(&directory).await?;
        }
        for link in links {
            schedule_removal(disk, &directory.join(link)).await?;
        }
        Ok(())
    }

    /// Finds the marker among the directory's `names` at startup, or removes an incomplete stash.
    pub(super) async fn recover_stash(
        &self,
        mut names: impl Iterator<Item = &str> + Clone,
    ) -> Result<(), StorageError> {
        match names.clone().find_map(Stash::from_marker_name) {
            None if names.any(is_stash_file) => self.remove_stash().await?,
            stash => self.state.borrow_mut().set_stash(stash),
        }
        Ok(())
    }
}
