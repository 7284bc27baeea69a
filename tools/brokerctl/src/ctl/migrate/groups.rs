//! Committed offsets of groups, brought from the old cluster to the new one again and again. As offsets are the same in both, they are taken as they are.
//!
//! A group that has members in the new cluster has been switched: it is left alone. Where somebody has committed more there than in the old cluster, the offset stays: it
//! would be read twice.

use std::collections::{BTreeMap, BTreeSet};

use protocol::error::ErrorCode;

use super::board::Board;
use super::selection::SelectionArgs;
use crate::client::{Client, ClientError, Committed, GroupListing, TopicPartition};

/// One group of the old cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupState {
    /// Its id.
    pub id: String,
    /// Partitions of which it has committed offsets.
    pub partitions: usize,
    /// Those of them whose offset in the new cluster is another one.
    pub different: usize,
    /// Whether it has members in the old cluster.
    pub is_used_in_old: bool,
    /// Whether it has members in the new cluster.
    pub is_used_in_new: bool,
}

/// Brings offsets over.
#[derive(Debug, Default)]
pub struct GroupSync {
    /// What was committed from here: nobody else has, as long as it stands there.
    written: BTreeMap<(String, TopicPartition), i64>,
}

impl GroupSync {
    /// Commits in the new cluster what has changed in the old one, and answers how the groups are. Without `writes` nothing is committed.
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
                    // A consumer that begins behind the end of the copy would be sent elsewhere.
                    let offset = committed.offset.min(*ends.get(&partition)?);
                    Some((partition, Committed { offset, ..committed }))
                })
                .collect();
            let is_used_in_old = is_used(old, group)?;
            // Members that have yet to commit something count as well.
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
                    // A member has come in this moment.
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

    /// What is to be committed of `wanted` where `found` is committed.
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
        // Old brokers do not tell in a list.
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
        // 1 is the same, 2 was read further here, 3 was reset in the old cluster since it was brought here.
        let found = offsets(&[(0, 2), (1, 5), (2, 9), (3, 30)]);
        let changes = sync.changes("g", wanted.clone(), &found);
        assert_eq!(changes, offsets(&[(0, 5), (3, 5), (4, 5)]));
        assert_eq!(sync.changes("h", wanted, &found), offsets(&[(0, 5), (4, 5)]));
    }
}
