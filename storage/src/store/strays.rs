//! Directories in which no partition of this broker lives: those of deleted topics go at a start.

use crate::{
    disk::Disk,
    error::StorageError,
    partition::directory::{DELETED_SUFFIX, is_doomed_name, read_metadata, remove_directory, write_file},
    partition::segment::file_name,
    store::config::TopicStatus,
    types::{Offset, TopicIdPartition},
};
use bytes::Bytes;
use std::path::{Path, PathBuf};
use uuid::Uuid;

/// What a look through the partition directories found and did.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StrayReport {
    /// Directories of deleted topics, removed.
    pub removed: Vec<String>,
    /// Directories of topics that the metadata does not know; left alone.
    pub unknown: Vec<String>,
}

/// Removes the directories of partitions whose topic the metadata says is gone, and what earlier deletions left behind. Directories of topics
/// that it does not know are reported and left alone, and those with the name of a partition that is wanted are not looked at: its store does
/// that. For the whole data directory: call it once at start, before the shards' stores open.
///
/// # Errors
/// [`StorageError::Disk`].
pub async fn remove_gone_partitions<D: Disk>(
    disk: &D,
    data_dir: &Path,
    is_wanted: impl Fn(&str) -> bool,
    topic_status: impl Fn(Uuid) -> TopicStatus,
) -> Result<StrayReport, StorageError> {
    let mut report = StrayReport::default();
    let topics = data_dir.join("topics");
    let entries = match disk.list(&topics).await {
        Err(error) if error.is_not_found() => return Ok(report),
        other => other?,
    };
    for entry in entries.into_iter().filter(|e| e.is_dir) {
        let directory = topics.join(&entry.name);
        if entry.name.ends_with(DELETED_SUFFIX) && entry.name.contains('.') && is_doomed_name(&entry.name) {
            disk.give_back(&directory).await?;
            continue;
        }
        if is_wanted(&entry.name) {
            continue;
        }
        match read_metadata(disk, &directory).await? {
            Some(id) if topic_status(id) == TopicStatus::Gone => {
                remove_directory(disk, &directory, id).await?;
                report.removed.push(entry.name);
            }
            Some(id) if topic_status(id) == TopicStatus::Live => {}
            _ => report.unknown.push(entry.name),
        }
    }
    Ok(report)
}

const STRAYS: &str = "strays";

/// Directory `number` of those that hold stray partitions; none for 0.
pub fn strays_directory(data_dir: &Path, number: u64) -> Option<PathBuf> {
    (number > 0).then(|| data_dir.join(STRAYS).join(number.to_string()))
}

/// The number of a new [`strays_directory`].
///
/// # Errors
/// [`StorageError::Disk`].
pub async fn next_strays<D: Disk>(disk: &D, data_dir: &Path) -> Result<u64, StorageError> {
    let names = directories(disk, &data_dir.join(STRAYS)).await?;
    Ok(names.iter().filter_map(|name| name.parse::<u32>().ok()).max().map_or(1, |last| u64::from(last) + 1))
}

/// Moves a partition directory without a readable topic id to a new [`strays_directory`], because a partition needs its name.
pub(super) async fn set_aside_unidentified<D: Disk>(
    disk: &D,
    data_dir: &Path,
    directory: &Path,
) -> Result<(), StorageError> {
    let parent = data_dir.join(STRAYS).join(next_strays(disk, data_dir).await?.to_string());
    let target = parent.join(directory.file_name().expect("a partition directory has a name"));
    disk.create_dir_all(&parent).await?;
    disk.rename(directory, &target).await?;
    tracing::warn!(path = %target.display(), "set aside a partition directory without a valid partition.metadata");
    sync_moves(disk, data_dir, &parent).await
}

async fn sync_moves<D: Disk>(disk: &D, data_dir: &Path, target: &Path) -> Result<(), StorageError> {
    for directory in [target, &data_dir.join(STRAYS), data_dir, &data_dir.join("topics")] {
        disk.sync_dir(directory).await?;
    }
    Ok(())
}

/// Whether any partition has a directory.
///
/// # Errors
/// [`StorageError::Disk`].
pub async fn has_partitions<D: Disk>(disk: &D, data_dir: &Path) -> Result<bool, StorageError> {
    Ok(!directories(disk, &data_dir.join("topics")).await?.is_empty())
}

/// Other than those that are being deleted.
async fn directories<D: Disk>(disk: &D, parent: &Path) -> Result<Vec<String>, StorageError> {
    let entries = match disk.list(parent).await {
        Err(error) if error.is_not_found() => Vec::new(),
        other => other?,
    };
    Ok(entries
        .into_iter()
        .filter(|entry| entry.is_dir && !is_doomed_name(&entry.name))
        .map(|entry| entry.name)
        .collect())
}

/// Moves each partition directory for which `is_held(name, topic id)` is false to `target`, where nothing deletes it.
/// Returns the new paths. Call it at start, before [`remove_gone_partitions`].
///
/// # Errors
/// [`StorageError::Disk`].
pub async fn set_aside_strays<D: Disk>(
    disk: &D,
    data_dir: &Path,
    target: &Path,
    is_held: impl Fn(&str, Uuid) -> bool,
) -> Result<Vec<PathBuf>, StorageError> {
    let topics = data_dir.join("topics");
    let mut moved = Vec::new();
    for name in directories(disk, &topics).await? {
        let directory = topics.join(&name);
        // Nothing deletes a directory whose topic id cannot be read.
        let Ok(Some(id)) = read_metadata(disk, &directory).await else { continue };
        if !is_held(&name, id) {
            disk.create_dir_all(target).await?;
            disk.rename(&directory, &target.join(&name)).await?;
            moved.push(target.join(&name));
        }
    }
    if !moved.is_empty() {
        sync_moves(disk, data_dir, target).await?;
    }
    Ok(moved)
}

/// Writes batches from the journal to `<topic id>-<partition>/<base offset>.log` in `target`. The journal knows no topic names.
pub(super) async fn write_stray_batches<D: Disk>(
    disk: &D,
    target: &Path,
    id: TopicIdPartition,
    batches: &[(Offset, Bytes)],
) -> Result<(), StorageError> {
    let Some((first, _)) = batches.first() else { return Ok(()) };
    let directory = target.join(format!("{}-{}", protocol::uuid_text(id.topic_id), id.partition));
    disk.create_dir_all(&directory).await?;
    let content: Vec<u8> = batches.iter().flat_map(|(_, batch)| batch.iter().copied()).collect();
    write_file(disk, &directory.join(file_name(*first, "log")), &content).await?;
    for parent in directory.ancestors().skip(1).take(3) {
        disk.sync_dir(parent).await?;
    }
    tracing::warn!(path = %directory.display(), "set aside records from the journal that belong to no partition of this broker");
    Ok(())
}
