//! What a shard is to the way of records.

use std::rc::Rc;

use broker_config::Config;
use broker_config::live::LiveConfig;
use broker_runtime::budget::Budget;
use broker_runtime::placement::ShardId;
use coord::metadata::MetadataImage;
use coord::types::BrokerId;
use storage::TopicIdPartition;

use super::append_queue::AppendQueue;
use crate::metrics::ShardMetrics;
use crate::node::BrokerInfo;
use crate::replication::Host;

/// A shard to whose logs producers, or coordinators, append.
pub trait AppendHost: Host {
    /// The appends that wait for room.
    fn append_queue(&self) -> &AppendQueue<Self>;

    /// The cluster's metadata as far as the shard has heard. Do not hold it across a wait.
    fn image(&self) -> Rc<MetadataImage>;

    /// The broker's id.
    fn broker_id(&self) -> BrokerId;

    /// Which shard this is.
    fn shard_id(&self) -> ShardId;

    /// The shard of the broker that has the partition's log.
    fn owner_of(&self, id: &TopicIdPartition) -> ShardId;

    /// Whether the shard is being shut down.
    fn is_closing(&self) -> bool;

    /// Counts what producers have sent to a partition.
    fn count_received(&self, id: &TopicIdPartition, records: u64, bytes: u64);
}

/// A shard that takes records from clients and gives them out.
pub trait DataHost: AppendHost {
    /// Memory for what is under way.
    fn budget(&self) -> &Budget;

    /// What is the same on all shards.
    fn info(&self) -> &BrokerInfo;

    /// All settings as they were when the broker started.
    fn config(&self) -> &Config {
        &self.info().config
    }

    /// The settings in force, with what was set at run time.
    fn live(&self) -> Rc<LiveConfig>;

    /// What is counted.
    fn metrics(&self) -> &ShardMetrics;

    /// How many shards the broker has.
    fn count(&self) -> usize;
}
