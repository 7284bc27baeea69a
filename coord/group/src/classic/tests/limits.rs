//! Tests of `group.max.size` and other limits on untrusted clients.

use super::*;
use crate::classic::ClassicGroupState;

#[test]
fn a_full_group_rejects_new_members_but_keeps_existing_ones() {
    let mut harness = Harness::with_config(|config| config.group_max_size = 2);
    let ids = harness.stable_group(2);
    let reply = harness.join_now(&Join::default());
    assert_eq!((code(reply.error_code), &*reply.member_id), (ErrorCode::GROUP_MAX_SIZE_REACHED, ""));
    assert_eq!(harness.join_now(&Join { member_id: &ids[1], ..Join::default() }).generation_id, 1);
    assert_eq!(harness.state(), ClassicGroupState::Stable);
}

#[test]
fn during_a_rebalance_the_first_members_to_join_fill_the_group() {
    let mut harness = Harness::with_config(|config| config.group_max_size = 2);
    let tokens = [(); 3].map(|()| harness.join(&Join { version: 3, ..Join::default() }));
    assert_eq!(code(harness.join_response(tokens[2]).error_code), ErrorCode::GROUP_MAX_SIZE_REACHED);
    harness.advance(60_000);
    assert_eq!(harness.join_response(tokens[0]).members.len(), 2);
}

#[test]
fn a_pending_member_is_rejected_if_the_group_has_filled_up() {
    let mut harness = Harness::with_config(|config| config.group_max_size = 1);
    let ids = [(); 2].map(|()| harness.join_now(&Join::default()).member_id);
    let first = harness.join(&Join { member_id: &ids[0], ..Join::default() });
    let second = harness.join_now(&Join { member_id: &ids[1], ..Join::default() });
    assert_eq!(code(second.error_code), ErrorCode::GROUP_MAX_SIZE_REACHED);
    harness.advance(6_000);
    assert_eq!(harness.join_response(first).members.len(), 1);
}

#[test]
fn a_group_that_is_larger_than_allowed_after_a_restart_shrinks() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(3);
    harness.coordinator.config = {
        let mut config = (*harness.coordinator.config).clone();
        config.group_max_size = 2;
        config.into()
    };
    let mut reloaded = harness.reloaded();
    assert_eq!(reloaded.state(), ClassicGroupState::PreparingRebalance);
    let tokens: Vec<_> =
        ids.iter().map(|id| reloaded.join(&Join { member_id: id, ..Join::default() })).collect();
    assert_eq!(code(reloaded.join_response(tokens[2]).error_code), ErrorCode::GROUP_MAX_SIZE_REACHED);
    assert_eq!(reloaded.join_response(tokens[0]).members.len(), 2, "the rejected member is not awaited");
}

#[test]
fn pending_members_are_limited_per_group() {
    let mut harness = Harness::new();
    for _ in 0..10_000 {
        harness.join_now(&Join::default());
    }
    let reply = harness.join_now(&Join::default());
    assert_eq!(code(reply.error_code), ErrorCode::GROUP_MAX_SIZE_REACHED);
    harness.advance(10_000);
    assert!(harness.coordinator.group(GROUP).is_none());
}

#[test]
fn a_very_long_client_id_fits_into_a_record() {
    let mut harness = Harness::new();
    let name = "é".repeat(16_000);
    let request = protocol::messages::JoinGroupRequest {
        group_id: GROUP.into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![Default::default()],
        ..Default::default()
    };
    let token = harness.call(3, |coordinator, context| {
        let context = crate::RequestContext { client_id: &name, ..*context };
        coordinator.join_group(&context, &request)
    });
    harness.advance(6_000);
    let id = harness.join_response(token).member_id.to_string();
    harness.sync(&id, &[]);
    assert_eq!(harness.reloaded().state(), ClassicGroupState::Stable);
}
