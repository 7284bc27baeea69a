//! What the leader of a mirrored partition knows about its progress.

use storage::{LeaderEpoch, Offset, TopicIdPartition, wire_struct};

use crate::metadata::mirror::Problem;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionStatus {
    /// The local id.
    pub id: TopicIdPartition,
    pub log_start_offset: Offset,
    pub high_watermark: Offset,
    /// The source's last known high watermark.
    pub source_end: Option<Offset>,
    /// The source's leader epoch in which the log is known to be a prefix of the source's.
    pub verified_epoch: Option<LeaderEpoch>,
    /// From here on, the source had neither compacted nor deleted a record before it was copied.
    pub gap_end: Offset,
    /// Whether the log is empty, or had all of the source's records a few seconds ago.
    pub is_caught_up: bool,
    /// Whether the log has lagged for so long that the source may have removed tombstones that it lacks.
    pub is_overdue: bool,
    /// Whether the source may have records that were removed here during a drill, or by a repair or rebuild.
    pub is_trimmed: bool,
    /// Whether the leader's segments or chunks have damage that is not repaired yet.
    pub is_damaged: bool,
    pub problem: Option<Problem>,
}
wire_struct!(PartitionStatus: id, log_start_offset, high_watermark, source_end, verified_epoch, gap_end, is_caught_up, is_overdue, is_trimmed, is_damaged, problem);

impl PartitionStatus {
    /// Searches a list that is ordered by id.
    pub fn find(partitions: &[PartitionStatus], id: TopicIdPartition) -> Option<&PartitionStatus> {
        partitions.binary_search_by_key(&id, |status| status.id).ok().map(|index| &partitions[index])
    }
}
