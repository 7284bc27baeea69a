//! A property test over random transactional logs: for each partition, the last record that is not aborted
//! wins.

use proptest::prelude::*;
use protocol::ErrorCode;
use protocol::messages::OffsetDeleteRequest;
use protocol::messages::offset_delete::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};

use crate::harness::{Commit, GROUP, Harness};

#[derive(Debug, Clone, Copy)]
enum Step {
    Commit { partition: i32 },
    CommitInTransaction { producer_id: i64, partition: i32 },
    Delete { partition: i32 },
    End { producer_id: i64, is_commit: bool },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        2 => (0..2).prop_map(|partition| Step::Commit { partition }),
        6 => (0..3i64, 0..2)
            .prop_map(|(producer_id, partition)| Step::CommitInTransaction { producer_id, partition }),
        1 => (0..2).prop_map(|partition| Step::Delete { partition }),
        4 => (0..3i64, any::<bool>())
            .prop_map(|(producer_id, is_commit)| Step::End { producer_id, is_commit }),
    ]
}

/// The model of an offset record or tombstone, with its producer id while its transaction is open.
#[derive(Clone, Copy)]
struct Record {
    partition: i32,
    offset: Option<i64>,
    pending_producer: Option<i64>,
}

/// The expected result of fetching the partition with `require_stable`.
fn expected(log: &[Record], partition: i32) -> (i32, i64, ErrorCode) {
    let last = log.iter().rfind(|record| record.partition == partition);
    match last {
        Some(Record { pending_producer: Some(_), .. }) => (partition, -1, ErrorCode::UNSTABLE_OFFSET_COMMIT),
        last => (partition, last.and_then(|record| record.offset).unwrap_or(-1), ErrorCode::NONE),
    }
}

proptest! {
    #[test]
    fn the_last_unaborted_record_wins_regardless_of_marker_order(
        steps in prop::collection::vec(step(), 1..40),
    ) {
        let mut harness = Harness::new();
        let mut log: Vec<Record> = Vec::new();
        for (number, step) in (0i64..).zip(steps) {
            match step {
                Step::Commit { partition } => {
                    harness.commit(&Commit { partition, offset: number, ..Commit::default() });
                    log.push(Record { partition, offset: Some(number), pending_producer: None });
                }
                Step::CommitInTransaction { producer_id, partition } => {
                    let commit = Commit { version: 5, partition, offset: number, ..Commit::default() };
                    harness.commit_in_transaction(producer_id, &commit);
                    log.push(Record { partition, offset: Some(number), pending_producer: Some(producer_id) });
                }
                Step::Delete { partition } => {
                    delete(&mut harness, partition);
                    log.push(Record { partition, offset: None, pending_producer: None });
                }
                Step::End { producer_id, is_commit } => {
                    harness.end_transaction(producer_id, is_commit);
                    log.retain(|record| is_commit || record.pending_producer != Some(producer_id));
                    for record in log.iter_mut().filter(|record| record.pending_producer == Some(producer_id)) {
                        record.pending_producer = None;
                    }
                }
            }
            for partition in 0..2 {
                prop_assert_eq!(harness.fetch_stable(Some(partition)), [expected(&log, partition)]);
            }
        }
        prop_assert_eq!(harness.reloaded().fetch_stable(None), harness.fetch_stable(None));
    }
}

fn delete(harness: &mut Harness, partition_index: i32) {
    let partitions = vec![OffsetDeleteRequestPartition { partition_index }];
    let request = OffsetDeleteRequest {
        group_id: GROUP.into(),
        topics: vec![OffsetDeleteRequestTopic { name: "topic".into(), partitions }],
    };
    harness.call(0, |coordinator, context| coordinator.offset_delete(context, &request));
}
