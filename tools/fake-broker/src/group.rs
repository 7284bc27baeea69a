//! A coordinator of classic groups that have exactly one member. It counts offset commits, and does not store
//! them.

use protocol::ApiKey;
use protocol::messages::describe_groups::{DescribedGroup, DescribedGroupMember};
use protocol::messages::join_group::JoinGroupResponseMember;
use protocol::messages::{DescribeGroupsResponse, JoinGroupResponse, SyncGroupRequest, SyncGroupResponse};

/// The APIs of the coordinator, with their lowest and highest versions.
pub(crate) const SUPPORTED_APIS: [(ApiKey, i16, i16); 6] = [
    (ApiKey::JoinGroup, 2, 7),
    (ApiKey::SyncGroup, 0, 5),
    (ApiKey::Heartbeat, 0, 4),
    (ApiKey::DescribeGroups, 0, 5),
    (ApiKey::OffsetCommit, 2, 8),
    (ApiKey::LeaveGroup, 3, 4),
];
const MEMBER_ID: &str = "member";

pub(crate) fn join() -> JoinGroupResponse<'static> {
    let member = JoinGroupResponseMember { member_id: MEMBER_ID.into(), ..Default::default() };
    JoinGroupResponse {
        generation_id: 1,
        leader: MEMBER_ID.into(),
        member_id: MEMBER_ID.into(),
        members: vec![member],
        ..Default::default()
    }
}

pub(crate) fn sync<'a>(request: &SyncGroupRequest<'a>) -> SyncGroupResponse<'a> {
    SyncGroupResponse { assignment: request.assignments[0].assignment.clone(), ..Default::default() }
}

pub(crate) fn describe() -> DescribeGroupsResponse<'static> {
    let member = DescribedGroupMember { member_id: MEMBER_ID.into(), ..Default::default() };
    let group = DescribedGroup { group_state: "Stable".into(), members: vec![member], ..Default::default() };
    DescribeGroupsResponse { groups: vec![group], ..Default::default() }
}
