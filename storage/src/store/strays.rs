//! Directories in which no partition of this broker lives: those of deleted topics go at a start.

use crate::{
    disk::Disk,
    error::StorageError,
    partition::directory::{DELETED_SUFFIX, is_doomed_name, read_metadata, remove_directory},
    store::config::TopicStatus,
};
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

/// Moves each partition directory for which `is_held(name, topic id)` is false to `strays/` in the data directory, where nothing deletes it.
/// Returns the new paths. Call it at start, before [`remove_gone_partitions`].
///
/// # Errors
/// [`StorageError::Disk`].
pub async fn set_aside_strays<D: Disk>(
    disk: &D,
    data_dir: &Path,
    generation: u64,
    is_held: impl Fn(&str, Uuid) -> bool,
) -> Result<Vec<PathBuf>, StorageError> {
    let (topics, strays) = (data_dir.join("topics"), data_dir.join("strays"));
    let target = strays.join(generation.to_string());
    let entries = match disk.list(&topics).await {
        Err(error) if error.is_not_found() => return Ok(Vec::new()),
        other => other?,
    };
    let mut moved = Vec::new();
    for entry in entries.into_iter().filter(|entry| entry.is_dir && !is_doomed_name(&entry.name)) {
        let directory = topics.join(&entry.name);
        // Nothing deletes a directory whose topic id cannot be read.
        let Ok(Some(id)) = read_metadata(disk, &directory).await else { continue };
        if !is_held(&entry.name, id) {
            disk.create_dir_all(&target).await?;
            disk.rename(&directory, &target.join(&entry.name)).await?;
            moved.push(target.join(&entry.name));
        }
    }
    for directory in [&target, &strays, data_dir, &topics].into_iter().filter(|_| !moved.is_empty()) {
        disk.sync_dir(directory).await?;
    }
    Ok(moved)
}
