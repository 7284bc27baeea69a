//! A log's records, set aside while the log is dropped and copied again.
//!
//! Each segment gets a hard link, `<base offset>.log.aside`. An empty marker file, `<end offset>.<leader epoch>.aside`, says that the
//! set is complete: it is created last and removed first. Older releases ignore these files.

use crate::{
    disk::{Disk, DiskFile, OpenMode, remove_slowly},
    error::StorageError,
    partition::{
        cleaner::pieces::{Piece, Pieces},
        error::ReadError,
        log::{LogInner, PartitionLog},
        segment::{file_name, parse_file_name},
    },
    types::{LeaderEpoch, Offset},
};
use bytes::Bytes;
use protocol::records::iter_batches;
use std::{collections::VecDeque, path::PathBuf};

const SEGMENT_SUFFIX: &str = "log.aside";
const MARKER_ENDING: &str = ".aside";
const READ_BYTES: usize = 512 << 10;

/// Records that were set aside.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Aside {
    /// The log end offset at that time.
    pub end: Offset,
    /// The partition's leader epoch at that time.
    pub leader_epoch: LeaderEpoch,
}

impl Aside {
    fn marker_name(self) -> String {
        file_name(self.end, &format!("{}{MARKER_ENDING}", self.leader_epoch.0))
    }

    fn from_marker_name(name: &str) -> Option<Aside> {
        let (end, rest) = parse_file_name(name)?;
        Some(Aside { end, leader_epoch: LeaderEpoch(rest.strip_suffix(MARKER_ENDING)?.parse().ok()?) })
    }
}

fn segment_base(name: &str) -> Option<Offset> {
    parse_file_name(name).filter(|(_, suffix)| *suffix == SEGMENT_SUFFIX).map(|(base, _)| base)
}

impl<D: Disk> PartitionLog<D> {
    /// The records that are set aside, if any.
    pub fn aside(&self) -> Option<Aside> {
        self.inner.state.borrow().aside
    }

    /// Sets the log's records aside, durably, unless a longer log was set aside earlier. The caller keeps appends away.
    ///
    /// # Errors
    /// See [`ReadError`]. The log is unchanged in any case.
    pub async fn set_aside(&self, leader_epoch: LeaderEpoch) -> Result<(), ReadError> {
        let log = &self.inner;
        let _lock = log.lock_flushed().await?;
        log.state.borrow().check_available()?;
        let (segments, end) = (log.state.borrow().segments.clone(), self.offsets().log_end_offset);
        if segments.is_empty() || self.aside().is_some_and(|earlier| earlier.end >= end) {
            return Ok(());
        }
        log.remove_aside().await?;
        let (disk, directory, aside) = (&log.shared.disk, log.directory(), Aside { end, leader_epoch });
        let linked = async {
            for base in segments.iter().map(|segment| segment.base_offset) {
                disk.hard_link(&log.segment_file(base, "log"), &log.segment_file(base, SEGMENT_SUFFIX))
                    .await?;
            }
            disk.sync_dir(&directory).await?;
            disk.open(&directory.join(aside.marker_name()), OpenMode::CREATE).await?.close().await?;
            disk.sync_dir(&directory).await
        };
        if let Err(error) = linked.await {
            log.remove_aside().await?;
            return Err(error.into());
        }
        log.state.borrow_mut().aside_changed(Some(aside));
        Ok(())
    }

    /// Deletes the records that are set aside.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn discard_aside(&self) -> Result<(), ReadError> {
        let _lock = self.inner.shared.maintenance.lock().await;
        self.inner.state.borrow().check_available()?;
        Ok(self.inner.remove_aside().await?)
    }

    /// A reader of the records that are set aside, if any.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn read_aside(&self) -> Result<Option<AsideReader<D>>, ReadError> {
        let Some(Aside { end, .. }) = self.aside() else { return Ok(None) };
        let (log, disk) = (&self.inner, self.inner.shared.disk.clone());
        let entries = disk.list(&log.directory()).await?;
        let bases: Vec<Offset> = entries.iter().filter_map(|entry| segment_base(&entry.name)).collect();
        let files = bases.iter().map(|base| log.segment_file(*base, SEGMENT_SUFFIX)).collect();
        Ok(bases.first().map(|&next_offset| AsideReader { disk, files, current: None, next_offset, end }))
    }
}

impl<D: Disk> LogInner<D> {
    async fn remove_aside(&self) -> Result<(), StorageError> {
        self.state.borrow_mut().aside_changed(None);
        let (disk, directory) = (&self.shared.disk, self.directory());
        let entries = disk.list(&directory).await?;
        for marker in entries.iter().filter(|entry| Aside::from_marker_name(&entry.name).is_some()) {
            disk.remove(&directory.join(&marker.name)).await?;
            disk.sync_dir(&directory).await?;
        }
        for segment in entries.iter().filter(|entry| segment_base(&entry.name).is_some()) {
            remove_slowly(disk, &directory.join(&segment.name)).await?;
        }
        Ok(())
    }

    /// At startup: finds the marker among the directory's `names`, or removes an incomplete set.
    pub(super) async fn recover_aside(
        &self,
        mut names: impl Iterator<Item = &str> + Clone,
    ) -> Result<(), StorageError> {
        match names.clone().find_map(Aside::from_marker_name) {
            None if names.any(|name| segment_base(name).is_some()) => self.remove_aside().await?,
            aside => self.state.borrow_mut().aside_changed(aside),
        }
        Ok(())
    }
}

/// Reads the records that are set aside, in order.
pub struct AsideReader<D: Disk> {
    disk: D,
    files: VecDeque<PathBuf>,
    current: Option<(PathBuf, Pieces<D::File>)>,
    next_offset: Offset,
    end: Offset,
}

impl<D: Disk> AsideReader<D> {
    /// The offset at which reading continues.
    pub fn next_offset(&self) -> Offset {
        self.next_offset
    }

    /// The next whole batches, whose checksums are not verified; `None` at the end.
    ///
    /// # Errors
    /// A file is unreadable or corrupt.
    pub async fn next(&mut self) -> Result<Option<Bytes>, StorageError> {
        while self.next_offset < self.end {
            let Some((path, pieces)) = &mut self.current else {
                let Some(path) = self.files.pop_front() else { break };
                let file = self.disk.open(&path, OpenMode::READ).await?;
                let size = file.len().await?;
                self.current = Some((path, Pieces::new(file, size, READ_BYTES)));
                continue;
            };
            match pieces.next().await? {
                Piece::Batches(_, bytes) => {
                    // The last file can have stale bytes after the log end.
                    let mut size = 0;
                    for batch in iter_batches(&bytes).flatten() {
                        if self.next_offset < self.end {
                            size += batch.size();
                            self.next_offset = Offset(batch.next_offset());
                        }
                    }
                    return Ok(Some(bytes.slice(..size)));
                }
                Piece::NotABatch(position, error) => {
                    let (path, what) = (path.clone(), error.to_string());
                    return Err(StorageError::Corrupt { path, position, what, partitions: Vec::new() });
                }
                Piece::End => self.current = None,
            }
        }
        Ok(None)
    }
}
