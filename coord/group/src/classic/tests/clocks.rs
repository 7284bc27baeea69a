//! Tests that wall clock jumps do not affect classic groups.

use super::*;
use crate::classic::ClassicGroupState;

const HOUR_MS: i64 = 3_600_000;

#[test]
fn the_initial_rebalance_completes_when_the_clock_jumps_back() {
    let mut harness = Harness::new();
    let id = harness.join_now(&Join::default()).member_id;
    let token = harness.join(&Join { member_id: &id, ..Join::default() });
    harness.wall_ahead_ms = -HOUR_MS;
    harness.advance(3_000);
    assert_eq!(code(harness.join_response(token).error_code), ErrorCode::NONE);
    harness.sync(&id, &[(&id, "assignment")]);
    assert_eq!(harness.state(), ClassicGroupState::Stable);
}

#[test]
fn sessions_still_expire_when_the_clock_jumps_back() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(2);
    harness.wall_ahead_ms = -HOUR_MS;
    harness.advance(9_000);
    harness.heartbeat(&ids[0]);
    harness.advance(2_000);
    assert_eq!(harness.state(), ClassicGroupState::PreparingRebalance);
    let token = harness.join(&Join { member_id: &ids[0], ..Join::default() });
    assert_eq!(harness.join_response(token).members.len(), 1);
}

#[test]
fn no_session_expires_when_the_clock_jumps_forward() {
    let mut harness = Harness::new();
    harness.stable_group(2);
    harness.wall_ahead_ms = 8 * 24 * HOUR_MS;
    harness.advance(9_000);
    assert_eq!(harness.state(), ClassicGroupState::Stable);
}
