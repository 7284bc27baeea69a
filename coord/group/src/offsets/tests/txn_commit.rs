//! Tests of TxnOffsetCommit.

use std::borrow::Cow;

use protocol::ErrorCode;
use protocol::messages::ConsumerGroupHeartbeatRequest;

use crate::api::GroupReply;
use crate::classic::ClassicGroupState;
use crate::harness::{Commit, GROUP, Harness, Join};

const RETENTION_MS: i64 = 7 * 24 * 3_600_000;
const UNSTABLE: ErrorCode = ErrorCode::UNSTABLE_OFFSET_COMMIT;

fn commit(offset: i64) -> Commit<'static> {
    Commit { version: 5, offset, ..Commit::default() }
}

#[test]
fn an_offset_is_unstable_until_its_commit_marker() {
    let mut harness = Harness::new();
    harness.commit(&Commit { offset: 1, partition: 1, ..Commit::default() });
    assert_eq!(harness.commit_in_transaction(7, &commit(5)), ErrorCode::NONE);
    for harness in [&harness, &harness.reloaded()] {
        assert_eq!(harness.fetch("topic", 0), -1);
        assert_eq!(harness.fetch_stable(Some(0)), [(0, -1, UNSTABLE)]);
        assert_eq!(harness.fetch_stable(None), [(0, -1, UNSTABLE), (1, 1, ErrorCode::NONE)]);
    }
    let mut harness = harness.reloaded();
    harness.end_transaction(7, true);
    for harness in [&harness, &harness.reloaded()] {
        assert_eq!(harness.fetch_stable(None), [(0, 5, ErrorCode::NONE), (1, 1, ErrorCode::NONE)]);
        let offset = harness.coordinator.offsets().get(GROUP, "topic", 0).unwrap();
        assert_eq!((offset.leader_epoch, offset.commit_timestamp_ms), (3, 1_000_000));
    }
}

#[test]
fn an_aborted_transaction_leaves_the_offset_unchanged() {
    let mut harness = Harness::new();
    harness.commit(&Commit { offset: 1, ..Commit::default() });
    harness.commit_in_transaction(7, &commit(5));
    harness.end_transaction(8, true);
    assert_eq!(harness.fetch_stable(Some(0)), [(0, -1, UNSTABLE)], "the marker is another producer's");
    harness.end_transaction(7, false);
    harness.end_transaction(7, true);
    assert_eq!(harness.fetch_stable(Some(0)), [(0, 1, ErrorCode::NONE)]);
    assert_eq!(harness.reloaded().fetch("topic", 0), 1);
}

#[test]
fn a_second_commit_in_a_transaction_replaces_the_first() {
    let mut harness = Harness::new();
    harness.commit_in_transaction(7, &commit(5));
    harness.commit_in_transaction(7, &commit(6));
    harness.end_transaction(7, true);
    assert_eq!(harness.fetch("topic", 0), 6);
    assert_eq!(harness.coordinator.offset_count(), 1);
}

#[test]
fn the_member_and_generation_are_validated_only_if_provided() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(2);
    let member = Commit { member_id: &ids[1], generation_id: 1, ..commit(5) };
    assert_eq!(harness.commit_in_transaction(7, &member), ErrorCode::NONE);
    let stale = Commit { generation_id: 0, ..member.clone() };
    assert_eq!(harness.commit_in_transaction(7, &stale), ErrorCode::ILLEGAL_GENERATION);
    let unknown_member = Commit { member_id: "x", ..member.clone() };
    assert_eq!(harness.commit_in_transaction(7, &unknown_member), ErrorCode::UNKNOWN_MEMBER_ID);
    let unknown_instance = Commit { instance: Some("i"), ..member };
    assert_eq!(harness.commit_in_transaction(7, &unknown_instance), ErrorCode::UNKNOWN_MEMBER_ID);
    for version in [0, 2, 5] {
        assert_eq!(harness.commit_in_transaction(7, &Commit { version, ..commit(5) }), ErrorCode::NONE);
    }
    let unknown = Commit { group_id: "unknown", generation_id: 1, member_id: "m", ..commit(5) };
    assert_eq!(harness.commit_in_transaction(7, &unknown), ErrorCode::ILLEGAL_GENERATION);
}

#[test]
fn transactional_commits_apply_during_a_rebalance() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(2);
    let member = Commit { member_id: &ids[1], generation_id: 1, ..commit(5) };
    harness.join(&Join { member_id: &ids[0], ..Join::default() });
    assert_eq!(harness.state(), ClassicGroupState::PreparingRebalance);
    assert_eq!(harness.commit_in_transaction(7, &member), ErrorCode::NONE);
    harness.end_transaction(7, true);
    assert_eq!(harness.fetch("topic", 0), 5);
    harness.join(&Join { member_id: &ids[1], ..Join::default() });
    assert_eq!(harness.state(), ClassicGroupState::CompletingRebalance);
    let member = Commit { generation_id: 2, offset: 6, ..member };
    assert_eq!(harness.commit_in_transaction(7, &member), ErrorCode::NONE, "unlike a plain commit");
    harness.end_transaction(7, true);
    assert_eq!(harness.fetch("topic", 0), 6);
}

#[test]
fn members_of_a_consumer_group_commit_in_their_epoch() {
    let mut harness = Harness::new();
    let heartbeat = ConsumerGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: "member".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["topic".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let token =
        harness.call(1, |coordinator, context| coordinator.consumer_group_heartbeat(context, &heartbeat));
    let GroupReply::ConsumerGroupHeartbeat(reply) = &harness.replies[&token] else {
        panic!("expected a heartbeat response")
    };
    let member = Commit { member_id: "member", generation_id: reply.member_epoch, ..commit(5) };
    assert_eq!(harness.commit_in_transaction(7, &member), ErrorCode::NONE);
    let stale = Commit { generation_id: member.generation_id + 1, ..member.clone() };
    assert_eq!(harness.commit_in_transaction(7, &stale), ErrorCode::ILLEGAL_GENERATION);
    assert_eq!(harness.commit_in_transaction(7, &commit(5)), ErrorCode::NONE, "no member id");
    assert_eq!(harness.commit_in_transaction(7, &Commit { version: 2, ..commit(6) }), ErrorCode::NONE);
    assert_eq!(harness.fetch_stable(Some(0)), [(0, -1, UNSTABLE)]);
    harness.end_transaction(7, true);
    assert_eq!(harness.reloaded().fetch_stable(Some(0)), [(0, 6, ErrorCode::NONE)]);
}

#[test]
fn oversized_metadata_and_failed_appends_return_errors() {
    let mut harness = Harness::with_config(|config| config.offset_metadata_max_bytes = 4);
    let long = Commit { metadata: "12345", ..commit(5) };
    assert_eq!(harness.commit_in_transaction(7, &long), ErrorCode::OFFSET_METADATA_TOO_LARGE);
    harness.append_error = Some(ErrorCode::NOT_COORDINATOR);
    assert_eq!(harness.commit_in_transaction(7, &commit(5)), ErrorCode::NOT_COORDINATOR);
    assert_eq!(harness.fetch_stable(None), []);
}

#[test]
fn pending_offsets_prevent_offset_and_group_expiry() {
    let mut harness = Harness::new();
    harness.commit(&commit(1));
    harness.commit(&Commit { partition: 1, ..commit(1) });
    harness.commit_in_transaction(7, &commit(5));
    harness.advance(2 * RETENTION_MS);
    assert_eq!((harness.fetch("topic", 0), harness.fetch("topic", 1)), (1, -1));
    harness.end_transaction(7, false);
    harness.advance(RETENTION_MS);
    assert!(harness.coordinator.group(GROUP).is_none());
    harness.commit_in_transaction(7, &commit(5));
    harness.advance(2 * RETENTION_MS);
    assert!(harness.coordinator.group(GROUP).is_some(), "the pending offset keeps the group");
    harness.end_transaction(7, true);
    assert_eq!(harness.fetch("topic", 0), 5);
}

#[test]
fn deleting_a_group_or_topic_discards_its_pending_offsets() {
    let mut harness = Harness::new();
    harness.commit(&commit(1));
    harness.commit_in_transaction(7, &Commit { partition: 1, ..commit(5) });
    harness.call(2, |coordinator, context| coordinator.delete_groups(context, &[Cow::Borrowed(GROUP)]));
    assert!(harness.coordinator.group(GROUP).is_none());
    harness.end_transaction(7, true);
    assert_eq!(harness.reloaded().fetch_stable(None), []);
    harness.commit_in_transaction(7, &commit(5));
    harness.commit_in_transaction(7, &Commit { topic: "other", ..commit(6) });
    let output = harness.coordinator.on_topics_deleted(&["topic"]);
    harness.apply_output(output);
    harness.end_transaction(7, true);
    assert_eq!((harness.fetch("topic", 0), harness.fetch("other", 0)), (-1, 6));
}

#[test]
fn a_transaction_cannot_commit_for_an_empty_group_id() {
    let mut harness = Harness::new();
    assert_eq!(
        harness.commit_in_transaction(7, &Commit { group_id: "", ..commit(5) }),
        ErrorCode::INVALID_GROUP_ID
    );
    assert_eq!(harness.coordinator.group_count(), 0);
}
