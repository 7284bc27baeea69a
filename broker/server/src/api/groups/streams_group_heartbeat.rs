//! StreamsGroupHeartbeat (key 88): a member of a streams group joins, reports its tasks, gets its assignment,
//! or leaves.
//!
//! Source: KIP-1071, `KafkaApis.handleStreamsGroupHeartbeat`.

use coord::group::consumer::error::GroupError;
use coord::group::{GroupCoordinator, GroupReply, streams};
use coord::security::{Operation, ResourceType};
use protocol::ErrorCode;
use protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};

use super::streams_topics;
use crate::api::call::{Call, HandlerResult};
use crate::api::coordinate::{self, CoordinatorRequest, ReplyMode};
use crate::shard::Shard;

/// Submits the heartbeat to the coordinator, and starts creating the internal topics that it reports as
/// missing.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: StreamsGroupHeartbeatRequest<'_> = call.decode()?;
    if let Err(rejection) = check_enabled(&call.shard).and_then(|()| authorize(&call, &request)) {
        return call.respond(&error_response(rejection));
    }
    let heartbeat = coordinate::submit::<GroupCoordinator, _>(
        &call,
        &request.group_id,
        ReplyMode::Immediate,
        CoordinatorRequest::from_call(&call),
        |coordinator, context, request| coordinator.streams_group_heartbeat(context, &request.decode()),
    );
    match heartbeat.await {
        Ok(GroupReply::StreamsGroupHeartbeat(response, missing_topics)) => {
            if !missing_topics.is_empty() {
                streams_topics::spawn_creation(&call, &request.group_id, missing_topics);
            }
            call.respond(&response)
        }
        Ok(other) => Err(coordinate::unexpected_reply(&call, &other)),
        Err(error) => call.respond(&error_response(error.into())),
    }
}

/// Rejects streams requests unless both the broker's settings and the cluster's features allow them.
pub(super) fn check_enabled(shard: &Shard) -> Result<(), GroupError> {
    let reason =
        if !shard.config().group_coordinator_rebalance_protocols.0.iter().any(|name| name == "streams") {
            "group.coordinator.rebalance.protocols does not include streams"
        } else if shard.image().features().get("streams.version").is_none_or(|level| *level < 1) {
            "the feature streams.version is 0"
        } else {
            return Ok(());
        };
    Err(GroupError::new(ErrorCode::UNSUPPORTED_VERSION, format!("Streams groups are disabled: {reason}.")))
}

fn authorize(call: &Call, request: &StreamsGroupHeartbeatRequest<'_>) -> Result<(), GroupError> {
    call.authorize(Operation::Read, ResourceType::Group, &request.group_id)?;
    if let Some(topology) = &request.topology {
        for topic in streams::topology_topics(topology)? {
            let allowed = call.authorize(Operation::Describe, ResourceType::Topic, topic);
            allowed.map_err(|code| {
                GroupError::new(code, format!("Not authorized to describe topic {topic}."))
            })?;
        }
    }
    Ok(())
}

fn error_response(rejection: GroupError) -> StreamsGroupHeartbeatResponse<'static> {
    StreamsGroupHeartbeatResponse {
        error_code: rejection.code.code(),
        error_message: Some(rejection.message.into()),
        ..Default::default()
    }
}
