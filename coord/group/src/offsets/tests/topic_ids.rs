//! Tests of the association between offsets and topic ids.

use std::rc::Rc;

use storage::data_dir::FormatVersion;
use uuid::Uuid;

use crate::consumer::{TopicView, TopicsView};
use crate::harness::{Commit, GROUP, Harness};
use crate::offsets::OffsetAndMetadata;

const OLD: Uuid = Uuid::from_u128(1);
const NEW: Uuid = Uuid::from_u128(2);

fn view(current: Option<Uuid>, deleted: &[Uuid]) -> TopicsView {
    let topic =
        |id| ("topic".into(), TopicView { id, partition_count: 1, racks: Vec::new(), has_configs: false });
    TopicsView::new(1, current.map(topic)).with_deleted(deleted.iter().copied())
}

fn update_topics(harness: &mut Harness, view: TopicsView) {
    let output = harness.coordinator.on_metadata_update(&Rc::new(view), harness.now());
    harness.apply_output(output);
}

/// Returns a reloaded coordinator that has received `view` but has not ticked yet.
fn fail_over(harness: &Harness, view: TopicsView) -> Harness {
    let mut harness = harness.reloaded();
    update_topics(&mut harness, view);
    harness
}

fn stored_offset(harness: &Harness) -> Option<OffsetAndMetadata> {
    harness.coordinator.offsets().get(GROUP, "topic", 0).cloned()
}

#[test]
fn an_offset_is_hidden_from_another_topic_but_removed_only_for_a_recorded_deletion() {
    let mut first = Harness::new();
    first.commit(&Commit { topic_id: OLD, ..Commit::default() });
    for (current, deleted, fetched, is_kept) in [
        (Some(OLD), &[][..], 42, true),
        (None, &[], 42, true),
        (Some(NEW), &[], -1, true),
        (Some(NEW), &[OLD], -1, false),
        (None, &[OLD], -1, false),
    ] {
        let mut harness = fail_over(&first, view(current, deleted));
        assert_eq!(harness.fetch("topic", 0), fetched);
        assert_eq!(harness.fetch_stable(None).len(), usize::from(fetched >= 0));
        harness.advance(0);
        assert_eq!(stored_offset(&harness).is_some(), is_kept, "{current:?}, {deleted:?}");
    }
}

#[test]
fn a_late_deletion_notification_keeps_the_offsets_of_the_new_topic() {
    let mut harness = Harness::new();
    update_topics(&mut harness, view(Some(NEW), &[OLD]));
    harness.commit(&Commit { topic_id: NEW, ..Commit::default() });
    harness.commit(&Commit { topic_id: OLD, partition: 1, ..Commit::default() });
    let output = harness.coordinator.on_topics_deleted(&["topic"]);
    harness.apply_output(output);
    assert_eq!((harness.fetch("topic", 0), harness.coordinator.offset_count()), (42, 1));
}

#[test]
fn missing_topic_ids_are_backfilled_without_other_changes() {
    let mut first = Harness::new();
    for partition in 0..10_000 {
        first.commit(&Commit { partition, metadata: "m", ..Commit::default() });
    }
    first.commit(&Commit { topic: "unknown", ..Commit::default() });
    first.advance(1000);
    let mut harness = fail_over(&first, view(Some(OLD), &[]));
    harness.advance(0);
    assert_eq!(
        stored_offset(&harness),
        stored_offset(&first).map(|offset| OffsetAndMetadata { topic_id: OLD, ..offset })
    );
    let mut harness = fail_over(&harness, view(Some(NEW), &[OLD]));
    harness.advance(0);
    assert_eq!((harness.fetch("unknown", 0), harness.coordinator.offset_count()), (42, 1));
}

#[test]
fn backfilling_topic_ids_does_not_override_a_pending_transactional_offset() {
    let mut first = Harness::new();
    first.commit(&Commit::default());
    first.commit_in_transaction(7, &Commit { offset: 50, ..Commit::default() });
    let mut harness = fail_over(&first, view(Some(OLD), &[]));
    harness.advance(0);
    harness.end_transaction(7, true);
    harness.advance(600_000);
    assert_eq!(stored_offset(&harness).map(|offset| (offset.offset, offset.topic_id)), Some((50, OLD)));
}

#[test]
fn an_offset_with_an_expiry_time_gets_an_id_from_format_version_3_on() {
    let mut first = Harness::new();
    first.commit(&Commit { topic_id: OLD, version: 2, retention_time_ms: 5000, ..Commit::default() });
    for (format, topic_id) in [(FormatVersion::V2, Uuid::nil()), (FormatVersion::V3, OLD)] {
        let mut harness = fail_over(&first, view(Some(OLD), &[]).with_format_version(format));
        harness.advance(0);
        assert_eq!(harness.log.len(), first.log.len() + usize::from(format == FormatVersion::V3));
        let found =
            stored_offset(&harness.reloaded()).map(|offset| (offset.topic_id, offset.expire_timestamp_ms));
        assert_eq!(found, Some((topic_id, Some(first.now().wall.0 + 5000))));
    }
}
