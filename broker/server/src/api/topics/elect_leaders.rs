//! ElectLeaders (key 43): triggers preferred or unclean leader elections (KIP-183, KIP-460).
//!
//! Source: `ReplicationControlManager.electLeaders`.

use std::borrow::Cow;

use broker_engine::controller;
use coord::CoordError;
use coord::metadata::MetadataImage;
use coord::metadata::decide::ElectionType;
use coord::security::Operation;
use coord::types::PartitionId;
use protocol::ErrorCode;
use protocol::messages::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
};

use crate::api::call::{Call, HandlerResult};

/// The first version with a top-level error code.
const FIRST_VERSION_WITH_ERROR: i16 = 1;

/// Submits all elections as one controller command.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: ElectLeadersRequest<'_> = call.decode()?;
    let reject = |error: ErrorCode, message: &str| {
        let response = error_response(&request, error, message);
        let error_code = if call.version < FIRST_VERSION_WITH_ERROR { 0 } else { response.error_code };
        call.respond(&ElectLeadersResponse { error_code, ..response })
    };
    if let Err(error) = call.authorize_cluster(Operation::Alter) {
        return reject(error, error.message());
    }
    let Some(election) = ElectionType::from_wire(request.election_type) else {
        let error = CoordError::InvalidRequest(format!("Unknown election type {}", request.election_type));
        return reject(error.code(), &error.to_string());
    };
    let partitions = requested_partitions(&call.shard.image(), &request);
    let outcomes = match controller::elect_leaders(&call.shard, partitions.clone(), election).await {
        Ok(outcomes) => outcomes,
        Err(error) => return reject(error.code(), &error.to_string()),
    };
    // A request for all partitions omits those that need no election from the response.
    let has_explicit_partitions = request.topic_partitions.is_some();
    let is_reported = |outcome: &Result<(), CoordError>| {
        has_explicit_partitions || *outcome != Err(CoordError::ElectionNotNeeded)
    };
    let mut results: Vec<ReplicaElectionResult<'_>> = Vec::new();
    for ((topic, partition), outcome) in partitions.iter().zip(outcomes) {
        if results.last().is_none_or(|last| last.topic != *topic) {
            results.push(ReplicaElectionResult { topic: Cow::Borrowed(topic), ..Default::default() });
        }
        if is_reported(&outcome) {
            let last = results.last_mut().expect("a result was pushed above");
            last.partition_result.push(row(partition.0, outcome));
        }
    }
    call.respond(&ElectLeadersResponse { replica_election_results: results, ..Default::default() })
}

/// The requested partitions, or all partitions if the list is null.
fn requested_partitions(
    image: &MetadataImage,
    request: &ElectLeadersRequest<'_>,
) -> Vec<(String, PartitionId)> {
    match &request.topic_partitions {
        Some(topics) => topics
            .iter()
            .flat_map(|topic| {
                topic.partitions.iter().map(|partition| (topic.topic.to_string(), PartitionId(*partition)))
            })
            .collect(),
        None => image
            .topics()
            .flat_map(|topic| {
                topic.indexed_partitions().map(|(partition, _)| (topic.name.to_string(), partition))
            })
            .collect(),
    }
}

/// A response with the same error for every requested partition.
fn error_response<'a>(
    request: &'a ElectLeadersRequest<'_>,
    error: ErrorCode,
    message: &str,
) -> ElectLeadersResponse<'a> {
    let error_code = error.code();
    let row = |&partition_id: &i32| PartitionResult {
        partition_id,
        error_code,
        error_message: Some(message.to_owned().into()),
        ..Default::default()
    };
    let results = request.topic_partitions.iter().flatten().map(|topic| ReplicaElectionResult {
        topic: topic.topic.as_ref().into(),
        partition_result: topic.partitions.iter().map(row).collect(),
        ..Default::default()
    });
    ElectLeadersResponse { error_code, replica_election_results: results.collect(), ..Default::default() }
}

fn row(partition_id: i32, outcome: Result<(), CoordError>) -> PartitionResult<'static> {
    let (error_code, error_message) = match outcome {
        Ok(()) => (0, None),
        Err(error) => (error.code().code(), Some(Cow::Owned(error.to_string()))),
    };
    PartitionResult { partition_id, error_code, error_message, ..Default::default() }
}
