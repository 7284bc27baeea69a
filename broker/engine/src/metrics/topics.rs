//! Per-topic metrics, for the `topic_metrics_max` topics with the most traffic.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;

use broker_runtime::metrics::Samples;
use coord::config::{TopicDefaults, replication_config};
use coord::health::ReplicaCounts;
use coord::metadata::MetadataImage;
use coord::types::BrokerId;
use storage::{LogOffsets, TopicIdPartition};
use uuid::Uuid;

use super::partitions::{PartitionStats, PartitionTotals};
use super::{TopicSeries, Traffic};

/// The maximum number of topics with counters on a shard. Further topics are not counted until a scrape has
/// pruned deleted ones.
const TRACKED_TOPICS_MAX: usize = 20_000;

/// A shard's traffic counters by topic id.
#[derive(Debug, Default)]
pub struct TopicCounters(RefCell<HashMap<Uuid, Traffic, ahash::RandomState>>);

/// A topic's traffic and replicas on one shard or broker.
#[derive(Debug, Default)]
pub struct TopicStats {
    name: Arc<str>,
    traffic: Traffic,
    size_bytes: u64,
    partitions: Vec<PartitionStats>,
}

/// Statistics by topic id.
pub type Topics = HashMap<Uuid, TopicStats, ahash::RandomState>;

impl TopicCounters {
    /// Updates a topic's counters, unless too many other topics are tracked.
    pub fn count(&self, topic_id: Uuid, count: impl FnOnce(&mut Traffic)) {
        let mut by_topic = self.0.borrow_mut();
        if let Some(traffic) = by_topic.get_mut(&topic_id) {
            count(traffic);
        } else if by_topic.len() < TRACKED_TOPICS_MAX {
            count(by_topic.entry(topic_id).or_default());
        }
    }

    /// Returns the statistics of all topics with partitions or traffic on this shard, and prunes the counters
    /// of deleted topics. `logs` has the size, offsets and last known log start offset of each replica.
    pub fn stats(
        &self,
        image: &MetadataImage,
        broker: BrokerId,
        defaults: &TopicDefaults,
        logs: impl Iterator<Item = (TopicIdPartition, u64, LogOffsets, Option<storage::Offset>)>,
    ) -> Topics {
        let mut topics = Topics::default();
        let mut min_isrs = ahash::AHashMap::new();
        for (id, size_bytes, offsets, log_start) in logs {
            let Some(topic) = image.topic_by_id(id.topic_id) else { continue };
            let replicas =
                topic.partition(id.partition).filter(|state| state.leader == broker).map(|state| {
                    let parse = || replication_config(&topic.configs, defaults).min_insync_replicas;
                    let min_isr = *min_isrs.entry(topic.id).or_insert_with(parse);
                    ReplicaCounts::from_partition(state, min_isr, image.format_version())
                });
            let stats = topics.entry(topic.id).or_insert_with(|| TopicStats::new(&topic.name));
            stats.size_bytes += size_bytes;
            stats.partitions.push(PartitionStats {
                index: id.partition,
                size_bytes,
                offsets,
                log_start,
                replicas,
            });
        }
        self.0.borrow_mut().retain(|topic_id, traffic| {
            let Some(topic) = image.topic_by_id(*topic_id) else { return false };
            topics.entry(topic.id).or_insert_with(|| TopicStats::new(&topic.name)).traffic = *traffic;
            true
        });
        topics
    }
}

impl TopicStats {
    fn new(name: &Arc<str>) -> Self {
        TopicStats { name: Arc::clone(name), ..TopicStats::default() }
    }

    fn add(&mut self, other: TopicStats) {
        self.name = other.name;
        self.traffic.merge(&other.traffic);
        self.size_bytes += other.size_bytes;
        self.partitions.extend(other.partitions);
    }

    /// The key by which topics are ranked for export.
    fn rank_key(&self) -> (u64, u64) {
        (self.traffic.bytes_in + self.traffic.bytes_out, self.size_bytes)
    }
}

/// Adds the topics of another shard.
pub fn merge(all: &mut Topics, other: Topics) {
    for (id, stats) in other {
        all.entry(id).or_default().add(stats);
    }
}

/// Adds samples for the `limit` topics with the most traffic, and for at most `limit` of their partitions.
/// The others are summed in series without that label, so that alerts on a sum miss nothing.
pub fn collect(topics: Topics, total: &Traffic, limit: usize, series: TopicSeries, samples: &mut Samples) {
    let mut topics: Vec<_> = topics.into_iter().collect();
    topics
        .sort_unstable_by(|(_, a), (_, b)| b.rank_key().cmp(&a.rank_key()).then_with(|| a.name.cmp(&b.name)));
    total.collect(None, series, samples);
    let (exported, omitted) = topics.split_at(limit.min(topics.len()));
    if !omitted.is_empty() {
        PartitionTotals::of(omitted.iter().flat_map(|(_, topic)| &topic.partitions)).collect(&[], samples);
    }
    let mut partitions_left = limit;
    for (_, TopicStats { name, traffic, size_bytes, partitions }) in exported {
        let labels = [("topic", &**name)];
        if partitions.len() <= partitions_left {
            partitions_left -= partitions.len();
            partitions.iter().for_each(|partition| partition.collect(name, samples));
        } else {
            PartitionTotals::of(partitions).collect(&labels, samples);
        }
        traffic.collect(Some(name), series, samples);
        for (metric, help, value) in [
            ("bytes_in", "Record bytes appended to the topic by producers.", traffic.bytes_in),
            ("bytes_out", "Record bytes sent to the topic's consumers.", traffic.bytes_out),
            ("messages_in", "Records appended to the topic by producers.", traffic.messages_in),
        ] {
            samples.counter(&format!("broker_topic_{metric}_total"), help, &labels, value);
        }
        samples.gauge(
            "broker_topic_size_bytes",
            "Size of the topic's logs on this broker, in bytes.",
            &labels,
            *size_bytes as f64,
        );
    }
    samples.gauge(
        "broker_topic_metrics_left_out",
        "Topics without per-topic metrics because of topic_metrics_max.",
        &[],
        omitted.len() as f64,
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topics(all: &[(&str, u64, u64)]) -> Topics {
        let stats = |(name, bytes_in, size_bytes): &(&str, u64, u64)| {
            let traffic = Traffic { bytes_in: *bytes_in, ..Traffic::default() };
            let stats = TopicStats { traffic, size_bytes: *size_bytes, ..TopicStats::new(&Arc::from(*name)) };
            (Uuid::from_u128(name.as_bytes()[0].into()), stats)
        };
        all.iter().map(stats).collect()
    }

    #[test]
    fn the_busiest_topics_of_the_whole_broker_are_exported() {
        let mut all = topics(&[("a", 10, 1), ("b", 9, 1), ("idle", 0, 7)]);
        merge(&mut all, topics(&[("b", 9, 2), ("c", 11, 0)]));
        let mut samples = Samples::default();
        collect(all, &Traffic::default(), 2, TopicSeries::AllMeters, &mut samples);
        let text = samples.to_text();
        assert!(text.contains("broker_topic_bytes_in_total{topic=\"b\"} 18\n"), "{text}");
        assert!(text.contains("broker_topic_size_bytes{topic=\"b\"} 3\n"), "{text}");
        assert!(text.contains("{topic=\"c\"}") && !text.contains("{topic=\"a\"}"), "{text}");
        assert!(text.contains("broker_topic_metrics_left_out 2\n"), "{text}");
    }

    #[test]
    fn tracked_topics_are_bounded_and_deleted_ones_are_pruned() {
        let counters = TopicCounters::default();
        for topic in 0..=TRACKED_TOPICS_MAX as u128 {
            counters.count(Uuid::from_u128(topic), |traffic| traffic.bytes_in += 1);
        }
        assert_eq!(counters.0.borrow().len(), TRACKED_TOPICS_MAX);
        assert!(
            counters
                .stats(&MetadataImage::new(), BrokerId(1), &TopicDefaults::default(), std::iter::empty())
                .is_empty()
        );
        assert!(counters.0.borrow().is_empty());
    }
}
