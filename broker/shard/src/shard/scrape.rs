//! One shard's contribution to a metrics scrape.

use broker_config::Config;
use broker_engine::metrics::{TopicSeries, Traffic, topics};
use broker_engine::transactions::lag::{self, Lags};
use broker_runtime::metrics::Samples;

#[derive(Debug, Default)]
pub struct MetricsSnapshot {
    /// Shard-level and broker-level samples.
    pub samples: Samples,
    /// The traffic of all topics.
    pub traffic: Traffic,
    /// Per-topic statistics. Only the busiest topics are exported.
    pub topics: topics::Topics,
    /// Consumer group lags. Only the largest are exported.
    pub lags: Lags,
}

impl MetricsSnapshot {
    /// Merges the snapshots of all shards into the broker's metrics.
    pub fn aggregate(snapshots: Vec<MetricsSnapshot>, config: &Config, series: TopicSeries) -> Samples {
        let mut total = MetricsSnapshot::default();
        for shard in snapshots {
            total.samples.merge(shard.samples);
            total.traffic.merge(&shard.traffic);
            topics::merge(&mut total.topics, shard.topics);
            // Each group has one coordinator.
            total.lags.extend(shard.lags);
        }
        let MetricsSnapshot { mut samples, traffic, topics, lags } = total;
        topics::collect(topics, &traffic, config.topic_metrics_max as usize, series, &mut samples);
        if config.group_metrics_max > 0 {
            lag::collect(lags, config.group_metrics_max as usize, &mut samples);
        }
        samples
    }
}
