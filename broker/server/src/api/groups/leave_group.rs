//! LeaveGroup (key 13): members leave a classic group, or an administrator removes them. Before version 3, a
//! request has a single member.
//!
//! Source: KIP-345, `GroupCoordinatorService.leaveGroup`, `LeaveGroupRequest.normalizedData`,
//! `LeaveGroupResponse`.

use coord::group::{GroupCoordinator, GroupReply};
use coord::security::{Operation, ResourceType};
use protocol::messages::leave_group::{LeaveGroupRequest, LeaveGroupResponse, MemberIdentity};

use crate::api::call::{Call, HandlerResult};
use crate::api::coordinate::{self, CoordinatorRequest, ReplyMode};

/// The first version in which one request can remove several members.
const FIRST_VERSION_WITH_MEMBERS: i16 = 3;

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: LeaveGroupRequest<'_> = call.decode()?;
    if let Err(denied) = call.authorize(Operation::Read, ResourceType::Group, &request.group_id) {
        return call.respond(&LeaveGroupResponse { error_code: denied.code(), ..Default::default() });
    }
    let leave = coordinate::submit::<GroupCoordinator, _>(
        &call,
        &request.group_id,
        ReplyMode::Immediate,
        CoordinatorRequest::from_call(&call),
        |coordinator, context, request| {
            coordinator.leave_group(context, &normalized(request.decode(), context.api_version))
        },
    );
    let response = match leave.await {
        Ok(GroupReply::LeaveGroup(response)) => for_version(response, call.version),
        Ok(other) => return Err(coordinate::unexpected_reply(&call, &other)),
        Err(error) => LeaveGroupResponse { error_code: error.code(), ..Default::default() },
    };
    call.respond(&response)
}

/// Converts a request to the batched form of version 3 and later.
fn normalized(request: LeaveGroupRequest<'_>, version: i16) -> LeaveGroupRequest<'_> {
    if version >= FIRST_VERSION_WITH_MEMBERS {
        return request;
    }
    let member = MemberIdentity { member_id: request.member_id.clone(), ..Default::default() };
    LeaveGroupRequest { members: vec![member], ..request }
}

/// Before version 3, the member's error is reported as the top-level error.
fn for_version(response: LeaveGroupResponse<'static>, version: i16) -> LeaveGroupResponse<'static> {
    if version >= FIRST_VERSION_WITH_MEMBERS {
        return response;
    }
    let member_error = response.members.first().map_or(0, |member| member.error_code);
    let error_code = if response.error_code == 0 { member_error } else { response.error_code };
    LeaveGroupResponse { error_code, members: Vec::new(), ..response }
}

#[cfg(test)]
mod tests {
    use protocol::ErrorCode;
    use protocol::messages::leave_group::MemberResponse;

    use super::*;

    #[test]
    fn a_single_member_request_is_handled_as_a_batch_of_one() {
        let request = LeaveGroupRequest { member_id: "m".into(), ..Default::default() };
        let batched = normalized(request.clone(), 2);
        assert_eq!(batched.members.iter().map(|m| m.member_id.as_ref()).collect::<Vec<_>>(), ["m"]);
        let error_code = ErrorCode::UNKNOWN_MEMBER_ID.code();
        let member = MemberResponse { member_id: "m".into(), error_code, ..Default::default() };
        let response = LeaveGroupResponse { members: vec![member], ..Default::default() };
        let old = for_version(response.clone(), 2);
        assert_eq!((old.error_code, old.members.len()), (error_code, 0));
        assert_eq!(for_version(response.clone(), 3), response);
    }
}
