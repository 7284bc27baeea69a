//! The LeaveGroup handler.

use std::borrow::Cow;

use protocol::ErrorCode;
use protocol::messages::leave_group::{MemberIdentity, MemberResponse};
use protocol::messages::{LeaveGroupRequest, LeaveGroupResponse};
use tracing::info;

use super::operation::{ClassicOperation, owned};
use super::state::ClassicGroupState;
use crate::api::{GroupReply, Output, RequestContext};
use crate::coordinator::GroupCoordinator;
use crate::group::Group;

const LOGGER: &str = "coord::group::classic::leave";

/// First version of LeaveGroup that names several members.
const FIRST_VERSION_WITH_MEMBER_LIST: i16 = 3;

impl GroupCoordinator {
    /// LeaveGroup, versions 0-5.
    pub fn leave_group(&mut self, context: &RequestContext<'_>, request: &LeaveGroupRequest<'_>) -> Output {
        self.advance_clock(context.now);
        let single_member;
        let members = if context.api_version < FIRST_VERSION_WITH_MEMBER_LIST {
            let member_id = Cow::Borrowed(&*request.member_id);
            single_member = [MemberIdentity { member_id, ..MemberIdentity::default() }];
            &single_member[..]
        } else {
            &request.members
        };
        let mut output = Output::default();
        let reply = match self.groups.get(&*request.group_id) {
            _ if request.group_id.is_empty() => LeaveGroupResponse {
                error_code: ErrorCode::INVALID_GROUP_ID.code(),
                ..LeaveGroupResponse::default()
            },
            None | Some(Group::Share(_) | Group::Streams(_)) => {
                leave_response(members.iter().map(|member| (member, ErrorCode::UNKNOWN_MEMBER_ID)))
            }
            Some(Group::Consumer(_)) => {
                let members = members.to_vec();
                return self.leave_consumer_group(context, &request.group_id, &members);
            }
            Some(Group::Classic(group)) => {
                let group_id = group.group_id.clone();
                let mut codes = Vec::with_capacity(members.len());
                output = self.classic_operation(&group_id, |operation, _| {
                    codes = operation.leave(members);
                });
                self.remove_group_if_unused(&group_id);
                leave_response(members.iter().zip(codes))
            }
        };
        output.replies.push((context.token, GroupReply::LeaveGroup(for_version(reply, context.api_version))));
        output
    }
}

fn leave_response<'m>(
    members: impl Iterator<Item = (&'m MemberIdentity<'m>, ErrorCode)>,
) -> LeaveGroupResponse<'static> {
    let members = members.map(|(member, code)| MemberResponse {
        member_id: owned(&member.member_id),
        group_instance_id: member.group_instance_id.as_deref().map(owned),
        error_code: code.code(),
        ..MemberResponse::default()
    });
    LeaveGroupResponse { members: members.collect(), ..LeaveGroupResponse::default() }
}

/// Adapts the response to `api_version`. Before version 3, the single member's error is the top-level error.
pub(crate) fn for_version(
    mut reply: LeaveGroupResponse<'static>,
    api_version: i16,
) -> LeaveGroupResponse<'static> {
    if api_version < FIRST_VERSION_WITH_MEMBER_LIST
        && let [member] = &reply.members[..]
    {
        reply.error_code = member.error_code;
        reply.members.clear();
    }
    reply
}

impl ClassicOperation<'_> {
    /// Removes members, and returns an error code for each.
    fn leave(&mut self, members: &[MemberIdentity<'_>]) -> Vec<ErrorCode> {
        let codes: Vec<ErrorCode> = members.iter().map(|member| self.leave_one(member)).collect();
        if codes.contains(&ErrorCode::NONE) {
            match self.group.state {
                ClassicGroupState::Stable | ClassicGroupState::CompletingRebalance => {
                    self.prepare_rebalance("members left the group");
                }
                ClassicGroupState::PreparingRebalance => self.complete_join_if_all_joined(),
                ClassicGroupState::Empty | ClassicGroupState::Dead => {}
            }
        }
        codes
    }

    fn leave_one(&mut self, member: &MemberIdentity<'_>) -> ErrorCode {
        let instance = member.group_instance_id.as_deref();
        let member_id = if member.member_id.is_empty() {
            // An administrator removes a static member by its instance id alone.
            match instance.and_then(|instance| self.group.static_member_id(instance)) {
                Some(member_id) => member_id.to_string(),
                None => return ErrorCode::UNKNOWN_MEMBER_ID,
            }
        } else if self.group.pending_join_members.contains(&*member.member_id) {
            self.group.remove(&member.member_id);
            self.cancel_session(&member.member_id);
            return ErrorCode::NONE;
        } else {
            if let Err(code) = self.group.validate_member(&member.member_id, instance) {
                return code;
            }
            member.member_id.to_string()
        };
        info!(target: LOGGER,
            group = %self.group.group_id,
            member = %member_id,
            reason = member.reason.as_deref().unwrap_or("not provided"),
            "member left the group"
        );
        self.drop_member(&member_id);
        ErrorCode::NONE
    }
}
