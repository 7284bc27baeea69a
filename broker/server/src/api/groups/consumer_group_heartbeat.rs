//! ConsumerGroupHeartbeat (key 68): a member joins or leaves a consumer group, reports its partitions, and
//! receives its assignment.
//!
//! Source: KIP-848, `GroupCoordinatorService.consumerGroupHeartbeat`,
//! `KafkaApis.handleConsumerGroupHeartbeat`.

use coord::group::{GroupCoordinator, GroupReply};
use coord::security::{Operation, ResourceType};
use protocol::ErrorCode;
use protocol::messages::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};

use crate::api::call::{Call, HandlerResult};
use crate::api::coordinate::{self, CoordinatorRequest, ReplyMode};
use crate::shard::Shard;

/// The feature that gates the KIP-848 protocol.
const GROUP_VERSION: &str = "group.version";

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: ConsumerGroupHeartbeatRequest<'_> = call.decode()?;
    if !is_enabled(&call.shard) {
        return call.respond(&error_response(ErrorCode::UNSUPPORTED_VERSION));
    }
    let mut topics = request.subscribed_topic_names.iter().flatten();
    let allowed = call.authorize(Operation::Read, ResourceType::Group, &request.group_id).and_then(|()| {
        topics.try_for_each(|topic| call.authorize(Operation::Describe, ResourceType::Topic, topic))
    });
    if let Err(denied) = allowed {
        return call.respond(&error_response(denied));
    }
    let heartbeat = coordinate::submit::<GroupCoordinator, _>(
        &call,
        &request.group_id,
        ReplyMode::Immediate,
        CoordinatorRequest::from_call(&call),
        |coordinator, context, request| coordinator.consumer_group_heartbeat(context, &request.decode()),
    );
    match heartbeat.await {
        Ok(GroupReply::ConsumerGroupHeartbeat(response)) => call.respond(&response),
        Ok(other) => Err(coordinate::unexpected_reply(&call, &other)),
        Err(error) => call.respond(&error_response(error)),
    }
}

/// Whether both `group.coordinator.rebalance.protocols` and the cluster's feature level enable this protocol.
pub(crate) fn is_enabled(shard: &Shard) -> bool {
    let protocols = &shard.config().group_coordinator_rebalance_protocols.0;
    let level = shard.image().features().get(GROUP_VERSION).copied().unwrap_or(0);
    level > 0 && protocols.iter().any(|protocol| protocol == "consumer")
}

fn error_response(error: ErrorCode) -> ConsumerGroupHeartbeatResponse<'static> {
    ConsumerGroupHeartbeatResponse { error_code: error.code(), ..Default::default() }
}
