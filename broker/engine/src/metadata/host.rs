//! What applying metadata changes needs from a shard.

use std::collections::BTreeMap;
use std::rc::Rc;

use coord::config::ReplicationConfig;
use coord::group::GroupCoordinator;
use coord::replica::ReplicaConfig;
use storage::store::CommitEvent;
use storage::{LogConfig, PartitionLog, TopicIdPartition};

use super::shard_image::ShardImage;
use crate::coordinators::groups::Groups;
use crate::coordinators::host::CoordinatorHost;
use crate::coordinators::kinds::Change;

/// A shard that applies committed metadata to its image, logs, replicas and coordinators.
pub trait MetadataHost: CoordinatorHost<GroupCoordinator> {
    fn shard_image(&self) -> &ShardImage;

    /// The effective log config of a topic with these overrides.
    fn log_config(&self, topic_configs: &BTreeMap<String, String>) -> LogConfig;

    /// The effective replication config of a topic with these overrides.
    fn replication_config(&self, topic_configs: &BTreeMap<String, String>) -> ReplicationConfig;

    /// The configuration of this shard's replicas under the given broker epoch.
    fn replica_config(&self, broker_epoch: i64) -> ReplicaConfig;

    fn groups(&self) -> &Groups<Self>;

    /// Passes a change to every kind of hosted coordinator: see
    /// [`changes::notify`](crate::coordinators::changes::notify).
    fn tell_coordinators(self: &Rc<Self>, change: Change<'_>);

    /// Called when dynamic broker configs may have changed.
    fn configs_changed(self: &Rc<Self>);
    /// Called after a batch of records has been applied to the image.
    fn records_taken(&self) {}

    /// Records a journal event in the metrics.
    fn note_commit(&self, event: CommitEvent<'_>);

    /// Reports a new log to the simulator, like [`Host::witness`](crate::replication::Host::witness).
    fn witness_created(&self, _log: &PartitionLog<Self::Disk>) {}

    /// Reports to the simulator that a log is about to be deleted.
    fn witness_deleted(&self, _id: &TopicIdPartition) {}
}
