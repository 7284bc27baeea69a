//! Partition directories that belong to no log of this broker.
//!
//! The directories of deleted topics are removed. Those unknown to the metadata are moved to
//! `strays/<number>/`, where only an operator deletes them.

use crate::{
    disk::Disk,
    error::StorageError,
    partition::directory::{METADATA_FILE, is_deleted_dir_name, read_metadata, remove_directory, write_file},
    partition::segment::file_name,
    store::{ShardStore, config::TopicStatus, shared::Shared},
    types::{Offset, TopicIdPartition},
};
use bytes::Bytes;
use std::path::{Path, PathBuf};
use uuid::Uuid;

const LOGGER: &str = "storage::store::strays";

/// The result of a scan of the partition directories.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StrayReport {
    /// Directories of deleted topics, removed.
    pub removed: Vec<String>,
    /// Directories without a topic id; left alone.
    pub unidentified: Vec<String>,
}

/// Removes the directories of deleted topics and the remains of earlier deletions, and moves the directories
/// of unknown partitions to `strays/`. `status` is called with a directory's name and topic id. Directories
/// with the name of an assigned partition are left to its store. Call it once per data directory at startup,
/// before the shards' stores open.
///
/// # Errors
/// [`StorageError::Disk`].
pub async fn remove_deleted_partitions<D: Disk>(
    disk: &D,
    data_dir: &Path,
    is_assigned: impl Fn(&str) -> bool,
    status: impl Fn(&str, Uuid) -> TopicStatus,
) -> Result<StrayReport, StorageError> {
    super::reassigned::resume_deletions(disk, data_dir).await?;
    let mut report = StrayReport::default();
    let topics = data_dir.join("topics");
    let entries = match disk.list(&topics).await {
        Err(error) if error.is_not_found() => return Ok(report),
        other => other?,
    };
    for entry in entries.into_iter().filter(|e| e.is_dir) {
        let directory = topics.join(&entry.name);
        if is_deleted_dir_name(&entry.name) {
            disk.remove_in_background(&directory).await?;
            continue;
        }
        if is_assigned(&entry.name) {
            continue;
        }
        match read_metadata(disk, &directory).await?.map(|id| (id, status(&entry.name, id))) {
            Some((id, TopicStatus::Deleted)) => {
                remove_directory(disk, &directory, id).await?;
                report.removed.push(entry.name);
            }
            Some((_, TopicStatus::Unknown)) => move_to_strays(disk, data_dir, &directory).await?,
            Some((_, TopicStatus::Live | TopicStatus::Tiered)) => {}
            None => report.unidentified.push(entry.name),
        }
    }
    Ok(report)
}

impl<D: Disk> Shared<D> {
    /// Makes `directory` available to partition `id`. Removes it if it belongs to a deleted topic, and moves
    /// it to `strays/` if its topic is unknown or it has data without a readable topic id. Fails if it
    /// belongs to another existing topic. Returns whether the directory exists and belongs to `id`.
    pub(crate) async fn claim_directory_name(
        &self,
        directory: &Path,
        id: TopicIdPartition,
    ) -> Result<bool, StorageError> {
        let (disk, data_dir) = (&self.disk, &self.config.data_dir);
        let files = match disk.list(directory).await {
            Err(error) if error.is_not_found() => Vec::new(),
            listed => listed?,
        };
        let owner = if files.is_empty() { None } else { read_metadata(disk, directory).await? };
        let status = |topic_id| (self.config.topic_status)(TopicIdPartition { topic_id, ..id });
        match owner {
            Some(owner) if owner == id.topic_id => return Ok(true),
            Some(other) => match status(other) {
                TopicStatus::Deleted => remove_directory(disk, directory, other).await?,
                TopicStatus::Unknown => move_to_strays(disk, data_dir, directory).await?,
                TopicStatus::Live | TopicStatus::Tiered => {
                    return Err(StorageError::ForeignDirectory {
                        path: directory.to_owned(),
                        topic_id: other,
                    });
                }
            },
            // A log that was just created may be writing its first files.
            None if self.log_by_id(&id).is_some() => {}
            None if files.iter().all(|file| file.name.starts_with(METADATA_FILE)) => {}
            None => move_to_strays(disk, data_dir, directory).await?,
        }
        Ok(false)
    }
}

impl<D: Disk> ShardStore<D> {
    /// The number of partition directories in `strays/` at the last [count](Self::count_strays).
    pub fn stray_partitions(&self) -> usize {
        self.shared.stray_partitions.get()
    }

    /// Recounts the data directory's strays, which an operator may have deleted. Does nothing except on that
    /// directory's first shard.
    ///
    /// # Errors
    /// [`StorageError::Disk`].
    pub async fn count_strays(&self) -> Result<(), StorageError> {
        let Shared { disk, config, stray_partitions, .. } = &*self.shared;
        if config.shard == 0 {
            let (strays, mut count) = (config.data_dir.join(STRAYS), 0);
            for name in directories(disk, &strays).await? {
                count += directories(disk, &strays.join(name)).await?.len();
            }
            stray_partitions.set(count);
        }
        Ok(())
    }
}

pub(crate) const STRAYS: &str = "strays";

/// The path `strays/<number>`; `None` for 0.
pub fn strays_directory(data_dir: &Path, number: u64) -> Option<PathBuf> {
    (number > 0).then(|| data_dir.join(STRAYS).join(number.to_string()))
}

/// The number of a new [`strays_directory`].
///
/// # Errors
/// [`StorageError::Disk`].
pub async fn next_strays_number<D: Disk>(disk: &D, data_dir: &Path) -> Result<u64, StorageError> {
    let names = directories(disk, &data_dir.join(STRAYS)).await?;
    Ok(names.iter().filter_map(|name| name.parse::<u32>().ok()).max().map_or(1, |last| u64::from(last) + 1))
}

/// The newest [`strays_directory`], or the first one.
pub(crate) async fn latest_strays_directory<D: Disk>(
    disk: &D,
    data_dir: &Path,
) -> Result<PathBuf, StorageError> {
    let number = (next_strays_number(disk, data_dir).await? - 1).max(1);
    Ok(data_dir.join(STRAYS).join(number.to_string()))
}

/// Moves a directory to the newest [`strays_directory`], or to a new one if its name is taken there. Durable
/// when it returns.
pub(crate) async fn move_to_strays<D: Disk>(
    disk: &D,
    data_dir: &Path,
    directory: &Path,
) -> Result<(), StorageError> {
    let name = directory.file_name().expect("a partition directory has a name");
    move_to_strays_as(disk, data_dir, directory, &name.to_string_lossy()).await
}

/// [`move_to_strays`] under another name.
pub(super) async fn move_to_strays_as<D: Disk>(
    disk: &D,
    data_dir: &Path,
    directory: &Path,
    name: &str,
) -> Result<(), StorageError> {
    let mut parent = latest_strays_directory(disk, data_dir).await?;
    if directories(disk, &parent).await?.iter().any(|taken| name == taken.as_str()) {
        parent = data_dir.join(STRAYS).join(next_strays_number(disk, data_dir).await?.to_string());
    }
    let target = parent.join(name);
    disk.create_dir_all(&parent).await?;
    disk.rename(directory, &target).await?;
    tracing::warn!(target: LOGGER, path = %target.display(), "set aside a partition directory that is not assigned to this broker");
    sync_moves(disk, data_dir, &parent).await?;
    Ok(disk.sync_dir(directory.parent().expect("a partition directory has a parent")).await?)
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

/// The names of the subdirectories of `parent`, except those that are being deleted.
pub(crate) async fn directories<D: Disk>(disk: &D, parent: &Path) -> Result<Vec<String>, StorageError> {
    let entries = match disk.list(parent).await {
        Err(error) if error.is_not_found() => Vec::new(),
        other => other?,
    };
    Ok(entries
        .into_iter()
        .filter(|entry| entry.is_dir && !is_deleted_dir_name(&entry.name))
        .map(|entry| entry.name)
        .collect())
}

/// Moves each partition directory for which `is_assigned(name, topic id)` is false to `target`, where nothing
/// deletes it. Returns the new paths. Call it at startup, before [`remove_deleted_partitions`].
///
/// # Errors
/// [`StorageError::Disk`].
pub async fn move_unassigned_to_strays<D: Disk>(
    disk: &D,
    data_dir: &Path,
    target: &Path,
    is_assigned: impl Fn(&str, Uuid) -> bool,
) -> Result<Vec<PathBuf>, StorageError> {
    let topics = data_dir.join("topics");
    let mut moved = Vec::new();
    for name in directories(disk, &topics).await? {
        let directory = topics.join(&name);
        // A directory whose topic id cannot be read stays in place, because nothing deletes it there either.
        let Ok(Some(id)) = read_metadata(disk, &directory).await else { continue };
        if !is_assigned(&name, id) {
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

/// A directory name for a partition whose topic name is unknown. Journal entries have only the topic id.
pub(crate) fn name_by_id(id: TopicIdPartition) -> String {
    format!("{}-{}", protocol::uuid_text(id.topic_id), id.partition)
}

/// Writes batches from the journal to `<base offset>.log` in `directory`.
pub(crate) async fn write_stray_batches<D: Disk>(
    disk: &D,
    directory: &Path,
    batches: &[(Offset, Bytes)],
) -> Result<(), StorageError> {
    let Some((first, _)) = batches.first() else { return Ok(()) };
    disk.create_dir_all(directory).await?;
    let content: Vec<u8> = batches.iter().flat_map(|(_, batch)| batch.iter().copied()).collect();
    write_file(disk, &directory.join(file_name(*first, "log")), &content).await?;
    tracing::info!(target: LOGGER, path = %directory.display(), "kept journal records of a partition that is not assigned to this broker");
    Ok(())
}
