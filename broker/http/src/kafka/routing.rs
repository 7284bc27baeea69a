//! Groups partitions by broker, using this node's metadata image. Offline and unknown partitions have no
//! leader and are omitted.

use std::sync::Arc;

use coord::metadata::TopicImage;
use coord::types::BrokerId;
use kafka_client::{PartitionsByBroker, TopicPartition};

use crate::http::{Query, Response};
use crate::kafka::MetadataView;

/// The indexes of a topic's partitions.
pub fn partition_indexes(topic: &TopicImage) -> std::ops::Range<i32> {
    0..i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX)
}

/// The partitions in the query parameter `partition`, or all.
pub fn selected_partitions(query: &Query, topic: &TopicImage) -> Result<Vec<i32>, Response> {
    let all = partition_indexes(topic);
    let Some(text) = query.get("partition") else { return Ok(all.collect()) };
    let numbers =
        text.split(',').map(|number| number.trim().parse().ok().filter(|number| all.contains(number)));
    let invalid = || {
        Response::error(
            400,
            format!("partition must be a list of integers from 0 to {}, got {text:?}", all.end - 1),
        )
    };
    numbers.collect::<Option<std::collections::BTreeSet<i32>>>().map(Vec::from_iter).ok_or_else(invalid)
}

/// Like [`selected_partitions`], but limited, because each partition takes a row in every fetch request.
pub fn partitions_to_read(query: &Query, topic: &TopicImage) -> Result<Vec<i32>, Response> {
    const PARTITIONS_MAX: usize = 1000;
    let chosen = selected_partitions(query, topic)?;
    if chosen.len() > PARTITIONS_MAX {
        let text =
            format!("cannot read {} partitions at once; select at most {PARTITIONS_MAX}", chosen.len());
        return Err(Response::error(400, text));
    }
    Ok(chosen)
}

/// The broker id of a partition's leader.
pub fn leader(topic: &TopicImage, partition: i32) -> Option<i32> {
    let leader = topic.partitions.get(usize::try_from(partition).ok()?)?.leader;
    leader.is_some().then_some(leader.0)
}

/// Like [`leader`], with status 503 if there is none.
pub fn require_leader(topic: &TopicImage, partition: i32) -> Result<i32, Response> {
    leader(topic, partition)
        .ok_or_else(|| Response::error(503, format!("partition {}-{partition} has no leader", topic.name)))
}

/// The leaders of some partitions of one topic.
pub fn leaders_in(topic: &TopicImage, partitions: impl IntoIterator<Item = i32>) -> PartitionsByBroker {
    by_leader(partitions.into_iter().map(|partition| (topic, partition)))
}

/// The leaders of `partitions`.
pub fn leaders<'a>(
    view: &MetadataView,
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
) -> PartitionsByBroker {
    by_leader(partitions.into_iter().filter_map(|partition| {
        let index = view.topics.binary_search_by(|topic| (*topic.name).cmp(&partition.topic)).ok()?;
        Some((&*view.topics[index], partition.partition))
    }))
}

/// The leaders of all partitions in the cluster.
pub fn all_leaders(view: &MetadataView) -> PartitionsByBroker {
    topic_leaders(view.topics.iter())
}

/// The leaders of all partitions of `topics`.
pub fn topic_leaders<'a>(topics: impl Iterator<Item = &'a Arc<TopicImage>>) -> PartitionsByBroker {
    by_leader(topics.flat_map(|topic| partition_indexes(topic).map(move |partition| (&**topic, partition))))
}

/// The replicas of `topics` on the brokers that `include` accepts.
pub fn replicas<'a>(
    topics: impl IntoIterator<Item = &'a Arc<TopicImage>>,
    include: impl Fn(&BrokerId) -> bool,
) -> PartitionsByBroker {
    let mut replicas = PartitionsByBroker::default();
    for topic in topics {
        for (index, partition) in topic.indexed_partitions() {
            for broker in partition.replicas.iter().filter(|broker| include(broker)) {
                replicas.add(broker.0, &topic.name, index.0);
            }
        }
    }
    replicas
}

fn by_leader<'a>(partitions: impl Iterator<Item = (&'a TopicImage, i32)>) -> PartitionsByBroker {
    let mut leaders = PartitionsByBroker::default();
    for (topic, partition) in partitions {
        if let Some(leader) = leader(topic, partition) {
            leaders.add(leader, &topic.name, partition);
        }
    }
    leaders
}
