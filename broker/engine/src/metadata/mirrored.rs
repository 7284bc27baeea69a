//! What the state of a mirror requires of a partition's replicas.

use coord::metadata::MetadataImage;
use coord::metadata::mirror::{PartitionState, Phase};
use storage::{Offset, TopicIdPartition};

/// Whether the partition's leader must truncate its log before it leads.
pub(super) fn is_truncating(image: &MetadataImage, id: TopicIdPartition) -> bool {
    let partition = image.mirrors().of_topic(id.topic_id).and_then(|mirror| mirror.partition(id));
    partition.is_some_and(|partition| matches!(partition.state, PartitionState::Truncating(_)))
}

/// The offset to which the partition's log must be able to return. `None` if it belongs to no mirror.
pub(super) fn rollback_offset(image: &MetadataImage, id: TopicIdPartition) -> Option<Offset> {
    const NEVER: Offset = Offset(i64::MAX);
    let mirror = image.mirrors().of_topic(id.topic_id)?;
    Some(match (&mirror.partition(id)?.state, &mirror.cut) {
        (PartitionState::Resyncing(_) | PartitionState::Truncating(_), _) => Offset::ZERO,
        (PartitionState::Stopped(_), _) | (_, None) => NEVER,
        _ if matches!(mirror.status.phase, Phase::Stopped(_) | Phase::Fenced) => NEVER,
        (_, Some(cut)) => {
            let source_id = mirror.source_id(id)?;
            let is_absent = [id, source_id].iter().any(|id| cut.absent_topics.contains(&id.topic_id));
            cut.end(source_id).map_or(if is_absent { NEVER } else { Offset::ZERO }, |end| end.offset)
        }
    })
}
