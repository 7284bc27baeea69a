//! Hanging transactions: open in a partition but unknown to every coordinator, so that they block
//! `read_committed` consumers indefinitely (KIP-664).

use std::collections::{BTreeMap, BTreeSet};

use protocol::messages::DescribeProducersRequest;
use protocol::messages::describe_producers::TopicRequest;

use crate::fan_out::{BrokerResult, PartitionsByTopic, fan_out};
use crate::{Client, ClientError, Partial, PartitionsByBroker, TopicPartition, Transport, check};

/// Kafka's default `transaction.max.timeout.ms`: unless that is raised, no coordinator keeps a transaction
/// open for longer.
pub const DEFAULT_HANGING_IDLE_SECONDS: u32 = 15 * 60;
/// Bounds the work that one DescribeProducers request causes on a broker.
const MAX_PARTITIONS_PER_REQUEST: usize = 100;
const TRANSACTION_STATE_TOPIC: &str = "__transaction_state";

/// An open transaction in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenTransaction {
    pub partition: TopicPartition,
    /// The first offset of the transaction.
    pub start_offset: i64,
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The epoch of the coordinator that wrote the producer's last marker in this partition, or -1.
    pub coordinator_epoch: i32,
    /// The timestamp of the producer's last record in this partition, in ms since the epoch.
    pub last_timestamp_ms: i64,
}

impl OpenTransaction {
    /// How many offsets the transaction withholds from `read_committed` consumers.
    pub fn blocked_offsets(&self, high_watermark: i64) -> i64 {
        high_watermark.saturating_sub(self.start_offset).max(0)
    }
}

impl<T: Transport> Client<T> {
    /// The hanging transactions whose producers have written nothing after `idle_since_ms`, sorted by
    /// partition and offset.
    ///
    /// # Errors
    /// A coordinator is unavailable: any open transaction could belong to it. Unavailable partition leaders
    /// only make the result partial.
    pub async fn hanging_transactions(
        &self,
        leaders: &PartitionsByBroker,
        idle_since_ms: i64,
    ) -> Result<Partial<Vec<OpenTransaction>>, ClientError> {
        let mut open = self.open_transactions(leaders).await;
        open.found.retain(|transaction| transaction.last_timestamp_ms <= idle_since_ms);
        let ids = self.transactional_ids(&open.found).await?;
        let mut hanging: Partial<Vec<_>> = open.map(|open| {
            open.into_iter().zip(ids).filter(|(_, id)| id.is_none()).map(|(open, _)| open).collect()
        });
        // A mirror's transactions have their coordinators in the source. Without permission to read the
        // topics' configs, they are listed.
        let mut topics: Vec<&str> = hanging.found.iter().map(|open| open.partition.topic.as_str()).collect();
        topics.dedup();
        let roles = self.config_in_topics(&topics, "mirror.role").await.unwrap_or_default();
        let is_copy = |topic| matches!(roles.get(topic), Some(Ok(Some(role))) if role == "copy");
        hanging.found =
            hanging.found.iter().filter(|open| !is_copy(&open.partition.topic)).cloned().collect();
        Ok(hanging)
    }

    pub(super) async fn open_transactions(
        &self,
        leaders: &PartitionsByBroker,
    ) -> Partial<Vec<OpenTransaction>> {
        let requests =
            leaders.0.iter().map(|(leader, topics)| (*leader, self.open_transactions_at(*leader, topics)));
        let mut open = fan_out(requests).await;
        open.found.sort_by(|a, b| (&a.partition, a.start_offset).cmp(&(&b.partition, b.start_offset)));
        open
    }

    async fn open_transactions_at(
        &self,
        leader: i32,
        topics: &PartitionsByTopic,
    ) -> BrokerResult<OpenTransaction> {
        let partitions = topics
            .iter()
            .flat_map(|(topic, indexes)| indexes.iter().map(move |index| (topic.as_str(), *index)));
        let partitions: Vec<(&str, i32)> = partitions.collect();
        let mut open = Vec::new();
        for chunk in partitions.chunks(MAX_PARTITIONS_PER_REQUEST) {
            let topics = chunk.chunk_by(|a, b| a.0 == b.0).map(|partitions| TopicRequest {
                name: partitions[0].0.into(),
                partition_indexes: partitions.iter().map(|(_, index)| *index).collect(),
                ..Default::default()
            });
            let request = DescribeProducersRequest { topics: topics.collect(), ..Default::default() };
            let mut connection = self.broker(leader).await?;
            let response = connection.call(&request).await?;
            for topic in &response.topics {
                for result in &topic.partitions {
                    let partition = TopicPartition::new(topic.name.as_ref(), result.partition_index);
                    let action = || format!("describing producers of {partition}");
                    if let Err(error) = check(action, result.error_code, result.error_message.as_deref()) {
                        open.push(Err(error));
                        continue;
                    }
                    let producers = result
                        .active_producers
                        .iter()
                        .filter(|producer| producer.current_txn_start_offset >= 0);
                    open.extend(producers.map(|producer| {
                        Ok(OpenTransaction {
                            partition: partition.clone(),
                            start_offset: producer.current_txn_start_offset,
                            producer_id: producer.producer_id,
                            producer_epoch: i16::try_from(producer.producer_epoch).unwrap_or(i16::MAX),
                            coordinator_epoch: producer.coordinator_epoch,
                            last_timestamp_ms: producer.last_timestamp,
                        })
                    }));
                }
            }
        }
        Ok(open)
    }

    /// For each open transaction, the transactional id whose transaction includes that partition; `None` if
    /// it hangs.
    pub(super) async fn transactional_ids(
        &self,
        open: &[OpenTransaction],
    ) -> Result<Vec<Option<String>>, ClientError> {
        if open.is_empty() {
            return Ok(Vec::new());
        }
        let producer_ids: BTreeSet<i64> = open.iter().map(|transaction| transaction.producer_id).collect();
        let coordinators = self.transaction_coordinators().await?;
        let listings =
            self.list_transactions_on(&coordinators, &[], &Vec::from_iter(producer_ids)).await.complete()?;
        let mut live = BTreeMap::new();
        for listing in listings {
            let description = self.describe_transaction(&listing.id).await?;
            live.insert(description.producer.0, description);
        }
        let ids = open.iter().map(|transaction| {
            let description = live.get(&transaction.producer_id)?;
            let indexes = description.partitions.get(&transaction.partition.topic)?;
            indexes.contains(&transaction.partition.partition).then(|| description.id.clone())
        });
        Ok(ids.collect())
    }

    /// Every broker that may coordinate a transaction. Fails if some transactional ids have no coordinator.
    async fn transaction_coordinators(&self) -> Result<Vec<i32>, ClientError> {
        let mut brokers = BTreeSet::new();
        for topic in self.topics_named(&[TRANSACTION_STATE_TOPIC]).await?.values() {
            for partition in &topic.partitions {
                brokers.insert(self.leader(topic, partition.index).await?);
            }
        }
        // The principal may not be allowed to describe that topic.
        brokers.extend(self.live_brokers().await?.into_keys());
        Ok(brokers.into_iter().collect())
    }
}
