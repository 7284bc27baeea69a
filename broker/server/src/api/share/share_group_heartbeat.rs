//! ShareGroupHeartbeat (key 76): a member joins, gets its assignment, or leaves.

use coord::group::{GroupCoordinator, GroupReply};
use coord::security::{Operation, ResourceType};
use protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

use super::access;
use crate::api::call::{Call, HandlerResult};
use crate::api::coordinate::{self, CoordinatorRequest, ReplyMode};

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: ShareGroupHeartbeatRequest<'_> = call.decode()?;
    let reply = async {
        access::check_group(&call, Operation::Read, &request.group_id)?;
        request
            .subscribed_topic_names
            .iter()
            .flatten()
            .try_for_each(|topic| call.authorize(Operation::Describe, ResourceType::Topic, topic))?;
        coordinate::submit::<GroupCoordinator, _>(
            &call,
            &request.group_id,
            ReplyMode::Immediate,
            CoordinatorRequest::from_call(&call),
            |coordinator, context, request| coordinator.share_group_heartbeat(context, &request.decode()),
        )
        .await
    };
    match reply.await {
        Ok(GroupReply::ShareGroupHeartbeat(response)) => call.respond(&response),
        Ok(other) => Err(coordinate::unexpected_reply(&call, &other)),
        Err(code) => call.respond(&ShareGroupHeartbeatResponse { error_code: code.0, ..Default::default() }),
    }
}
