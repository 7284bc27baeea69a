//! Periodically copies committed offsets from the source cluster to the target. Records keep their offsets,
//! so no translation is needed.
//!
//! A group with members in the target cluster has been switched, and is skipped. A higher offset that another
//! client has committed in the target is kept, because lowering it would redeliver records.

use std::collections::{BTreeMap, BTreeSet};

use coord::mirror::groups::clamped;
use protocol::error::ErrorCode;
use storage::Offset;

use super::selection::SelectionArgs;
use super::tracker::ProgressTracker;
use crate::client::{Client, ClientError, CommittedOffset, GroupListing, TopicPartition};

/// The migration state of one source group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct GroupState {
    pub id: String,
    /// The number of migrated partitions for which the group has committed offsets.
    pub partitions: usize,
    /// The number of those partitions whose committed offset differs in the target cluster.
    pub different: usize,
    /// Whether the group has members in the source cluster.
    pub is_active_in_source: bool,
    /// Whether the group has members in the target cluster.
    pub is_active_in_target: bool,
}

/// Copies committed offsets to the target cluster.
#[derive(Debug, Default)]
pub(crate) struct GroupSync {
    /// The offsets that this process has committed. While the target still has such an offset, no other
    /// client has committed since.
    written: BTreeMap<(String, TopicPartition), i64>,
}

impl GroupSync {
    /// Compares the groups' offsets in both clusters and returns their states. If `commit` is set, commits
    /// the changes in the target.
    pub(crate) fn sync(
        &mut self,
        (source, target): (&mut Client, &mut Client),
        tracker: &ProgressTracker,
        selection: &SelectionArgs,
        commit: bool,
    ) -> Result<Vec<GroupState>, ClientError> {
        let ends: BTreeMap<TopicPartition, i64> = {
            let partitions = tracker.partitions();
            let copied = partitions.iter().filter(|(_, progress)| progress.is_active());
            copied
                .filter_map(|(partition, progress)| Some((partition.clone(), progress.confirmed_end()?)))
                .collect()
        };
        let topics: BTreeSet<&str> = ends.keys().map(|partition| partition.topic.as_str()).collect();
        let target_groups: BTreeMap<String, GroupListing> =
            target.list_groups(&[], &[])?.into_iter().map(|group| (group.id.clone(), group)).collect();
        let mut states = Vec::new();
        for group in source.list_groups(&[], &[])?.iter().filter(|group| selection.includes_group(group)) {
            let committed = source.committed(&group.id)?;
            let desired: BTreeMap<TopicPartition, CommittedOffset> = committed
                .into_iter()
                .filter_map(|(partition, committed)| {
                    let offset = clamped(Offset(committed.offset), Offset(*ends.get(&partition)?)).0;
                    Some((partition, CommittedOffset { offset, ..committed }))
                })
                .collect();
            let is_active_in_source = is_active(source, group)?;
            // Include groups whose members have not committed yet.
            if desired.is_empty() && !(is_active_in_source && is_consuming(source, &group.id, &topics)?) {
                continue;
            }
            let copy = target_groups.get(&group.id);
            let current = match copy {
                Some(_) => target.committed(&group.id)?,
                None => BTreeMap::new(),
            };
            let mut state = GroupState {
                id: group.id.clone(),
                partitions: desired.len(),
                different: desired
                    .iter()
                    .filter(|(partition, entry)| current.get(partition) != Some(entry))
                    .count(),
                is_active_in_source,
                is_active_in_target: copy.map_or(Ok(false), |copy| is_active(target, copy))?,
            };
            if commit && !state.is_active_in_target && state.different > 0 {
                let changes = self.changes(&group.id, desired, &current);
                match target.commit_with_metadata(&group.id, None, &changes) {
                    Ok(()) => {
                        state.different = state.different.saturating_sub(changes.len());
                        for (partition, entry) in changes {
                            self.written.insert((group.id.clone(), partition), entry.offset);
                        }
                    }
                    // A member has just joined.
                    Err(error) if error.code() == Some(ErrorCode::UNKNOWN_MEMBER_ID) => {
                        state.is_active_in_target = true;
                    }
                    Err(error) => return Err(error),
                }
            }
            states.push(state);
        }
        Ok(states)
    }

    /// Returns the `desired` offsets to commit, given the target's `current` ones.
    fn changes(
        &self,
        group: &str,
        desired: BTreeMap<TopicPartition, CommittedOffset>,
        current: &BTreeMap<TopicPartition, CommittedOffset>,
    ) -> BTreeMap<TopicPartition, CommittedOffset> {
        let needs_commit =
            |(partition, desired): &(TopicPartition, CommittedOffset)| match current.get(partition) {
                None => true,
                Some(existing) if existing == desired => false,
                Some(existing) => {
                    let written = self.written.get(&(group.to_owned(), partition.clone()));
                    written == Some(&existing.offset) || existing.offset <= desired.offset
                }
            };
        desired.into_iter().filter(needs_commit).collect()
    }
}

/// Whether members of a group are assigned partitions of these topics.
fn is_consuming(client: &mut Client, group: &str, topics: &BTreeSet<&str>) -> Result<bool, ClientError> {
    match client.describe_group(group) {
        Ok(description) => {
            let assigned = description.members.iter().flat_map(|member| member.assignment.keys());
            Ok(assigned.into_iter().any(|topic| topics.contains(topic.as_str())))
        }
        Err(ClientError::NoSuchGroup { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Whether a group has members.
fn is_active(client: &mut Client, group: &GroupListing) -> Result<bool, ClientError> {
    match group.state.as_str() {
        "Empty" | "Dead" => Ok(false),
        // Older brokers omit the state from ListGroups.
        "" => match client.describe_group(&group.id) {
            Ok(description) => Ok(!description.members.is_empty()),
            Err(ClientError::NoSuchGroup { .. }) => Ok(false),
            Err(error) => Err(error),
        },
        _ => Ok(true),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_is_rewound_only_if_no_other_client_has_committed() {
        let partition = |index| TopicPartition::new("t", index);
        let committed = |offset| CommittedOffset { offset, metadata: String::new() };
        let offsets = |pairs: &[(i32, i64)]| -> BTreeMap<TopicPartition, CommittedOffset> {
            pairs.iter().map(|(index, offset)| (partition(*index), committed(*offset))).collect()
        };
        let mut sync = GroupSync::default();
        sync.written.insert(("g".to_owned(), partition(3)), 30);
        let desired = offsets(&[(0, 5), (1, 5), (2, 5), (3, 5), (4, 5)]);
        // Partition 1 is unchanged, 2 was consumed further in the target, and 3 was reset in the source after
        // it was copied.
        let current = offsets(&[(0, 2), (1, 5), (2, 9), (3, 30)]);
        let changes = sync.changes("g", desired.clone(), &current);
        assert_eq!(changes, offsets(&[(0, 5), (3, 5), (4, 5)]));
        assert_eq!(sync.changes("h", desired, &current), offsets(&[(0, 5), (4, 5)]));
    }
}
