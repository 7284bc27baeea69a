//! Tests of offsets and of topology and group type changes, including their recovery from a compacted log.

use super::*;
use crate::harness::Join;
use crate::{Group, GroupType};

#[test]
fn an_older_epoch_commits_only_for_tasks_held_since_then() {
    let h = &mut harness();
    let [mut a, b] = stable_group(h, ["a", "b"]);
    let before = a.clone();
    h.heartbeat_error(&b.at_epoch(-1));
    a.heartbeat(h);
    h.compact_and_reload(usize::MAX);
    assert_eq!(h.commit(&before.commit()), ErrorCode::NONE);
    assert_eq!(h.commit_in_transaction(1, &before.commit()), ErrorCode::NONE);
    let regained = Commit { partition: 1, ..before.commit() };
    assert_eq!(h.commit(&regained), ErrorCode::STALE_MEMBER_EPOCH);
    for (version, error) in [(5, ErrorCode::ILLEGAL_GENERATION), (6, ErrorCode::STALE_MEMBER_EPOCH)] {
        assert_eq!(h.commit_in_transaction(1, &Commit { version, ..regained.clone() }), error);
    }
    assert_eq!(h.commit(&Commit { partition: 1, ..a.commit() }), ErrorCode::NONE);
    assert_eq!(h.commit_in_transaction(2, &b.commit()), ErrorCode::UNKNOWN_MEMBER_ID);
    assert_eq!(h.commit(&Commit::default()), ErrorCode::UNKNOWN_MEMBER_ID);
}

#[test]
fn offsets_of_inputs_expire_only_once_the_group_is_empty() {
    let h = &mut harness_with(|config| {
        (config.offsets_retention_minutes, config.offsets_retention_check_interval_ms) = (1, 1_000)
    });
    let [mut a] = stable_group(h, ["a"]);
    let topics = ["topic", "words", "other"];
    assert_eq!(topics.map(|topic| h.commit(&Commit { topic, ..a.commit() })), [ErrorCode::NONE; 3]);
    for _ in 0..3 {
        h.advance(30_000);
        a.heartbeat(h);
    }
    assert_eq!(topics.map(|topic| h.fetch(topic, 0)), [42, 42, -1]);
    h.advance(50_000);
    h.compact_and_reload(usize::MAX);
    h.advance(50_000);
    assert_eq!(
        topics.map(|topic| h.fetch(topic, 0)),
        [42, 42, -1],
        "retention starts when the group becomes empty"
    );
    h.advance(15_000);
    assert_eq!(h.coordinator.group_count(), 0);
    h.compact_and_reload(usize::MAX);
    assert!(h.log.is_empty(), "every key has a tombstone");
}

#[test]
fn only_an_empty_group_accepts_a_new_topology() {
    let h = &mut harness();
    let [a] = stable_group(h, ["a"]);
    h.commit(&a.commit());
    let topology = Topology {
        epoch: 1,
        subtopologies: vec![subtopology("0", &["topic"], &[], &[])],
        ..Default::default()
    };
    let join = Request { topology: Some(topology), ..Thread::new("b").request() };
    assert_eq!(h.heartbeat_error(&join), ErrorCode::INVALID_REQUEST);
    h.heartbeat_error(&a.at_epoch(-1));
    assert_eq!(assignment(&h.send_heartbeat(1, &join).0).unwrap().active.len(), 2);
    assert_eq!(h.fetch("topic", 0), 42);
    assert_eq!(statuses(&Thread::new("c").heartbeat(h)), [StatusCode::StaleTopology as i8]);
}

/// Checks the group's type, and that its state and offset survive a reload with any log prefix compacted.
fn assert_restored(h: &Harness, expected: GroupType) {
    assert_eq!(h.coordinator.group(GROUP).map(Group::group_type), Some(expected));
    for prefix in 0..=h.log.len() {
        let mut copy = h.reloaded();
        copy.compact_and_reload(prefix);
        assert_eq!(copy.coordinator.group(GROUP).map(Group::group_type), Some(expected), "prefix {prefix}");
        assert_eq!(
            copy.coordinator.streams_group(GROUP),
            h.coordinator.streams_group(GROUP),
            "prefix {prefix}"
        );
        assert_eq!(copy.fetch("topic", 0), 42);
    }
}

#[test]
fn an_empty_group_converts_between_classic_and_streams_with_its_offsets() {
    let h = &mut harness();
    h.commit(&Commit::default());
    for _ in 0..2 {
        let classic = h.stable_group(1);
        assert_eq!(h.heartbeat_error(&Thread::new("a").request()), ErrorCode::GROUP_ID_NOT_FOUND);
        assert_restored(h, GroupType::Classic);
        h.leave(&[(&classic[0], None)]);
        let threads = stable_group(h, ["a", "b"]);
        assert_eq!(h.join_now(&Join::default()).error_code, ErrorCode::INCONSISTENT_GROUP_PROTOCOL.code());
        assert_restored(h, GroupType::Streams);
        assert_eq!(threads.map(|thread| h.heartbeat_error(&thread.at_epoch(-1))), [ErrorCode::NONE; 2]);
    }
    h.append_error = Some(ErrorCode::NOT_COORDINATOR);
    h.join(&Join::default());
    assert_restored(h, GroupType::Streams);
    h.append_error = None;
    h.join(&Join::default());
    assert_restored(h, GroupType::Classic);
}
