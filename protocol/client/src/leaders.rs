//! Routing to partition leaders: a cache for operations that send many requests to the same topics, and
//! retries for single queries.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use protocol::error::ErrorCode;

use crate::{Client, ClientError, PartitionsByBroker, Topic, TopicPartition, Transport};

/// The metadata of some topics. Operations that are routed with it mark it stale when a leader is missing or
/// returns an error.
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

    /// Runs `query`, and repeats it while a leader has moved, is not ready, or has not learned of a new
    /// partition yet.
    pub async fn on_leaders<R>(
        &self,
        mut leaders: PartitionsByBroker,
        mut query: impl AsyncFnMut(&PartitionsByBroker) -> Result<R, ClientError>,
    ) -> Result<R, ClientError> {
        let is_transient = Cell::new(false);
        let attempt = async || {
            let result = query(&leaders).await;
            is_transient.set(match result.as_ref().err().and_then(ClientError::code) {
                // A new leader needs a moment to learn its high watermark.
                Some(ErrorCode::OFFSET_NOT_AVAILABLE) => true,
                // Like Kafka's clients: after a disk failure, another replica takes over.
                Some(ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::KAFKA_STORAGE_ERROR) => {
                    self.reroute_to_current_leaders(&mut leaders).await?;
                    true
                }
                Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => self.all_exist(&leaders).await,
                _ => false,
            });
            result
        };
        self.retry(attempt, |_| is_transient.get()).await
    }

    async fn reroute_to_current_leaders(&self, leaders: &mut PartitionsByBroker) -> Result<(), ClientError> {
        let partitions: Vec<TopicPartition> = leaders.partitions().collect();
        let topics = self.topics_named(&topic_names(&partitions)).await?;
        let current = PartitionsByBroker::leaders(topics.values(), &partitions);
        // Do not drop a partition that is temporarily leaderless.
        if current.partitions().count() == partitions.len() {
            *leaders = current;
        }
        Ok(())
    }

    /// Whether the metadata of at least one broker has all the partitions. The other brokers may merely be
    /// lagging.
    async fn all_exist(&self, leaders: &PartitionsByBroker) -> bool {
        let partitions: Vec<TopicPartition> = leaders.partitions().collect();
        let names = topic_names(&partitions);
        for broker in self.cached_brokers().into_keys() {
            let Ok(topics) = self.topics_known_to(broker, &names).await else { continue };
            let exists = |wanted: &TopicPartition| matches!(topics.get(&wanted.topic), Some(Ok(topic)) if topic.partition(wanted.partition).is_some());
            if partitions.iter().all(exists) {
                return true;
            }
        }
        false
    }
}

fn topic_names(partitions: &[TopicPartition]) -> Vec<&str> {
    let names: BTreeSet<&str> = partitions.iter().map(|partition| partition.topic.as_str()).collect();
    names.into_iter().collect()
}
