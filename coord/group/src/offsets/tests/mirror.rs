//! Tests of the export and import of offsets.

use std::rc::Rc;

use coord_base::types::BrokerId;
use coord_metadata::mirror::{CommittedOffset, GroupOffsets};
use coord_metadata::{MetadataImage, MetadataRecord, PartitionImage};
use protocol::ErrorCode;
use storage::{Offset, PartitionId, TopicIdPartition};
use uuid::Uuid;

use crate::consumer::TopicsView;
use crate::harness::{Commit, GROUP, Harness};
use crate::offsets::ImportProgress;
use crate::{GroupReply, ReplyToken};

const TOPIC_ID: Uuid = Uuid::from_u128(1);

fn start() -> (Harness, MetadataImage) {
    let (mut harness, mut image, broker) = (Harness::new(), MetadataImage::new(), BrokerId(1));
    let partitions = vec![PartitionImage::new(broker, [broker].into(), [broker].into()).into()];
    let topic =
        MetadataRecord::Topic { topic_id: TOPIC_ID, name: "topic".into(), configs: Vec::new(), partitions };
    image.replay(&topic).unwrap();
    let output =
        harness.coordinator.on_metadata_update(&Rc::new(TopicsView::from_image(&image)), harness.now());
    harness.apply_output(output);
    (harness, image)
}

fn group(name: &str, offset: i64) -> GroupOffsets {
    let id = TopicIdPartition::new(TOPIC_ID, PartitionId(0));
    let offsets = vec![CommittedOffset { id, offset: Offset(offset), metadata: String::new() }];
    GroupOffsets { group: name.to_owned(), offsets, ..GroupOffsets::default() }
}

/// Returns the number of records, and the reply.
fn import(
    harness: &mut Harness,
    groups: &[GroupOffsets],
    overrides_members: bool,
) -> (usize, ImportProgress) {
    let output =
        harness.coordinator.import_offsets(groups, overrides_members, harness.now(), ReplyToken(u64::MAX));
    let count = output.records.len();
    harness.apply_output(output);
    match harness.replies.remove(&ReplyToken(u64::MAX)) {
        Some(GroupReply::Import(Ok(progress))) => (count, progress),
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_export_has_the_pending_offsets_of_committing_producers_only() {
    let (mut harness, image) = start();
    harness.commit(&Commit { offset: 10, ..Commit::default() });
    for producer_id in [1, 2] {
        harness.commit_in_transaction(producer_id, &Commit { offset: 10 + producer_id, ..Commit::default() });
    }
    for (committing, expected) in [(&[][..], 10), (&[1], 11), (&[1, 2], 12), (&[3], 10)] {
        let exported = harness.coordinator.export_offsets(&image, &committing.iter().copied().collect());
        assert_eq!(exported[0].offsets[0].offset, Offset(expected), "{committing:?}");
    }
}

#[test]
fn a_large_import_takes_several_batches_and_then_writes_nothing() {
    let (mut harness, image) = start();
    let groups: Vec<_> = (1000..5000)
        .map(|index| GroupOffsets { is_share_group: index % 2 == 0, ..group(&index.to_string(), index) })
        .collect();
    let batches = (1..100).find(|_| import(&mut harness, &groups, false).1.is_complete);
    assert!(batches > Some(1));
    assert_eq!(harness.reloaded().coordinator.export_offsets(&image, &[].into()), groups);
    assert_eq!(import(&mut harness, &groups, false).0, 0);
}

#[test]
fn only_a_switch_overrides_a_group_with_members() {
    let (mut harness, _) = start();
    harness.stable_group(1);
    let (_, progress) = import(&mut harness, &[group(GROUP, 5)], false);
    assert_eq!(progress.rejected, [(GROUP.to_owned(), ErrorCode::NON_EMPTY_GROUP)]);
    assert_eq!(harness.fetch("topic", 0), -1);
    for offset in [5, -1] {
        import(&mut harness, &[group(GROUP, offset)], true);
        assert_eq!(harness.fetch("topic", 0), offset);
    }
}
