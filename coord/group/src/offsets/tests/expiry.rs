//! Tests of offset expiration (KIP-211), and of listing, describing and deleting groups.

use std::borrow::Cow;

use coord_base::coordinator::Coordinator;
use protocol::ErrorCode;

use crate::api::GroupReply;
use crate::harness::{Commit, GROUP, Harness, Join, subscription};
use crate::offsets::expiry::MAX_SCANNED_PER_TICK;

const RETENTION_MS: i64 = 7 * 24 * 3_600_000;
const CHECK_INTERVAL_MS: i64 = 600_000;

#[test]
fn offsets_of_a_simple_group_expire_by_commit_time_and_the_group_is_removed() {
    let mut harness = Harness::new();
    harness.commit(&Commit::default());
    harness.advance(1_000_000);
    harness.commit(&Commit { partition: 1, ..Commit::default() });
    harness.advance(RETENTION_MS - 1_000_000 - CHECK_INTERVAL_MS);
    assert_eq!((harness.fetch("topic", 0), harness.fetch("topic", 1)), (42, 42));
    harness.advance(2 * CHECK_INTERVAL_MS);
    assert_eq!((harness.fetch("topic", 0), harness.fetch("topic", 1)), (-1, 42));
    assert_eq!(harness.reloaded().coordinator.offset_count(), 1);
    harness.advance(1_000_000 + CHECK_INTERVAL_MS);
    assert!(harness.coordinator.group(GROUP).is_none());
    assert!(harness.reloaded().coordinator.group(GROUP).is_none());
}

#[test]
fn retention_starts_when_the_group_becomes_empty() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(1);
    harness.commit(&Commit { member_id: &ids[0], generation_id: 1, ..Commit::default() });
    for _ in 0..2_000 {
        harness.advance(9_000);
        harness.heartbeat(&ids[0]);
    }
    harness.leave(&[(&ids[0], None)]);
    let mut harness = harness.reloaded();
    harness.advance(RETENTION_MS - CHECK_INTERVAL_MS);
    assert_eq!(harness.fetch("topic", 0), 42, "the older commit time is ignored");
    harness.advance(2 * CHECK_INTERVAL_MS);
    assert_eq!(harness.fetch("topic", 0), -1);
    assert!(harness.coordinator.group(GROUP).is_none());
}

#[test]
fn an_active_group_expires_only_offsets_of_unsubscribed_topics() {
    let mut harness = Harness::with_config(|config| config.offsets_retention_minutes = 60);
    let ids = harness.stable_group(1);
    for topic in ["topic", "unsubscribed"] {
        harness.commit(&Commit { topic, member_id: &ids[0], generation_id: 1, ..Commit::default() });
    }
    for _ in 0..600 {
        harness.advance(9_000);
        assert_eq!(harness.heartbeat(&ids[0]), ErrorCode::NONE);
    }
    assert_eq!((harness.fetch("topic", 0), harness.fetch("unsubscribed", 0)), (42, -1));
}

#[test]
fn offsets_do_not_expire_while_subscriptions_are_unknown() {
    let mut harness = Harness::with_config(|config| config.offsets_retention_minutes = 1);
    let token = harness.join(&Join { version: 3, protocols: vec![("range", vec![1])], ..Join::default() });
    harness.advance(3_000);
    let id = harness.join_response(token).member_id.to_string();
    harness.sync(&id, &[]);
    harness.commit(&Commit { member_id: &id, generation_id: 1, ..Commit::default() });
    for _ in 0..200 {
        harness.advance(9_000);
        harness.heartbeat(&id);
    }
    assert_eq!(harness.fetch("topic", 0), 42);
}

#[test]
fn the_retention_time_of_an_old_request_version_is_honored() {
    let mut harness = Harness::new();
    harness.commit(&Commit { version: 4, retention_time_ms: CHECK_INTERVAL_MS, ..Commit::default() });
    assert_eq!(harness.reloaded().coordinator.offsets(), harness.coordinator.offsets());
    harness.advance(CHECK_INTERVAL_MS - 1);
    assert_eq!(harness.fetch("topic", 0), 42);
    harness.advance(CHECK_INTERVAL_MS);
    assert_eq!(harness.fetch("topic", 0), -1);
}

#[test]
fn all_offsets_expire_even_if_they_exceed_one_batch() {
    let mut harness = Harness::with_config(|config| config.offsets_retention_minutes = 1);
    for partition in 0..9_000 {
        harness.commit(&Commit { partition, ..Commit::default() });
        harness.commit(&Commit { partition, group_id: "another group", ..Commit::default() });
    }
    harness.log.clear();
    harness.advance(2 * CHECK_INTERVAL_MS);
    assert_eq!((harness.coordinator.offset_count(), harness.coordinator.group_count()), (0, 0));
    assert_eq!(harness.log.len(), 18_002);
}

#[test]
fn a_scan_that_finds_nothing_still_yields_at_its_limit() {
    let mut harness = Harness::new();
    for partition in 0..MAX_SCANNED_PER_TICK as i32 {
        harness.commit(&Commit { partition, ..Commit::default() });
    }
    harness.now_ms += CHECK_INTERVAL_MS;
    let now = harness.now();
    for (step, delay_ms) in [("expiry", 0), ("topic ids", 0), ("end of the scans", CHECK_INTERVAL_MS)] {
        assert!(harness.coordinator.tick(now).is_empty(), "{step}");
        assert_eq!(harness.coordinator.next_deadline_ms(), Some(now.monotonic + delay_ms), "{step}");
    }
}

#[test]
fn expiry_is_retried_after_a_failed_append() {
    let mut harness = Harness::with_config(|config| config.offsets_retention_minutes = 1);
    harness.commit(&Commit::default());
    harness.append_error = Some(ErrorCode::COORDINATOR_NOT_AVAILABLE);
    harness.advance(CHECK_INTERVAL_MS);
    assert_eq!(harness.fetch("topic", 0), 42);
    harness.append_error = None;
    harness.advance(CHECK_INTERVAL_MS);
    assert_eq!(harness.fetch("topic", 0), -1);
}

#[test]
fn offsets_of_deleted_topics_are_removed_but_later_commits_are_kept() {
    let mut harness = Harness::new();
    for partition in 0..10_000 {
        harness.commit(&Commit { partition, ..Commit::default() });
    }
    harness.commit(&Commit { topic: "stays", ..Commit::default() });
    let output = harness.coordinator.on_topics_deleted(&["topic", "unknown"]);
    assert!(output.records.len() < 10_000, "more than one batch");
    harness.apply_output(output);
    harness.commit(&Commit { partition: 9_999, offset: 1, ..Commit::default() });
    harness.advance(0);
    assert_eq!(harness.coordinator.offset_count(), 2);
    assert_eq!((harness.fetch("topic", 9_999), harness.fetch("stays", 0)), (1, 42));
    harness.advance(100_000);
    assert_eq!(harness.coordinator.offset_count(), 2);
}

#[test]
fn cleanup_of_deleted_topics_is_retried_after_a_failed_append() {
    let mut harness = Harness::new();
    harness.commit(&Commit::default());
    harness.append_error = Some(ErrorCode::COORDINATOR_NOT_AVAILABLE);
    let output = harness.coordinator.on_topics_deleted(&["topic"]);
    harness.apply_output(output);
    harness.advance(60_000);
    assert_eq!(harness.fetch("topic", 0), 42);
    harness.append_error = None;
    harness.advance(60_000);
    assert_eq!(harness.fetch("topic", 0), -1);
}

fn delete_groups(harness: &mut Harness, groups: &[&'static str]) -> Vec<ErrorCode> {
    let groups: Vec<Cow<'_, str>> = groups.iter().map(|group| Cow::Borrowed(*group)).collect();
    let token = harness.call(2, |coordinator, context| coordinator.delete_groups(context, &groups));
    match &harness.replies[&token] {
        GroupReply::DeleteGroups(reply) => {
            reply.results.iter().map(|result| ErrorCode(result.error_code)).collect()
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn only_empty_groups_are_deleted_along_with_their_offsets() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(1);
    harness.commit(&Commit { group_id: "simple", ..Commit::default() });
    let codes = delete_groups(&mut harness, &[GROUP, "simple", "none"]);
    assert_eq!(codes, [ErrorCode::NON_EMPTY_GROUP, ErrorCode::NONE, ErrorCode::GROUP_ID_NOT_FOUND]);
    harness.commit(&Commit { member_id: &ids[0], generation_id: 1, ..Commit::default() });
    harness.leave(&[(&ids[0], None)]);
    assert_eq!(delete_groups(&mut harness, &[GROUP, GROUP]), [ErrorCode::NONE]);
    for harness in [&harness, &harness.reloaded()] {
        assert_eq!((harness.coordinator.group_count(), harness.coordinator.offset_count()), (0, 0));
    }
}

#[test]
fn state_and_type_filters_are_case_insensitive() {
    let mut harness = Harness::new();
    harness.stable_group(1);
    harness.commit(&Commit { group_id: "simple", ..Commit::default() });
    let list = |states: &[&'static str], types: &[&'static str]| {
        let names =
            |names: &[&'static str]| names.iter().map(|name| Cow::Borrowed(*name)).collect::<Vec<_>>();
        let groups = harness.coordinator.list_groups(&names(states), &names(types));
        groups.iter().map(|group| group.group_id.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(list(&[], &[]), ["group", "simple"]);
    assert_eq!(list(&["stable"], &[]), ["group"]);
    assert_eq!(list(&["Empty", "STABLE"], &["Classic"]), ["group", "simple"]);
    assert_eq!(list(&[], &["consumer"]), Vec::<String>::new());
    assert_eq!(list(&["unknown"], &[]), Vec::<String>::new());
}

#[test]
fn a_description_shows_metadata_and_assignments_of_a_stable_group_only() {
    let mut harness = Harness::new();
    let ids = harness.stable_group(2);
    let describe = |harness: &Harness, version| {
        harness.coordinator.describe_groups(version, &["group".into(), "none".into()])
    };
    let described = describe(&harness, 6);
    assert_eq!((&*described[0].group_state, &*described[0].protocol_data), ("Stable", "range"));
    let member = described[0].members.iter().find(|member| member.member_id == ids[1]).unwrap();
    assert_eq!((&*member.client_id, &*member.client_host), ("client", "/127.0.0.1"));
    assert_eq!(
        (&*member.member_metadata, &*member.member_assignment),
        (&subscription(&["topic"])[..], &b"assignment-1"[..])
    );
    assert_eq!(ErrorCode(described[1].error_code), ErrorCode::GROUP_ID_NOT_FOUND);
    assert_eq!(described[1].error_message.as_deref(), Some("Group none not found."));
    let older = &describe(&harness, 5)[1];
    assert_eq!((older.error_code, &*older.group_state, &older.error_message), (0, "Dead", &None));
    harness.join(&Join { member_id: &ids[0], ..Join::default() });
    let described = &describe(&harness, 6)[0];
    assert_eq!((&*described.group_state, described.members.len()), ("PreparingRebalance", 2));
    assert!(described.members.iter().all(|member| member.member_metadata.is_empty()));
}

#[test]
fn a_wall_clock_jump_does_not_expire_offsets_immediately() {
    let mut harness = Harness::new();
    harness.commit(&Commit::default());
    harness.wall_ahead_ms = 2 * RETENTION_MS;
    harness.advance(2 * CHECK_INTERVAL_MS);
    assert_eq!(harness.fetch("topic", 0), 42);
    harness.validated_ahead_ms = 2 * RETENTION_MS;
    harness.advance(CHECK_INTERVAL_MS);
    assert_eq!(harness.fetch("topic", 0), -1, "the jump has been validated");
}
