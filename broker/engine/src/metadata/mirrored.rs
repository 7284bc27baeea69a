//! What the state of a mirror requires of a partition's replicas.

use coord::metadata::MetadataImage;
use coord::metadata::mirror::{PartitionState, Phase};
use coord::mirror::configs;
use storage::{Offset, TopicIdPartition};

/// Whether the partition's leader must truncate its log before it leads.
pub(super) fn is_truncating(image: &MetadataImage, id: TopicIdPartition) -> bool {
    let partition = image.mirrors().of_topic(id.topic_id).and_then(|mirror| mirror.partition(id));
    partition.is_some_and(|partition| matches!(partition.state, PartitionState::Truncating(_)))
}

/// The offset to which the partition's log must be able to return, or beyond which it must not be compacted.
/// `None` if it belongs to no mirror.
pub(super) fn rollback_offset(image: &MetadataImage, id: TopicIdPartition) -> Option<Offset> {
    const NEVER: Offset = Offset(i64::MAX);
    let mirror = image.mirrors().of_topic(id.topic_id)?;
    match mirror.partition(id)?.state {
        PartitionState::Resyncing(_) | PartitionState::Truncating(_) => return Some(Offset::ZERO),
        PartitionState::Stopped(_) => return Some(NEVER),
        _ if matches!(mirror.status.phase, Phase::Stopped(_) | Phase::Fenced) => return Some(NEVER),
        _ => {}
    }
    let source_id = mirror.source_id(id)?;
    let cut_end = mirror.cut.as_ref().map_or(NEVER, |cut| {
        let is_absent = [id, source_id].iter().any(|id| cut.absent_topics.contains(&id.topic_id));
        cut.end(source_id).map_or(if is_absent { NEVER } else { Offset::ZERO }, |end| end.offset)
    });
    let may_compact =
        image.topic_by_id(id.topic_id).is_some_and(|topic| configs::may_compact(&topic.configs));
    Some(if may_compact { cut_end.min(mirror.compactable_end(id)) } else { cut_end })
}
