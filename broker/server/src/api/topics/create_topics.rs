//! CreateTopics (key 19).
//!
//! Responds when the topics are in the metadata log and every shard has their partitions. Validation and
//! error messages are in `coord::metadata::decide`; this module converts to and from the wire format. Source:
//! `ControllerApis.createTopics`.

use std::borrow::Cow;
use std::collections::HashSet;

use broker_engine::controller;
use coord::config::{TOPIC_CONFIGS, TopicDefaults, effective_config};
use coord::metadata::decide::{CreatedTopic, NewTopic};
use coord::names;
use coord::security::acl::CLUSTER_NAME;
use coord::security::{Operation, ResourceType};
use coord::types::BrokerId;
use protocol::ErrorCode;
use protocol::messages::create_topics::{
    CreatableTopic, CreatableTopicConfigs, CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};

use crate::api::call::{Call, HandlerResult};

/// The first version in which requests over the controller mutation quota are rejected (KIP-599). Older
/// clients would treat the error as fatal.
const FIRST_VERSION_WITH_STRICT_QUOTA: i16 = 6;

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let mut request: CreateTopicsRequest<'_> = call.decode()?;
    let denied = take_denied(&call, &mut request);
    let mut topics: Vec<NewTopic> = request.topics.iter().map(new_topic).collect();
    let mut response = CreateTopicsResponse::default();
    if let Some(quota) = call.mutation_quota(FIRST_VERSION_WITH_STRICT_QUOTA) {
        // Only valid topics are charged, and only charged ones are created.
        let validated = create(&call, topics.clone(), true).await;
        let (valid, invalid): (Vec<_>, Vec<_>) =
            validated.into_iter().partition(|result| result.error_code == 0);
        let partitions = valid.iter().map(|result| result.num_partitions.unsigned_abs() as usize).collect();
        let admission = call.charge_mutations(quota, partitions).await;
        let (admitted, rejected) = valid.split_at(admission.admitted);
        let admitted: HashSet<&str> = admitted.iter().map(|result| &*result.name).collect();
        topics.retain(|topic| admitted.contains(topic.name.as_str()));
        let error = ErrorCode::THROTTLING_QUOTA_EXCEEDED;
        response.topics = invalid;
        response.topics.extend(
            rejected
                .iter()
                .map(|result| failed_result(result.name.to_string(), error, error.message().to_owned())),
        );
    }
    response.topics.splice(..0, create(&call, topics, request.validate_only).await);
    amend_response(&call, &mut response, denied);
    call.respond(&response)
}

/// Removes the topics that the client may not create, and returns their names.
pub(crate) fn take_denied(call: &Call, request: &mut CreateTopicsRequest<'_>) -> Vec<String> {
    let may_create_any = call.is_authorized(Operation::Create, ResourceType::Cluster, CLUSTER_NAME);
    let may_create = |name: &str| {
        let is_reserved = names::is_reserved(name) && !call.session.is_node();
        !is_reserved
            && (may_create_any || call.authorize(Operation::Create, ResourceType::Topic, name).is_ok())
    };
    let denied = request.topics.extract_if(.., |topic| !may_create(&topic.name));
    denied.map(|topic| topic.name.into_owned()).collect()
}

/// Hides a topic's configs, partition count and replication factor from a client without DESCRIBE_CONFIGS on
/// it, and adds the errors of denied topics.
pub(crate) fn amend_response(call: &Call, response: &mut CreateTopicsResponse<'_>, denied: Vec<String>) {
    let error = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
    for result in &mut response.topics {
        if result.error_code == 0
            && !call.is_authorized(Operation::DescribeConfigs, ResourceType::Topic, &result.name)
        {
            *result = CreatableTopicResult {
                name: std::mem::take(&mut result.name),
                topic_id: result.topic_id,
                error_message: None,
                topic_config_error_code: error.code(),
                ..Default::default()
            };
        }
    }
    for name in denied {
        response.topics.push(failed_result(name, error, "Authorization failed.".to_owned()));
    }
}

async fn create(
    call: &Call,
    topics: Vec<NewTopic>,
    validate_only: bool,
) -> Vec<CreatableTopicResult<'static>> {
    let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    let outcome = controller::create_topics(&call.shard, topics, validate_only).await;
    let live = call.shard.live_config();
    match outcome {
        Ok(reply) => reply
            .into_iter()
            .map(|(name, outcome)| match outcome {
                Ok(created) => created_result(name, &created, &live.topic_defaults),
                Err(error) => failed_result(name, error.code(), error.to_string()),
            })
            .collect(),
        // There is no top-level error, so each topic reports it.
        Err(error) => {
            names.into_iter().map(|name| failed_result(name, error.code(), error.to_string())).collect()
        }
    }
}

fn new_topic(topic: &CreatableTopic<'_>) -> NewTopic {
    NewTopic {
        name: topic.name.to_string(),
        num_partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments: topic
            .assignments
            .iter()
            .map(|a| (a.partition_index, a.broker_ids.iter().copied().map(BrokerId).collect()))
            .collect(),
        configs: topic
            .configs
            .iter()
            .map(|config| (config.name.to_string(), config.value.as_deref().map(str::to_owned)))
            .collect(),
    }
}

fn created_result(
    name: String,
    created: &CreatedTopic,
    defaults: &TopicDefaults,
) -> CreatableTopicResult<'static> {
    let configs = TOPIC_CONFIGS
        .iter()
        .map(|definition| {
            let config = effective_config(definition, &created.configs, defaults);
            CreatableTopicConfigs {
                name: Cow::Borrowed(definition.name),
                value: Some(Cow::Owned(config.value)),
                config_source: config.source.wire(),
                ..Default::default()
            }
        })
        .collect();
    CreatableTopicResult {
        name: Cow::Owned(name),
        topic_id: created.id,
        num_partitions: created.num_partitions,
        replication_factor: created.replication_factor,
        configs: Some(configs),
        error_message: None,
        ..Default::default()
    }
}

fn failed_result(name: String, error: ErrorCode, message: String) -> CreatableTopicResult<'static> {
    CreatableTopicResult {
        name: Cow::Owned(name),
        error_code: error.code(),
        error_message: Some(Cow::Owned(message)),
        ..Default::default()
    }
}
