//! Cached partition leaders, for operations that send many requests to the same topics.

use std::collections::BTreeMap;

use crate::{Client, ClientError, Topic, TopicPartition, Transport};

/// The metadata of some topics. Operations that are routed with it mark it stale when a leader is missing or returns an error.
#[derive(Debug, Default)]
pub struct LeaderCache {
    topics: BTreeMap<String, Topic>,
    is_stale: bool,
}

/// Items grouped by the leader of their partition, in their original order.
pub(crate) struct Routed<I> {
    pub(crate) by_leader: BTreeMap<i32, Vec<I>>,
    /// The partitions that have no leader.
    pub(crate) offline: Vec<TopicPartition>,
}

impl LeaderCache {
    /// The cached topics, by name.
    pub fn topics(&self) -> &BTreeMap<String, Topic> {
        &self.topics
    }

    /// Whether the next [`Client::refresh_leaders`] fetches metadata even for cached topics.
    pub fn is_stale(&self) -> bool {
        self.is_stale
    }

    /// Marks the cache stale.
    pub fn invalidate(&mut self) {
        self.is_stale = true;
    }

    /// Adds or replaces `topics`, and keeps the others.
    pub(crate) fn update(&mut self, topics: BTreeMap<String, Topic>) {
        self.topics.extend(topics);
        self.is_stale = false;
    }

    pub(crate) fn leader(&self, partition: &TopicPartition) -> Option<i32> {
        let found = self.topics.get(&partition.topic)?.partition(partition.partition)?;
        Some(found.leader).filter(|leader| *leader >= 0)
    }

    pub(crate) fn route<I>(
        &mut self,
        items: impl IntoIterator<Item = I>,
        partition_of: impl Fn(&I) -> &TopicPartition,
    ) -> Routed<I> {
        let mut routed = Routed { by_leader: BTreeMap::new(), offline: Vec::new() };
        for item in items {
            match self.leader(partition_of(&item)) {
                Some(leader) => routed.by_leader.entry(leader).or_default().push(item),
                None => routed.offline.push(partition_of(&item).clone()),
            }
        }
        self.is_stale |= !routed.offline.is_empty();
        routed
    }
}

impl<T: Transport> Client<T> {
    /// Replaces the contents of `cache` with the metadata of `names`, if it is stale or lacks one of them.
    pub async fn refresh_leaders(&self, cache: &mut LeaderCache, names: &[&str]) -> Result<(), ClientError> {
        if cache.is_stale || names.iter().any(|name| !cache.topics.contains_key(*name)) {
            *cache = LeaderCache { topics: self.topics_named(names).await?, is_stale: false };
        }
        Ok(())
    }
}
