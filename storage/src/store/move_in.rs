//! Adoption of a log that was [copied](super::move_out) from another data directory.
//!
//! The copy waits in `moves/<topic id>-<partition>`, whose name ends with `.partial` until it is complete and
//! synced. The store first writes the log's checkpoint, and then renames the copy into `topics/`. A crash
//! before the rename repeats both steps.

use crate::disk::{Disk, DiskFile, OpenMode};
use crate::error::StorageError;
use crate::partition::directory::{ignore_not_found, remove_directory};
use crate::partition::log::{LogInner, PartitionLog};
use crate::partition::recovery::segments::{RecoveryError, RecoveryHints, ShutdownKind};
use crate::record_log::decode_file;
use crate::retained::SegmentPosition;
use crate::store::ShardStore;
use crate::store::checkpoint::{Checkpoints, PartitionCheckpoint, RecordBuilder};
use crate::store::cleanup::strays::move_to_strays;
use crate::store::config::{PartitionSpec, TopicStatus};
use crate::store::recovery::layout::remove_tree;
use crate::types::{PartitionId, TopicIdPartition};
use std::{
    path::{Path, PathBuf},
    rc::Rc,
};
use uuid::Uuid;

const MOVES: &str = "moves";
const PARTIAL_SUFFIX: &str = ".partial";
/// A record log with the checkpoint entry of the copied log.
pub(super) const HANDOVER_FILE: &str = "checkpoint";

/// A copy in `moves/`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StagedLog {
    pub id: TopicIdPartition,
    /// Whether the copy had the whole log when it was finished. Only the metadata decides whether it replaces
    /// the original.
    pub is_complete: bool,
}

impl StagedLog {
    pub(super) fn path(&self, data_dir: &Path) -> PathBuf {
        let suffix = if self.is_complete { "" } else { PARTIAL_SUFFIX };
        data_dir.join(MOVES).join(format!("{}-{}{suffix}", self.id.topic_id.simple(), self.id.partition))
    }

    fn parse(name: &str) -> Option<Self> {
        let partial = name.strip_suffix(PARTIAL_SUFFIX);
        let (topic_id, partition) = partial.unwrap_or(name).split_once('-')?;
        let id = TopicIdPartition::new(Uuid::try_parse(topic_id).ok()?, PartitionId(partition.parse().ok()?));
        Some(StagedLog { id, is_complete: partial.is_none() })
    }
}

/// Lists the staged copies in a data directory.
///
/// # Errors
/// [`StorageError::Disk`].
pub async fn staged_logs<D: Disk>(disk: &D, data_dir: &Path) -> Result<Vec<StagedLog>, StorageError> {
    match disk.list(&data_dir.join(MOVES)).await {
        Err(error) if error.is_not_found() => Ok(Vec::new()),
        entries => Ok(entries?.iter().filter_map(|entry| StagedLog::parse(&entry.name)).collect()),
    }
}

/// Removes the copy of a partition, if there is one, durably.
///
/// # Errors
/// [`StorageError::Disk`].
pub async fn remove_staged<D: Disk>(
    disk: &D,
    data_dir: &Path,
    id: TopicIdPartition,
) -> Result<(), StorageError> {
    let partial = StagedLog { id, is_complete: false }.path(data_dir);
    let mut staged = staged_logs(disk, data_dir).await?;
    staged.sort_by_key(|staged| staged.is_complete);
    for staged in staged.iter().filter(|staged| staged.id == id) {
        // A copy that has lost files must not look complete.
        if staged.is_complete {
            disk.rename(&staged.path(data_dir), &partial).await?;
            disk.sync_dir(&data_dir.join(MOVES)).await?;
        }
        remove_tree(disk, &partial).await?;
        disk.sync_dir(&data_dir.join(MOVES)).await?;
    }
    Ok(())
}

impl<D: Disk> ShardStore<D> {
    pub fn disk(&self) -> &D {
        &self.shared.disk
    }

    /// Abandons a copy in this store's data directory. If its partition's status is `Unknown`, the copy is
    /// moved to `strays/` instead of being deleted, because the original may be gone.
    ///
    /// # Errors
    /// [`StorageError::Disk`].
    pub async fn abandon_staged(&self, staged: StagedLog) -> Result<(), StorageError> {
        let (disk, config) = (&self.shared.disk, &self.shared.config);
        match (config.topic_status)(staged.id) {
            TopicStatus::Unknown => {
                move_to_strays(disk, &config.data_dir, &staged.path(&config.data_dir)).await
            }
            TopicStatus::Live | TopicStatus::Tiered | TopicStatus::Deleted => {
                remove_staged(disk, &config.data_dir, staged.id).await
            }
        }
    }

    /// Adopts the complete copy of a partition that this store does not have; `None` if there is no such
    /// copy. The loops of [`run`](Self::run) must be running, and any change of the number of shards must be
    /// [finished](Self::finish_migration).
    ///
    /// # Errors
    /// A failing disk. Nothing is lost, and the next start tries again.
    pub async fn adopt_staged(&self, spec: &PartitionSpec) -> Result<Option<PartitionLog<D>>, StorageError> {
        let (shared, id) = (&self.shared, spec.id());
        let staged = StagedLog { id, is_complete: true }.path(&shared.config.data_dir);
        match shared.disk.list(&staged).await {
            Err(error) if error.is_not_found() => return Ok(None),
            listed => drop(listed?),
        }
        assert!(self.partition(&id).is_none() && !shared.flags.migrating.get(), "{id} cannot be adopted");
        self.all_durable().await?;
        // Prevents a rewrite of the checkpoint file, which would omit this log until `publish_log`.
        let _lock = shared.lock_maintenance().await;
        let index = shared.reserve_log_index();
        let log = Rc::new(LogInner::new(shared, spec, index));
        // Journal entries from an earlier replica of the partition in this directory must not be replayed.
        let replay_after_commit = shared.durable.get();
        let checkpoint = read_handover(&shared.disk, &staged, &id).await?;
        let checkpoint =
            checkpoint.map(|checkpoint| PartitionCheckpoint { replay_after_commit, ..checkpoint });
        shared.claim_directory_name(&log.directory(), id).await?;
        remove_directory(&shared.disk, &log.directory(), id.topic_id).await?;
        shared.retained.discard(id, SegmentPosition::MIN..SegmentPosition::MAX);
        shared.retained.sync_tombstones().await?;
        if let Some(checkpoint) = &checkpoint {
            let mut record = RecordBuilder::new();
            record.put(&id, checkpoint);
            self.checkpoints.append(record).await?;
        }
        shared.disk.rename(&staged, &log.directory()).await?;
        shared.disk.sync_dir(&shared.topics_dir()).await?;
        shared.disk.sync_dir(&shared.config.data_dir.join(MOVES)).await?;
        ignore_not_found(shared.disk.remove(&log.directory().join(HANDOVER_FILE)).await)?;

        let hints = RecoveryHints { shutdown: ShutdownKind::Handover, ..RecoveryHints::default() };
        match log.recover(checkpoint.as_ref(), Some(log.list_directory().await?), hints).await {
            Ok(_) => {
                log.sync_recovered().await?;
                log.trim_after_recovery().await?;
            }
            Err(RecoveryError::Storage(error)) => return Err(error),
            Err(RecoveryError::Damaged(reason)) => {
                log.fail_recovery(reason, checkpoint.clone());
            }
        }
        log.findings.take();
        log.state.borrow_mut().skip_journal_through(replay_after_commit);
        log.state.borrow_mut().finish_recovery(replay_after_commit);
        shared.publish_log(&log);
        if checkpoint.is_none() && log.state.borrow().is_online() {
            log.mark_incomplete("the checkpoint of the moved log is corrupt");
            self.checkpoints.rewrite(shared, false).await?;
        }
        Ok(Some(PartitionLog { inner: log }))
    }
}

/// Reads the checkpoint of a staged log. Returns `None` if the file is missing or corrupt.
async fn read_handover<D: Disk>(
    disk: &D,
    staged: &Path,
    id: &TopicIdPartition,
) -> Result<Option<PartitionCheckpoint>, StorageError> {
    let path = staged.join(HANDOVER_FILE);
    let file = match disk.open(&path, OpenMode::READ).await {
        Err(error) if error.is_not_found() => return Ok(None),
        opened => opened?,
    };
    let content = file.read_at(0, usize::try_from(file.len().await?).unwrap_or(usize::MAX)).await?;
    file.close().await?;
    let mut checkpoints = Checkpoints::default();
    let records = decode_file(&path, &content).unwrap_or_default();
    let is_readable = records.iter().all(|record| checkpoints.apply(record).is_ok());
    Ok(checkpoints.partitions.remove(id).filter(|_| is_readable))
}
