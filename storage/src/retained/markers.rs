//! Empty files in a shard's directory that record which retained files should exist, and which must not be
//! used. They are outside `retained/` and `spans/`, so they survive the loss or replacement of both.

use std::collections::BTreeSet;
use std::path::Path;

use uuid::Uuid;

use super::table::FileNumber;
use crate::disk::{Disk, DiskFile, DiskResult, OpenMode};
use crate::journal::journal_id_of;
use crate::partition::directory::ignore_not_found;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Marker {
    /// The file is durable, and has not been deleted.
    Live(FileNumber),
    /// The segments have been used without the file, so its spans must not be loaded.
    Lost(FileNumber),
    /// The shard has retained files of this journal, which may have been lost and replaced since.
    Origin(Uuid),
}

impl Marker {
    fn name(self) -> String {
        match self {
            Marker::Live(file) => format!("{file:020}.live"),
            Marker::Lost(file) => format!("{file:020}.lost"),
            Marker::Origin(journal_id) => format!("{}.origin", journal_id.simple()),
        }
    }

    fn parse(name: &str) -> Option<Marker> {
        let marker = match name.split_once('.')? {
            (file, "live") => Marker::Live(file.parse().ok()?),
            (file, "lost") => Marker::Lost(file.parse().ok()?),
            (journal_id, _) => Marker::Origin(journal_id.parse().ok()?),
        };
        (marker.name() == name).then_some(marker)
    }

    pub(super) fn file(self) -> Option<FileNumber> {
        match self {
            Marker::Live(file) | Marker::Lost(file) => Some(file),
            Marker::Origin(_) => None,
        }
    }

    /// Durably creates the marker.
    pub(super) async fn create(self, disk: &impl Disk, shard_dir: &Path) -> DiskResult<()> {
        disk.open(&shard_dir.join(self.name()), OpenMode::CREATE).await?.close().await?;
        disk.sync_dir(shard_dir).await
    }

    /// Durably removes the marker, if it exists.
    pub(super) async fn remove(self, disk: &impl Disk, shard_dir: &Path) -> DiskResult<()> {
        ignore_not_found(disk.remove(&shard_dir.join(self.name())).await)?;
        disk.sync_dir(shard_dir).await
    }
}

/// The markers among the `names` in a shard's directory.
pub(super) fn parse_markers<'a>(names: impl Iterator<Item = &'a str>) -> BTreeSet<Marker> {
    names.filter_map(Marker::parse).collect()
}

/// Whether the data file with this first block comes from another node, whose replicas may have other batches
/// at the same positions. A damaged header proves nothing, and neither does a shard without known journals.
pub(super) fn is_foreign(markers: &BTreeSet<Marker>, journal_id: Option<Uuid>, data_header: &[u8]) -> bool {
    let knows_a_journal = journal_id.is_some() || matches!(markers.last(), Some(Marker::Origin(_)));
    journal_id_of(data_header).is_some_and(|origin| {
        knows_a_journal && journal_id != Some(origin) && !markers.contains(&Marker::Origin(origin))
    })
}
