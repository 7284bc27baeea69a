//! The internal topics of coordinators and of the schema registry. Each is created on first use.

use std::rc::Rc;

use broker_config::Config;
use broker_engine::controller;
use coord::metadata::decide::NewTopic;
use coord::names::{GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC, ZNODES_TOPIC};
use protocol::ErrorCode;

use crate::shard::Shard;

const LOGGER: &str = "broker::api::coordinator_topic";

/// Creates `__consumer_offsets` if it does not exist.
pub(crate) async fn ensure_offsets_topic(shard: &Rc<Shard>) -> Result<(), ErrorCode> {
    match shard.groups.coordinators.topic() {
        Some(_) => Ok(()),
        None => create(shard, offsets_topic).await,
    }
}

/// Creates `__transaction_state` if it does not exist.
pub(crate) async fn ensure_transactions_topic(shard: &Rc<Shard>) -> Result<(), ErrorCode> {
    if shard.transactions.coordinators.topic().is_some() {
        return Ok(());
    }
    create(shard, transactions_topic).await
}

/// Creates `__znodes` if it does not exist.
pub(crate) async fn ensure_znodes_topic(shard: &Rc<Shard>) -> Result<(), ErrorCode> {
    if shard.znodes.coordinators.topic().is_some() {
        return Ok(());
    }
    create(shard, znodes_topic).await
}

/// Creates `__remote_logs` if it does not exist.
pub(crate) async fn ensure_catalog_topic(shard: &Rc<Shard>) -> Result<(), ErrorCode> {
    if shard.remote.catalogs.topic().is_some() {
        return Ok(());
    }
    create(shard, catalog_topic).await
}

/// Creates the topic of the schema registry.
pub(crate) async fn create_schemas_topic(shard: &Rc<Shard>) -> Result<(), ErrorCode> {
    create(shard, schemas_topic).await
}

fn schemas_topic(_: &Config, brokers: usize) -> NewTopic {
    let mut topic = single_partition_topic(coord::names::SCHEMAS_TOPIC, 3, brokers);
    // A century. Nodes read the log only on demand, and must not miss a tombstone.
    topic.configs.push(("delete.retention.ms".to_owned(), Some("3153600000000".to_owned())));
    topic
}

fn catalog_topic(_: &Config, brokers: usize) -> NewTopic {
    let configs = [
        ("cleanup.policy", "compact"),
        ("compression.type", "uncompressed"),
        ("segment.bytes", "16777216"),
        ("max.message.bytes", "1048588"),
        ("min.insync.replicas", if brokers >= 3 { "2" } else { "1" }),
        ("unclean.leader.election.enable", "false"),
    ];
    NewTopic {
        name: coord::names::REMOTE_LOGS_TOPIC.to_owned(),
        num_partitions: 16,
        replication_factor: brokers.clamp(1, 3) as i16,
        configs: configs.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).into(),
        ..NewTopic::default()
    }
}

fn znodes_topic(config: &Config, brokers: usize) -> NewTopic {
    single_partition_topic(ZNODES_TOPIC, config.zookeeper_replication_factor, brokers)
}

/// A topic with one partition, for a total order. Batches may be large, because an atomic change, such as a
/// ZooKeeper `multi`, must fit in one.
fn single_partition_topic(name: &str, replication_factor: i16, brokers: usize) -> NewTopic {
    let brokers = i16::try_from(brokers).unwrap_or(i16::MAX).max(1);
    let replication_factor = replication_factor.min(brokers);
    let configs = [
        ("cleanup.policy", "compact"),
        ("compression.type", "uncompressed"),
        ("segment.bytes", "67108864"),
        ("max.message.bytes", "8388608"),
        ("min.insync.replicas", if replication_factor >= 3 { "2" } else { "1" }),
        ("unclean.leader.election.enable", "false"),
    ];
    NewTopic {
        name: name.to_owned(),
        num_partitions: 1,
        replication_factor,
        configs: configs.map(|(name, value)| (name.to_owned(), Some(value.to_owned()))).into(),
        ..NewTopic::default()
    }
}

/// As in Kafka (`TransactionStateManager.transactionTopicConfigs`), but the replication factor is capped at
/// the number of brokers.
fn transactions_topic(config: &Config, brokers: usize) -> NewTopic {
    let brokers = i16::try_from(brokers).unwrap_or(i16::MAX).max(1);
    let replication_factor = config.transaction_state_log_replication_factor.min(brokers);
    let configs = [
        ("cleanup.policy", "compact".to_owned()),
        ("compression.type", "uncompressed".to_owned()),
        ("segment.bytes", config.transaction_state_log_segment_bytes.to_string()),
        (
            "min.insync.replicas",
            config.transaction_state_log_min_isr.min(replication_factor.into()).to_string(),
        ),
        ("unclean.leader.election.enable", "false".to_owned()),
    ];
    NewTopic {
        name: TRANSACTION_STATE_TOPIC.to_owned(),
        num_partitions: config.transaction_state_log_num_partitions,
        replication_factor,
        configs: configs.map(|(name, value)| (name.to_owned(), Some(value))).into(),
        ..NewTopic::default()
    }
}

/// As in Kafka (`GroupCoordinatorService.groupMetadataTopicConfigs`), but a replication factor of -1 means
/// one replica per broker, up to three.
fn offsets_topic(config: &Config, brokers: usize) -> NewTopic {
    let configs = [
        ("cleanup.policy", "compact".to_owned()),
        ("compression.type", "producer".to_owned()),
        ("segment.bytes", config.offsets_topic_segment_bytes.to_string()),
    ];
    NewTopic {
        name: GROUP_METADATA_TOPIC.to_owned(),
        num_partitions: config.offsets_topic_num_partitions,
        replication_factor: config.offsets_replicas(brokers),
        configs: configs.map(|(name, value)| (name.to_owned(), Some(value))).into(),
        ..NewTopic::default()
    }
}

/// Creates the topic that `topic_for` returns for the cluster's number of brokers.
///
/// The count includes brokers that are down, and the metadata is synced first so that it includes recent
/// registrations. The active controller adds replicas when more brokers join.
async fn create(shard: &Rc<Shard>, topic_for: fn(&Config, usize) -> NewTopic) -> Result<(), ErrorCode> {
    controller::commands::sync_metadata(shard, controller::control::CONTROLLER_TIMEOUT)
        .await
        .map_err(|error| error.code())?;
    let topic = topic_for(shard.config(), shard.image().brokers().count());
    let created = controller::commands::create_topics_as_broker(shard, vec![topic]).await;
    match created.map_err(|error| error.code())?.into_iter().next() {
        Some((topic, Ok(partitions))) => {
            broker_log::info!(topic, partitions, "created internal topic");
            Ok(())
        }
        None | Some((_, Err((ErrorCode::TOPIC_ALREADY_EXISTS, _)))) => Ok(()),
        Some((topic, Err((code, error)))) => {
            broker_log::warn!(topic, error, "cannot create internal topic; its coordinators are unavailable");
            Err(code)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_replication_factor_is_capped_at_the_number_of_brokers() {
        let topic = |brokers| {
            let topic = transactions_topic(&Config::default(), brokers);
            let min_isr = topic.configs.into_iter().find(|(name, _)| name == "min.insync.replicas");
            (topic.replication_factor, min_isr.unwrap().1.unwrap())
        };
        assert_eq!(topic(0), (1, "1".to_owned()));
        assert_eq!(topic(1), (1, "1".to_owned()));
        assert_eq!(topic(2), (2, "2".to_owned()));
        assert_eq!(topic(7), (3, "2".to_owned()));
    }
}
