//! The replication lag of followers.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Client, ClientError, Topic, TopicPartition, Transport};

/// The lag of each follower in offsets, by partition and broker id.
pub type FollowerLags = BTreeMap<TopicPartition, BTreeMap<i32, i64>>;

impl<T: Transport> Client<T> {
    /// The lag of the followers of `partitions`. Offline partitions are omitted, and so are replicas on
    /// brokers that are `down`, unreachable, or unable to report their log end offsets.
    pub async fn follower_lags(
        &self,
        topics: &[Topic],
        partitions: &BTreeSet<TopicPartition>,
        down: &BTreeSet<i32>,
    ) -> Result<FollowerLags, ClientError> {
        let mut leaders: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
        let mut followers = leaders.clone();
        for topic in topics {
            for state in topic.partitions.iter().filter(|state| state.leader >= 0) {
                let partition = TopicPartition::new(&topic.name, state.index);
                if !partitions.contains(&partition) {
                    continue;
                }
                for broker in state.replicas.iter().filter(|broker| !down.contains(broker)) {
                    let role = if *broker == state.leader { &mut leaders } else { &mut followers };
                    role.entry(*broker).or_default().push(partition.clone());
                }
            }
        }
        // Query the leaders first, so that records appended in between do not count as lag.
        let mut leader_ends = BTreeMap::new();
        for (broker, partitions) in leaders {
            leader_ends.extend(self.available_replica_ends(broker, &partitions).await?);
        }
        let mut lags = FollowerLags::new();
        for (broker, partitions) in followers {
            for (partition, end) in self.available_replica_ends(broker, &partitions).await? {
                if let Some(leader_end) = leader_ends.get(&partition) {
                    lags.entry(partition).or_default().insert(broker, (leader_end - end).max(0));
                }
            }
        }
        Ok(lags)
    }

    async fn available_replica_ends(
        &self,
        broker: i32,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
        match self.replica_ends(broker, partitions).await {
            Err(error) if error.is_retriable() || matches!(error, ClientError::Unsupported { .. }) => {
                Ok(BTreeMap::new())
            }
            result => result,
        }
    }
}
