//! The interface that the data path needs from its shard.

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

/// A shard whose logs accept appends from producers or coordinators.
pub trait AppendHost: Host {
    /// The appends that wait for capacity in the store.
    fn append_queue(&self) -> &AppendQueue<Self>;

    /// Recent retriable rejections of idempotent batches by this broker's logs.
    fn append_rejections(&self) -> &Rejections;

    /// This shard's current metadata image. Do not hold it across an `await`.
    fn image(&self) -> Rc<MetadataImage>;

    fn broker_id(&self) -> BrokerId;

    fn shard_id(&self) -> ShardId;

    fn shard_count(&self) -> usize;

    /// The broker's data directories.
    fn log_dirs(&self) -> &LogDirs {
        static ONLY_PRIMARY: LogDirs =
            LogDirs { online: Vec::new(), offline: Vec::new(), paths: Vec::new(), cordoned: String::new() };
        &ONLY_PRIMARY
    }

    /// The position of this shard's directory among the online data directories.
    fn directory(&self) -> usize {
        self.log_dirs().locate(self.shard_id().0).0
    }

    /// The position of the directory with this broker's replica; `None` if the broker has no replica, or an
    /// offline one.
    fn directory_of(&self, state: &PartitionImage) -> Option<usize> {
        let me = self.broker_id();
        self.log_dirs().position(state.directory_of(me)).filter(|_| state.replicas.contains(&me))
    }

    /// The shard that owns the log of a partition whose metadata is `state`.
    fn owner(&self, id: &TopicIdPartition, state: &PartitionImage) -> ShardId {
        ShardId(self.log_dirs().owner(id, state, self.broker_id(), self.shard_count()))
    }

    /// A copy of a partition's state in this shard's image.
    fn partition_state(&self, id: &TopicIdPartition) -> Option<PartitionImage> {
        self.image().partition(*id).cloned()
    }

    /// The [owner](Self::owner) of a partition, if this shard's image has it.
    fn known_owner_of(&self, id: &TopicIdPartition) -> Option<ShardId> {
        let image = self.image();
        Some(self.owner(id, image.partition(*id)?))
    }

    /// The shard to route a partition's requests to. An unknown partition maps to this shard, since any shard
    /// can report the error.
    fn owner_of(&self, id: &TopicIdPartition) -> ShardId {
        self.known_owner_of(id).unwrap_or_else(|| self.shard_id())
    }

    /// Whether the shard is being shut down.
    fn is_closing(&self) -> bool;

    /// Updates the produce metrics for a partition.
    fn count_received(&self, id: &TopicIdPartition, records: u64, bytes: u64);
}

/// A shard that serves produce and fetch requests.
pub trait DataHost: AppendHost {
    /// The memory budget for requests and responses in flight.
    fn budget(&self) -> &Budget;

    /// State shared by all shards.
    fn info(&self) -> &BrokerInfo;

    /// The static settings.
    fn config(&self) -> &Config {
        &self.info().config
    }

    /// The effective settings, including dynamic configs.
    fn live_config(&self) -> Rc<LiveConfig>;

    fn metrics(&self) -> &ShardMetrics;
}
