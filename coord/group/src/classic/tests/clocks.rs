//! Tests that wall clock jumps do not affect classic groups.

use super::*;
use crate::classic::ClassicGroupState;

const HOUR_MS: i64 = 3_600_000;

#[test]
fn a_new_group_gets_its_partitions_although_the_clock_is_set_back() {
    let mut harness = Harness::new();
    let id = harness.join_now(&Join::default()).member_id;
    let token = harness.join(&Join { member_id: &id, ..Join::default() });
    harness.wall_ahead_ms = -HOUR_MS;
    harness.pass(3_000);
    assert_eq!(code(harness.joined(token).error_code), ErrorCode::NONE);
    harness.sync(&id, &[(&id, "assignment")]);
    assert_eq!(harness.state(), ClassicGroupState::Stable);
}

#[test]
fn a_dead_member_is_replaced_although_the_clock_is_set_back() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(2);
    harness.wall_ahead_ms = -HOUR_MS;
    harness.pass(9_000);
    harness.heartbeat(&ids[0]);
    harness.pass(2_000);
    assert_eq!(harness.state(), ClassicGroupState::PreparingRebalance);
    let token = harness.join(&Join { member_id: &ids[0], ..Join::default() });
    assert_eq!(harness.joined(token).members.len(), 1);
}

#[test]
fn nobody_is_thrown_out_because_the_clock_is_set_ahead() {
    let mut harness = Harness::new();
    harness.stable_group(2);
    harness.wall_ahead_ms = 8 * 24 * HOUR_MS;
    harness.pass(9_000);
    assert_eq!(harness.state(), ClassicGroupState::Stable);
}
