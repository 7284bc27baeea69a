//! Tests of JoinGroup validation and responses.

use super::*;
use crate::classic::ClassicGroupState;

#[test]
fn a_dynamic_member_must_rejoin_with_its_issued_id() {
    let mut harness = Harness::new();
    let reply = harness.join_now(&Join::default());
    assert_eq!(code(reply.error_code), ErrorCode::MEMBER_ID_REQUIRED);
    assert!(reply.member_id.starts_with("client-"));
    assert_eq!(harness.state(), ClassicGroupState::Empty);
    let token = harness.join(&Join { member_id: &reply.member_id, ..Join::default() });
    assert!(harness.is_waiting(token));
    harness.advance(3_000);
    let joined = harness.join_response(token);
    assert_eq!(code(joined.error_code), ErrorCode::NONE);
    assert_eq!((joined.generation_id, &joined.leader), (1, &joined.member_id));
    assert_eq!(joined.protocol_name.as_deref(), Some("range"));
    assert_eq!(joined.protocol_type.as_deref(), Some("consumer"));
    assert_eq!(joined.members.len(), 1);
}

#[test]
fn an_old_client_joins_without_a_second_request() {
    for version in 0..4 {
        let mut harness = Harness::new();
        let token = harness.join(&Join { version, ..Join::default() });
        harness.advance(3_000);
        assert_eq!(code(harness.join_response(token).error_code), ErrorCode::NONE);
    }
}

#[test]
fn before_version_7_the_protocol_in_an_error_is_empty_instead_of_null() {
    let mut harness = Harness::new();
    let old = harness.join_now(&Join { version: 6, ..Join::default() });
    let new = harness.join_now(&Join { version: 7, ..Join::default() });
    assert_eq!((old.protocol_name.as_deref(), new.protocol_name.as_deref()), (Some(""), None));
}

#[test]
fn a_pending_member_expires_and_leaves_no_group() {
    let mut harness = Harness::new();
    let id = harness.join_now(&Join::default()).member_id;
    harness.advance(10_000);
    assert!(harness.coordinator.group(GROUP).is_none());
    let reply = harness.join_now(&Join { member_id: &id, ..Join::default() });
    assert_eq!(code(reply.error_code), ErrorCode::UNKNOWN_MEMBER_ID);
    assert!(harness.log.is_empty(), "pending members are not persisted");
}

#[test]
fn out_of_range_session_timeouts_are_rejected() {
    let mut harness = Harness::new();
    for session_timeout_ms in [i32::MIN, 0, 5_999, 1_800_001] {
        let reply = harness.join_now(&Join { session_timeout_ms, ..Join::default() });
        assert_eq!(code(reply.error_code), ErrorCode::INVALID_SESSION_TIMEOUT);
    }
}

#[test]
fn an_empty_group_id_is_rejected() {
    let reply = Harness::new().join_now(&Join { group_id: "", ..Join::default() });
    assert_eq!(code(reply.error_code), ErrorCode::INVALID_GROUP_ID);
}

#[test]
fn an_unknown_member_is_rejected_whether_or_not_the_group_exists() {
    let mut harness = Harness::new();
    let unknown_member = Join { member_id: "unknown-member", ..Join::default() };
    assert_eq!(code(harness.join_now(&unknown_member).error_code), ErrorCode::UNKNOWN_MEMBER_ID);
    harness.stable_group(1);
    assert_eq!(code(harness.join_now(&unknown_member).error_code), ErrorCode::UNKNOWN_MEMBER_ID);
}

#[test]
fn members_without_a_common_protocol_are_rejected() {
    let mut harness = Harness::new();
    let no_protocols = Join { protocols: Vec::new(), ..Join::default() };
    assert_eq!(code(harness.join_now(&no_protocols).error_code), ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
    let no_type = Join { protocol_type: "", ..Join::default() };
    assert_eq!(code(harness.join_now(&no_type).error_code), ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
    harness.stable_group(2);
    let other = Join { protocols: vec![("sticky", Vec::new())], ..Join::default() };
    assert_eq!(code(harness.join_now(&other).error_code), ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
    let other_type = Join { protocol_type: "connect", ..Join::default() };
    assert_eq!(code(harness.join_now(&other_type).error_code), ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
}

#[test]
fn a_duplicate_protocol_of_one_member_is_counted_once() {
    let mut harness = Harness::with_config(|config| config.group_initial_rebalance_delay_ms = 0);
    let first = Join {
        version: 3,
        protocols: vec![("a", vec![]), ("a", vec![]), ("range", vec![1])],
        ..Join::default()
    };
    harness.join(&first);
    let second = Join { version: 3, protocols: vec![("range", vec![2])], ..Join::default() };
    let token = harness.join(&second);
    harness.advance(60_000);
    assert_eq!(harness.join_response(token).protocol_name.as_deref(), Some("range"));
}

#[test]
fn the_most_preferred_common_protocol_is_selected() {
    let mut harness = Harness::new();
    let preferences = [["a", "b", "c"], ["b", "a", "c"], ["b", "c", "a"]];
    let tokens: Vec<_> = preferences
        .iter()
        .map(|names| {
            let protocols = names.iter().map(|name| (*name, name.as_bytes().to_vec())).collect();
            harness.join(&Join { version: 3, protocols, ..Join::default() })
        })
        .collect();
    harness.advance(60_000);
    for token in &tokens {
        assert_eq!(harness.join_response(*token).protocol_name.as_deref(), Some("b"));
    }
    assert!(harness.join_response(tokens[0]).members.iter().all(|member| *member.metadata == *b"b"));
}

#[test]
fn only_the_leader_receives_the_member_list() {
    let mut harness = Harness::new();
    let tokens = [(); 3].map(|()| harness.join(&Join { version: 3, ..Join::default() }));
    harness.advance(60_000);
    let replies = tokens.map(|token| harness.join_response(token).clone());
    let leader = &replies[0].leader;
    for reply in &replies {
        assert_eq!((&reply.leader, reply.generation_id), (leader, 1));
        assert_eq!(reply.members.len(), if reply.member_id == *leader { 3 } else { 0 });
    }
}

#[test]
fn a_follower_that_rejoins_unchanged_receives_the_current_generation() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(2);
    let reply = harness.join_now(&Join { member_id: &ids[1], ..Join::default() });
    assert_eq!((code(reply.error_code), reply.generation_id), (ErrorCode::NONE, 1));
    assert_eq!((reply.leader.as_ref(), reply.members.len()), (ids[0].as_str(), 0));
    assert_eq!(harness.state(), ClassicGroupState::Stable);
}

#[test]
fn a_rejoining_leader_triggers_a_rebalance() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(2);
    let leader = harness.join(&Join { member_id: &ids[0], ..Join::default() });
    assert_eq!(harness.state(), ClassicGroupState::PreparingRebalance);
    assert_eq!(harness.heartbeat(&ids[1]), ErrorCode::REBALANCE_IN_PROGRESS);
    let follower = harness.join(&Join { member_id: &ids[1], ..Join::default() });
    assert_eq!(harness.join_response(leader).generation_id, 2);
    assert_eq!(harness.join_response(follower).generation_id, 2);
}

#[test]
fn changed_member_metadata_triggers_a_rebalance() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(2);
    let changed = Join {
        member_id: &ids[1],
        protocols: vec![("range", subscription(&["topic", "other"]))],
        ..Join::default()
    };
    assert!({
        let token = harness.join(&changed);
        harness.is_waiting(token)
    });
    assert_eq!(harness.state(), ClassicGroupState::PreparingRebalance);
}

#[test]
fn a_retried_join_receives_the_same_response() {
    let mut harness = Harness::new();
    let first = harness.join(&Join { version: 3, ..Join::default() });
    harness.join(&Join { version: 3, ..Join::default() });
    harness.advance(6_000);
    let leader = harness.join_response(first).clone();
    assert_eq!(harness.state(), ClassicGroupState::CompletingRebalance);
    let retried = harness.join_now(&Join { version: 3, member_id: &leader.member_id, ..Join::default() });
    assert_eq!(retried, leader);
}

#[test]
fn a_second_join_of_a_member_fails_its_pending_join() {
    let mut harness = Harness::new();
    let id = harness.join_now(&Join::default()).member_id;
    let first = harness.join(&Join { member_id: &id, ..Join::default() });
    let second = harness.join(&Join { member_id: &id, ..Join::default() });
    assert_eq!(code(harness.join_response(first).error_code), ErrorCode::REBALANCE_IN_PROGRESS);
    harness.advance(6_000);
    assert_eq!(code(harness.join_response(second).error_code), ErrorCode::NONE);
}
