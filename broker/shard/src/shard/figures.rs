//! One shard's contribution to a metrics scrape.

use broker_config::Config;
use broker_engine::metrics::topics;
use broker_engine::transactions::lag::{self, Lags};
use broker_runtime::metrics::Samples;

/// What a shard answers when somebody asks for the metrics.
#[derive(Debug, Default)]
pub struct ShardFigures {
    /// Values of the shard and of the broker.
    pub samples: Samples,
    /// Of which only the busiest topics are told.
    pub topics: topics::Topics,
    /// Of which only the largest are told.
    pub lags: Lags,
}

impl ShardFigures {
    /// The metrics of the whole broker.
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
