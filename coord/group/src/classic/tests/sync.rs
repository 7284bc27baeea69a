//! Tests of SyncGroup.

use super::*;
use crate::api::ReplyToken;
use crate::classic::ClassicGroupState;

/// Completes the first join phase, without SyncGroup. Returns the member ids, the leader first.
fn join_members(harness: &mut Harness, members: usize) -> Vec<String> {
    let tokens: Vec<ReplyToken> =
        (0..members).map(|_| harness.join(&Join { version: 3, ..Join::default() })).collect();
    harness.advance(6_000);
    let mut ids: Vec<String> =
        tokens.iter().map(|token| harness.join_response(*token).member_id.to_string()).collect();
    let leader = harness.join_response(tokens[0]).leader.to_string();
    ids.sort_by_key(|id| *id != leader);
    ids
}

#[test]
fn followers_wait_until_the_leader_has_assigned() {
    let mut harness = Harness::new();
    let ids = join_members(&mut harness, 2);
    let follower = harness.sync(&ids[1], &[]);
    assert!(harness.is_waiting(follower));
    let leader =
        harness.sync(&ids[0], &[(&ids[0], "mine"), (&ids[1], "yours"), ("unknown-member", "unused")]);
    assert_eq!(&*harness.sync_response(leader).assignment, b"mine");
    assert_eq!(&*harness.sync_response(follower).assignment, b"yours");
    assert_eq!(harness.sync_response(follower).protocol_name.as_deref(), Some("range"));
    assert_eq!(harness.state(), ClassicGroupState::Stable);
    assert_eq!(harness.log.len(), 1);
}

#[test]
fn a_member_that_the_leader_omits_gets_an_empty_assignment() {
    let mut harness = Harness::new();
    let ids = join_members(&mut harness, 2);
    harness.sync(&ids[0], &[(&ids[0], "all")]);
    let follower = harness.sync(&ids[1], &[]);
    assert_eq!(
        (code(harness.sync_response(follower).error_code), harness.sync_response(follower).assignment.len()),
        (ErrorCode::NONE, 0)
    );
}

#[test]
fn a_late_follower_gets_its_assignment_immediately() {
    let mut harness = Harness::new();
    let ids = join_members(&mut harness, 2);
    harness.sync(&ids[0], &[(&ids[1], "yours")]);
    let follower = harness.sync(&ids[1], &[]);
    assert_eq!(&*harness.sync_response(follower).assignment, b"yours");
}

#[test]
fn a_member_that_does_not_sync_in_time_is_removed() {
    let mut harness = Harness::new();
    let ids = join_members(&mut harness, 3);
    harness.sync(&ids[0], &[]);
    harness.sync(&ids[1], &[]);
    for _ in 0..10 {
        harness.advance(6_000);
        ids.iter().for_each(|id| {
            harness.heartbeat(id);
        });
    }
    assert_eq!(harness.state(), ClassicGroupState::PreparingRebalance);
    assert_eq!(harness.heartbeat(&ids[2]), ErrorCode::UNKNOWN_MEMBER_ID);
    assert_eq!(harness.heartbeat(&ids[1]), ErrorCode::REBALANCE_IN_PROGRESS);
}

#[test]
fn a_pending_sync_fails_when_a_new_member_joins() {
    let mut harness = Harness::new();
    let ids = join_members(&mut harness, 2);
    let follower = harness.sync(&ids[1], &[]);
    harness.join(&Join { version: 3, ..Join::default() });
    assert_eq!(code(harness.sync_response(follower).error_code), ErrorCode::REBALANCE_IN_PROGRESS);
    let leader = harness.sync(&ids[0], &[]);
    assert_eq!(code(harness.sync_response(leader).error_code), ErrorCode::REBALANCE_IN_PROGRESS);
}

#[test]
fn syncs_with_an_unknown_member_or_a_wrong_generation_or_protocol_are_rejected() {
    let mut harness = Harness::new();
    let unknown_group = harness.sync_as("unknown-member", 1, None, &[]);
    assert_eq!(code(harness.sync_response(unknown_group).error_code), ErrorCode::UNKNOWN_MEMBER_ID);
    let ids = harness.stable_group(1);
    let unknown_member = harness.sync("unknown-member", &[]);
    assert_eq!(code(harness.sync_response(unknown_member).error_code), ErrorCode::UNKNOWN_MEMBER_ID);
    let old = harness.sync_as(&ids[0], 0, None, &[]);
    assert_eq!(code(harness.sync_response(old).error_code), ErrorCode::ILLEGAL_GENERATION);
    for (protocol_type, protocol_name) in [("connect", "range"), ("consumer", "sticky")] {
        let request = protocol::messages::SyncGroupRequest {
            group_id: GROUP.into(),
            generation_id: 1,
            member_id: ids[0].as_str().into(),
            protocol_type: Some(protocol_type.into()),
            protocol_name: Some(protocol_name.into()),
            ..protocol::messages::SyncGroupRequest::default()
        };
        let token = harness.call(5, |coordinator, context| coordinator.sync_group(context, &request));
        assert_eq!(code(harness.sync_response(token).error_code), ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
    }
}

#[test]
fn an_assignment_that_cannot_be_stored_is_not_distributed_and_members_rejoin() {
    let mut harness = Harness::new();
    let ids = join_members(&mut harness, 2);
    let follower = harness.sync(&ids[1], &[]);
    harness.append_error = Some(ErrorCode::COORDINATOR_NOT_AVAILABLE);
    let leader = harness.sync(&ids[0], &[(&ids[0], "mine"), (&ids[1], "yours")]);
    for token in [leader, follower] {
        assert_eq!(code(harness.sync_response(token).error_code), ErrorCode::COORDINATOR_NOT_AVAILABLE);
        assert!(harness.sync_response(token).assignment.is_empty());
    }
    assert_eq!(harness.state(), ClassicGroupState::PreparingRebalance);
    harness.append_error = None;
    let tokens: Vec<_> =
        ids.iter().map(|id| harness.join(&Join { member_id: id, ..Join::default() })).collect();
    assert_eq!(harness.join_response(tokens[0]).generation_id, 2);
    harness.sync(&ids[0], &[]);
    assert_eq!(harness.state(), ClassicGroupState::Stable);
}

#[test]
fn a_second_sync_of_a_member_fails_its_pending_sync() {
    let mut harness = Harness::new();
    let ids = join_members(&mut harness, 2);
    let first = harness.sync(&ids[1], &[]);
    let second = harness.sync(&ids[1], &[]);
    assert_eq!(code(harness.sync_response(first).error_code), ErrorCode::REBALANCE_IN_PROGRESS);
    harness.sync(&ids[0], &[(&ids[1], "yours")]);
    assert_eq!(&*harness.sync_response(second).assignment, b"yours");
}
