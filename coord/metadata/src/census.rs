//! Partition and broker counts for metrics, per broker and for the cluster.
//!
//! Source: `ReplicaManager`'s and `ControllerMetadataMetrics`' gauges of the same names.

use coord_base::config::{TopicDefaults, replication_config};
use coord_base::types::BrokerId;

use super::image::MetadataImage;
use crate::health::Replication;

/// The partition counts of one broker. All except `replicas` cover only the partitions that it leads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BrokerCensus {
    pub replicas: usize,
    pub leaders: usize,
    /// Partitions with an out-of-sync replica, ignoring replicas that a reassignment is still adding.
    pub under_replicated: usize,
    /// Partitions whose ISR is below `min.insync.replicas`, so that acks=all produce requests are rejected.
    pub under_min_isr: usize,
    /// Partitions whose ISR is exactly at `min.insync.replicas`.
    pub at_min_isr: usize,
    /// Partitions with a reassignment in progress.
    pub reassigning: usize,
}

/// Cluster-wide broker and partition counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClusterCensus {
    /// Registered brokers that are not fenced.
    pub active_brokers: usize,
    /// Registered brokers that are fenced.
    pub fenced_brokers: usize,
    pub topics: usize,
    pub partitions: usize,
    /// Partitions without a leader.
    pub offline: usize,
    /// Partitions that are not led by their preferred replica.
    pub not_preferred: usize,
}

pub fn broker_census(image: &MetadataImage, broker: BrokerId, defaults: &TopicDefaults) -> BrokerCensus {
    let mut census = BrokerCensus::default();
    for topic in image.topics() {
        let min_insync_replicas = replication_config(&topic.configs, defaults).min_insync_replicas;
        for partition in topic.partitions.iter().filter(|found| found.replicas.contains(&broker)) {
            census.replicas += 1;
            if partition.leader != broker {
                continue;
            }
            let in_sync = partition.in_sync_replicas.len();
            let replication = Replication::of(partition, min_insync_replicas, image.format_version());
            let (problems, least) = (replication.problems(), replication.effective_min_insync_replicas());
            census.leaders += 1;
            census.under_replicated += problems.under_replicated;
            census.under_min_isr += problems.under_min_isr;
            census.at_min_isr += usize::from(in_sync == least);
            census.reassigning += usize::from(partition.is_reassigning());
        }
    }
    census
}

pub fn cluster_census(image: &MetadataImage) -> ClusterCensus {
    let mut census = ClusterCensus {
        topics: image.topic_count(),
        partitions: image.partition_count(),
        ..ClusterCensus::default()
    };
    for broker in image.brokers() {
        match broker.fenced {
            true => census.fenced_brokers += 1,
            false => census.active_brokers += 1,
        }
    }
    for partition in image.topics().flat_map(|topic| &topic.partitions) {
        census.offline += usize::from(!partition.leader.is_some());
        census.not_preferred += usize::from(partition.replicas.first() != Some(&partition.leader));
    }
    census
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
    fn a_brokers_partitions_are_counted_by_what_their_leader_knows() {
        let defaults = TopicDefaults::default();
        let census = broker_census(&image(), BrokerId(1), &defaults);
        let expected = BrokerCensus {
            replicas: 4,
            leaders: 4,
            under_replicated: 2,
            under_min_isr: 1,
            at_min_isr: 2,
            reassigning: 1,
        };
        assert_eq!(census, expected);
        let of_follower = broker_census(&image(), BrokerId(3), &defaults);
        assert_eq!(of_follower, BrokerCensus { replicas: 6, ..BrokerCensus::default() });
    }

    #[test]
    fn a_clusters_census_has_what_is_offline_and_what_its_first_replica_does_not_lead() {
        let expected = ClusterCensus {
            active_brokers: 2,
            fenced_brokers: 1,
            topics: 1,
            partitions: 6,
            offline: 1,
            not_preferred: 2,
        };
        assert_eq!(cluster_census(&image()), expected);
    }
}
