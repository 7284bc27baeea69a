//! The group offsets that a copy gets. Records keep their offsets, so no translation is needed.

use std::collections::BTreeMap;

use storage::{Offset, TopicIdPartition};

use super::Selection;
use crate::metadata::mirror::{CommittedOffset, GroupOffsets, Mirror};

/// The offset to commit in a copy that ends at `end`. A later one would trigger the consumer's offset reset.
pub fn clamped(offset: Offset, end: Offset) -> Offset {
    offset.min(end)
}

/// The selected groups' offsets in mirrored partitions, with local ids, and [`clamped`] to the `end` of each local
/// partition. Omits the partitions without an end, and the groups that are left without offsets.
pub fn to_local(
    mirror: &Mirror,
    selection: &Selection,
    groups: &[GroupOffsets],
    end: &dyn Fn(TopicIdPartition) -> Option<Offset>,
) -> Vec<GroupOffsets> {
    let local_ids: BTreeMap<_, _> =
        mirror.topics.iter().map(|(id, topic)| (topic.source_topic_id, *id)).collect();
    let local = |committed: &CommittedOffset| {
        let id = TopicIdPartition::new(*local_ids.get(&committed.id.topic_id)?, committed.id.partition);
        mirror.partition(id).filter(|_| committed.offset >= Offset::ZERO)?;
        Some(CommittedOffset {
            id,
            offset: clamped(committed.offset, end(id)?),
            metadata: committed.metadata.clone(),
        })
    };
    let selected = groups.iter().filter(|group| selection.includes_group(&group.group));
    let mapped = selected.map(|group| GroupOffsets {
        group: group.group.clone(),
        offsets: group.offsets.iter().filter_map(local).collect(),
        ..*group
    });
    mapped.filter(|group| !group.offsets.is_empty()).collect()
}
