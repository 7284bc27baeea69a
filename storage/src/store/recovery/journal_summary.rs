//! A summary of the journal, which recovery needs before it opens a partition's segments.

use crate::{
    disk::Disk,
    journal::{CommitSeq, Scan},
    store::checkpoint::PartitionCheckpoint,
    types::{Offset, TopicIdPartition},
};
use std::collections::{BTreeMap, BTreeSet};

/// The last large batch, the last deletion and the end offset of each partition, among the commits that will
/// be replayed.
#[derive(Debug, Default)]
pub(crate) struct JournalSummary {
    /// The commit that references the batch, and the batch's end offset.
    large_batches: BTreeMap<TopicIdPartition, (CommitSeq, Offset)>,
    deletions: BTreeMap<TopicIdPartition, CommitSeq>,
    starts_at_zero: BTreeSet<TopicIdPartition>,
    end_offsets: BTreeMap<TopicIdPartition, Offset>,
    has_unattributed_damage: bool,
}

/// The deletion of a partition that is assigned to this broker again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Deletion {
    /// Entries up to this commit belong to the deleted log.
    pub commit: CommitSeq,
    /// Whether a later commit references a large batch. If so, the deletion completed, the directory and
    /// checkpoint belong to the new log, and the journal alone cannot restore that log. If not, the files may
    /// belong to either log, but the journal holds the whole new log.
    pub keeps_files: bool,
}

impl JournalSummary {
    pub(crate) fn from_scans<'a, D: Disk>(scans: impl Iterator<Item = &'a Scan<D>>) -> Self {
        let mut summary = Self::default();
        for scan in scans {
            summary
                .large_batches
                .extend(scan.referenced_batches().map(|(commit, id, end)| (id, (commit, end))));
            summary.deletions.extend(scan.deletions().map(|(commit, id)| (id, commit)));
            summary.starts_at_zero.extend(scan.partitions_starting_at_zero());
            for (id, end) in scan.end_offsets() {
                summary.end_offsets.insert(*id, summary.end_offset(id).max(*end));
            }
            summary.has_unattributed_damage |=
                scan.damage().iter().any(|damage| !damage.lists_all_partitions);
        }
        summary
    }

    /// The offset up to which a log is known to be in its segments; the journal holds the rest. `None` if
    /// commits are lost and their partitions are unknown.
    pub(crate) fn confirmed_end(
        &self,
        id: &TopicIdPartition,
        checkpoint: &PartitionCheckpoint,
    ) -> Option<Offset> {
        let reference =
            self.large_batches.get(id).filter(|(commit, _)| commit.0 > checkpoint.replay_after_commit);
        (!self.has_unattributed_damage).then(|| reference.map_or(checkpoint.flushed_end, |(_, end)| *end))
    }

    /// An upper bound of the offset that the replay can extend a log to.
    pub(crate) fn end_offset(&self, id: &TopicIdPartition) -> Offset {
        self.end_offsets.get(id).copied().unwrap_or(Offset::ZERO)
    }

    /// Whether the journal holds or references every batch of a log, from offset 0 on.
    pub(crate) fn has_whole_log(&self, id: &TopicIdPartition) -> bool {
        !self.has_unattributed_damage && self.starts_at_zero.contains(id)
    }

    pub(crate) fn has_deletions(&self) -> bool {
        !self.deletions.is_empty()
    }

    /// The partition's last deletion, unless `checkpoint` already excludes that commit from replay.
    pub(crate) fn deletion(
        &self,
        id: &TopicIdPartition,
        checkpoint: Option<&PartitionCheckpoint>,
    ) -> Option<Deletion> {
        let replay_after_commit = checkpoint.map_or(0, |checkpoint| checkpoint.replay_after_commit);
        let commit = *self.deletions.get(id).filter(|commit| commit.0 > replay_after_commit)?;
        let keeps_files = self.large_batches.get(id).is_some_and(|(reference, _)| *reference > commit);
        Some(Deletion { commit, keeps_files })
    }
}
