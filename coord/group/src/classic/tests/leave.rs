//! Tests of LeaveGroup.

use protocol::messages::LeaveGroupRequest;

use super::*;
use crate::api::GroupReply;
use crate::classic::ClassicGroupState;

#[test]
fn a_leaving_member_is_removed_immediately_and_the_others_rebalance() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(2);
    let reply = harness.leave(&[(&ids[0], None)]);
    assert_eq!(
        (code(reply.error_code), code(reply.members[0].error_code)),
        (ErrorCode::NONE, ErrorCode::NONE)
    );
    assert_eq!(harness.state(), ClassicGroupState::PreparingRebalance);
    let token = harness.join(&Join { member_id: &ids[1], ..Join::default() });
    assert_eq!(harness.join_response(token).leader, ids[1]);
}

#[test]
fn the_empty_state_is_persisted_when_the_last_member_leaves() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(1);
    harness.leave(&[(&ids[0], None)]);
    assert_eq!(harness.state(), ClassicGroupState::Empty);
    assert_eq!(harness.reloaded().state(), ClassicGroupState::Empty);
}

#[test]
fn each_member_of_a_batch_gets_its_own_error_code() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(2);
    let reply =
        harness.leave(&[(&ids[1], None), ("unknown-member", None), ("", Some("instance")), (&ids[1], None)]);
    let codes: Vec<ErrorCode> = reply.members.iter().map(|member| code(member.error_code)).collect();
    let unknown = ErrorCode::UNKNOWN_MEMBER_ID;
    assert_eq!(codes, [ErrorCode::NONE, unknown, unknown, unknown]);
}

#[test]
fn before_version_3_the_member_error_is_the_top_level_error() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(1);
    let mut leave = |member_id: &str| {
        let request = LeaveGroupRequest {
            group_id: GROUP.into(),
            member_id: member_id.into(),
            ..LeaveGroupRequest::default()
        };
        let token = harness.call(2, |coordinator, context| coordinator.leave_group(context, &request));
        match &harness.replies[&token] {
            GroupReply::LeaveGroup(reply) => (code(reply.error_code), reply.members.len()),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(leave("unknown-member"), (ErrorCode::UNKNOWN_MEMBER_ID, 0));
    assert_eq!(leave(&ids[0]), (ErrorCode::NONE, 0));
}

#[test]
fn leaving_an_unknown_group_returns_unknown_member_id() {
    let reply = Harness::new().leave(&[("unknown-member", None)]);
    assert_eq!(code(reply.members[0].error_code), ErrorCode::UNKNOWN_MEMBER_ID);
}

#[test]
fn a_pending_member_that_leaves_unblocks_the_rebalance() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(1);
    let pending = harness.join_now(&Join::default()).member_id;
    let rejoined = harness.join(&Join { member_id: &ids[0], ..Join::default() });
    assert!(harness.is_waiting(rejoined), "the pending member may be about to join");
    assert_eq!(code(harness.leave(&[(&pending, None)]).members[0].error_code), ErrorCode::NONE);
    assert_eq!(harness.join_response(rejoined).generation_id, 2);
}

#[test]
fn removing_a_member_fails_its_pending_join() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(2);
    let pending_join = harness.join(&Join { member_id: &ids[0], ..Join::default() });
    harness.leave(&[(&ids[0], None)]);
    assert_eq!(code(harness.join_response(pending_join).error_code), ErrorCode::UNKNOWN_MEMBER_ID);
}
