//! The partition set used for current and target assignments.

use std::cmp::Ordering;
use std::rc::Rc;

use storage::types::{PartitionId, TopicIdPartition};
use uuid::Uuid;

/// An immutable set of partitions, sorted by topic id and index. It is reference-counted, so members are
/// cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Partitions(Rc<Vec<TopicIdPartition>>);

impl Partitions {
    /// Sorts and deduplicates `partitions`.
    pub fn new(mut partitions: Vec<TopicIdPartition>) -> Self {
        partitions.sort_unstable();
        partitions.dedup();
        Partitions(Rc::new(partitions))
    }

    /// Builds a set from the per-topic lists of a message or record.
    pub fn from_topics<'a>(topics: impl IntoIterator<Item = (Uuid, &'a [i32])>) -> Self {
        let topics = topics.into_iter();
        let expand = |(topic_id, partitions): (Uuid, &'a [i32])| {
            partitions.iter().map(move |partition| TopicIdPartition::new(topic_id, PartitionId(*partition)))
        };
        Partitions::new(topics.flat_map(expand).collect())
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The partitions in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = TopicIdPartition> + '_ {
        self.0.iter().copied()
    }

    pub fn contains(&self, partition: TopicIdPartition) -> bool {
        self.0.binary_search(&partition).is_ok()
    }

    /// Whether every partition of this set is in `other`.
    pub fn is_subset(&self, other: &Partitions) -> bool {
        self.difference(other).is_empty()
    }

    /// Whether the sets have any partition in common.
    pub fn intersects(&self, other: &Partitions) -> bool {
        self.0.iter().any(|partition| other.contains(*partition))
    }

    /// The partitions that are in both sets.
    pub fn intersection(&self, other: &Partitions) -> Partitions {
        self.filter(|partition| other.contains(partition))
    }

    /// The partitions of this set that are not in `other`.
    pub fn difference(&self, other: &Partitions) -> Partitions {
        self.filter(|partition| !other.contains(partition))
    }

    /// The partitions that are in at least one of the sets.
    pub fn union(&self, other: &Partitions) -> Partitions {
        match (self.is_empty(), other.is_empty()) {
            (_, true) => self.clone(),
            (true, _) => other.clone(),
            _ => Partitions::new(self.iter().chain(other.iter()).collect()),
        }
    }

    /// Returns the partitions that satisfy `keep`. Shares the allocation if all of them do.
    pub fn filter(&self, mut keep: impl FnMut(TopicIdPartition) -> bool) -> Partitions {
        let kept: Vec<_> = self.iter().filter(|partition| keep(*partition)).collect();
        if kept.len() == self.len() { self.clone() } else { Partitions(Rc::new(kept)) }
    }

    /// Groups the partitions by topic, as in messages and records.
    pub fn by_topic(&self) -> Vec<(Uuid, Vec<i32>)> {
        let same_topic =
            |a: &TopicIdPartition, b: &TopicIdPartition| a.topic_id.cmp(&b.topic_id) == Ordering::Equal;
        let topics = self.0.chunk_by(same_topic);
        topics
            .map(|chunk| (chunk[0].topic_id, chunk.iter().map(|partition| partition.partition.0).collect()))
            .collect()
    }
}

impl FromIterator<TopicIdPartition> for Partitions {
    fn from_iter<I: IntoIterator<Item = TopicIdPartition>>(partitions: I) -> Self {
        Partitions::new(partitions.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(partitions: &[(u128, i32)]) -> Partitions {
        let to_partition = |&(topic, partition): &(u128, i32)| {
            TopicIdPartition::new(Uuid::from_u128(topic), PartitionId(partition))
        };
        partitions.iter().map(to_partition).collect()
    }

    #[test]
    fn a_set_round_trips_through_per_topic_lists() {
        let partitions = set(&[(2, 1), (1, 0), (1, 3), (2, 0), (1, 3)]);
        let topics = partitions.by_topic();
        assert_eq!(topics, vec![(Uuid::from_u128(1), vec![0, 3]), (Uuid::from_u128(2), vec![0, 1])]);
        assert_eq!(
            Partitions::from_topics(topics.iter().map(|(id, list)| (*id, list.as_slice()))),
            partitions
        );
    }

    #[test]
    fn set_operations_return_the_expected_partitions() {
        let (a, b) = (set(&[(1, 0), (1, 1), (2, 0)]), set(&[(1, 1), (3, 0)]));
        assert_eq!(a.intersection(&b), set(&[(1, 1)]));
        assert_eq!(a.difference(&b), set(&[(1, 0), (2, 0)]));
        assert_eq!(a.union(&b), set(&[(1, 0), (1, 1), (2, 0), (3, 0)]));
        assert!(a.intersects(&b) && !a.is_subset(&b) && a.intersection(&b).is_subset(&b));
        assert!(Partitions::default().is_subset(&b) && !Partitions::default().intersects(&b));
    }
}
