//! One shard's contribution to a metrics scrape.

use broker_config::Config;
use broker_engine::metrics::topics;
use broker_engine::transactions::lag::{self, Lags};
use broker_runtime::metrics::Samples;

#[derive(Debug, Default)]
pub struct ShardFigures {
    /// Shard-level and broker-level samples.
    pub samples: Samples,
    /// Per-topic statistics. Only the busiest topics are exported.
    pub topics: topics::Topics,
    /// Consumer group lags. Only the largest are exported.
    pub lags: Lags,
}

impl ShardFigures {
    /// Merges the snapshots of all shards into the broker's metrics.
    pub fn of_broker(of_shards: Vec<ShardFigures>, config: &Config) -> Samples {
        let mut all = ShardFigures::default();
        for shard in of_shards {
            all.samples.merge(shard.samples);
            topics::merge(&mut all.topics, shard.topics);
            // Each group has one coordinator.
            all.lags.extend(shard.lags);
        }
        let ShardFigures { mut samples, topics, lags } = all;
        if config.topic_metrics_max > 0 {
            topics::collect(topics, config.topic_metrics_max as usize, &mut samples);
        }
        if config.group_metrics_max > 0 {
            lag::collect(lags, config.group_metrics_max as usize, &mut samples);
        }
        samples
    }
}
