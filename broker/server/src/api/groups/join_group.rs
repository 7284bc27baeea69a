//! JoinGroup (key 11): a member joins a classic group, or rejoins it during a rebalance.
//!
//! The response is delayed until all members have joined. As in Kafka, it blocks later responses on the same
//! connection. Source: KIP-394 (member ids), KIP-345 (static members), KIP-800 (reasons),
//! `GroupCoordinatorService.joinGroup`.

use coord::group::{GroupCoordinator, GroupReply};
use coord::security::{Operation, ResourceType};
use protocol::ErrorCode;
use protocol::messages::join_group::{JoinGroupRequest, JoinGroupResponse};

use crate::api::call::{Call, HandlerResult};
use crate::api::coordinate::{self, CoordinatorRequest, ReplyMode};

/// The first version in which the protocol name is nullable.
const FIRST_VERSION_WITH_NULL_PROTOCOL: i16 = 7;

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: JoinGroupRequest<'_> = call.decode()?;
    let error_response = |error: ErrorCode| JoinGroupResponse {
        error_code: error.code(),
        protocol_name: (call.version < FIRST_VERSION_WITH_NULL_PROTOCOL).then(|| "".into()),
        ..Default::default()
    };
    if let Err(denied) = call.authorize(Operation::Read, ResourceType::Group, &request.group_id) {
        return call.respond(&error_response(denied));
    }
    let join = coordinate::submit::<GroupCoordinator, _>(
        &call,
        &request.group_id,
        ReplyMode::Deferred,
        CoordinatorRequest::from_call(&call),
        |coordinator, context, request| coordinator.join_group(context, &request.decode()),
    );
    let response = match join.await {
        Ok(GroupReply::JoinGroup(response)) => response,
        Ok(other) => return Err(coordinate::unexpected_reply(&call, &other)),
        Err(error) => error_response(error),
    };
    call.respond(&response)
}
