//! StreamsGroupHeartbeat (key 88): a member of a streams group joins, reports its tasks, gets its assignment,
//! or leaves.
//!
//! Source: KIP-1071, `KafkaApis.handleStreamsGroupHeartbeat`.

use coord::group::consumer::refusal::Refusal;
use coord::group::{GroupCoordinator, GroupReply, streams};
use coord::security::{Operation, ResourceType};
use protocol::ErrorCode;
use protocol::messages::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};

use super::streams_topics;
use crate::api::call::{Answer, Call};
use crate::api::coordinate::{self, CoordinatorRequest, Patience};
use crate::shard::Shard;

/// Submits the heartbeat to the coordinator, and starts creating the internal topics that it reports as
/// missing.
pub async fn handle(call: Call) -> Answer {
    let request: StreamsGroupHeartbeatRequest<'_> = call.decode()?;
    if let Err(refusal) = check_enabled(&call.shard).and_then(|()| authorize(&call, &request)) {
        return call.respond(&failed(refusal));
    }
    let heartbeat = coordinate::submit::<GroupCoordinator, _>(
        &call,
        &request.group_id,
        Patience::None,
        CoordinatorRequest::of(&call),
        |coordinator, context, request| coordinator.streams_group_heartbeat(context, &request.decode()),
    );
    match heartbeat.await {
        Ok(GroupReply::StreamsGroupHeartbeat(response, missing_topics)) => {
            if !missing_topics.is_empty() {
                streams_topics::spawn_creation(&call, &request.group_id, missing_topics);
            }
            call.respond(&response)
        }
        Ok(other) => Err(coordinate::mismatch(&call, &other)),
        Err(error) => call.respond(&failed(error.into())),
    }
}

/// Rejects streams requests unless both the broker's settings and the cluster's features allow them.
pub(super) fn check_enabled(shard: &Shard) -> Result<(), Refusal> {
    let reason =
        if !shard.config().group_coordinator_rebalance_protocols.0.iter().any(|name| name == "streams") {
            "group.coordinator.rebalance.protocols does not include streams"
        } else if shard.image().features().get("streams.version").is_none_or(|level| *level < 1) {
            "the feature streams.version is 0"
        } else {
            return Ok(());
        };
    Err(Refusal::new(ErrorCode::UNSUPPORTED_VERSION, format!("Streams groups are disabled: {reason}.")))
}

fn authorize(call: &Call, request: &StreamsGroupHeartbeatRequest<'_>) -> Result<(), Refusal> {
    call.check(Operation::Read, ResourceType::Group, &request.group_id)?;
    if let Some(topology) = &request.topology {
        for topic in streams::topics_of(topology)? {
            let allowed = call.check(Operation::Describe, ResourceType::Topic, topic);
            allowed
                .map_err(|code| Refusal::new(code, format!("Not authorized to describe topic {topic}.")))?;
        }
    }
    Ok(())
}

fn failed(refusal: Refusal) -> StreamsGroupHeartbeatResponse<'static> {
    StreamsGroupHeartbeatResponse {
        error_code: refusal.code.code(),
        error_message: Some(refusal.message.into()),
        ..Default::default()
    }
}
