//! The requests that the active controller sends to every shard for mirroring, and their merged reports.

use std::collections::BTreeMap;
use std::sync::Arc;

use storage::remote::codec::Document;
use storage::{LeaderEpoch, Offset, ProducerId, TopicIdPartition, wire_enum, wire_struct};

use super::{PartitionStatus, SwitchOffsets};
use crate::metadata::MetadataImage;
use crate::metadata::mirror::GroupOffsets;

/// A request to all shards. The steps of one attempt to take a cut share a random token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Reports the status of the partitions of the named mirror.
    Status(String),
    /// Aborts the open transactions in the fenced topics of the named mirror.
    AbortTransactions(String),
    /// Writes group offsets, and reports the coordinators that have committed theirs.
    WriteOffsets(Arc<OffsetWrite>),
    /// Begins a cut, and reports the log start offsets.
    Prepare,
    /// Pauses the transaction coordinators for at most the given number of milliseconds, and reports the
    /// committing producers.
    Pause(u32),
    /// Captures the group offsets, including the pending ones of the given committing producers.
    CutGroups(Vec<ProducerId>),
    /// Captures the high watermarks.
    CutData,
    /// Ends the pause, and reports what was captured. Fails if the pause has expired.
    Resume,
}
wire_enum!(Step: 0 Status(mirror), 1 AbortTransactions(mirror), 2 WriteOffsets(write), 3 Prepare, 4 Pause(ms), 5 CutGroups(committing), 6 CutData, 7 Resume);

impl Document for Step {
    const MAGIC: [u8; 4] = *b"MSTP";
}

/// The parameters of [`Step::WriteOffsets`]. Topic ids are local.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetWrite {
    pub mirror: String,
    /// The offset that a shard's image must reach first. From then on, it rejects the delayed writes of the
    /// mirror's earlier phases.
    pub metadata_offset: i64,
    pub groups: Vec<GroupOffsets>,
    /// Set for the last write of a stopping mirror, and after a resync.
    pub switch: Option<SwitchOffsets>,
}
wire_struct!(OffsetWrite: mirror, metadata_offset, groups, switch);

/// An offset of a log, as reported by its leader. That of a coordinator's log has no meaning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogPosition {
    pub leader_epoch: LeaderEpoch,
    pub offset: Offset,
    /// See [`CutEnd::is_final`](crate::metadata::mirror::CutEnd::is_final).
    pub is_final: bool,
}
wire_struct!(LogPosition: leader_epoch, offset, is_final);

/// The outcome of a step.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StepReport {
    /// The error of a shard on which the step failed.
    pub error: Option<String>,
    /// The logs for which the step is complete. Of two leaders, only the later one counts.
    pub logs: BTreeMap<TopicIdPartition, LogPosition>,
    pub partitions: Vec<PartitionStatus>,
    pub committing: Vec<ProducerId>,
    /// The groups' offsets, by the log of their coordinator.
    pub groups: BTreeMap<TopicIdPartition, Vec<GroupOffsets>>,
    /// The error codes of the groups whose offsets were not written.
    pub rejected_groups: BTreeMap<String, i16>,
}
wire_struct!(StepReport: error, logs, partitions, committing, groups, rejected_groups);

impl Document for StepReport {
    const MAGIC: [u8; 4] = *b"MSTR";
}

impl StepReport {
    pub fn failed(error: impl ToString) -> Self {
        StepReport { error: Some(error.to_string()), ..StepReport::default() }
    }

    pub fn merge(mut self, mut other: StepReport) -> Self {
        self.error = self.error.or(other.error);
        // Inserts the smaller report into the larger one.
        if self.logs.len() < other.logs.len() {
            std::mem::swap(&mut self.logs, &mut other.logs);
            std::mem::swap(&mut self.groups, &mut other.groups);
        }
        for (id, position) in other.logs {
            if self.logs.get(&id).is_none_or(|known| known.leader_epoch < position.leader_epoch) {
                self.logs.insert(id, position);
                self.groups.remove(&id);
                self.groups.extend(other.groups.remove_entry(&id));
            }
        }
        self.partitions.extend(other.partitions);
        self.committing.extend(other.committing);
        self.rejected_groups.extend(other.rejected_groups);
        self
    }

    /// A log's position, if its leader in `image` has reported it.
    pub fn current(&self, image: &MetadataImage, id: TopicIdPartition) -> Option<LogPosition> {
        let epoch = image.partition(id)?.leader_epoch;
        self.logs.get(&id).copied().filter(|position| position.leader_epoch == epoch)
    }
}

#[cfg(test)]
mod tests {
    use storage::PartitionId;

    use super::*;

    #[test]
    fn the_report_of_a_stale_leader_is_dropped_in_either_order() {
        let id = TopicIdPartition::new(uuid::Uuid::from_u128(1), PartitionId(0));
        let report = |epoch, group: &str| StepReport {
            logs: [(
                id,
                LogPosition { leader_epoch: LeaderEpoch(epoch), offset: Offset(5), is_final: false },
            )]
            .into(),
            groups: [(id, vec![GroupOffsets { group: group.to_owned(), ..GroupOffsets::default() }])].into(),
            ..StepReport::default()
        };
        assert_eq!(report(1, "stale").merge(report(2, "current")), report(2, "current"));
        assert_eq!(report(2, "current").merge(report(1, "stale")), report(2, "current"));
        assert_eq!(StepReport::from_bytes(&report(2, "current").to_bytes()), Ok(report(2, "current")));
    }
}
