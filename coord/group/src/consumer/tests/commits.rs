//! Tests of offset commits with an older member epoch (KIP-1251).

use protocol::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::messages::txn_offset_commit::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic};
use protocol::messages::{OffsetCommitRequest, TxnOffsetCommitRequest};

use super::*;

const ACCEPTED: (ErrorCode, ErrorCode) = (ErrorCode::NONE, ErrorCode::NONE);
const STALE: (ErrorCode, ErrorCode) = (ErrorCode::STALE_MEMBER_EPOCH, ErrorCode::ILLEGAL_GENERATION);

/// The errors of an OffsetCommit and of a TxnOffsetCommit for partition 0 of each topic.
fn commit(harness: &mut Harness, member_id: &str, epoch: i32, topics: &[&str]) -> (ErrorCode, ErrorCode) {
    let topic = |name: &&str| OffsetCommitRequestTopic {
        name: name.to_string().into(),
        partitions: vec![OffsetCommitRequestPartition::default()],
        ..Default::default()
    };
    let request = OffsetCommitRequest {
        group_id: GROUP.into(),
        member_id: member_id.into(),
        generation_id_or_member_epoch: epoch,
        topics: topics.iter().map(topic).collect(),
        ..Default::default()
    };
    let context = harness.context(9);
    let plain = harness.coordinator.offset_commit(&context, &request);
    let topic = |name: &&str| TxnOffsetCommitRequestTopic {
        name: name.to_string().into(),
        partitions: vec![TxnOffsetCommitRequestPartition::default()],
        ..Default::default()
    };
    let request = TxnOffsetCommitRequest {
        group_id: GROUP.into(),
        member_id: member_id.into(),
        generation_id: epoch,
        topics: topics.iter().map(topic).collect(),
        ..Default::default()
    };
    let context = harness.context(5);
    let transactional = harness.coordinator.txn_offset_commit(&context, &request);
    let code = |output: Output| {
        let code = ErrorCode(match &output.replies[0].1 {
            GroupReply::OffsetCommit(reply) => reply.topics[0].partitions[0].error_code,
            GroupReply::TxnOffsetCommit(reply) => reply.topics[0].partitions[0].error_code,
            other => panic!("{other:?}"),
        });
        assert_eq!(output.records.len(), if code.is_none() { topics.len() } else { 0 });
        code
    };
    (code(plain), code(transactional))
}

fn subscribe(harness: &mut Harness, member_id: &str, epoch: i32, topics: &[&str]) -> i32 {
    let request = ConsumerGroupHeartbeatRequest {
        subscribed_topic_names: join_request(member_id, topics).subscribed_topic_names,
        ..heartbeat_request(member_id, epoch)
    };
    harness.send(1, &request).member_epoch
}

/// Member `a` at epoch 3, with `first` since epoch 1 and `second` since epoch 3. Member `b` has `other`.
fn group_at_epoch_3() -> Harness {
    let mut harness =
        Harness::new(GroupCoordinatorConfig::default(), &[("first", 1), ("second", 1), ("other", 1)]);
    assert_eq!(harness.join("a", &["first"]).member_epoch, 1);
    harness.join("b", &["other"]);
    assert_eq!(subscribe(&mut harness, "a", 1, &["first", "second"]), 3);
    harness
}

#[test]
fn an_older_epoch_commits_the_partitions_that_the_member_has_owned_since() {
    let mut harness = group_at_epoch_3();
    for _ in ["live", "reloaded"] {
        for (epoch, topics, expected) in [
            (1, &["first"][..], ACCEPTED),
            (2, &["first"], ACCEPTED),
            (3, &["first", "second", "other"], ACCEPTED),
            (0, &["first"], STALE),
            (4, &["first"], STALE),
            (2, &["first", "second"], STALE),
            (2, &["other"], STALE),
            (2, &["unknown"], STALE),
        ] {
            assert_eq!(commit(&mut harness, "a", epoch, topics), expected, "{topics:?} at epoch {epoch}");
        }
        harness.crash();
    }
}

#[test]
fn a_revoked_partition_fences_older_epochs_even_after_it_returns() {
    let mut harness = group_at_epoch_3();
    assert_eq!(subscribe(&mut harness, "a", 3, &["second"]), 3);
    assert_eq!(commit(&mut harness, "a", 1, &["first"]), ACCEPTED, "the partition is pending revocation");
    let second = harness.partitions("second", [0]);
    assert_eq!(harness.heartbeat("a", 3, Some(&second)).member_epoch, 4);
    assert_eq!(commit(&mut harness, "a", 3, &["first"]), STALE);
    assert_eq!(subscribe(&mut harness, "a", 4, &["first", "second"]), 5);
    assert_eq!(commit(&mut harness, "a", 4, &["first"]), STALE);
    assert_eq!(commit(&mut harness, "a", 4, &["second"]), ACCEPTED);
}

#[test]
fn missing_assignment_epochs_default_to_the_member_epoch_of_the_record() {
    let mut harness = group_at_epoch_3();
    for (key, value) in &mut harness.log {
        let mut record = GroupRecord::decode(key, value.as_deref()).expect("a record");
        if let GroupRecord::ConsumerGroupCurrentMemberAssignment(_, Some(current)) = &mut record {
            current.assigned_partitions.iter_mut().for_each(|topic| topic.assignment_epochs = None);
        }
        let stripped = record.encode().expect("a record").1;
        *value = stripped;
    }
    harness.crash();
    assert_eq!(commit(&mut harness, "a", 2, &["first"]), STALE);
    harness.join("c", &["other"]);
    assert_eq!(harness.heartbeat("a", 3, None).member_epoch, 4);
    assert_eq!(commit(&mut harness, "a", 3, &["first", "second"]), ACCEPTED);
}

#[test]
fn only_a_transaction_may_commit_to_an_active_group_without_naming_a_member() {
    let mut harness = group_at_epoch_3();
    assert_eq!(commit(&mut harness, "", -1, &["first"]), (ErrorCode::UNKNOWN_MEMBER_ID, ErrorCode::NONE));
}
