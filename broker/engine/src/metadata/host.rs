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

/// A shard that follows the metadata: its image, logs, replicas and coordinators change with what is committed.
pub trait MetadataHost: CoordinatorHost<GroupCoordinator> {
    /// Its image.
    fn shard_image(&self) -> &ShardImage;

    /// How the log of a topic with these configs is kept.
    fn log_config(&self, topic_configs: &BTreeMap<String, String>) -> LogConfig;

    /// What holds for the replication of a topic with these configs.
    fn replication_config(&self, topic_configs: &BTreeMap<String, String>) -> ReplicationConfig;

    /// What its replicas are like while this broker is registered with this epoch.
    fn replica_config(&self, broker_epoch: i64) -> ReplicaConfig;

    /// Its groups.
    fn groups(&self) -> &Groups<Self>;

    /// Passes on to each kind of coordinators that it hosts what has changed: see [`kinds::tell`](crate::coordinators::kinds::tell).
    fn tell_coordinators(self: &Rc<Self>, change: Change<'_>);

    /// Configs of brokers may have changed.
    fn configs_changed(self: &Rc<Self>);
    /// The image has changed by some records.
    fn records_taken(&self) {}

    /// The journal has done something: for whoever counts it.
    fn note_commit(&self, event: CommitEvent<'_>);

    /// Shows that a log has been made to whoever looks on, as [`Host::witness`](crate::replication::Host::witness) does.
    fn witness_created(&self, _log: &PartitionLog<Self::Disk>) {}

    /// Shows that a log is about to be deleted.
    fn witness_deleted(&self, _id: &TopicIdPartition) {}
}
