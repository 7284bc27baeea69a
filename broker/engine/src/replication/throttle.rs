//! Computes the rates of throttled replication (KIP-73) from the metadata. Performs no I/O.
//!
//! Leaders enforce both the leader rate and the follower rate, because a follower that throttled itself would
//! stall all partitions on the link. A broker's rate is split evenly among the senders: a leader rate among
//! the leader's shards, and a follower rate first among its leaders and then among their shards. The shares
//! add up to the rate, which is thus underused if a sender has less to send.

use std::collections::BTreeSet;

use broker_config::kafka_names::ALL_BROKERS;
use coord::config::ConfigResourceType;
use coord::config::throttle::{
    FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS, is_follower_throttled,
    is_leader_throttled,
};
use coord::metadata::{MetadataImage, TopicImage};
use coord::types::BrokerId;
use storage::TopicIdPartition;

/// One value for each side of a replication throttle.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ThrottleSides<T> {
    /// The sending side.
    pub leader: T,
    /// The receiving side.
    pub follower: T,
}

/// Returns one shard's share of the leader rate of `leader` and of the follower rate of `follower`, in bytes
/// per second. 0 means unlimited. `shards` is the leader's shard count.
pub fn rates(
    image: &MetadataImage,
    leader: BrokerId,
    follower: BrokerId,
    shards: usize,
) -> ThrottleSides<u64> {
    let (leader_rate, follower_rate) =
        (rate(image, LEADER_RATE, leader), rate(image, FOLLOWER_RATE, follower));
    if leader_rate.is_none() && follower_rate.is_none() {
        return ThrottleSides::default();
    }
    let mut sending_shards: ThrottleSides<BTreeSet<_>> =
        ThrottleSides { leader: BTreeSet::new(), follower: BTreeSet::new() };
    let mut leaders = BTreeSet::new();
    let log_dirs = image.broker(leader).map(|broker| broker.log_dirs.clone()).unwrap_or_default();
    let has_throttled_replicas = |topic: &TopicImage| {
        [LEADER_REPLICAS, FOLLOWER_REPLICAS].iter().any(|config| topic.configs.contains_key(*config))
    };
    for topic in image.topics().filter(|topic| has_throttled_replicas(topic)) {
        for (index, partition) in topic.indexed_partitions() {
            let id = TopicIdPartition::new(topic.id, index);
            let shard = || log_dirs.owner(&id, partition, leader, shards);
            let is_out_of_sync = |id: &BrokerId| !partition.in_sync_replicas.contains(id);
            let is_leader = partition.leader == leader;
            if is_leader
                && is_leader_throttled(&topic.configs, index, leader)
                && partition.replicas.iter().any(is_out_of_sync)
            {
                sending_shards.leader.insert(shard());
            }
            if partition.replicas.contains(&follower)
                && is_out_of_sync(&follower)
                && is_follower_throttled(&topic.configs, index, follower)
            {
                leaders.insert(partition.leader);
                if is_leader {
                    sending_shards.follower.insert(shard());
                }
            }
        }
    }
    ThrottleSides {
        leader: leader_rate.map_or(0, |rate| split_rate(rate, sending_shards.leader.len())),
        follower: follower_rate
            .map_or(0, |rate| split_rate(split_rate(rate, leaders.len()), sending_shards.follower.len())),
    }
}

/// Returns the broker's configured rate, or else the cluster-wide default.
pub(crate) fn rate(image: &MetadataImage, config: &str, broker: BrokerId) -> Option<u64> {
    let broker_configs = image.resource_configs(ConfigResourceType::Broker, &broker.to_string());
    let value = broker_configs
        .get(config)
        .or_else(|| image.resource_configs(ConfigResourceType::Broker, ALL_BROKERS).get(config));
    value?.trim().parse().ok()
}

/// Splits a rate evenly. Returns at least 1, because 0 means unlimited.
fn split_rate(rate: u64, senders: usize) -> u64 {
    (rate / senders.max(1) as u64).max(1)
}

#[cfg(test)]
mod tests {
    use coord::metadata::{MetadataRecord, PartitionImage};
    use uuid::Uuid;

    use super::*;
    use broker_config::testing::set_dynamic_config;

    const SHARDS: usize = 4;

    /// Builds an image in which brokers 1 and 2 lead partitions where broker 3 is out of sync. Broker 1 also
    /// leads a fully replicated one.
    fn image(leader_replicas: &str, follower_replicas: &str) -> MetadataImage {
        let mut image = MetadataImage::new();
        let partition = |leader: i32, in_sync: &[i32]| {
            let ids = |ids: &[i32]| ids.iter().map(|id| BrokerId(*id)).collect();
            PartitionImage::new(BrokerId(leader), ids(&[1, 2, 3]), ids(in_sync)).into()
        };
        let partitions = vec![
            partition(1, &[1, 2]),
            partition(1, &[1, 2]),
            partition(1, &[1, 2]),
            partition(2, &[1, 2]),
            partition(1, &[1, 2, 3]),
        ];
        let configs = [(LEADER_REPLICAS, leader_replicas), (FOLLOWER_REPLICAS, follower_replicas)];
        let topic = MetadataRecord::Topic {
            topic_id: Uuid::from_u128(7),
            name: "orders".into(),
            configs: configs.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            partitions,
        };
        image.replay(&topic).unwrap();
        image
    }

    fn set(image: &mut MetadataImage, broker: &str, config: &str, rate: &str) {
        set_dynamic_config(image, ConfigResourceType::Broker, broker, config, rate);
    }

    fn shard_count(partitions: &[i32]) -> u64 {
        let id = |index| TopicIdPartition::new(Uuid::from_u128(7), storage::PartitionId(index));
        let shards = partitions
            .iter()
            .map(|index| coord::metadata::slots::shard_of(&id(*index), None, BrokerId(1), SHARDS));
        shards.collect::<BTreeSet<_>>().len() as u64
    }

    #[test]
    fn rates_default_to_unlimited_and_a_broker_config_overrides_the_cluster_default() {
        let mut image = image("*", "*");
        let rates_for = |image: &MetadataImage| rates(image, BrokerId(2), BrokerId(3), SHARDS);
        assert_eq!(rates_for(&image), ThrottleSides { leader: 0, follower: 0 });
        set(&mut image, ALL_BROKERS, LEADER_RATE, "1000");
        set(&mut image, "3", LEADER_RATE, "1");
        assert_eq!(rates_for(&image), ThrottleSides { leader: 1000, follower: 0 });
        set(&mut image, "2", LEADER_RATE, "10");
        set(&mut image, "2", FOLLOWER_RATE, "1");
        set(&mut image, "3", FOLLOWER_RATE, "2000");
        assert_eq!(rates_for(&image), ThrottleSides { leader: 10, follower: 1000 });
    }

    #[test]
    fn a_rate_is_split_among_the_senders() {
        let mut image = image("0:1,1:1,2:1,4:1,3:2", "0:3,1:3,3:3");
        set(&mut image, ALL_BROKERS, LEADER_RATE, "120000");
        set(&mut image, ALL_BROKERS, FOLLOWER_RATE, "240000");
        // Two leaders; partition 2 is not throttled on the follower's side, and 4 is in sync.
        let expected = ThrottleSides {
            leader: 120_000 / shard_count(&[0, 1, 2]),
            follower: 120_000 / shard_count(&[0, 1]),
        };
        assert_eq!(rates(&image, BrokerId(1), BrokerId(3), SHARDS), expected);
        assert_eq!(
            rates(&image, BrokerId(2), BrokerId(3), SHARDS),
            ThrottleSides { leader: 120_000, follower: 120_000 }
        );
        // Broker 2 receives no throttled traffic.
        assert_eq!(rates(&image, BrokerId(1), BrokerId(2), SHARDS).follower, 240_000);
    }

    #[test]
    fn a_tiny_share_does_not_become_unlimited() {
        let mut image = image("*", "*");
        set(&mut image, ALL_BROKERS, LEADER_RATE, "0");
        set(&mut image, ALL_BROKERS, FOLLOWER_RATE, "1");
        assert_eq!(rates(&image, BrokerId(1), BrokerId(3), SHARDS), ThrottleSides { leader: 1, follower: 1 });
    }

    #[test]
    fn whitespace_around_a_rate_is_ignored() {
        let mut image = MetadataImage::new();
        set_dynamic_config(&mut image, ConfigResourceType::Broker, ALL_BROKERS, LEADER_RATE, " 1000 ");
        assert_eq!(rate(&image, LEADER_RATE, BrokerId(1)), Some(1000));
    }
}
