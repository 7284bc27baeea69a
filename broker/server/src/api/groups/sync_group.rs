//! SyncGroup (key 14): the leader of a classic group submits the assignments, and each member receives its
//! own.
//!
//! The response is delayed until the leader's assignments are committed. Source: KIP-559,
//! `GroupCoordinatorService.syncGroup`, `KafkaApis.handleSyncGroupRequest`.

use coord::group::{GroupCoordinator, GroupReply};
use coord::security::{Operation, ResourceType};
use protocol::ErrorCode;
use protocol::messages::sync_group::{SyncGroupRequest, SyncGroupResponse};

use crate::api::call::{Call, HandlerResult};
use crate::api::coordinate::{self, CoordinatorRequest, ReplyMode};

/// The first version whose request includes the protocol type and name.
const FIRST_VERSION_WITH_PROTOCOL: i16 = 5;

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: SyncGroupRequest<'_> = call.decode()?;
    if let Err(denied) = call.authorize(Operation::Read, ResourceType::Group, &request.group_id) {
        return call.respond(&error_response(denied));
    }
    let has_protocol = request.protocol_type.is_some() && request.protocol_name.is_some();
    if call.version >= FIRST_VERSION_WITH_PROTOCOL && !has_protocol {
        return call.respond(&error_response(ErrorCode::INCONSISTENT_GROUP_PROTOCOL));
    }
    let sync = coordinate::submit::<GroupCoordinator, _>(
        &call,
        &request.group_id,
        ReplyMode::Deferred,
        CoordinatorRequest::from_call(&call),
        |coordinator, context, request| coordinator.sync_group(context, &request.decode()),
    );
    match sync.await {
        Ok(GroupReply::SyncGroup(response)) => call.respond(&response),
        Ok(other) => Err(coordinate::unexpected_reply(&call, &other)),
        Err(error) => call.respond(&error_response(error)),
    }
}

fn error_response(error: ErrorCode) -> SyncGroupResponse<'static> {
    SyncGroupResponse { error_code: error.code(), ..Default::default() }
}
