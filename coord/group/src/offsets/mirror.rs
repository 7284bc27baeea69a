//! The export of offsets for a cut, and their import by a mirror. Both include the start offsets of share
//! groups.

use std::collections::{BTreeMap, BTreeSet};

use coord_metadata::MetadataImage;
use coord_metadata::mirror::{CommittedOffset, GroupOffsets};
use protocol::ErrorCode;
use storage::{Offset, PartitionId, TopicIdPartition};

use super::commit::{PartitionCommit, is_too_long};
use super::{BatchBudget, OffsetAndMetadata, offset_tombstone};
use crate::admission::CommitClaim;
use crate::{Group, GroupCoordinator, GroupRecord, GroupReply, Now, Output, ReplyToken};

/// The offset whose import removes the stored one.
pub const REMOVED_OFFSET: Offset = Offset(-1);
/// An upper bound of the size of a partition's records, without their names and metadata.
const RECORD_BYTES: usize = 96;

/// The result of one decision of an import.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImportProgress {
    /// Whether all changes fit into the batch. Otherwise the import must be repeated.
    pub is_complete: bool,
    /// The groups that were skipped, and why.
    pub rejected: Vec<(String, ErrorCode)>,
}

impl GroupCoordinator {
    /// The offsets in the topics of `image` that the groups have once the `committing` producers have
    /// committed, and all others have aborted.
    pub fn export_offsets(&self, image: &MetadataImage, committing: &BTreeSet<i64>) -> Vec<GroupOffsets> {
        let mut exported = Vec::new();
        for (group_id, group) in self.groups() {
            let mut offsets = BTreeMap::new();
            let mut add = |topic: &str, partition: i32, stored: &OffsetAndMetadata| {
                if let Some(topic) =
                    image.topic(topic).filter(|topic| !stored.has_mismatched_topic_id(topic.id))
                {
                    let id = TopicIdPartition::new(topic.id, PartitionId(partition));
                    offsets.insert(id, (stored.offset, stored.metadata.to_string()));
                }
            };
            for (topic, partitions) in self.offsets.group(group_id).into_iter().flatten() {
                partitions.iter().for_each(|(partition, stored)| add(topic, *partition, stored));
            }
            for (topic, partitions) in self.pending_offsets.group(group_id).into_iter().flatten() {
                for (partition, pending) in partitions {
                    if let Some((_, stored)) =
                        pending.iter().rfind(|(producer, _)| committing.contains(producer))
                    {
                        add(topic, *partition, stored);
                    }
                }
            }
            for (id, state) in self.share_states.for_group(group_id) {
                offsets.insert(id, (state.records.start(), String::new()));
            }
            let offsets: Vec<_> = offsets
                .into_iter()
                .filter(|(id, (offset, _))| *offset >= 0 && image.partition(*id).is_some())
                .map(|(id, (offset, metadata))| CommittedOffset { id, offset: Offset(offset), metadata })
                .collect();
            if !offsets.is_empty() {
                exported.push(GroupOffsets {
                    group: group_id.to_owned(),
                    is_share_group: matches!(group, Group::Share(_)),
                    has_members: !group.is_empty(),
                    offsets,
                });
            }
        }
        exported
    }

    /// Writes one batch of the offsets that differ from the stored ones, without leader epochs. A group with
    /// members is skipped, unless `overrides_members` is set and it is not a share group.
    pub fn import_offsets(
        &mut self,
        groups: &[GroupOffsets],
        overrides_members: bool,
        now: Now,
        token: ReplyToken,
    ) -> Output {
        self.advance_clock(now);
        let (mut records, mut budget) = (Vec::new(), BatchBudget::default());
        let mut progress = ImportProgress { is_complete: true, rejected: Vec::new() };
        for imported in groups {
            let (group_id, is_share_group) = (&imported.group, imported.is_share_group);
            let rejection = match self.group(group_id) {
                Some(group) if matches!(group, Group::Share(_)) != is_share_group => {
                    Some(ErrorCode::INCONSISTENT_GROUP_PROTOCOL)
                }
                Some(group) if !group.is_empty() && (is_share_group || !overrides_members) => {
                    Some(ErrorCode::NON_EMPTY_GROUP)
                }
                // Records have 16-bit string lengths.
                _ => i16::try_from(group_id.len()).is_err().then_some(ErrorCode::INVALID_GROUP_ID),
            };
            if let Some(code) = rejection {
                progress.rejected.push((group_id.clone(), code));
                continue;
            }
            let mut changes = Vec::new();
            for offset in &imported.offsets {
                let Some(topic) = self.topics().name(offset.id.topic_id) else { continue };
                if self.is_imported(imported, topic, offset) {
                    continue;
                }
                let bytes = 2 * group_id.len() + topic.len() + self.importable_metadata(offset).len();
                if !budget.take_bytes(bytes + RECORD_BYTES) {
                    progress.is_complete = false;
                    break;
                }
                changes.push(offset);
            }
            let written = match is_share_group {
                true => self.share_import_records(group_id, &changes),
                false => self.import_records(group_id, &changes),
            };
            match written {
                Ok(written) => records.extend(written),
                Err(code) => progress.rejected.push((group_id.clone(), code)),
            }
            if !progress.is_complete {
                break;
            }
        }
        Output { records, ..Output::reply(token, GroupReply::Import(Ok(progress))) }
    }

    /// The source may allow longer metadata. The offset matters more.
    fn importable_metadata<'a>(&self, offset: &'a CommittedOffset) -> &'a str {
        let max = usize::try_from(self.config.offset_metadata_max_bytes).unwrap_or(0);
        if is_too_long(&offset.metadata, max) { "" } else { &offset.metadata }
    }

    /// Whether the stored state needs no record. An offset is written again long before it would expire.
    fn is_imported(&self, imported: &GroupOffsets, topic: &str, offset: &CommittedOffset) -> bool {
        let (group_id, partition) = (&imported.group, offset.id.partition.0);
        if imported.is_share_group {
            return self.share_states.start_offset(group_id, offset.id).map_or(REMOVED_OFFSET, Offset)
                == offset.offset;
        }
        let is_current = |stored: &OffsetAndMetadata| {
            (stored.offset, stored.leader_epoch, stored.topic_id) == (offset.offset.0, -1, offset.id.topic_id)
                && *stored.metadata == *self.importable_metadata(offset)
                && self.now.wall.0.saturating_sub(stored.commit_timestamp_ms)
                    <= self.config.offsets_retention_ms() / 2
        };
        !self.pending_offsets.contains(group_id, topic, partition)
            && self
                .offsets
                .get(group_id, topic, partition)
                .map_or(offset.offset == REMOVED_OFFSET, is_current)
    }

    fn import_records(
        &self,
        group_id: &str,
        changes: &[&CommittedOffset],
    ) -> Result<Vec<GroupRecord<'static>>, ErrorCode> {
        let (mut claim, mut records) = (CommitClaim::new(false), Vec::new());
        for change in changes {
            let TopicIdPartition { topic_id, partition: PartitionId(partition) } = change.id;
            let topic = self.topics().name(topic_id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
            let (offset, metadata) = (change.offset.0, self.importable_metadata(change));
            let commit = PartitionCommit { topic, topic_id, partition, offset, leader_epoch: -1, metadata };
            records.push(match change.offset {
                REMOVED_OFFSET => offset_tombstone(group_id, topic, partition),
                _ => self.commit_record(&mut claim, group_id, &commit, -1)?,
            });
        }
        Ok(records)
    }

    fn share_import_records(
        &mut self,
        group_id: &str,
        changes: &[&CommittedOffset],
    ) -> Result<Vec<GroupRecord<'static>>, ErrorCode> {
        let (removed, starts): (BTreeMap<_, _>, BTreeMap<_, _>) =
            changes.iter().map(|change| (change.id, change.offset.0)).partition(|(_, start)| *start < 0);
        let mut records = self.share_states.tombstones(group_id, |id| removed.contains_key(&id));
        if !starts.is_empty() {
            self.reset_share_offsets(group_id, &starts, &mut records).map_err(|error| error.code)?;
        }
        Ok(records)
    }
}
