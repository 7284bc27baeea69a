//! What a shard is to the way of records.

use std::rc::Rc;

use broker_config::Config;
use broker_config::live::LiveConfig;
use broker_runtime::budget::Budget;
use broker_runtime::placement::ShardId;
use coord::metadata::{LogDirs, MetadataImage, PartitionImage};
use coord::types::BrokerId;
use storage::TopicIdPartition;

use super::append_queue::AppendQueue;
use crate::metrics::ShardMetrics;
use crate::node::BrokerInfo;
use crate::rejections::Rejections;
use crate::replication::Host;

/// A shard to whose logs producers, or coordinators, append.
pub trait AppendHost: Host {
    /// The appends that wait for room.
    fn append_queue(&self) -> &AppendQueue<Self>;

    /// The batches that this broker's logs have rejected.
    fn append_rejections(&self) -> &Rejections;

    /// The cluster's metadata as far as the shard has heard. Do not hold it across a wait.
    fn image(&self) -> Rc<MetadataImage>;

    /// The broker's id.
    fn broker_id(&self) -> BrokerId;

    /// Which shard this is.
    fn shard_id(&self) -> ShardId;

    /// How many shards the broker has.
    fn count(&self) -> usize;

    /// The broker's data directories.
    fn log_dirs(&self) -> &LogDirs {
        static ONLY_PRIMARY: LogDirs =
            LogDirs { online: Vec::new(), offline: Vec::new(), paths: Vec::new(), cordoned: String::new() };
        &ONLY_PRIMARY
    }

    /// The position of this shard's directory.
    fn directory(&self) -> usize {
        self.log_dirs().locate(self.shard_id().0).0
    }

    /// The position of the directory with this broker's replica; `None` if it has no replica, or an offline one.
    fn directory_of(&self, state: &PartitionImage) -> Option<usize> {
        let me = self.broker_id();
        self.log_dirs().position(state.directory_of(me)).filter(|_| state.replicas.contains(&me))
    }

    /// The shard of the broker that has the log of a partition in this state.
    fn owner(&self, id: &TopicIdPartition, state: &PartitionImage) -> ShardId {
        ShardId(self.log_dirs().owner(id, state, self.broker_id(), self.count()))
    }

    /// A copy of a partition's state in this shard's image.
    fn partition_state(&self, id: &TopicIdPartition) -> Option<PartitionImage> {
        self.image().topic_by_id(id.topic_id)?.partition(id.partition).cloned()
    }

    /// The [owner](Self::owner) of a partition, if this shard's image has it.
    fn known_owner_of(&self, id: &TopicIdPartition) -> Option<ShardId> {
        let image = self.image();
        Some(self.owner(id, image.topic_by_id(id.topic_id)?.partition(id.partition)?))
    }

    /// The shard to ask about a partition. For an unknown one, any shard can say that it has no such log.
    fn owner_of(&self, id: &TopicIdPartition) -> ShardId {
        self.known_owner_of(id).unwrap_or_else(|| self.shard_id())
    }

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
}
