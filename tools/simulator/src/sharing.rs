//! The invariants of a group: each partition has at most one owner, and committed offsets are not lost.

use std::collections::{BTreeMap, BTreeSet};

use storage::TopicIdPartition;

/// The offset commits of one partition's successive owners.
#[derive(Debug, Default)]
struct Committed {
    /// The last offset that was allocated for a commit.
    last: i64,
    /// The last offset that was acknowledged or fetched.
    acknowledged: Option<i64>,
    /// Commits with an unknown outcome.
    unknown: BTreeSet<i64>,
}

/// The partition owners and committed offsets of one group.
#[derive(Debug, Default)]
pub struct Sharing {
    owners: BTreeMap<TopicIdPartition, usize>,
    offsets: BTreeMap<TopicIdPartition, Committed>,
}

impl Sharing {
    /// Replaces a member's partitions. Fails if another member owns one of them.
    pub fn owns(
        &mut self,
        member: usize,
        partitions: &BTreeSet<TopicIdPartition>,
    ) -> Result<(), (TopicIdPartition, String)> {
        self.owners.retain(|_, owner| *owner != member);
        let mut result = Ok(());
        for id in partitions {
            if let Some(other) = self.owners.insert(*id, member) {
                result = Err((*id, format!("members {other} and {member} own it at the same time")));
            }
        }
        result
    }

    /// How many partitions have an owner.
    pub fn owned_partitions(&self) -> usize {
        self.owners.len()
    }

    /// Allocates the next offset for the partition's owner to commit.
    pub fn offset_to_commit(&mut self, id: TopicIdPartition) -> i64 {
        let committed = self.offsets.entry(id).or_default();
        committed.last += 1;
        committed.unknown.insert(committed.last);
        committed.last
    }

    /// Records an acknowledged commit.
    pub fn offset_committed(&mut self, id: TopicIdPartition, offset: i64) {
        let committed = self.offsets.entry(id).or_default();
        committed.unknown.remove(&offset);
        committed.acknowledged = Some(offset);
    }

    /// Checks that a fetched offset is the last acknowledged one, or one with an unknown outcome.
    pub fn offset_found(&mut self, id: TopicIdPartition, found: i64) -> Result<(), String> {
        let committed = self.offsets.entry(id).or_default();
        if committed.unknown.remove(&found) {
            // An offset that has been fetched must not be lost.
            committed.acknowledged = Some(found);
        }
        if found == committed.acknowledged.unwrap_or(-1) {
            return Ok(());
        }
        Err(format!("its owner finds the committed offset {found}, which contradicts {committed:?}"))
    }
}
