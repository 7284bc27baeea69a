//! Heartbeat (key 12): keeps a classic group member's session alive, and notifies it of a rebalance.
//!
//! Source: `GroupCoordinatorService.heartbeat`.

use coord::group::{GroupCoordinator, GroupReply};
use coord::security::{Operation, ResourceType};
use protocol::ErrorCode;
use protocol::messages::heartbeat::{HeartbeatRequest, HeartbeatResponse};

use crate::api::call::{Call, HandlerResult};
use crate::api::coordinate::{self, CoordinatorRequest, ReplyMode};

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: HeartbeatRequest<'_> = call.decode()?;
    if let Err(denied) = call.authorize(Operation::Read, ResourceType::Group, &request.group_id) {
        return call.respond(&HeartbeatResponse { error_code: denied.code(), ..Default::default() });
    }
    let heartbeat = coordinate::submit::<GroupCoordinator, _>(
        &call,
        &request.group_id,
        ReplyMode::Immediate,
        CoordinatorRequest::from_call(&call),
        |coordinator, context, request| coordinator.heartbeat(context, &request.decode()),
    );
    let error = match heartbeat.await {
        Ok(GroupReply::Heartbeat(response)) => return call.respond(&response),
        Ok(other) => return Err(coordinate::unexpected_reply(&call, &other)),
        // As in Kafka, this is not an error for the member: its session timer starts once the group is
        // loaded.
        Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS) => ErrorCode::NONE,
        Err(error) => error,
    };
    call.respond(&HeartbeatResponse { error_code: error.code(), ..Default::default() })
}
