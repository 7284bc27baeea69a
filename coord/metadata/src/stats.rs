//! Partition and broker counts for metrics, per broker and for the cluster.
//!
//! Source: the corresponding gauges of Kafka's `ReplicaManager` and `ControllerMetadataMetrics`.

use coord_base::config::{TopicDefaults, replication_config};
use coord_base::types::BrokerId;

use super::image::MetadataImage;
use crate::health::ReplicaCounts;

/// The partition counts of one broker. All except `replicas` cover only the partitions that it leads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BrokerPartitionStats {
    pub replicas: usize,
    pub leaders: usize,
    /// Partitions with an out-of-sync replica, ignoring replicas that a reassignment is still adding.
    pub under_replicated: usize,
    /// Partitions whose ISR is below the effective `min.insync.replicas`, so that acks=all writes fail.
    pub under_min_isr: usize,
    /// Partitions whose ISR is exactly at the effective `min.insync.replicas`.
    pub at_min_isr: usize,
    /// Partitions with a reassignment in progress.
    pub reassigning: usize,
}

/// Cluster-wide broker and partition counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClusterStats {
    /// Registered brokers that are not fenced.
    pub active_brokers: usize,
    /// Registered brokers that are fenced.
    pub fenced_brokers: usize,
    pub topics: usize,
    pub partitions: usize,
    /// Partitions without a leader.
    pub offline: usize,
    /// Partitions that are not led by their preferred replica.
    pub preferred_replica_imbalance: usize,
}

pub fn broker_partition_stats(
    image: &MetadataImage,
    broker: BrokerId,
    defaults: &TopicDefaults,
) -> BrokerPartitionStats {
    let mut stats = BrokerPartitionStats::default();
    for topic in image.topics() {
        let min_insync_replicas = replication_config(&topic.configs, defaults).min_insync_replicas;
        for partition in topic.partitions.iter().filter(|state| state.replicas.contains(&broker)) {
            stats.replicas += 1;
            if partition.leader != broker {
                continue;
            }
            let in_sync = partition.in_sync_replicas.len();
            let counts =
                ReplicaCounts::from_partition(partition, min_insync_replicas, image.format_version());
            let (problems, min_isr) = (counts.problems(), counts.effective_min_insync_replicas());
            stats.leaders += 1;
            stats.under_replicated += problems.under_replicated;
            stats.under_min_isr += problems.under_min_isr;
            stats.at_min_isr += usize::from(in_sync == min_isr);
            stats.reassigning += usize::from(partition.is_reassigning());
        }
    }
    stats
}

pub fn cluster_stats(image: &MetadataImage) -> ClusterStats {
    let mut stats = ClusterStats {
        topics: image.topic_count(),
        partitions: image.partition_count(),
        ..ClusterStats::default()
    };
    for broker in image.brokers() {
        match broker.fenced {
            true => stats.fenced_brokers += 1,
            false => stats.active_brokers += 1,
        }
    }
    for partition in image.topics().flat_map(|topic| &topic.partitions) {
        stats.offline += usize::from(!partition.leader.is_some());
        stats.preferred_replica_imbalance +=
            usize::from(partition.replicas.first() != Some(&partition.leader));
    }
    stats
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::{BrokerRegistration, MetadataRecord, PartitionImage};

    fn ids(ids: &[i32]) -> Box<[BrokerId]> {
        ids.iter().copied().map(BrokerId).collect()
    }

    fn partition(leader: i32, replicas: &[i32], in_sync: &[i32], adding: &[i32]) -> PartitionImage {
        let adding_replicas = ids(adding);
        PartitionImage {
            adding_replicas,
            ..PartitionImage::new(BrokerId(leader), ids(replicas), ids(in_sync))
        }
    }

    fn image() -> MetadataImage {
        let mut image = MetadataImage::new();
        for (id, fenced) in [(1, false), (2, false), (3, true)] {
            let registration = BrokerRegistration {
                id: BrokerId(id),
                incarnation_id: Uuid::from_u128(1),
                broker_epoch: image.next_offset(),
                fenced,
                rack: None,
                endpoints: Vec::new(),
                shards: 1,
                log_dirs: Default::default(),
            };
            image.replay(&MetadataRecord::RegisterBroker(registration)).unwrap();
        }
        let topic = MetadataRecord::Topic {
            topic_id: Uuid::from_u128(2),
            name: "t".into(),
            configs: vec![("min.insync.replicas".to_owned(), "2".to_owned())],
            partitions: [
                partition(1, &[1, 2, 3], &[1, 2, 3], &[]),
                partition(1, &[1, 2, 3], &[1, 2], &[]),
                partition(1, &[2, 1, 3], &[1], &[]),
                // All replicas from before the reassignment are in sync.
                partition(1, &[1, 2, 3], &[1, 2], &[3]),
                partition(2, &[2, 3], &[2, 3], &[]),
                partition(-1, &[3], &[3], &[]),
            ]
            .map(Into::into)
            .into(),
        };
        image.replay(&topic).unwrap();
        image
    }

    #[test]
    fn replication_problems_are_counted_on_the_leader() {
        let defaults = TopicDefaults::default();
        let stats = broker_partition_stats(&image(), BrokerId(1), &defaults);
        let expected = BrokerPartitionStats {
            replicas: 4,
            leaders: 4,
            under_replicated: 2,
            under_min_isr: 1,
            at_min_isr: 2,
            reassigning: 1,
        };
        assert_eq!(stats, expected);
        let follower_stats = broker_partition_stats(&image(), BrokerId(3), &defaults);
        assert_eq!(follower_stats, BrokerPartitionStats { replicas: 6, ..BrokerPartitionStats::default() });
    }

    #[test]
    fn cluster_stats_count_offline_partitions_and_non_preferred_leaders() {
        let expected = ClusterStats {
            active_brokers: 2,
            fenced_brokers: 1,
            topics: 1,
            partitions: 6,
            offline: 1,
            preferred_replica_imbalance: 2,
        };
        assert_eq!(cluster_stats(&image()), expected);
    }
}
