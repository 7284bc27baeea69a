//! Finding hanging transactions, and the checks before aborting one.

use std::time::Duration;

use protocol::messages::describe_configs::{DescribeConfigsResourceResult, DescribeConfigsResult};
use protocol::messages::describe_producers::{PartitionResponse, ProducerState, TopicResponse};
use protocol::messages::*;
use protocol::{ApiKey, ErrorCode};

use super::mock::{Call, Cluster, Reply, run};
use crate::{AbortError, AbortRisk, ClientError, PartitionsByBroker, TopicPartition, TransactionalProducer};

const START: i64 = 5;

/// Producer id, timestamp of the last record, and start offset of the open transaction.
fn producers(call: &Call, producers: &[(i64, i64, i64)]) -> Reply {
    let states =
        producers.iter().map(|&(producer_id, last_timestamp, current_txn_start_offset)| ProducerState {
            producer_id,
            last_timestamp,
            current_txn_start_offset,
            coordinator_epoch: -1,
            ..Default::default()
        });
    let partitions = vec![PartitionResponse { active_producers: states.collect(), ..Default::default() }];
    let topics = vec![TopicResponse { name: "t".into(), partitions, ..Default::default() }];
    call.reply(&DescribeProducersResponse { topics, ..Default::default() })
}

/// Producer 1 has an open transaction in t-0. Its coordinator, broker 3, lists `partitions` of `t` in the
/// transaction.
fn cluster(partitions: &'static [i32]) -> Cluster {
    let cluster = Cluster::new(&[2]);
    cluster.coordinator.set(3);
    cluster.leaders.borrow_mut().insert("__transaction_state", vec![3]);
    cluster.on(ApiKey::DescribeProducers, |_, call| producers(call, &[(1, 100, START)]));
    cluster.on(ApiKey::ListTransactions, |_, call| {
        let state = list_transactions::TransactionState {
            transactional_id: "id".into(),
            producer_id: 1,
            ..Default::default()
        };
        let transaction_states = if call.broker == 3 { vec![state] } else { Vec::new() };
        call.reply(&ListTransactionsResponse { transaction_states, ..Default::default() })
    });
    cluster.on(ApiKey::DescribeTransactions, move |_, call| {
        let topics = vec![describe_transactions::TopicData {
            topic: "t".into(),
            partitions: partitions.to_vec(),
            ..Default::default()
        }];
        let state = describe_transactions::TransactionState {
            transactional_id: "id".into(),
            producer_id: 1,
            topics,
            ..Default::default()
        };
        call.reply(&DescribeTransactionsResponse { transaction_states: vec![state], ..Default::default() })
    });
    fail_describe_acls(&cluster, ErrorCode::SECURITY_DISABLED);
    cluster.on(ApiKey::WriteTxnMarkers, |_, call| call.reply(&WriteTxnMarkersResponse::default()));
    cluster
}

fn fail_describe_acls(cluster: &Cluster, code: ErrorCode) {
    cluster.on(ApiKey::DescribeAcls, move |_, call| {
        call.reply(&DescribeAclsResponse { error_code: code.0, ..Default::default() })
    });
}

fn abort(cluster: &Cluster, start_offset: i64, force: bool) -> Result<(), AbortError> {
    let client = cluster.client_with(|config| config.retry_timeout = Duration::ZERO);
    let result = run(async {
        client
            .abort_transaction(
                &client.plan_abort(2, &TopicPartition::new("t", 0), start_offset, force).await?,
            )
            .await
    });
    assert_eq!(cluster.calls(ApiKey::WriteTxnMarkers).len(), usize::from(result.is_ok()), "{result:?}");
    result
}

#[test]
fn a_transaction_hangs_if_it_is_open_idle_and_unknown_to_the_coordinators() {
    let cluster = cluster(&[0]);
    // Live, hanging, not open, not idle.
    cluster.on(ApiKey::DescribeProducers, |_, call| {
        producers(call, &[(1, 100, 5), (2, 100, 6), (3, 100, -1), (4, 201, 7)])
    });
    let mut leaders = PartitionsByBroker::default();
    leaders.add(2, "t", 0);
    // The coordinators of a mirror's copy are in the source.
    for (role, expected) in [(None, &[(2, 6)][..]), (Some("copy"), &[])] {
        cluster.on(ApiKey::DescribeConfigs, move |_, call| {
            let (name, value) = ("mirror.role".into(), role.map(Into::into));
            let configs = vec![DescribeConfigsResourceResult { name, value, ..Default::default() }];
            let result = DescribeConfigsResult { resource_name: "t".into(), configs, ..Default::default() };
            call.reply(&DescribeConfigsResponse { results: vec![result], ..Default::default() })
        });
        let hanging = run(cluster.client().hanging_transactions(&leaders, 200)).expect("coordinators are up");
        let hanging = hanging.complete().expect("the leader is up");
        assert_eq!(
            Vec::from_iter(hanging.iter().map(|open| (open.producer_id, open.start_offset))),
            expected
        );
    }
}

#[test]
fn a_hanging_transaction_is_aborted_at_the_leader() {
    let cluster = cluster(&[1]);
    assert!(
        matches!(abort(&cluster, START + 1, true), Err(AbortError::NotOpen { open, .. }) if open == [START])
    );
    abort(&cluster, START, false).expect("it hangs");
    let call = &cluster.calls(ApiKey::WriteTxnMarkers)[0];
    let marker = &call.request::<WriteTxnMarkersRequest<'_>>().markers[0];
    assert_eq!(
        (call.broker, marker.producer_id, marker.transaction_result, marker.coordinator_epoch),
        (2, 1, false, 0)
    );
}

#[test]
fn a_live_transaction_is_aborted_only_by_force() {
    let cluster = cluster(&[0]);
    assert!(
        matches!(abort(&cluster, START, false), Err(AbortError::Unsafe(_, AbortRisk::Live(id))) if id == "id")
    );
    abort(&cluster, START, true).expect("forced");
}

#[test]
fn a_transaction_that_acls_may_hide_is_aborted_only_by_force() {
    let cluster = cluster(&[]);
    fail_describe_acls(&cluster, ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    assert!(matches!(abort(&cluster, START, false), Err(AbortError::Unsafe(_, AbortRisk::Unverified))));
    abort(&cluster, START, true).expect("forced");
}

#[test]
fn without_every_coordinator_a_transaction_is_aborted_only_by_force() {
    let faults: [fn(&Cluster); 4] = [
        |cluster| drop(cluster.leaders.borrow_mut().insert("__transaction_state", vec![3, -1])),
        // Metadata no longer lists the broker, but still names it as a leader.
        |cluster| cluster.down.borrow_mut().extend([3]),
        |cluster| cluster.on(ApiKey::DescribeTransactions, |_, _| Reply::NoResponse),
        |cluster| {
            let error_code = ErrorCode::COORDINATOR_LOAD_IN_PROGRESS.0;
            cluster.on(ApiKey::ListTransactions, move |_, call| {
                call.reply(&ListTransactionsResponse { error_code, ..Default::default() })
            });
        },
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        let cluster = cluster(&[]);
        fault(&cluster);
        assert!(matches!(abort(&cluster, START, false), Err(AbortError::Coordinators(_))), "fault {number}");
        abort(&cluster, START, true).expect("forced");
    }
}

#[test]
fn no_marker_is_written_if_the_producer_began_its_next_transaction_after_the_plan() {
    for force in [false, true] {
        let cluster = cluster(&[]);
        cluster.on(ApiKey::DescribeProducers, |cluster, call| {
            let is_first = cluster.calls(ApiKey::DescribeProducers).len() == 1;
            producers(call, &[(1, 100, if is_first { START } else { START + 9 })])
        });
        assert!(matches!(abort(&cluster, START, force), Err(AbortError::Ended(_))));
    }
}

#[test]
fn a_transaction_ends_after_its_coordinator_and_only_bootstrap_broker_fails() {
    let cluster = Cluster::new(&[1]);
    cluster.on(ApiKey::InitProducerId, |_, call| call.reply(&InitProducerIdResponse::default()));
    cluster.on(ApiKey::EndTxn, |_, call| call.reply(&EndTxnResponse::default()));
    let mut producer = run(TransactionalProducer::init(cluster.client(), "id")).expect("initialized");
    cluster.down.borrow_mut().insert(1);
    cluster.coordinator.set(3);
    run(producer.end(true, |_| {})).expect("committed");
    assert_eq!(cluster.receivers(ApiKey::EndTxn), [3]);
}

#[test]
fn an_empty_transactional_id_is_rejected_without_a_request() {
    let cluster = cluster(&[0]);
    let error = run(cluster.client().terminate_transaction("")).expect_err("empty");
    assert!(matches!(error, ClientError::EmptyTransactionalId), "{error}");
    assert_eq!(cluster.connections.get(), 0);
}
