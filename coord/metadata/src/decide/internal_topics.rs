//! Raises the replication factor of internal topics as the cluster grows.
//!
//! A topic grows by one replica per partition at a time, and only on brokers that are up and have disk space,
//! because in format version 1 a replica that is being added counts toward the effective
//! `min.insync.replicas`.

use std::collections::{BTreeMap, BTreeSet};

use coord_base::types::BrokerId;

use super::{ClusterView, Decision};
use crate::image::TopicImage;
use crate::record::MetadataRecord;

/// The target replication of an internal topic, given enough brokers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InternalTopic {
    pub name: &'static str,
    pub replication_factor: usize,
    /// `None` if the topic uses the cluster's default.
    pub min_insync_replicas: Option<usize>,
}

/// Starts the next reassignments for internal topics that have too few replicas, or cancels those that wait
/// for an unregistered broker. Replies with the names of the changed topics.
pub fn grow_internal_topics(
    view: ClusterView<'_>,
    specs: &[InternalTopic],
    full_brokers: &BTreeSet<BrokerId>,
) -> Decision<Vec<&'static str>> {
    let mut decision = Decision::unchanged(Vec::new());
    for spec in specs {
        let is_ordinary =
            |topic: &TopicImage| spec.name == coord_base::names::AUDIT_TOPIC && !topic.is_audit_log();
        if let Some(records) = view
            .image
            .topic(spec.name)
            .filter(|topic| !is_ordinary(topic))
            .and_then(|topic| grow(view, topic, spec, full_brokers))
        {
            decision.records.extend(records);
            decision.reply.push(spec.name);
        }
    }
    decision
}

fn grow(
    view: ClusterView<'_>,
    topic: &TopicImage,
    spec: &InternalTopic,
    full_brokers: &BTreeSet<BrokerId>,
) -> Option<Vec<MetadataRecord>> {
    let canceled = cancel_abandoned(view, topic);
    if !canceled.is_empty() {
        return Some(canceled);
    }
    let factor = topic.partitions.iter().map(|state| state.replicas.len()).min()?;
    let is_unsettled = topic
        .partitions
        .iter()
        .any(|state| state.is_reassigning() || !state.leader.is_some() || state.has_only_damaged_copies());
    if factor >= spec.replication_factor || is_unsettled {
        return None;
    }
    let mut records = Vec::new();
    let mut grown = topic.clone();
    // Cap the minimum ISR at the current factor, so that the grown topic still tolerates the loss of a
    // broker.
    let min_insync_replicas = spec.min_insync_replicas.unwrap_or(0).min(factor);
    let raises_min_isr =
        min_insync_replicas > view.with_context(topic, None, |context, _| context.min_insync_replicas);
    if raises_min_isr {
        if topic.partitions.iter().any(|state| state.in_sync_replicas.len() < min_insync_replicas) {
            return None;
        }
        let (config, value) = ("min.insync.replicas".to_owned(), min_insync_replicas.to_string());
        grown.configs.insert(config.clone(), value.clone());
        records.push(MetadataRecord::TopicConfig { topic_id: topic.id, config, value: Some(value) });
    }
    let mut load: BTreeMap<BrokerId, usize> = BTreeMap::new();
    topic
        .partitions
        .iter()
        .flat_map(|state| &state.replicas)
        .for_each(|id| *load.entry(*id).or_default() += 1);
    for (partition, state) in topic.indexed_partitions() {
        let next = if state.replicas.len() == factor {
            let added = next_replica(view, &state.replicas, &load, full_brokers)?;
            *load.entry(added).or_default() += 1;
            let target = [&*state.replicas, &[added]].concat();
            view.with_context(&grown, None, |context, _| state.reassigned(&target, context))
        } else {
            raises_min_isr.then(|| view.with_context(&grown, None, |context, _| state.reevaluated(context)))
        };
        records.extend(next.map(|state| MetadataRecord::PartitionChange {
            topic_id: topic.id,
            partition,
            state: state.into(),
        }));
    }
    Some(records)
}

/// Cancels the reassignments that wait for a broker which has been unregistered.
fn cancel_abandoned(view: ClusterView<'_>, topic: &TopicImage) -> Vec<MetadataRecord> {
    let abandoned = topic
        .indexed_partitions()
        .filter(|(_, state)| state.adding_replicas.iter().any(|id| view.image.broker(*id).is_none()));
    let canceled = abandoned.filter_map(|(partition, state)| {
        let state = view.with_context(topic, None, |context, _| state.reassignment_cancelled(context))?;
        Some(MetadataRecord::PartitionChange { topic_id: topic.id, partition, state: state.into() })
    });
    canceled.collect()
}

/// The broker with the fewest replicas of the topic that is not fenced, full, cordoned or already a replica,
/// in a new rack if possible.
fn next_replica(
    view: ClusterView<'_>,
    replicas: &[BrokerId],
    load: &BTreeMap<BrokerId, usize>,
    full_brokers: &BTreeSet<BrokerId>,
) -> Option<BrokerId> {
    let racks: Vec<_> = replicas.iter().filter_map(|id| view.image.broker(*id)?.rack.as_ref()).collect();
    let candidates = view
        .image
        .brokers()
        .filter(|broker| {
            !broker.fenced && !full_brokers.contains(&broker.id) && !replicas.contains(&broker.id)
        })
        .filter(|broker| !view.image.is_cordoned(broker.id));
    let best = candidates.min_by_key(|broker| {
        (broker.rack.as_ref().is_some_and(|rack| racks.contains(&rack)), load.get(&broker.id).copied())
    });
    best.map(|broker| broker.id)
}

#[cfg(test)]
mod tests {
    use coord_base::config::TopicDefaults;
    use storage::planted::Planted;
    use uuid::Uuid;

    use super::*;
    use crate::{BrokerRegistration, MetadataImage, PartitionImage};

    const SPEC: InternalTopic =
        InternalTopic { name: "t", replication_factor: 3, min_insync_replicas: Some(2) };

    const FULL: BrokerId = BrokerId(5);

    /// An image with one partition, and a broker for each of `racks`, numbered from 1. `None` gives a fenced
    /// broker.
    fn cluster(racks: &[Option<&str>], replicas: &[i32], in_sync: &[i32]) -> MetadataImage {
        let mut image = MetadataImage::new();
        for (id, rack) in (1..).zip(racks) {
            let broker = BrokerRegistration {
                id: BrokerId(id),
                incarnation_id: Uuid::nil(),
                broker_epoch: 0,
                fenced: rack.is_none(),
                rack: rack.map(str::to_owned),
                endpoints: Vec::new(),
                shards: 1,
                log_dirs: Default::default(),
            };
            image.replay(&MetadataRecord::RegisterBroker(broker)).unwrap();
        }
        let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect();
        let partitions = vec![PartitionImage::new(BrokerId(1), ids(replicas), ids(in_sync)).into()];
        let topic = MetadataRecord::Topic {
            topic_id: Uuid::from_u128(1),
            name: "t".into(),
            configs: Vec::new(),
            partitions,
        };
        image.replay(&topic).unwrap();
        image
    }

    /// The replicas and `min.insync.replicas` after one decision.
    fn grow_once(image: &mut MetadataImage) -> (Vec<i32>, Option<String>) {
        let view = ClusterView { image, defaults: &TopicDefaults::default(), planted: Planted::default() };
        let records = grow_internal_topics(view, &[SPEC], &[FULL].into()).records;
        image.replay_all(&records).unwrap();
        let topic = image.topic("t").unwrap();
        (
            topic.partitions[0].replicas.iter().map(|id| id.0).collect(),
            topic.configs.get("min.insync.replicas").cloned(),
        )
    }

    #[test]
    fn one_replica_is_added_at_a_time_in_another_rack() {
        let mut image = cluster(&[Some("a"), Some("a"), None, Some("b")], &[1], &[1]);
        assert_eq!(grow_once(&mut image), (vec![1, 4], None));
        assert_eq!(grow_once(&mut image), (vec![1, 4], None), "the reassignment is still in progress");
    }

    #[test]
    fn a_broker_that_is_unregistered_while_it_is_added_is_replaced() {
        let mut image = cluster(&[Some("a"); 3], &[1], &[1]);
        assert_eq!(grow_once(&mut image).0, [1, 2]);
        image.replay(&MetadataRecord::UnregisterBroker { broker_id: BrokerId(2), broker_epoch: 0 }).unwrap();
        assert_eq!([grow_once(&mut image).0, grow_once(&mut image).0], [vec![1], vec![1, 3]]);
    }

    #[test]
    fn min_isr_is_raised_with_the_third_replica_if_the_isr_meets_it() {
        let racks = [Some("a"); 4];
        assert_eq!(grow_once(&mut cluster(&racks, &[1, 2], &[1, 2])), (vec![1, 2, 3], Some("2".to_owned())));
        assert_eq!(grow_once(&mut cluster(&racks, &[1, 2], &[1])), (vec![1, 2], None));
    }

    #[test]
    fn nothing_changes_without_a_free_broker_or_with_enough_replicas() {
        assert_eq!(
            grow_once(&mut cluster(&[Some("a"), Some("a"), None], &[1, 2], &[1, 2])),
            (vec![1, 2], None)
        );
        let only_full = [Some("a"), None, None, None, Some("a")];
        assert_eq!(grow_once(&mut cluster(&only_full, &[1], &[1])), (vec![1], None));
        assert_eq!(grow_once(&mut cluster(&[Some("a"); 4], &[1, 2, 3], &[1, 2, 3])), (vec![1, 2, 3], None));
    }
}
