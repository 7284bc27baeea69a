//! Translates the changes that Kafka's tools make through znodes into Kafka admin requests.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::rc::Rc;

use coord::types::BrokerId;
use coord::znode::{AdminRequest, Requester};
use protocol::ErrorCode as KafkaError;
use protocol::messages::alter_client_quotas::{AlterClientQuotasRequest, EntityData, EntryData, OpData};
use protocol::messages::alter_configs::{AlterConfigsRequest, AlterConfigsResource, AlterableConfig};
use protocol::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use protocol::messages::create_partitions::{
    CreatePartitionsAssignment, CreatePartitionsRequest, CreatePartitionsTopic,
};
use protocol::messages::create_topics::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig, CreateTopicsRequest,
};
use protocol::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use protocol::messages::elect_leaders::{ElectLeadersRequest, TopicPartitions};
use protocol::zookeeper::ErrorCode;

use crate::api::internal_requests::{Outcomes, send_as};
use crate::security::Session;
use crate::shard::{InternalRequestError, Shard};

const LOGGER: &str = "broker::znodes::commands";

const TIMEOUT_MS: i32 = 10_000;

/// Executes a command. ZooKeeper errors carry no message, so the reason for a rejection is logged.
pub(crate) async fn execute(
    shard: &Rc<Shard>,
    requester: &Requester,
    command: &AdminRequest,
) -> Result<(), ErrorCode> {
    let (code, reason) = match send_request(shard, super::audit::session(requester), command).await {
        Ok(results) => match results.into_iter().find(|(code, _)| *code != 0) {
            None => return Ok(()),
            Some((code, reason)) => (KafkaError(code), reason.unwrap_or_default()),
        },
        Err(error) => (KafkaError::UNKNOWN_SERVER_ERROR, error.to_string()),
    };
    broker_log::warn!(
        asked = ?command,
        code = code.name(),
        reason,
        "rejected a metadata change requested through a znode"
    );
    Err(match code {
        KafkaError::TOPIC_ALREADY_EXISTS => ErrorCode::NODE_EXISTS,
        KafkaError::UNKNOWN_TOPIC_OR_PARTITION => ErrorCode::NO_NODE,
        _ => ErrorCode::BAD_ARGUMENTS,
    })
}

fn to_outcome(code: i16, message: &Option<Cow<'_, str>>) -> (i16, Option<String>) {
    (code, message.as_ref().map(ToString::to_string))
}

async fn send_request(
    shard: &Rc<Shard>,
    session: Session,
    command: &AdminRequest,
) -> Result<Outcomes, InternalRequestError> {
    let ids = |replicas: &[BrokerId]| replicas.iter().map(|id| id.0).collect::<Vec<i32>>();
    match command {
        AdminRequest::CreateTopic { topic, assignment, configs } => {
            let replicas =
                (0..).zip(assignment).map(|(partition_index, replicas)| CreatableReplicaAssignment {
                    partition_index,
                    broker_ids: ids(replicas),
                    ..Default::default()
                });
            let configs = configs.iter().map(|(name, value)| CreatableTopicConfig {
                name: name.into(),
                value: Some(value.into()),
                ..Default::default()
            });
            let topic = CreatableTopic {
                name: topic.into(),
                num_partitions: -1,
                replication_factor: -1,
                assignments: replicas.collect(),
                configs: configs.collect(),
                ..Default::default()
            };
            let request =
                CreateTopicsRequest { topics: vec![topic], timeout_ms: TIMEOUT_MS, ..Default::default() };
            send_as(shard, session, &request, 7, |response| {
                response
                    .topics
                    .iter()
                    .map(|topic| to_outcome(topic.error_code, &topic.error_message))
                    .collect()
            })
            .await
        }
        AdminRequest::CreatePartitions { topic, count, assignment } => {
            let replicas = assignment.iter().map(|replicas| CreatePartitionsAssignment {
                broker_ids: ids(replicas),
                ..Default::default()
            });
            let topic = CreatePartitionsTopic {
                name: topic.into(),
                count: *count,
                assignments: Some(replicas.collect()),
                ..Default::default()
            };
            let request =
                CreatePartitionsRequest { topics: vec![topic], timeout_ms: TIMEOUT_MS, ..Default::default() };
            send_as(shard, session, &request, 3, |response| {
                response
                    .results
                    .iter()
                    .map(|topic| to_outcome(topic.error_code, &topic.error_message))
                    .collect()
            })
            .await
        }
        AdminRequest::DeleteTopic { topic } => {
            let topic = DeleteTopicState { name: Some(topic.into()), ..Default::default() };
            let request =
                DeleteTopicsRequest { topics: vec![topic], timeout_ms: TIMEOUT_MS, ..Default::default() };
            send_as(shard, session, &request, 6, |response| {
                response
                    .responses
                    .iter()
                    .map(|topic| to_outcome(topic.error_code, &topic.error_message))
                    .collect()
            })
            .await
        }
        AdminRequest::AlterConfigs { kind, name, configs } => {
            let configs = configs.iter().map(|(name, value)| AlterableConfig {
                name: name.into(),
                value: Some(value.into()),
                ..Default::default()
            });
            let resource = AlterConfigsResource {
                resource_type: kind.wire(),
                resource_name: name.into(),
                configs: configs.collect(),
                ..Default::default()
            };
            let request = AlterConfigsRequest { resources: vec![resource], ..Default::default() };
            send_as(shard, session, &request, 2, |response| {
                response
                    .responses
                    .iter()
                    .map(|result| to_outcome(result.error_code, &result.error_message))
                    .collect()
            })
            .await
        }
        AdminRequest::AlterQuotas { entity, quotas } => {
            let entity = entity.parts().map(|(kind, name)| EntityData {
                entity_type: kind.into(),
                entity_name: name.map(Into::into),
                ..Default::default()
            });
            let ops = quotas.iter().map(|(key, value)| OpData {
                key: key.into(),
                value: value.unwrap_or_default(),
                remove: value.is_none(),
                ..Default::default()
            });
            let entry = EntryData { entity: entity.collect(), ops: ops.collect(), ..Default::default() };
            let request = AlterClientQuotasRequest { entries: vec![entry], ..Default::default() };
            send_as(shard, session, &request, 1, |response| {
                response
                    .entries
                    .iter()
                    .map(|result| to_outcome(result.error_code, &result.error_message))
                    .collect()
            })
            .await
        }
        AdminRequest::Reassign { partitions } => {
            let mut topics: BTreeMap<&str, Vec<ReassignablePartition<'_>>> = BTreeMap::new();
            for (topic, partition_index, replicas) in partitions {
                let partition = ReassignablePartition {
                    partition_index: *partition_index,
                    replicas: Some(ids(replicas)),
                    ..Default::default()
                };
                topics.entry(topic).or_default().push(partition);
            }
            let topics = topics.into_iter().map(|(name, partitions)| ReassignableTopic {
                name: name.into(),
                partitions,
                ..Default::default()
            });
            let request = AlterPartitionReassignmentsRequest {
                timeout_ms: TIMEOUT_MS,
                topics: topics.collect(),
                ..Default::default()
            };
            send_as(shard, session, &request, 0, |response| {
                let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
                let partitions =
                    partitions.map(|result| to_outcome(result.error_code, &result.error_message));
                std::iter::once(to_outcome(response.error_code, &response.error_message))
                    .chain(partitions)
                    .collect()
            })
            .await
        }
        AdminRequest::Elect { partitions } => {
            let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
            for (topic, partition) in partitions {
                topics.entry(topic).or_default().push(*partition);
            }
            let topics = topics.into_iter().map(|(topic, partitions)| TopicPartitions {
                topic: topic.into(),
                partitions,
                ..Default::default()
            });
            let request = ElectLeadersRequest {
                topic_partitions: Some(topics.collect()),
                timeout_ms: TIMEOUT_MS,
                ..Default::default()
            };
            send_as(shard, session, &request, 2, |response| {
                let partitions =
                    response.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
                // The preferred replica already leads, which counts as success.
                let normalize = |code| if code == KafkaError::ELECTION_NOT_NEEDED.0 { 0 } else { code };
                let partitions =
                    partitions.map(|result| to_outcome(normalize(result.error_code), &result.error_message));
                std::iter::once((response.error_code, None)).chain(partitions).collect()
            })
            .await
        }
    }
}
