//! Server-side partition assignors (KIP-848).
//!
//! | module | owns |
//! |---|---|
//! | `uniform` | `uniform` for groups whose members have all subscribed to the same topics |
//! | `heterogeneous` | `uniform` for all other groups |
//! | `range` | `range` |
//!
//! An assignor is a pure function of the members, their subscriptions and their previous target assignments.
//! It does not depend on hash map order, so a recovered coordinator computes the same result. Up to
//! logarithmic factors, the running time is linear in the number of members and partitions, plus the total
//! size of all members' subscriptions for `range` and `heterogeneous`.

mod heterogeneous;
mod range;
mod uniform;

use storage::types::{PartitionId, TopicIdPartition};
use uuid::Uuid;

use super::partitions::Partitions;

/// The supported assignors, named as in `group.consumer.assignors`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Assignor {
    /// `uniform`: partition counts differ by at most one where subscriptions allow it. With equal
    /// subscriptions, the number of moves is minimal.
    Uniform,
    /// `range`: consecutive partitions of each topic. With equal subscriptions, topics of the same size are
    /// co-partitioned.
    Range,
}

impl Assignor {
    /// All assignors, the default first.
    pub const ALL: [Assignor; 2] = [Assignor::Uniform, Assignor::Range];

    pub fn from_name(name: &str) -> Option<Assignor> {
        Assignor::ALL.into_iter().find(|assignor| assignor.name() == name)
    }

    pub fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    /// Returns each member's target assignment, in the order of [`GroupSpec::members`]. Every partition of a
    /// subscribed topic is assigned to exactly one member.
    pub fn assign(self, group: &GroupSpec<'_>) -> Vec<Partitions> {
        if group.members.is_empty() {
            return Vec::new();
        }
        let owners = match (self, &group.subscriptions) {
            (Assignor::Uniform, Subscriptions::Homogeneous) => uniform::assign(group),
            (Assignor::Uniform, Subscriptions::Heterogeneous(topics)) => heterogeneous::assign(group, topics),
            (Assignor::Range, _) => range::assign(group),
        };
        owners.into_partitions(group)
    }
}

/// A topic with at least one subscriber.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AssignableTopic {
    pub id: Uuid,
    pub partition_count: usize,
}

/// A member as input to an assignor.
#[derive(Debug, Clone, Copy)]
pub struct AssignableMember<'a> {
    pub member_id: &'a str,
    /// The group instance id of a static member.
    pub instance_id: Option<&'a str>,
    /// The member's previous target assignment.
    pub target: &'a Partitions,
}

/// The topic subscriptions of all members.
#[derive(Debug, Clone)]
pub enum Subscriptions {
    /// All members subscribe to all topics.
    Homogeneous,
    /// For each member, the sorted indexes of its topics in [`GroupSpec::topics`].
    Heterogeneous(Vec<Vec<usize>>),
}

/// The input of an assignor.
#[derive(Debug, Clone)]
pub struct GroupSpec<'a> {
    /// The existing topics that members have subscribed to, ascending by id.
    pub topics: Vec<AssignableTopic>,
    /// The members, ascending by member id.
    pub members: Vec<AssignableMember<'a>>,
    pub subscriptions: Subscriptions,
}

impl GroupSpec<'_> {
    /// The sorted member indexes of each topic's subscribers; `None` if subscriptions are homogeneous.
    fn subscribers(&self) -> Option<Vec<Vec<u32>>> {
        let Subscriptions::Heterogeneous(topics_by_member) = &self.subscriptions else { return None };
        let mut subscribers = vec![Vec::new(); self.topics.len()];
        for (member, topics) in topics_by_member.iter().enumerate() {
            topics.iter().for_each(|topic| subscribers[*topic].push(member as u32));
        }
        Some(subscribers)
    }
}

/// Marks a partition without an owner.
const UNASSIGNED: u32 = u32::MAX;

/// The member index of each partition's owner during an assignment, in one array that is ordered by topic.
struct Owners {
    /// The start index of each topic in `owners`, followed by the total partition count.
    starts: Vec<usize>,
    owners: Vec<u32>,
}

impl Owners {
    fn unassigned(topics: &[AssignableTopic]) -> Self {
        let mut starts = Vec::with_capacity(topics.len() + 1);
        let mut total = 0;
        for topic in topics {
            starts.push(total);
            total += topic.partition_count;
        }
        starts.push(total);
        Owners { starts, owners: vec![UNASSIGNED; total] }
    }

    /// The total partition count.
    fn len(&self) -> usize {
        self.owners.len()
    }

    /// Returns the partition's index in `owners` and its topic's index, if the partition exists.
    fn position(&self, topics: &[AssignableTopic], partition: TopicIdPartition) -> Option<(usize, usize)> {
        let topic = topics.binary_search_by_key(&partition.topic_id, |topic| topic.id).ok()?;
        let index = usize::try_from(partition.partition.0).ok()?;
        (index < topics[topic].partition_count).then(|| (self.starts[topic] + index, topic))
    }

    /// The owners of one topic's partitions.
    fn for_topic(&self, topic: usize) -> &[u32] {
        &self.owners[self.starts[topic]..self.starts[topic + 1]]
    }

    fn into_partitions(self, group: &GroupSpec<'_>) -> Vec<Partitions> {
        let mut assigned = vec![Vec::new(); group.members.len()];
        for (topic, AssignableTopic { id, .. }) in group.topics.iter().enumerate() {
            for (partition, owner) in self.for_topic(topic).iter().enumerate() {
                if *owner != UNASSIGNED {
                    assigned[*owner as usize].push(TopicIdPartition::new(*id, PartitionId(partition as i32)));
                }
            }
        }
        assigned.into_iter().map(Partitions::new).collect()
    }
}

#[cfg(test)]
mod tests;
