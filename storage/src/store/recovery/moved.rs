//! Removal of partitions that were reassigned while this broker was down. Their journal entries and
//! directories are discarded once the store is open; the directory of a tiered partition moves to
//! `reassigned/` instead.
//!
//! If such a partition is assigned here again, it starts empty, and none of its former data may reappear. So
//! the deletion is recorded in the journal before the directory is removed. A crash in between leaves the
//! whole directory, and the next start repeats the removal.

use crate::{
    disk::Disk,
    error::StorageError,
    partition::directory::{is_deleted_dir_name, read_metadata, remove_directory},
    retained::SegmentPosition,
    store::{ShardStore, TopicStatus},
    types::{LeaderEpoch, Offset, PartitionId, TopicIdPartition},
};
use std::{collections::BTreeMap, path::PathBuf};

const LOGGER: &str = "storage::store::moved";

impl<D: Disk> ShardStore<D> {
    /// Removes and returns the partitions that still exist but are no longer assigned to this broker. Call it
    /// once, when the loops of [`run`](Self::run) are running and before any partition is created.
    /// `is_assigned` returns whether a directory name belongs to a partition of this broker, and
    /// `is_owned_by_shard` whether this shard is responsible for removing a partition.
    ///
    /// # Errors
    /// [`StorageError::Disk`], [`StorageError::Journal`]. No partition may be created after an error.
    pub async fn remove_reassigned_partitions(
        &self,
        is_assigned: impl Fn(&str) -> bool,
        is_owned_by_shard: impl Fn(&TopicIdPartition) -> bool,
    ) -> Result<Vec<TopicIdPartition>, StorageError> {
        let journaled = self.shared.moved.take();
        let mut moved: BTreeMap<TopicIdPartition, Option<PathBuf>> =
            journaled.into_iter().map(|id| (id, None)).collect();
        for entry in self.shared.disk.list(&self.shared.topics_dir()).await? {
            if !entry.is_dir || is_assigned(&entry.name) || is_deleted_dir_name(&entry.name) {
                continue;
            }
            let directory = self.shared.topics_dir().join(&entry.name);
            let Some(topic_id) = read_metadata(&self.shared.disk, &directory).await? else { continue };
            let partition = entry.name.rsplit_once('-').and_then(|(_, number)| number.parse().ok());
            let Some(partition) = partition.map(PartitionId) else { continue };
            let id = TopicIdPartition::new(topic_id, partition);
            if self.partition(&id).is_some() || !moved.contains_key(&id) && !is_owned_by_shard(&id) {
                continue;
            }
            match (self.shared.config.topic_status)(id) {
                TopicStatus::Live => drop(moved.insert(id, Some(directory))),
                TopicStatus::Tiered => {
                    // Move the directory first, because a recorded deletion would discard it if the partition
                    // were assigned here again.
                    self.shared.move_to_reassigned(id, &directory).await?;
                    moved.insert(id, None);
                }
                TopicStatus::Deleted | TopicStatus::Unknown => {}
            }
        }
        let mut last = None;
        for id in moved.keys() {
            assert!((self.shared.config.topic_status)(*id).is_live(), "{id} was not reassigned");
            // Write no commit during a migration: a commit in a new journal would indicate that the migration
            // has finished.
            if !self.shared.flags.migrating.get() {
                last = Some(self.journal_deletion(id, Offset::ZERO, LeaderEpoch::default()).await?);
            }
        }
        if let Some(commit) = last {
            self.durable(commit).await?;
        }
        moved
            .keys()
            .for_each(|id| self.shared.retained.discard(*id, SegmentPosition::MIN..SegmentPosition::MAX));
        self.shared.retained.try_sync_tombstones().await?;
        for (id, directory) in &moved {
            tracing::info!(target: LOGGER, partition = %id, "removed partition that was reassigned to other brokers");
            if let Some(directory) = directory {
                remove_directory(&self.shared.disk, directory, id.topic_id).await?;
            }
        }
        if !moved.is_empty() {
            // After a quorum recovery the partition can be created again on another shard. A change of the
            // number of shards merges all journals, and would apply these deletions to it.
            match self.flush().await {
                Err(error) if error.is_out_of_space() => {}
                Err(error) => return Err(error),
                Ok(()) => self.shared.journal.sync_release().await?,
            }
        }
        Ok(moved.into_keys().collect())
    }
}
