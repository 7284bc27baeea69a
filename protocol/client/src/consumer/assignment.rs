//! A consumer's partitions and their positions.

use std::collections::{BTreeMap, BTreeSet};

use super::ConsumerConfig;
use super::recovery::Recovery;
use crate::{LeaderCache, LogPosition, OffsetSpec, Topic, TopicPartition};

#[derive(Debug, Clone, Copy)]
pub(super) struct Position {
    /// The offset of the next record.
    pub(super) next: i64,
    /// The offset at which to stop. Ignored with `follow`.
    pub(super) end: i64,
}

/// Reads the assigned partitions from their leaders, across leader changes and broker restarts. See
/// [`Consumer::poll`].
#[derive(Debug)]
pub struct Consumer {
    pub(super) config: ConsumerConfig,
    pub(super) leaders: LeaderCache,
    pub(super) positions: BTreeMap<TopicPartition, Position>,
    /// Assigned partitions whose offsets have not been looked up yet, with their start positions.
    pub(super) unresolved: BTreeMap<TopicPartition, LogPosition>,
    pub(super) records_left: Option<u64>,
    /// The sum of the offset ranges of all partitions resolved so far, minus what was still unread when a
    /// topic was recreated.
    pub(super) total_offsets: i64,
    pub(super) recovery: Recovery,
}

impl Consumer {
    /// A consumer of `topics`, by name, with no partitions assigned.
    pub fn new(topics: BTreeMap<String, Topic>, config: ConsumerConfig) -> Consumer {
        let mut leaders = LeaderCache::default();
        leaders.update(topics);
        Consumer {
            config,
            leaders,
            positions: BTreeMap::new(),
            unresolved: BTreeMap::new(),
            records_left: config.max_records,
            total_offsets: 0,
            recovery: Recovery::default(),
        }
    }

    /// The latest metadata of the topics, by name.
    pub fn topics(&self) -> &BTreeMap<String, Topic> {
        self.leaders.topics()
    }

    /// Adds a partition, starting at `offset` or else at [`ConsumerConfig::from`].
    pub fn assign(&mut self, partition: TopicPartition, offset: Option<i64>) {
        self.unresolved.insert(partition, offset.map_or(self.config.from, LogPosition::Offset));
    }

    /// The assigned partitions.
    pub fn assignment(&self) -> BTreeSet<TopicPartition> {
        self.positions.keys().chain(self.unresolved.keys()).cloned().collect()
    }

    /// Removes all partitions that are not in `partitions`.
    pub fn retain(&mut self, partitions: &BTreeSet<TopicPartition>) {
        self.positions.retain(|partition, _| partitions.contains(partition));
        self.unresolved.retain(|partition, _| partitions.contains(partition));
    }

    /// The offset of the next record in each partition whose offsets have been looked up.
    pub fn positions(&self) -> impl Iterator<Item = (&TopicPartition, i64)> {
        self.positions.iter().map(|(partition, position)| (partition, position.next))
    }

    /// The number of offsets consumed, and the number between the starts and ends of the partitions.
    pub fn progress(&self) -> (u64, u64) {
        let left: i64 = self.positions.values().map(|position| (position.end - position.next).max(0)).sum();
        ((self.total_offsets - left).max(0) as u64, self.total_offsets.max(0) as u64)
    }

    /// Whether the record limit or the end of every partition has been reached.
    pub fn is_finished(&self) -> bool {
        let is_at_end =
            !self.config.follow && self.unresolved.is_empty() && self.fetchable().next().is_none();
        self.is_at_record_limit() || is_at_end
    }

    /// Moves the assigned partitions of a recreated topic to their log start offsets.
    pub(super) fn restart(&mut self, topic: &Topic) {
        for partition in self.assignment().into_iter().filter(|partition| partition.topic == topic.name) {
            if let Some(position) = self.positions.remove(&partition) {
                self.total_offsets -= (position.end - position.next).max(0);
            }
            if self.config.assign_new_partitions && topic.partition(partition.partition).is_none() {
                self.unresolved.remove(&partition);
            } else {
                self.unresolved.insert(partition, LogPosition::Spec(OffsetSpec::Earliest));
            }
        }
    }

    pub(super) fn is_at_record_limit(&self) -> bool {
        self.records_left == Some(0)
    }

    /// The partitions that have records left, now or in the future, with their fetch offsets.
    pub(super) fn fetchable(&self) -> impl Iterator<Item = (TopicPartition, i64)> {
        let unfinished =
            self.positions.iter().filter(|(_, position)| self.config.follow || position.next < position.end);
        unfinished.map(|(partition, position)| (partition.clone(), position.next))
    }
}
