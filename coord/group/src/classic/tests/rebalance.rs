//! Tests of rebalance triggers, delays and timeouts.

use super::*;
use crate::classic::ClassicGroupState;

#[test]
fn new_members_extend_the_initial_delay_up_to_the_rebalance_timeout() {
    let mut harness = Harness::new();
    let join = Join { version: 3, rebalance_timeout_ms: 7_000, ..Join::default() };
    let first = harness.join(&join);
    harness.advance(2_900);
    harness.join(&join);
    harness.advance(200);
    assert!(harness.is_waiting(first), "a new member extends the delay by 3 s");
    harness.join(&join);
    harness.advance(2_900);
    assert!(harness.is_waiting(first), "another extends it by the remaining 1 s");
    harness.join(&join);
    harness.advance(1_000);
    assert_eq!(harness.join_response(first).members.len(), 4);
}

#[test]
fn without_an_initial_delay_the_first_join_completes_immediately() {
    let mut harness = Harness::with_config(|config| config.group_initial_rebalance_delay_ms = 0);
    let first = harness.join(&Join { version: 3, ..Join::default() });
    harness.advance(0);
    assert_eq!(harness.join_response(first).generation_id, 1);
}

#[test]
fn the_join_phase_completes_when_all_members_have_rejoined() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(3);
    let new = harness.join(&Join { version: 3, ..Join::default() });
    let tokens: Vec<_> =
        ids.iter().map(|id| harness.join(&Join { member_id: id, ..Join::default() })).collect();
    assert!(tokens.iter().chain([&new]).all(|token| harness.join_response(*token).generation_id == 2));
    assert_eq!(harness.state(), ClassicGroupState::CompletingRebalance);
}

#[test]
fn members_that_do_not_rejoin_in_time_are_removed() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(3);
    let rejoined = harness.join(&Join { member_id: &ids[0], ..Join::default() });
    for _ in 0..9 {
        harness.advance(6_000);
        assert_eq!(harness.heartbeat(&ids[1]), ErrorCode::REBALANCE_IN_PROGRESS);
        harness.heartbeat(&ids[2]);
        assert!(harness.is_waiting(rejoined));
    }
    harness.advance(6_000);
    assert_eq!(harness.join_response(rejoined).members.len(), 1);
    assert_eq!(harness.heartbeat(&ids[1]), ErrorCode::UNKNOWN_MEMBER_ID);
}

#[test]
fn a_leader_that_does_not_rejoin_is_replaced() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(3);
    let new = harness.join(&Join { version: 3, ..Join::default() });
    let follower = harness.join(&Join { member_id: &ids[2], ..Join::default() });
    harness.advance(60_000);
    let leader = harness.join_response(follower).leader.clone();
    assert_ne!(leader, ids[0]);
    assert_eq!(harness.join_response(new).leader, leader);
}

#[test]
fn a_session_timeout_removes_the_member_and_triggers_a_rebalance() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(2);
    harness.advance(9_000);
    assert_eq!(harness.heartbeat(&ids[0]), ErrorCode::NONE);
    harness.advance(1_000);
    assert_eq!(harness.state(), ClassicGroupState::PreparingRebalance);
    assert_eq!(harness.heartbeat(&ids[1]), ErrorCode::UNKNOWN_MEMBER_ID);
    assert_eq!(harness.heartbeat(&ids[0]), ErrorCode::REBALANCE_IN_PROGRESS);
}

#[test]
fn a_group_whose_sessions_all_expire_becomes_empty_in_a_new_generation() {
    let mut harness = Harness::new();
    harness.stable_group(2);
    harness.advance(60_000 + 10_000);
    assert_eq!(harness.state(), ClassicGroupState::Empty);
    assert_eq!(harness.classic(GROUP).generation_id(), 2);
    let reloaded = harness.reloaded();
    assert_eq!(reloaded.state(), ClassicGroupState::Empty);
    assert_eq!(reloaded.classic(GROUP).generation_id(), 2);
    assert_eq!(reloaded.classic(GROUP).protocol_type(), Some("consumer"));
}

#[test]
fn members_with_a_pending_join_need_no_heartbeats() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(2);
    let pending_join = harness.join(&Join { member_id: &ids[0], ..Join::default() });
    for _ in 0..6 {
        harness.advance(9_000);
        harness.heartbeat(&ids[1]);
    }
    assert!(harness.is_waiting(pending_join));
    let last = harness.join(&Join { member_id: &ids[1], ..Join::default() });
    assert_eq!(harness.join_response(last).generation_id, 2);
    assert_eq!(harness.classic(GROUP).members().len(), 2);
}

#[test]
fn the_pending_join_of_a_new_member_times_out_after_five_minutes() {
    let mut harness = Harness::new();
    let slow = Join { rebalance_timeout_ms: 3_600_000, ..Join::default() };
    let id = harness.join_now(&slow).member_id;
    let first = harness.join(&Join { member_id: &id, ..slow.clone() });
    harness.advance(6_000);
    harness.sync(&id, &[]);
    assert_eq!(harness.join_response(first).generation_id, 1);
    let new_member = harness.join(&Join { version: 3, ..slow });
    for _ in 0..60 {
        harness.advance(5_000);
        harness.heartbeat(&id);
    }
    let reply = harness.join_response(new_member);
    assert_eq!((code(reply.error_code), &*reply.member_id), (ErrorCode::UNKNOWN_MEMBER_ID, ""));
}

#[test]
fn heartbeats_with_a_wrong_generation_or_unknown_group_are_rejected() {
    let mut harness = Harness::new();
    assert_eq!(harness.heartbeat_as("unknown-member", 1, None), ErrorCode::UNKNOWN_MEMBER_ID);
    let ids = harness.stable_group(1);
    assert_eq!(harness.heartbeat_as(&ids[0], 0, None), ErrorCode::ILLEGAL_GENERATION);
    assert_eq!(harness.heartbeat_as(&ids[0], 2, None), ErrorCode::ILLEGAL_GENERATION);
}

#[test]
fn heartbeats_between_join_and_sync_keep_the_session_alive() {
    let mut harness = Harness::new();
    let token = harness.join(&Join { version: 3, ..Join::default() });
    harness.advance(3_000);
    let id = harness.join_response(token).member_id.clone();
    for _ in 0..5 {
        harness.advance(9_000);
        assert_eq!(harness.heartbeat(&id), ErrorCode::NONE);
    }
    assert_eq!(harness.state(), ClassicGroupState::CompletingRebalance);
}

#[test]
fn a_restart_restores_the_group_and_restarts_its_sessions() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(2);
    let mut reloaded = harness.reloaded();
    assert_eq!(reloaded.state(), ClassicGroupState::Stable);
    assert_eq!(reloaded.heartbeat(&ids[0]), ErrorCode::NONE);
    let token = reloaded.sync(&ids[1], &[]);
    assert_eq!(&*reloaded.sync_response(token).assignment, b"assignment-1");
    reloaded.advance(9_999);
    assert_eq!(reloaded.heartbeat(&ids[0]), ErrorCode::NONE);
    reloaded.advance(1);
    assert_eq!(reloaded.heartbeat(&ids[1]), ErrorCode::UNKNOWN_MEMBER_ID);
}

#[test]
fn a_restart_during_a_rebalance_restores_the_last_generation() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(2);
    harness.join(&Join { version: 3, ..Join::default() });
    harness.join(&Join { member_id: &ids[0], ..Join::default() });
    let mut reloaded = harness.reloaded();
    assert_eq!((reloaded.state(), reloaded.classic(GROUP).generation_id()), (ClassicGroupState::Stable, 1));
    assert_eq!(reloaded.heartbeat(&ids[1]), ErrorCode::NONE);
}
