//! Transactions: what their coordinators say, who writes to a partition, and markers that end what no coordinator ends.

use std::collections::BTreeMap;

use coord::security::acl::{PatternType, ResourceType};
use protocol::error::ErrorCode;
use protocol::messages::describe_producers::TopicRequest;
use protocol::messages::write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic};
use protocol::messages::{
    DescribeProducersRequest, DescribeTransactionsRequest, ListTransactionsRequest, WriteTxnMarkersRequest,
};

use super::error::{ClientError, check};
use super::groups::{Coordinated, is_coordinator_moving};
use super::security::AclQuestion;
use super::{Client, Topic, TopicPartition};

/// A transactional id as a list shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionListing {
    /// The id.
    pub id: String,
    /// Its producer's id.
    pub producer_id: i64,
    /// `Ongoing`, `CompleteCommit` …
    pub state: String,
    /// Broker id of its coordinator.
    pub coordinator: i32,
}

/// A transactional id with its transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionDescription {
    /// The id.
    pub id: String,
    /// Broker id of its coordinator.
    pub coordinator: i32,
    /// `Ongoing`, `CompleteCommit` …
    pub state: String,
    /// Its producer: id and epoch.
    pub producer: (i64, i16),
    /// After so long its coordinator aborts a transaction, in ms.
    pub timeout_ms: i32,
    /// When the transaction has begun, in ms since 1970, if there is one.
    pub started_ms: Option<i64>,
    /// The partitions that are part of it.
    pub partitions: BTreeMap<String, Vec<i32>>,
}

/// Who has written to a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionProducer {
    /// Id and epoch.
    pub producer: (i64, i16),
    /// Epoch of the coordinator that has ended its last transaction here, or -1.
    pub coordinator_epoch: i32,
    /// The time of its last records, in ms since 1970.
    pub last_timestamp_ms: i64,
    /// The first offset of its open transaction, if it has one.
    pub transaction_start: Option<i64>,
}

impl Client {
    /// The transactional ids of the cluster, by name.
    pub fn list_transactions(
        &mut self,
        states: &[String],
        producers: &[i64],
    ) -> Result<Vec<TransactionListing>, ClientError> {
        let request = ListTransactionsRequest {
            state_filters: states.iter().map(|state| state.as_str().into()).collect(),
            producer_id_filters: producers.to_vec(),
            ..Default::default()
        };
        let mut found = BTreeMap::new();
        for broker in self.brokers()?.into_keys() {
            let listed = self.persist(
                |client| {
                    let response = client.broker(broker)?.call(&request)?;
                    check(
                        || format!("listing the transactions of broker {broker}"),
                        response.error_code,
                        None,
                    )?;
                    if let Some(unknown) = response.unknown_state_filters.first() {
                        return Err(ClientError::Refused {
                            what: format!("transactions in state '{unknown}'"),
                            code: ErrorCode::INVALID_REQUEST,
                            message: Some("there is no such state".to_owned()),
                        });
                    }
                    let listing = |state: &protocol::messages::list_transactions::TransactionState<'_>| {
                        TransactionListing {
                            id: state.transactional_id.to_string(),
                            producer_id: state.producer_id,
                            state: state.transaction_state.to_string(),
                            coordinator: broker,
                        }
                    };
                    Ok(response.transaction_states.iter().map(listing).collect::<Vec<_>>())
                },
                is_coordinator_moving,
            )?;
            found.extend(listed.into_iter().map(|listing| (listing.id.clone(), listing)));
        }
        Ok(found.into_values().collect())
    }

    /// Whether ACLs let this client describe every transactional id. If not, lists of transactions may be incomplete.
    pub fn may_describe_any_transaction(&mut self) -> Result<bool, ClientError> {
        let filter = AclQuestion { resource_type: Some(ResourceType::TransactionalId), ..Default::default() };
        let acls = match self.acls(&filter) {
            Err(error) if error.code() == Some(ErrorCode::CLUSTER_AUTHORIZATION_FAILED) => return Ok(false),
            Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => Vec::new(),
            acls => acls?,
        };
        // One id for each resource pattern, and one that only wildcards match.
        let unique = uuid::Uuid::new_v4().to_string();
        let samples = acls.into_iter().map(|acl| match acl.pattern_type {
            PatternType::Prefixed => acl.resource_name + &unique,
            _ => acl.resource_name,
        });
        let transactional_ids = samples.chain([unique.clone()]).map(Into::into).collect();
        // Brokers authorize before they check whether they are the coordinator.
        let response =
            self.any()?.call(&DescribeTransactionsRequest { transactional_ids, ..Default::default() })?;
        let denied = ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED.code();
        Ok(response.transaction_states.iter().all(|state| state.error_code != denied))
    }

    /// A transactional id with its transaction.
    pub fn describe_transaction(&mut self, id: &str) -> Result<TransactionDescription, ClientError> {
        let request =
            DescribeTransactionsRequest { transactional_ids: vec![id.into()], ..Default::default() };
        let found = self.at_coordinator_of(Coordinated::Transaction, id, |connection| {
            let response = connection.call(&request)?;
            let state = response.transaction_states.first();
            let code = state.map_or(ErrorCode::UNKNOWN_SERVER_ERROR.code(), |state| state.error_code);
            check(|| format!("describing transactional id '{id}'"), code, None)?;
            let state = state.expect("without one there is an error");
            let topics = state.topics.iter();
            Ok(TransactionDescription {
                id: id.to_owned(),
                coordinator: -1,
                state: state.transaction_state.to_string(),
                producer: (state.producer_id, state.producer_epoch),
                timeout_ms: state.transaction_timeout_ms,
                started_ms: Some(state.transaction_start_time_ms).filter(|at| *at >= 0),
                partitions: topics.map(|t| (t.topic.to_string(), t.partitions.clone())).collect(),
            })
        })?;
        let coordinator = self.coordinator_of(Coordinated::Transaction, id)?;
        Ok(TransactionDescription { coordinator, ..found })
    }

    /// Who has written to partitions of a topic, by their leaders.
    pub fn producers(
        &mut self,
        topic: &Topic,
        partitions: &[i32],
    ) -> Result<BTreeMap<i32, Vec<PartitionProducer>>, ClientError> {
        let mut by_leader: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
        for partition in partitions {
            let leader = topic.partition(*partition).map_or(-1, |known| known.leader);
            if leader < 0 {
                return Err(self.no_leader(topic, *partition));
            }
            by_leader.entry(leader).or_default().push(*partition);
        }
        let mut found = BTreeMap::new();
        for (leader, partition_indexes) in by_leader {
            let name = topic.name.as_str().into();
            let topics = vec![TopicRequest { name, partition_indexes, ..Default::default() }];
            let response =
                self.broker(leader)?.call(&DescribeProducersRequest { topics, ..Default::default() })?;
            for answer in response.topics.iter().flat_map(|topic| &topic.partitions) {
                let partition = TopicPartition::new(&topic.name, answer.partition_index);
                let what = || format!("the producers of {partition}");
                check(what, answer.error_code, answer.error_message.as_deref())?;
                let producers = answer.active_producers.iter().map(|state| PartitionProducer {
                    producer: (state.producer_id, i16::try_from(state.producer_epoch).unwrap_or(i16::MAX)),
                    coordinator_epoch: state.coordinator_epoch,
                    last_timestamp_ms: state.last_timestamp,
                    transaction_start: Some(state.current_txn_start_offset).filter(|offset| *offset >= 0),
                });
                found.insert(answer.partition_index, producers.collect());
            }
        }
        Ok(found)
    }

    /// Ends the open transaction of a producer in one partition without its coordinator: aborts it.
    pub fn abort_in_partition(
        &mut self,
        topic: &Topic,
        partition: i32,
        producer: &PartitionProducer,
    ) -> Result<(), ClientError> {
        let leader = topic.partition(partition).map_or(-1, |known| known.leader);
        if leader < 0 {
            return Err(self.no_leader(topic, partition));
        }
        let (producer_id, producer_epoch) = producer.producer;
        let name = topic.name.as_str().into();
        let topics =
            vec![WritableTxnMarkerTopic { name, partition_indexes: vec![partition], ..Default::default() }];
        let marker = WritableTxnMarker {
            producer_id,
            producer_epoch,
            transaction_result: false,
            topics,
            // A coordinator that has written nothing here yet is not fenced by this.
            coordinator_epoch: producer.coordinator_epoch.max(0),
            ..Default::default()
        };
        let request = WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() };
        let response = self.broker(leader)?.call(&request)?;
        let results = response.markers.iter().flat_map(|marker| &marker.topics);
        for result in results.flat_map(|topic| &topic.partitions) {
            let partition = TopicPartition::new(&topic.name, result.partition_index);
            check(|| format!("ending a transaction in {partition}"), result.error_code, None)?;
        }
        Ok(())
    }
}
