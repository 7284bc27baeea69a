//! Bootstrapping, leaders that move, and partial results.

use std::time::Duration;

use bytes::Bytes;
use protocol::messages::list_offsets::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use protocol::messages::produce::{PartitionProduceResponse, TopicProduceResponse};
use protocol::messages::*;
use protocol::wire::Few;
use protocol::{ApiKey, ErrorCode};

use super::mock::{Call, Cluster, Reply, TIMEOUT, run};
use crate::{ClientError, OffsetSpec, PartitionsByBroker, ProduceBatch, RETRY_BACKOFF, TopicPartition};

fn produce_response(call: &Call, code: ErrorCode) -> Reply {
    let partition = PartitionProduceResponse { error_code: code.0, base_offset: 7, ..Default::default() };
    let topic = TopicProduceResponse { partition_responses: Few::one(partition), ..Default::default() };
    call.reply(&ProduceResponse { responses: Few::one(topic), ..Default::default() })
}

fn produce(cluster: &Cluster, retry_timeout: Duration) -> Result<Option<i64>, ClientError> {
    let client = cluster.client();
    let mut topic = run(client.topic("t", false)).expect("exists");
    let batch = ProduceBatch { partition: 0, records: Bytes::from_static(b"batch"), acks: -1 };
    run(client.produce(&mut topic, &batch, retry_timeout))
}

#[test]
fn a_known_broker_is_used_when_the_bootstrap_brokers_are_down() {
    let cluster = Cluster::new(&[1]);
    let client = cluster.client();
    run(client.brokers()).expect("reachable");
    cluster.down.borrow_mut().insert(1);
    client.reset();
    assert_eq!(run(client.any()).expect("another broker").address(), "b2:9092");

    cluster.down.borrow_mut().extend([2, 3]);
    client.reset();
    let error = run(client.brokers()).expect_err("all are down");
    assert!(error.to_string().starts_with("cannot connect to b1:9092"), "{error}");
}

#[test]
fn the_bootstrap_broker_is_preferred_among_idle_connections() {
    let client = Cluster::new(&[1]).client_with(|config| config.bootstrap = vec!["b2:9092".to_owned()]);
    for id in 1..=3 {
        run(client.broker(id)).expect("reachable");
    }
    assert_eq!(run(client.controller()).expect("idle").address(), "b2:9092");
}

#[test]
fn produce_follows_a_leader_that_moves() {
    let cluster = Cluster::new(&[2]);
    cluster.on(ApiKey::Produce, |cluster, call| {
        cluster.leaders.borrow_mut().insert("t", vec![3]);
        produce_response(
            call,
            if call.broker == 3 { ErrorCode::NONE } else { ErrorCode::NOT_LEADER_OR_FOLLOWER },
        )
    });
    assert_eq!(produce(&cluster, TIMEOUT).expect("written"), Some(7));
    assert_eq!((cluster.receivers(ApiKey::Produce), cluster.now.get()), (vec![2, 3], RETRY_BACKOFF));
}

#[test]
fn a_duplicate_after_a_lost_response_is_a_success() {
    let cluster = Cluster::new(&[2]);
    cluster.on(ApiKey::Produce, |cluster, call| match cluster.calls(ApiKey::Produce).len() {
        1 => Reply::Disconnect,
        _ => produce_response(call, ErrorCode::DUPLICATE_SEQUENCE_NUMBER),
    });
    produce(&cluster, TIMEOUT).expect("written");
    assert_eq!(cluster.receivers(ApiKey::Produce), [2, 2]);
}

#[test]
fn produce_retries_only_retriable_errors_and_only_until_the_timeout() {
    for (code, retry_timeout, attempts) in [
        (ErrorCode::NOT_ENOUGH_REPLICAS, 5 * RETRY_BACKOFF, 6),
        (ErrorCode::NOT_ENOUGH_REPLICAS, Duration::ZERO, 1),
        (ErrorCode::MESSAGE_TOO_LARGE, TIMEOUT, 1),
    ] {
        let cluster = Cluster::new(&[2]);
        cluster.on(ApiKey::Produce, move |_, call| produce_response(call, code));
        assert_eq!(produce(&cluster, retry_timeout).expect_err("rejected").code(), Some(code));
        assert_eq!(cluster.calls(ApiKey::Produce).len(), attempts, "{code:?}");
    }
}

#[test]
fn failed_brokers_and_partitions_make_offsets_partial() {
    // Partition 1 has an error, the leader of 2 is down, 3 is offline, and the response omits 4.
    let cluster = Cluster::new(&[1, 2, 3, -1, 2]);
    cluster.on(ApiKey::ListOffsets, |_, call| {
        let partition_index = call.broker - 1;
        let error_code = if partition_index == 1 { ErrorCode::NOT_LEADER_OR_FOLLOWER.0 } else { 0 };
        let partitions = vec![ListOffsetsPartitionResponse {
            partition_index,
            error_code,
            offset: 42,
            ..Default::default()
        }];
        let topics = vec![ListOffsetsTopicResponse { name: "t".into(), partitions, ..Default::default() }];
        call.reply(&ListOffsetsResponse { topics, ..Default::default() })
    });
    let client = cluster.client();
    let topic = run(client.topic("t", false)).expect("exists");
    let partitions: Vec<_> = topic.topic_partitions().collect();
    cluster.down.borrow_mut().insert(3);

    let offsets =
        run(client.list_offsets(&PartitionsByBroker::leaders([&topic], &partitions), OffsetSpec::Latest));
    assert_eq!(offsets.found, [(TopicPartition::new("t", 0), 42)].into());
    assert_eq!((offsets.failed_brokers(), offsets.incomplete_brokers()), (vec![3], vec![2, 3]));
    assert_eq!(offsets.partition_errors.len(), 2);
    assert!(offsets.complete().is_err());
    assert!(run(client.offsets([&topic], &partitions[4..], OffsetSpec::Latest)).is_err(), "omitted");

    let error = run(client.require_leaders([&topic], &partitions)).expect_err("offline");
    assert_eq!(
        error.to_string(),
        "partition 3 of 't' has no leader: its replica is on broker 3, which is down"
    );
}

#[test]
fn an_unknown_partition_is_retried_while_another_broker_knows_it() {
    for is_deleted in [false, true] {
        let cluster = Cluster::new(&[2]);
        let is_behind = |cluster: &Cluster| cluster.calls(ApiKey::ListOffsets).len() < 3;
        cluster.on(ApiKey::ListOffsets, move |cluster, call| {
            let error_code = if is_behind(cluster) { ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0 } else { 0 };
            let partitions =
                vec![ListOffsetsPartitionResponse { error_code, offset: 42, ..Default::default() }];
            let topics =
                vec![ListOffsetsTopicResponse { name: "t".into(), partitions, ..Default::default() }];
            call.reply(&ListOffsetsResponse { topics, ..Default::default() })
        });
        let client = cluster.client();
        let topic = run(client.topic("t", false)).expect("exists");
        cluster.on(ApiKey::Metadata, move |cluster, call| {
            let mut response = cluster.metadata(&call.request());
            if is_deleted || call.broker != 3 {
                response.topics.clear();
            }
            call.reply(&response)
        });

        let partition = TopicPartition::new("t", 0);
        let offsets = run(client.offsets([&topic], std::slice::from_ref(&partition), OffsetSpec::Latest));
        let expected = if is_deleted { (None, 1) } else { (Some([(partition, 42)].into()), 3) };
        assert_eq!((offsets.ok(), cluster.calls(ApiKey::ListOffsets).len()), expected);
    }
}

#[test]
fn offsets_are_retried_after_transient_errors_of_the_leader() {
    for error in
        [ErrorCode::OFFSET_NOT_AVAILABLE, ErrorCode::NOT_LEADER_OR_FOLLOWER, ErrorCode::KAFKA_STORAGE_ERROR]
    {
        let cluster = Cluster::new(&[2]);
        cluster.on(ApiKey::ListOffsets, move |cluster, call| {
            let error_code = if cluster.calls(ApiKey::ListOffsets).len() < 3 { error.0 } else { 0 };
            let partitions =
                vec![ListOffsetsPartitionResponse { error_code, offset: 42, ..Default::default() }];
            let topics =
                vec![ListOffsetsTopicResponse { name: "t".into(), partitions, ..Default::default() }];
            call.reply(&ListOffsetsResponse { topics, ..Default::default() })
        });
        let client = cluster.client();
        let topic = run(client.topic("t", false)).expect("exists");
        let partition = TopicPartition::new("t", 0);
        let offsets = run(client.offsets([&topic], std::slice::from_ref(&partition), OffsetSpec::Latest));
        assert_eq!(offsets.ok(), Some([(partition, 42)].into()), "{error:?}");
    }
}

#[test]
fn a_transport_that_routes_needs_no_connections_or_negotiation() {
    let cluster = Cluster::new(&[1]);
    cluster.routes_by_id.set(true);
    cluster.on(ApiKey::DescribeClientQuotas, |_, call| call.reply(&DescribeClientQuotasResponse::default()));
    cluster.on(ApiKey::AlterClientQuotas, |_, call| call.reply(&AlterClientQuotasResponse::default()));
    let client = cluster.client();
    run(client.quotas()).expect("listed");
    run(client.alter_quotas(&[], &[])).expect("altered");
    assert_eq!(cluster.receivers(ApiKey::DescribeClientQuotas), [2]);
    assert_eq!(cluster.receivers(ApiKey::AlterClientQuotas), [9]);
    assert_eq!((cluster.connections.get(), cluster.calls(ApiKey::ApiVersions).len()), (0, 0));
}

#[test]
fn topics_are_listed_for_a_suggestion_only_if_enabled() {
    for (suggest_names, message, requests) in
        [(false, "topic 'tt' does not exist", 1), (true, "topic 'tt' does not exist; did you mean 't'?", 2)]
    {
        let cluster = Cluster::new(&[1]);
        let client = cluster.client_with(|config| config.suggest_names = suggest_names);
        assert_eq!(run(client.topic("tt", false)).expect_err("unknown").to_string(), message);
        assert_eq!(cluster.calls(ApiKey::Metadata).len(), requests);
    }
}
