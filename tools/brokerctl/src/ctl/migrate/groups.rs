//! Periodically copies committed offsets from the source cluster to the target. Records keep their offsets,
//! so no translation is needed.
//!
//! A group with members in the target cluster has been switched, and is skipped. A higher offset that another
//! client has committed in the target is kept, because lowering it would redeliver records.

use std::collections::{BTreeMap, BTreeSet};

use protocol::error::ErrorCode;

use super::board::Board;
use super::selection::SelectionArgs;
use crate::client::{Client, ClientError, Committed, GroupListing, TopicPartition};

/// The migration state of one source group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupState {
    pub id: String,
    /// The number of migrated partitions for which the group has committed offsets.
    pub partitions: usize,
    /// The number of those partitions whose committed offset differs in the target cluster.
    pub different: usize,
    /// Whether the group has members in the source cluster.
    pub is_used_in_old: bool,
    /// Whether the group has members in the target cluster.
    pub is_used_in_new: bool,
}

/// Copies committed offsets to the target cluster.
#[derive(Debug, Default)]
pub struct GroupSync {
    /// The offsets that this process has committed. While the target still has such an offset, no other
    /// client has committed since.
    written: BTreeMap<(String, TopicPartition), i64>,
}

impl GroupSync {
    /// Compares the groups' offsets in both clusters and returns their states. If `commit` is set, commits
    /// the changes in the target.
    pub fn sync(
        &mut self,
        (old, new): (&mut Client, &mut Client),
        board: &Board,
        selection: &SelectionArgs,
        writes: bool,
    ) -> Result<Vec<GroupState>, ClientError> {
        let ends: BTreeMap<TopicPartition, i64> = {
            let partitions = board.partitions();
            let copied = partitions.iter().filter(|(_, copying)| copying.is_going_on());
            copied
                .filter_map(|(partition, copying)| Some((partition.clone(), copying.confirmed_end()?)))
                .collect()
        };
        let topics: BTreeSet<&str> = ends.keys().map(|partition| partition.topic.as_str()).collect();
        let there: BTreeMap<String, GroupListing> =
            new.list_groups(&[], &[])?.into_iter().map(|group| (group.id.clone(), group)).collect();
        let mut states = Vec::new();
        for group in old.list_groups(&[], &[])?.iter().filter(|group| selection.has_group(group)) {
            let committed = old.committed(&group.id)?;
            let wanted: BTreeMap<TopicPartition, Committed> = committed
                .into_iter()
                .filter_map(|(partition, committed)| {
                    // An offset beyond the copy's log end offset would trigger the consumer's offset reset.
                    let offset = committed.offset.min(*ends.get(&partition)?);
                    Some((partition, Committed { offset, ..committed }))
                })
                .collect();
            let is_used_in_old = is_used(old, group)?;
            // Include groups whose members have not committed yet.
            if wanted.is_empty() && !(is_used_in_old && reads(old, &group.id, &topics)?) {
                continue;
            }
            let copy = there.get(&group.id);
            let found = match copy {
                Some(_) => new.committed(&group.id)?,
                None => BTreeMap::new(),
            };
            let mut state = GroupState {
                id: group.id.clone(),
                partitions: wanted.len(),
                different: wanted.iter().filter(|(partition, at)| found.get(partition) != Some(at)).count(),
                is_used_in_old,
                is_used_in_new: copy.map_or(Ok(false), |copy| is_used(new, copy))?,
            };
            if writes && !state.is_used_in_new && state.different > 0 {
                let changes = self.changes(&group.id, wanted, &found);
                match new.commit_with_metadata(&group.id, None, &changes) {
                    Ok(()) => {
                        state.different = state.different.saturating_sub(changes.len());
                        for (partition, at) in changes {
                            self.written.insert((group.id.clone(), partition), at.offset);
                        }
                    }
                    // A member has just joined.
                    Err(error) if error.code() == Some(ErrorCode::UNKNOWN_MEMBER_ID) => {
                        state.is_used_in_new = true;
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
        wanted: BTreeMap<TopicPartition, Committed>,
        found: &BTreeMap<TopicPartition, Committed>,
    ) -> BTreeMap<TopicPartition, Committed> {
        let is_to_change = |(partition, wanted): &(TopicPartition, Committed)| match found.get(partition) {
            None => true,
            Some(there) if there == wanted => false,
            Some(there) => {
                let written = self.written.get(&(group.to_owned(), partition.clone()));
                written == Some(&there.offset) || there.offset <= wanted.offset
            }
        };
        wanted.into_iter().filter(is_to_change).collect()
    }
}

/// Whether members of a group are assigned partitions of these topics.
fn reads(client: &mut Client, group: &str, topics: &BTreeSet<&str>) -> Result<bool, ClientError> {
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
fn is_used(client: &mut Client, group: &GroupListing) -> Result<bool, ClientError> {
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
    fn offsets_move_forward_and_back_only_where_nobody_else_has_committed() {
        let partition = |index| TopicPartition::new("t", index);
        let at = |offset| Committed { offset, metadata: String::new() };
        let offsets = |pairs: &[(i32, i64)]| -> BTreeMap<TopicPartition, Committed> {
            pairs.iter().map(|(index, offset)| (partition(*index), at(*offset))).collect()
        };
        let mut sync = GroupSync::default();
        sync.written.insert(("g".to_owned(), partition(3)), 30);
        let wanted = offsets(&[(0, 5), (1, 5), (2, 5), (3, 5), (4, 5)]);
        // Partition 1 is unchanged, 2 was consumed further in the target, and 3 was reset in the source after
        // it was copied.
        let found = offsets(&[(0, 2), (1, 5), (2, 9), (3, 30)]);
        let changes = sync.changes("g", wanted.clone(), &found);
        assert_eq!(changes, offsets(&[(0, 5), (3, 5), (4, 5)]));
        assert_eq!(sync.changes("h", wanted, &found), offsets(&[(0, 5), (4, 5)]));
    }
}
