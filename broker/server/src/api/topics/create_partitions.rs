//! CreatePartitions (key 37): adds partitions to topics (KIP-195).
//!
//! Responds when every shard has the new partitions. Source: `ControllerApis.createPartitions`,
//! `ReplicationControlManager.createPartitions`.

use std::borrow::Cow;
use std::collections::HashSet;

use broker_engine::controller;
use coord::CoordError;
use coord::metadata::decide::CreatePartitions;
use coord::security::{Operation, ResourceType};
use coord::types::BrokerId;
use protocol::ErrorCode;
use protocol::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreatePartitionsTopic, CreatePartitionsTopicResult,
};

use crate::api::call::{Call, HandlerResult};

/// The first version in which requests over the controller mutation quota are rejected (KIP-599).
const FIRST_VERSION_WITH_STRICT_QUOTA: i16 = 3;

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let mut request: CreatePartitionsRequest<'_> = call.decode()?;
    let denied = take_denied(&call, &mut request);
    let mut commands: Vec<CreatePartitions> = request.topics.iter().map(command).collect();
    let mut response = CreatePartitionsResponse::default();
    if let Some(quota) = call.mutation_quota(FIRST_VERSION_WITH_STRICT_QUOTA) {
        // Only valid commands are charged, and only charged ones are executed.
        response.results = create(&call, commands.clone(), true).await;
        response.results.retain(|result| result.error_code != 0);
        let invalid: HashSet<&str> = response.results.iter().map(|result| &*result.name).collect();
        commands.retain(|command| !invalid.contains(command.topic.as_str()));
        let partitions = commands.iter().map(|command| added_partitions(&call, command)).collect();
        let admission = call.charge_mutations(quota, partitions).await;
        let error = ErrorCode::THROTTLING_QUOTA_EXCEEDED;
        let rejected = commands.drain(admission.admitted..);
        response
            .results
            .extend(rejected.map(|command| result(command.topic, error, Some(error.message().to_owned()))));
    }
    response.results.splice(..0, create(&call, commands, request.validate_only).await);
    amend_response(&call, &mut response, denied);
    call.respond(&response)
}

/// Removes the topics that the client may not alter, and returns their names.
pub(crate) fn take_denied(call: &Call, request: &mut CreatePartitionsRequest<'_>) -> Vec<String> {
    let denied = request
        .topics
        .extract_if(.., |topic| call.authorize(Operation::Alter, ResourceType::Topic, &topic.name).is_err());
    denied.map(|topic| topic.name.into_owned()).collect()
}

/// Adds the errors of denied topics.
pub(crate) fn amend_response(_: &Call, response: &mut CreatePartitionsResponse<'_>, denied: Vec<String>) {
    for name in denied {
        response.results.push(result(name, ErrorCode::TOPIC_AUTHORIZATION_FAILED, None));
    }
}

fn added_partitions(call: &Call, command: &CreatePartitions) -> usize {
    let existing = call.shard.image().topic(&command.topic).map_or(0, |topic| topic.partitions.len());
    usize::try_from(command.count).unwrap_or(0).saturating_sub(existing)
}

async fn create(
    call: &Call,
    commands: Vec<CreatePartitions>,
    validate_only: bool,
) -> Vec<CreatePartitionsTopicResult<'static>> {
    let names: Vec<String> = commands.iter().map(|command| command.topic.clone()).collect();
    match controller::create_partitions(&call.shard, commands, validate_only).await {
        Ok(reply) => reply
            .into_iter()
            .map(|(name, outcome)| match outcome {
                Ok(()) => result(name, ErrorCode::NONE, None),
                // Kafka sends no message for this error.
                Err(CoordError::UnknownTopicOrPartition) => {
                    result(name, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, None)
                }
                Err(error) => result(name, error.code(), Some(error.to_string())),
            })
            .collect(),
        Err(error) => {
            names.into_iter().map(|name| result(name, error.code(), Some(error.to_string()))).collect()
        }
    }
}

fn command(topic: &CreatePartitionsTopic<'_>) -> CreatePartitions {
    let brokers = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect();
    let assignments = topic.assignments.as_ref();
    CreatePartitions {
        topic: topic.name.to_string(),
        count: topic.count,
        assignments: assignments
            .map(|partitions| partitions.iter().map(|partition| brokers(&partition.broker_ids)).collect()),
    }
}

fn result(name: String, error: ErrorCode, message: Option<String>) -> CreatePartitionsTopicResult<'static> {
    CreatePartitionsTopicResult {
        name: Cow::Owned(name),
        error_code: error.code(),
        error_message: message.map(Cow::Owned),
        ..Default::default()
    }
}
