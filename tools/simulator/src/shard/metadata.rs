//! The shard as the host of the engine code that applies metadata, which creates and removes logs, replicas
//! and coordinators.

use std::collections::BTreeMap;
use std::rc::Rc;

use broker_engine::coordinators::changes::{self, ShardChange};
use broker_engine::coordinators::groups::Groups;
use broker_engine::metadata::MetadataHost;
use broker_engine::metadata::shard_image::ShardImage;
use broker_engine::znodes::leader;
use coord::config::{
    MIRROR_ROLE, ROLE_COPY, ROLE_FENCED, ReplicationConfig, TopicDefaults, replication_config,
};
use coord::group::GroupCoordinator;
use coord::replica::ReplicaConfig;
use coord::transaction::TransactionCoordinator;
use coord::znode::ZnodeCoordinator;
use storage::config::WriteAccess;
use storage::store::CommitEvent;
use storage::{LogConfig, PartitionLog, TopicIdPartition};

use super::compaction::compacted_config;
use super::content::LogContent;
use super::event::Event;
use super::host::Shard;
use crate::message::{CLEANUP_POLICY, COMPACT};
use crate::settings;

impl MetadataHost for Shard {
    fn shard_image(&self) -> &ShardImage {
        &self.metadata.image
    }

    fn log_config(&self, topic_configs: &BTreeMap<String, String>) -> LogConfig {
        let mut config = match topic_configs.get(CLEANUP_POLICY).is_some_and(|policy| policy == COMPACT) {
            true => compacted_config(&self.log_config),
            false => self.log_config.clone(),
        };
        if let Some(ms) = topic_configs.get("delete.retention.ms") {
            config.delete_retention_ms = ms.parse().expect("delete.retention.ms is a number");
        }
        if let Some(bytes) = topic_configs.get("segment.bytes") {
            config.segment_bytes = bytes.parse().expect("segment.bytes is a number");
        }
        config.access = match topic_configs.get(MIRROR_ROLE).map(String::as_str) {
            Some(ROLE_COPY) => WriteAccess::Copy,
            Some(ROLE_FENCED) => WriteAccess::Fenced,
            _ => WriteAccess::Open,
        };
        if config.access == WriteAccess::Copy {
            // Limits the batches of `NAME.diverged` to the smallest segments and frames.
            config.max_message_bytes = 1 << 10;
        }
        if topic_configs.contains_key("remote.storage.enable") {
            super::remote::tiered_config(config)
        } else {
            config
        }
    }

    fn replication_config(&self, topic_configs: &BTreeMap<String, String>) -> ReplicationConfig {
        replication_config(topic_configs, &TopicDefaults::default())
    }

    fn replica_config(&self, broker_epoch: i64) -> ReplicaConfig {
        ReplicaConfig {
            broker_id: self.broker_id,
            broker_epoch,
            replica_lag_time_max_ms: settings::REPLICA_LAG_MAX_MS,
            slow_replica_time_max_ms: settings::SLOW_REPLICA_MS,
            rejoin_after_ms: settings::REJOIN_AFTER_MS,
            alter_partition_retry_ms: settings::ALTER_PARTITION_RETRY_MS,
            planted: self.planted,
        }
    }

    fn groups(&self) -> &Groups<Shard> {
        &self.groups
    }

    fn notify_coordinators(self: &Rc<Self>, change: ShardChange<'_>) {
        changes::notify::<_, GroupCoordinator>(self, change);
        changes::notify::<_, TransactionCoordinator>(self, change);
        changes::notify::<_, ZnodeCoordinator>(self, change);
        changes::notify::<_, coord::remote::Catalog>(self, change);
        leader::on_leadership_changed(self);
    }

    /// Broker settings do not change during a run.
    fn on_configs_changed(self: &Rc<Self>) {
        broker_engine::metadata::assignment::update_configs(self);
    }

    fn record_commit(&self, event: CommitEvent<'_>) {
        if let CommitEvent::Durable(logs) = event {
            logs.iter().for_each(|(id, end)| self.emit(Event::Durable(*id, *end)));
        }
    }

    fn on_log_created(&self, log: &PartitionLog<Self::Disk>) {
        let offsets = log.offsets();
        let start = log.local_start_offset();
        self.emit(match offsets.log_end_offset == start {
            true => Event::Created(log.id(), LogContent::new(start, start, Vec::new())),
            false => Event::Violation(Some(log.id()), format!("a new log is not empty: {offsets:?}")),
        });
    }

    fn before_log_deleted(&self, id: &TopicIdPartition) {
        self.emit(Event::Deleted(*id));
    }
}
