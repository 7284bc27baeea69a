//! What a switch does to the group offsets that this cluster has stored.

use std::collections::{BTreeMap, BTreeSet};

use storage::{Offset, TopicIdPartition, wire_struct};
use uuid::Uuid;

use crate::group::offsets::REMOVED_OFFSET;
use crate::metadata::mirror::{CommittedOffset, GroupOffsets};

/// The state of the logs after a switch. Topic ids are local.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SwitchOffsets {
    /// The known log ends.
    pub ends: BTreeMap<TopicIdPartition, Offset>,
    /// The topics that have returned to a cut.
    pub cut_topics: Vec<Uuid>,
}
wire_struct!(SwitchOffsets: ends, cut_topics);

impl SwitchOffsets {
    /// The changes to `stored` offsets that the `installed` offsets of the cut do not replace.
    ///
    /// A mirrored group loses them in the topics of the cut, because they were committed after it. All others
    /// are limited to the log ends. A group is mirrored if it is in the cut, or if it has got copied offsets since
    /// and has no members here.
    pub fn corrections(
        &self,
        mut stored: Vec<GroupOffsets>,
        installed: &[GroupOffsets],
        is_copied: &dyn Fn(&str) -> bool,
    ) -> Vec<GroupOffsets> {
        let installed: BTreeMap<_, _> = installed.iter().map(|group| (&group.group, group)).collect();
        let cut_topics: BTreeSet<_> = self.cut_topics.iter().collect();
        stored.retain_mut(|group| {
            let in_cut =
                installed.get(&group.group).filter(|other| other.is_share_group == group.is_share_group);
            let replaced: BTreeSet<_> =
                in_cut.iter().flat_map(|other| &other.offsets).map(|other| other.id).collect();
            let is_mirrored = in_cut.is_some() || !group.has_members && is_copied(&group.group);
            group.offsets.retain_mut(|CommittedOffset { id, offset, .. }| {
                let limit = match is_mirrored && cut_topics.contains(&id.topic_id) {
                    true => Some(REMOVED_OFFSET),
                    false => self.ends.get(id).copied(),
                };
                let correction = limit.filter(|limit| *limit < *offset && !replaced.contains(id));
                correction.map(|limit| *offset = limit).is_some()
            });
            !group.offsets.is_empty()
        });
        stored
    }
}

#[cfg(test)]
mod tests {
    use storage::PartitionId;

    use super::*;

    fn id(topic: u128) -> TopicIdPartition {
        TopicIdPartition::new(Uuid::from_u128(topic), PartitionId(0))
    }

    fn group(name: &str, offsets: &[(u128, i64)]) -> GroupOffsets {
        let offsets = offsets.iter().map(|&(topic, offset)| CommittedOffset {
            id: id(topic),
            offset: Offset(offset),
            metadata: String::new(),
        });
        GroupOffsets { group: name.to_owned(), offsets: offsets.collect(), ..GroupOffsets::default() }
    }

    #[test]
    fn a_cut_removes_the_later_offsets_of_mirrored_groups_and_limits_the_others() {
        let switch = SwitchOffsets {
            ends: [1, 2, 3].map(|topic| (id(topic), Offset(10))).into(),
            cut_topics: vec![id(1).topic_id, id(2).topic_id],
        };
        let active = |offsets| GroupOffsets { has_members: true, ..group("active", offsets) };
        let stored = vec![
            group("mirrored", &[(1, 20), (2, 0), (3, 20), (4, 20)]),
            group("new", &[(1, 5)]),
            group("local", &[(1, 20), (2, 5)]),
            active(&[(1, 20), (2, 5)]),
        ];
        let expected = [
            group("mirrored", &[(2, -1), (3, 10)]),
            group("new", &[(1, -1)]),
            group("local", &[(1, 10)]),
            active(&[(1, 10)]),
        ];
        assert_eq!(
            switch.corrections(stored, &[group("mirrored", &[(1, 7)])], &|id| id != "local"),
            expected
        );
    }
}
