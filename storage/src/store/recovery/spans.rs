//! Recovery of spans (ranges of a segment that are stored in a retained file) that the store's logs cannot
//! use directly: spans from an earlier shard layout, of unassigned partitions, or in lost files.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::disk::Disk;
use crate::error::StorageError;
use crate::partition::directory::read_metadata;
use crate::partition::error::ReadError;
use crate::partition::log::PartitionLog;
use crate::partition::segment::SegmentMeta;
use crate::retained::{FileNumber, RetainedFiles, SegmentPosition};
use crate::store::ShardStore;
use crate::store::cleanup::strays::{STRAYS, directories};
use crate::store::config::TopicStatus;
use crate::store::shared::Shared;
use crate::store::write::drain::CopyTarget;
use crate::types::{PartitionId, TopicIdPartition};

const LOGGER: &str = "storage::store::retained_recovery";

type Directories = BTreeMap<TopicIdPartition, PathBuf>;

impl<D: Disk> ShardStore<D> {
    /// Whether recovery has found a retained file whose spans are unknown. Only reading all segments shows
    /// which have holes.
    pub fn needs_scrub(&self) -> bool {
        self.shared.retained.is_unverified()
    }

    /// Clears `needs_scrub`. Call it when all segments have been verified since the store was opened.
    ///
    /// # Errors
    /// The disk has failed, or the store is closing. The next start needs the scrub again.
    pub async fn finish_scrub(&self) -> Result<(), ReadError> {
        // The damage that the scrub has found must be durable first.
        let logs: Vec<_> = self.shared.logs.borrow().iter().flatten().cloned().collect();
        for log in logs.iter().filter(|log| log.state.borrow().needs_checkpoint_for_repair()) {
            self.checkpoint_log(log, |_| {}).await?;
        }
        Ok(self.shared.retained.mark_verified().await?)
    }
}

impl<D: Disk> Shared<D> {
    /// Copies an old shard's spans into this shard's logs, before they are recovered. All new shards read the
    /// old shard's files, so none modifies them.
    pub(crate) async fn migrate_spans(&self, old: &RetainedFiles<D>) -> Result<(), StorageError> {
        let (mut targets, partitions) = (Directories::new(), old.table().partitions());
        let logs: Vec<_> = partitions.iter().filter_map(|id| self.log_by_id(id)).collect();
        for log in &logs {
            if read_metadata(&self.disk, &log.directory()).await?.is_none_or(|owner| owner == log.id.topic_id)
            {
                targets.insert(log.id, log.directory());
            }
        }
        self.require_scrub_if_damaged(old).await?;
        self.copy_spans(old, &logs.iter().map(|log| log.id).collect::<Vec<_>>(), &targets).await
    }

    /// Fails unless the disk has space to copy the spans of all old shards. The retained files are freed only
    /// after the last span is copied.
    pub(crate) async fn check_space_to_migrate(&self, bytes: u64) -> Result<(), StorageError> {
        if bytes == 0 {
            return Ok(());
        }
        self.check_space_to_drain(bytes).await.inspect_err(|_| {
            tracing::error!(
                target: LOGGER,
                "start with the former number of cores, and wait until broker_journal_retained_files is 0"
            );
        })
    }

    /// Verifies the segments whose spans may be lost, and marks those with holes as corrupt. Returns the lost
    /// files.
    pub(crate) async fn verify_suspect_segments(
        &self,
        retained: &RetainedFiles<D>,
    ) -> Result<Vec<FileNumber>, StorageError> {
        let mut is_damaged = false;
        for (id, start) in &retained.suspect_spans().await? {
            let has_position = |segment: &SegmentMeta| {
                segment.base_offset == start.segment && segment.size > u64::from(start.position)
            };
            let log = self.log_by_id(id).filter(|log| log.state.borrow().segments.iter().any(has_position));
            let Some(log) = log.map(|inner| PartitionLog { inner }) else { continue };
            if let Err(ReadError::Storage(error)) = log.verify_segment(start.segment, async |_| ()).await {
                return Err(error);
            }
            is_damaged |= log.is_damaged();
        }
        let lost = if is_damaged { retained.orphaned_indexes().await? } else { Vec::new() };
        for &file in &lost {
            tracing::error!(
                target: LOGGER,
                directory = retained.owner_name(),
                file,
                "a retained journal file is lost; see docs/retained-files.md"
            );
            if !self.flags.migrating.get() {
                retained.mark_lost(file).await?;
            }
        }
        Ok(lost)
    }

    /// Schedules a scrub if any file's spans are unknown, because nothing else can find the resulting holes.
    pub(crate) async fn require_scrub_if_damaged(
        &self,
        retained: &RetainedFiles<D>,
    ) -> Result<(), StorageError> {
        if retained.is_unverified() || retained.has_unknown_spans() {
            self.retained.mark_unverified().await?;
        }
        Ok(())
    }

    /// Moves the files whose spans are unknown to `strays/`. Also links the indexes of the `lost` files
    /// there, because an operator may recover those files. On a full disk, this needs the space that trimming
    /// the segments frees.
    pub(crate) async fn quarantine_unusable_files(
        &self,
        retained: &RetainedFiles<D>,
        lost: &[FileNumber],
    ) -> Result<(), StorageError> {
        let is_migrating = self.flags.migrating.get();
        for &file in lost {
            self.quarantine_retained(retained, file).await?;
        }
        // All new shards read an old shard's files, so only shard 0 quarantines them.
        for file in retained.damaged_files().into_iter().filter(|_| !is_migrating || self.config.shard == 0) {
            self.quarantine_retained(retained, file).await?;
            if !is_migrating {
                retained.delete(file, true).await?;
            }
        }
        Ok(())
    }

    /// Copies the spans of preserved unassigned partitions into their directories, and discards the spans of
    /// deleted partitions. Call it after log recovery, which may move directories to `strays/`.
    pub(crate) async fn resolve_unassigned_spans(
        &self,
        retained: &RetainedFiles<D>,
    ) -> Result<(), StorageError> {
        let (config, is_migrating) = (&self.config, self.flags.migrating.get());
        let mut unassigned = retained.table().partitions();
        unassigned.retain(|id| self.log_by_id(id).is_none());
        if unassigned.is_empty() || is_migrating && config.shard > 0 {
            return Ok(());
        }
        let (mut targets, strays) = (Directories::new(), config.data_dir.join(STRAYS));
        let mut numbers: Vec<u64> =
            directories(&self.disk, &strays).await?.iter().filter_map(|name| name.parse().ok()).collect();
        numbers.sort_unstable();
        for number in numbers {
            targets.extend(self.find_partitions(&strays.join(number.to_string())).await?);
        }
        let present = self.find_partitions(&self.topics_dir()).await?;
        let (mut kept, mut deleted) = (Vec::new(), Vec::new());
        for id in unassigned {
            match (config.topic_status)(id) {
                TopicStatus::Deleted => deleted.push(id),
                // The partition belongs to another shard, or is removed once the store is open.
                TopicStatus::Live if present.contains_key(&id) || config.strays.is_none() => {
                    self.moved.borrow_mut().extend((!is_migrating).then_some(id));
                }
                TopicStatus::Live | TopicStatus::Tiered | TopicStatus::Unknown => kept.push(id),
            }
        }
        targets.extend(present);
        match self.copy_spans(retained, &kept, &targets).await {
            Err(error) if error.is_out_of_space() => {
                for (id, directory) in kept.iter().filter_map(|id| targets.get_key_value(id)) {
                    retained.write_kept_spans(*id, directory).await?;
                }
                self.copy_spans(retained, &kept, &Directories::new()).await?
            }
            copied => copied?,
        }
        deleted
            .into_iter()
            .chain(kept)
            .for_each(|id| retained.discard(id, SegmentPosition::MIN..SegmentPosition::MAX));
        // During a migration, other shards are still reading the old shard's files.
        if is_migrating { Ok(()) } else { retained.try_sync_tombstones().await }
    }

    /// The partition directories in `parent`.
    async fn find_partitions(&self, parent: &Path) -> Result<Directories, StorageError> {
        let mut found = Directories::new();
        for name in directories(&self.disk, parent).await? {
            if let Some(partition) = name.rsplit_once('-').and_then(|(_, number)| number.parse().ok())
                && let Some(topic_id) = read_metadata(&self.disk, &parent.join(&name)).await?
            {
                found.insert(TopicIdPartition::new(topic_id, PartitionId(partition)), parent.join(name));
            }
        }
        Ok(found)
    }

    /// Copies the spans of `partitions`, which must be sorted. For a partition without a directory, the
    /// retained files are kept in `strays/`.
    async fn copy_spans(
        &self,
        retained: &RetainedFiles<D>,
        partitions: &[TopicIdPartition],
        targets: &Directories,
    ) -> Result<(), StorageError> {
        let files: Vec<_> = retained.table().files().keys().copied().collect();
        if !partitions.is_empty() && !targets.is_empty() {
            let bytes = |id: &TopicIdPartition| {
                retained
                    .table()
                    .spans(*id, SegmentPosition::MIN..SegmentPosition::MAX)
                    .map(|span| u64::from(span.bytes))
                    .sum::<u64>()
            };
            self.check_space_to_drain(partitions.iter().map(bytes).sum()).await?;
            tracing::info!(
                target: LOGGER,
                partitions = partitions.len(),
                files = files.len(),
                "copying records from retained journal files to their segments"
            );
        }
        for file in files {
            let (spans, access) = (retained.table().spans_in(file), retained.access_for_copying(file));
            for (id, span) in spans.into_iter().filter(|(id, _)| partitions.binary_search(id).is_ok()) {
                match targets.get(&id) {
                    Some(directory) => {
                        self.copy_span(
                            retained,
                            id,
                            span,
                            CopyTarget::Directory(directory),
                            access,
                            async |_| {},
                        )
                        .await?
                    }
                    None => self.quarantine_retained(retained, file).await?,
                }
            }
            retained.release_caches();
        }
        Ok(())
    }
}
