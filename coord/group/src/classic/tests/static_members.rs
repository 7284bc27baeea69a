//! Tests of static membership (KIP-345).

use super::*;
use crate::classic::ClassicGroupState;

fn instance(instance: &str) -> Join<'_> {
    Join { instance: Some(instance), ..Join::default() }
}

/// Creates a stable group of the static members `a` (the leader) and `b`, and returns their member ids.
fn stable_static_group(harness: &mut Harness) -> [String; 2] {
    let tokens = ["a", "b"].map(|name| harness.join(&instance(name)));
    harness.advance(6_000);
    let ids = tokens.map(|token| harness.join_response(token).member_id.to_string());
    assert_eq!(harness.join_response(tokens[0]).leader, ids[0]);
    harness.sync(&ids[0], &[(&ids[0], "for a"), (&ids[1], "for b")]);
    harness.sync(&ids[1], &[]);
    ids
}

#[test]
fn a_static_member_joins_in_one_request_and_its_id_starts_with_its_instance_id() {
    let mut harness = Harness::new();
    let ids = stable_static_group(&mut harness);
    assert!(ids[0].starts_with("a-") && ids[1].starts_with("b-"));
}

#[test]
fn a_static_member_rejoins_without_a_rebalance() {
    let mut harness = Harness::new();
    let [leader, old_id] = stable_static_group(&mut harness);
    let reply = harness.join_now(&instance("b"));
    assert_eq!((code(reply.error_code), reply.generation_id), (ErrorCode::NONE, 1));
    assert!(reply.member_id != old_id && reply.leader == leader && !reply.skip_assignment);
    assert_eq!(harness.state(), ClassicGroupState::Stable);
    let token = harness.sync_as(&reply.member_id, 1, Some("b"), &[]);
    assert_eq!(&*harness.sync_response(token).assignment, b"for b");
    assert_eq!(harness.heartbeat_as(&old_id, 1, Some("b")), ErrorCode::FENCED_INSTANCE_ID);
    assert_eq!(harness.heartbeat_as(&old_id, 1, None), ErrorCode::UNKNOWN_MEMBER_ID);
    let mut reloaded = harness.reloaded();
    assert_eq!(reloaded.heartbeat_as(&reply.member_id, 1, Some("b")), ErrorCode::NONE);
    assert_eq!(reloaded.heartbeat_as(&old_id, 1, Some("b")), ErrorCode::FENCED_INSTANCE_ID);
}

#[test]
fn a_rejoining_static_leader_receives_skip_assignment() {
    let mut harness = Harness::new();
    let [_, follower] = stable_static_group(&mut harness);
    let reply = harness.join_now(&instance("a"));
    assert!(reply.skip_assignment && reply.leader == reply.member_id);
    let member_ids: Vec<&str> = reply.members.iter().map(|member| &*member.member_id).collect();
    assert!(
        member_ids.len() == 2 && member_ids.contains(&&*reply.member_id) && member_ids.contains(&&*follower)
    );
    let token = harness.sync_as(&reply.member_id, 1, Some("a"), &[]);
    assert_eq!(&*harness.sync_response(token).assignment, b"for a");
}

#[test]
fn before_version_9_a_rejoining_static_leader_receives_the_old_leader_id() {
    let mut harness = Harness::new();
    let [old_id, _] = stable_static_group(&mut harness);
    let reply = harness.join_now(&Join { version: 8, ..instance("a") });
    assert!(reply.leader == old_id && reply.members.is_empty() && !reply.skip_assignment);
    assert_eq!(harness.classic(GROUP).leader_id(), Some(&*reply.member_id));
}

#[test]
fn a_static_rejoin_that_changes_the_selected_protocol_triggers_a_rebalance() {
    let mut harness = Harness::new();
    let with_both_protocols =
        |name| Join { protocols: vec![("range", vec![]), ("sticky", vec![])], ..instance(name) };
    let token = harness.join(&with_both_protocols("a"));
    harness.advance(6_000);
    let id = harness.join_response(token).member_id.to_string();
    harness.sync(&id, &[]);
    let rejoin = harness.join(&Join { protocols: vec![("sticky", vec![])], ..instance("a") });
    assert_eq!(harness.join_response(rejoin).protocol_name.as_deref(), Some("sticky"));
    assert_eq!(harness.join_response(rejoin).generation_id, 2);
}

#[test]
fn the_new_metadata_of_a_rejoining_static_member_is_persisted() {
    let mut harness = Harness::new();
    stable_static_group(&mut harness);
    let protocols = vec![("range", subscription(&["another"]))];
    let reply = harness.join_now(&Join { protocols, session_timeout_ms: 20_000, ..instance("b") });
    for harness in [&harness, &harness.reloaded()] {
        let member = harness.classic(GROUP).member(&reply.member_id).unwrap();
        assert_eq!(member.metadata("range"), subscription(&["another"]));
        assert_eq!(member.session_timeout_ms, 20_000);
        assert!(harness.classic(GROUP).is_subscribed_to_topic("another"));
    }
}

#[test]
fn the_pending_join_of_a_replaced_static_member_is_fenced() {
    let mut harness = Harness::new();
    let first = harness.join(&instance("a"));
    let second = harness.join(&instance("a"));
    assert_eq!(code(harness.join_response(first).error_code), ErrorCode::FENCED_INSTANCE_ID);
    harness.advance(6_000);
    assert_eq!(code(harness.join_response(second).error_code), ErrorCode::NONE);
    assert_eq!(harness.classic(GROUP).members().len(), 1);
}

#[test]
fn a_static_rejoin_between_join_and_sync_triggers_another_rebalance() {
    let mut harness = Harness::new();
    let tokens = ["a", "b"].map(|name| harness.join(&instance(name)));
    harness.advance(6_000);
    let ids = tokens.map(|token| harness.join_response(token).member_id.to_string());
    let pending_sync = harness.sync(&ids[1], &[]);
    let rejoin = harness.join(&instance("b"));
    assert_eq!(code(harness.sync_response(pending_sync).error_code), ErrorCode::FENCED_INSTANCE_ID);
    assert_eq!(harness.state(), ClassicGroupState::PreparingRebalance);
    let leader = harness.join(&Join { member_id: &ids[0], ..instance("a") });
    assert_eq!(harness.join_response(rejoin).generation_id, 2);
    assert_eq!(harness.join_response(leader).members.len(), 2);
}

#[test]
fn a_static_member_with_a_mismatched_member_id_is_fenced() {
    let mut harness = Harness::new();
    let [a, _] = stable_static_group(&mut harness);
    let reply = harness.join_now(&Join { member_id: &a, ..instance("b") });
    assert_eq!(code(reply.error_code), ErrorCode::FENCED_INSTANCE_ID);
    let reply = harness.join_now(&Join { member_id: &a, ..instance("unknown-instance") });
    assert_eq!(code(reply.error_code), ErrorCode::UNKNOWN_MEMBER_ID);
}

#[test]
fn a_static_member_may_rejoin_within_its_session_timeout() {
    let mut harness = Harness::new();
    let [a, _] = stable_static_group(&mut harness);
    harness.advance(9_999);
    assert_eq!(harness.heartbeat_as(&a, 1, Some("a")), ErrorCode::NONE);
    assert_eq!(harness.join_now(&instance("b")).generation_id, 1);
    harness.advance(5_000);
    assert_eq!(harness.heartbeat_as(&a, 1, Some("a")), ErrorCode::NONE);
    harness.advance(4_999);
    assert_eq!(harness.state(), ClassicGroupState::Stable, "the old session was cancelled");
    harness.advance(1);
    assert_eq!(harness.state(), ClassicGroupState::PreparingRebalance);
}

#[test]
fn static_members_are_kept_through_a_rebalance_they_miss() {
    let mut harness = Harness::new();
    let long_session = |name, member_id| Join { session_timeout_ms: 1_800_000, member_id, ..instance(name) };
    let tokens = ["a", "b"].map(|name| harness.join(&long_session(name, "")));
    harness.advance(6_000);
    let ids = tokens.map(|token| harness.join_response(token).member_id.to_string());
    harness.sync(&ids[0], &[]);
    harness.sync(&ids[1], &[]);
    let leader = harness.join(&long_session("a", &ids[0]));
    harness.advance(60_000);
    assert_eq!(harness.join_response(leader).members.len(), 2, "b stays without rejoining");
}

#[test]
fn no_generation_starts_until_a_static_member_rejoins() {
    let mut harness = Harness::new();
    let long_session = |name| Join { session_timeout_ms: 600_000, ..instance(name) };
    let token = harness.join(&long_session("a"));
    harness.advance(6_000);
    let a = harness.join_response(token).member_id.to_string();
    harness.sync(&a, &[]);
    let new_id = harness.join_now(&Join { rebalance_timeout_ms: 10_000, ..Join::default() }).member_id;
    let pending_join = harness.join(&Join { member_id: &new_id, ..Join::default() });
    harness.leave(&[(&new_id, None)]);
    assert_eq!(code(harness.join_response(pending_join).error_code), ErrorCode::UNKNOWN_MEMBER_ID);
    harness.advance(200_000);
    assert_eq!(harness.state(), ClassicGroupState::PreparingRebalance);
    assert_eq!(harness.classic(GROUP).generation_id(), 1);
    let rejoin = harness.join(&long_session("a"));
    assert_eq!(harness.join_response(rejoin).generation_id, 2);
}

#[test]
fn an_administrator_removes_a_static_member_by_instance_id() {
    let mut harness = Harness::new();
    let [_, b] = stable_static_group(&mut harness);
    let reply = harness.leave(&[("", Some("b"))]);
    assert_eq!(code(reply.members[0].error_code), ErrorCode::NONE);
    assert_eq!(harness.heartbeat_as(&b, 1, Some("b")), ErrorCode::UNKNOWN_MEMBER_ID);
    let fenced = harness.leave(&[("wrong id", Some("a"))]);
    assert_eq!(code(fenced.members[0].error_code), ErrorCode::FENCED_INSTANCE_ID);
}

#[test]
fn a_replacement_that_cannot_be_appended_keeps_the_old_member() {
    let mut harness = Harness::new();
    let [_, old_id] = stable_static_group(&mut harness);
    harness.append_error = Some(ErrorCode::COORDINATOR_NOT_AVAILABLE);
    let reply = harness.join_now(&instance("b"));
    assert_eq!(code(reply.error_code), ErrorCode::COORDINATOR_NOT_AVAILABLE);
    assert_eq!(harness.heartbeat_as(&old_id, 1, Some("b")), ErrorCode::NONE);
    harness.append_error = None;
    assert_eq!(code(harness.join_now(&instance("b")).error_code), ErrorCode::NONE);
    assert_eq!(harness.heartbeat_as(&old_id, 1, Some("b")), ErrorCode::FENCED_INSTANCE_ID);
}
