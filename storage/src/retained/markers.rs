//! Empty files in a shard's directory that record which retained files should exist, and which must not be
//! used. They are outside `retained/` and `spans/`, so they survive the loss or replacement of both.

use std::path::Path;

use super::table::FileNumber;
use crate::disk::{Disk, DiskFile, DiskResult, OpenMode};
use crate::partition::directory::ignore_not_found;

#[derive(Debug, Clone, Copy)]
pub(super) enum Marker {
    /// The file is durable, and has not been deleted.
    Live,
    /// The segments have been used without the file, so its spans must not be loaded.
    Lost,
}

impl Marker {
    pub(super) fn name(self, file: FileNumber) -> String {
        match self {
            Marker::Live => format!("{file:020}.live"),
            Marker::Lost => format!("{file:020}.lost"),
        }
    }

    /// The files that have this marker, in order.
    pub(super) async fn list(self, disk: &impl Disk, shard_dir: &Path) -> DiskResult<Vec<FileNumber>> {
        let entries = match disk.list(shard_dir).await {
            Err(error) if error.is_not_found() => Vec::new(),
            entries => entries?,
        };
        let parse = |name: &str| name.split_once('.')?.0.parse().ok().filter(|file| self.name(*file) == name);
        Ok(entries.iter().filter_map(|entry| parse(&entry.name)).collect())
    }

    /// Durably creates the marker.
    pub(super) async fn create(self, disk: &impl Disk, shard_dir: &Path, file: FileNumber) -> DiskResult<()> {
        disk.open(&shard_dir.join(self.name(file)), OpenMode::CREATE).await?.close().await?;
        disk.sync_dir(shard_dir).await
    }

    /// Durably removes the marker, if it exists.
    pub(super) async fn remove(self, disk: &impl Disk, shard_dir: &Path, file: FileNumber) -> DiskResult<()> {
        ignore_not_found(disk.remove(&shard_dir.join(self.name(file))).await)?;
        disk.sync_dir(shard_dir).await
    }
}
