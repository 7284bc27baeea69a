//! Former replicas of tiered partitions that were reassigned to other brokers. New replicas do not copy
//! uploaded records, so a former replica may hold the last copy of a damaged chunk's records. It is kept in
//! `reassigned/<topic id>-<partition>.<number>` until its chunks are verified.
//!
//! Each shard creates and handles only the directories whose number modulo the shard count is its index.

use super::strays;
use crate::disk::{Disk, ScannedFile};
use crate::error::StorageError;
use crate::partition::directory::{METADATA_FILE, is_deleted_dir_name, remove_directory};
use crate::partition::log::directory_name;
use crate::partition::segment::parse_file_name;
use crate::remote::Manifest;
use crate::store::ShardStore;
use crate::store::shared::Shared;
use crate::types::{Offset, PartitionId, TopicIdPartition};
use std::ops::Range;
use std::path::{Path, PathBuf};

const REASSIGNED: &str = "reassigned";

/// A directory in `reassigned/`.
#[derive(Debug)]
pub struct ReassignedReplica {
    pub id: TopicIdPartition,
    pub path: PathBuf,
    /// The base offset and size of each file that may hold records.
    files: Vec<(Offset, u64)>,
}

impl ReassignedReplica {
    /// Whether the replica has no records.
    pub fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// The tiered offsets that the replica may hold. To avoid reading the last file, the end is an upper
    /// bound: it includes the chunks after that file's base offset until their total size reaches the size of
    /// the largest file.
    pub fn offsets_in(&self, manifest: &Manifest) -> Range<Offset> {
        let bases = || self.files.iter().map(|(base, _)| (*base).max(manifest.log_start));
        let (Some(start), Some(last)) = (bases().min(), bases().max()) else {
            return manifest.end..manifest.end;
        };
        let mut bytes = self.files.iter().map(|(_, bytes)| *bytes).max().unwrap_or(0);
        let end = manifest.extents.iter().filter(|extent| extent.start > last).find(|extent| {
            bytes = bytes.saturating_sub(extent.bytes);
            bytes == 0
        });
        start..end.map_or(manifest.end, |extent| extent.end)
    }
}

fn parse_name(name: &str) -> Option<(TopicIdPartition, u32)> {
    let (name, number) = name.rsplit_once('.')?;
    let (topic_id, partition) = name.rsplit_once('-')?;
    let (topic_id, partition) = (protocol::parse_uuid_text(topic_id)?, PartitionId(partition.parse().ok()?));
    Some((TopicIdPartition::new(topic_id, partition), number.parse().ok()?))
}

fn base_offset_and_size(file: &ScannedFile) -> Option<(Offset, u64)> {
    parse_file_name(&file.name).filter(|_| file.bytes > 0).map(|(base, _)| (base, file.bytes))
}

impl<D: Disk> Shared<D> {
    /// An unused path in `reassigned/`.
    pub(crate) async fn reassigned_path(&self, id: TopicIdPartition) -> Result<PathBuf, StorageError> {
        let parent = self.config.data_dir.join(REASSIGNED);
        self.disk.create_dir_all(&parent).await?;
        let taken = strays::directories(&self.disk, &parent).await?;
        let name = (self.config.shard..)
            .step_by(self.config.shards as usize)
            .map(|number| format!("{}.{number}", strays::name_by_id(id)))
            .find(|name| !taken.contains(name));
        Ok(parent.join(name.expect("there are more numbers than directories")))
    }

    /// Moves a partition's directory to `reassigned/`, if it exists. Durable when it returns.
    pub(crate) async fn move_to_reassigned(
        &self,
        id: TopicIdPartition,
        directory: &Path,
    ) -> Result<(), StorageError> {
        match self.disk.rename(directory, &self.reassigned_path(id).await?).await {
            Err(error) if error.is_not_found() => {}
            renamed => renamed?,
        }
        self.disk.sync_dir(&self.config.data_dir.join(REASSIGNED)).await?;
        self.disk.sync_dir(&self.topics_dir()).await?;
        self.replica_reassigned.wake();
        Ok(())
    }
}

impl<D: Disk> ShardStore<D> {
    /// Creates `reassigned/` in advance, so that a replica can be moved there when the disk is full.
    ///
    /// # Errors
    /// [`StorageError::Disk`].
    pub async fn prepare_reassignments(&self) -> Result<(), StorageError> {
        Ok(self.shared.disk.create_dir_all(&self.shared.config.data_dir.join(REASSIGNED)).await?)
    }

    /// This shard's replicas in `reassigned/`.
    ///
    /// # Errors
    /// [`StorageError::Disk`].
    pub async fn reassigned_replicas(&self) -> Result<Vec<ReassignedReplica>, StorageError> {
        let Shared { disk, config, .. } = &*self.shared;
        let parent = config.data_dir.join(REASSIGNED);
        let names = strays::directories(disk, &parent).await?;
        let (ids, paths): (Vec<_>, Vec<_>) = names
            .iter()
            .filter_map(|name| Some((parse_name(name)?, parent.join(name))))
            .filter(|((_, number), _)| number % config.shards == config.shard)
            .map(|((id, _), path)| (id, path))
            .unzip();
        if paths.is_empty() {
            return Ok(Vec::new());
        }
        let scans = disk.scan_dirs(paths.clone(), METADATA_FILE).await?;
        let files = scans.iter().map(|found| found.files.iter().filter_map(base_offset_and_size).collect());
        Ok(ids
            .into_iter()
            .zip(paths)
            .zip(files)
            .map(|((id, path), files)| ReassignedReplica { id, path, files })
            .collect())
    }

    /// Waits until a replica is added to the [reassigned replicas](Self::reassigned_replicas).
    pub async fn replica_reassigned(&self) {
        self.shared.replica_reassigned.wait().await;
    }

    /// Deletes a replica whose records are in verified chunks, or were deleted.
    ///
    /// # Errors
    /// [`StorageError::Disk`].
    pub async fn delete_reassigned(&self, replica: &ReassignedReplica) -> Result<(), StorageError> {
        remove_directory(&self.shared.disk, &replica.path, replica.id.topic_id).await
    }

    /// Moves a replica to `strays/`, under its topic's name if that is known.
    ///
    /// # Errors
    /// [`StorageError::Disk`].
    pub async fn move_reassigned_to_strays(
        &self,
        replica: &ReassignedReplica,
        topic: Option<&str>,
    ) -> Result<(), StorageError> {
        let (Shared { disk, config, .. }, id) = (&*self.shared, replica.id);
        let name = topic.map_or_else(|| strays::name_by_id(id), |topic| directory_name(topic, id.partition));
        strays::move_to_strays_as(disk, &config.data_dir, &replica.path, &name).await
    }
}

/// Resumes the deletions that a crash has interrupted.
pub(super) async fn resume_deletions<D: Disk>(disk: &D, data_dir: &Path) -> Result<(), StorageError> {
    let parent = data_dir.join(REASSIGNED);
    let entries = match disk.list(&parent).await {
        Err(error) if error.is_not_found() => return Ok(()),
        listed => listed?,
    };
    for entry in entries.iter().filter(|entry| is_deleted_dir_name(&entry.name)) {
        disk.remove_in_background(&parent.join(&entry.name)).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{LeaderEpoch, remote::Extent};

    proptest::proptest! {
        #[test]
        fn a_name_round_trips(topic_id in 1u128.., partition in 0..i32::MAX, number: u32, text in "\\PC*") {
            let id = TopicIdPartition::new(uuid::Uuid::from_u128(topic_id), PartitionId(partition));
            assert_eq!(parse_name(&format!("{}.{number}", strays::name_by_id(id))), Some((id, number)));
            assert_eq!(parse_name(&format!("{text}.{number}x")), None);
            assert_eq!(parse_name(&format!("{text}?-{partition}.{number}")), None);
        }
    }

    #[test]
    fn only_chunks_that_may_overlap_the_replica_are_verified() {
        let mut manifest = Manifest::new(1, LeaderEpoch::default(), Offset(10));
        let chunk = |start| Extent { bytes: 100, ..Extent::lost(1, Offset(start)..Offset(start + 10), 0) };
        manifest.extents = (10..100).step_by(10).map(chunk).collect();
        manifest.end = Offset(100);
        let offsets = |files: &[(i64, u64)]| {
            let id = TopicIdPartition::new(uuid::Uuid::nil(), PartitionId(0));
            let files = files.iter().map(|(base, bytes)| (Offset(*base), *bytes)).collect();
            let offsets = ReassignedReplica { id, path: PathBuf::new(), files }.offsets_in(&manifest);
            offsets.start.0..offsets.end.0
        };
        assert_eq!(offsets(&[(0, 1)]), 10..30);
        assert_eq!(offsets(&[(25, 100), (45, 250)]), 25..80);
        assert_eq!(offsets(&[(25, 10_000)]), 25..100);
        assert!(offsets(&[(120, 1)]).is_empty() && offsets(&[]).is_empty());
    }
}
