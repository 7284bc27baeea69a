//! Tests that committed offsets belong to a topic id, not to a topic name.

use protocol::ErrorCode;
use protocol::messages::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use serde_json::json;

use crate::client::Client;
use crate::harness::brokerctl::{brokerctl, json, numbers};
use crate::harness::cluster::RunningCluster;
use crate::harness::{RunningBroker, wait_until};
use crate::transactions::producer::{
    GROUP, Producer, Protocol, TRANSACTION_KEY_TYPE, find_coordinator, stable_offset,
};

const SETTINGS: [&str; 8] = [
    "broker_session_timeout_ms=6000",
    "controller_quorum_election_timeout_ms=1000",
    "offsets_topic_num_partitions=1",
    "transaction_state_log_num_partitions=1",
    "offsets_topic_replication_factor=1",
    "transaction_state_log_replication_factor=1",
    "journal_file_bytes=4MiB",
    "low_space_bytes=1MiB",
];

/// Commits with a retention time. Kafka's record version for such commits has no topic id, so the broker
/// stores the expiry time in a tagged field instead.
fn commit_with_retention(client: &mut Client, group: &str, committed_offset: i64) -> ErrorCode {
    let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
    let request = OffsetCommitRequest {
        group_id: group.into(),
        retention_time_ms: 3_600_000,
        topics: vec![OffsetCommitRequestTopic { name: "t".into(), partitions, ..Default::default() }],
        ..Default::default()
    };
    client.call(&request, 2, |response| ErrorCode(response.topics[0].partitions[0].error_code))
}

fn create(broker: &RunningBroker, topic: &str, records: &str) {
    brokerctl(broker, &format!("topic create {topic} --partitions 1 --replication-factor 2"), "");
    brokerctl(broker, &format!("produce {topic}"), records);
}

#[test]
fn offsets_of_a_topic_deleted_while_their_coordinator_was_down_do_not_apply_to_its_successor() {
    let mut cluster = RunningCluster::start(3, &SETTINGS);
    let (other, coordinator) = (cluster.node(1), cluster.node(2));
    brokerctl(other, "cluster --wait 60", "");
    for topic in ["t", "kept"] {
        create(other, topic, &numbers(1..=100));
        brokerctl(other, &format!("consume {topic} --group classic --count 60"), "");
    }
    let client = &mut Client::new(coordinator);
    find_coordinator(client, TRANSACTION_KEY_TYPE, "any");
    brokerctl(other, "partition move __consumer_offsets --to 2", "");
    brokerctl(other, "partition move __transaction_state --to 2", "");
    wait_until(|| commit_with_retention(client, "retention", 60).is_none());
    let mut producer = Producer::init(client, Protocol::Old);
    assert_eq!(producer.commit_offset(client, 60), ErrorCode::NONE);
    assert_eq!(producer.end(client, true), ErrorCode::NONE);
    wait_until(|| stable_offset(client) == (ErrorCode::NONE, 60));
    brokerctl(other, "group reset queue --share --topic t --to-offset 60 --execute", "");

    assert_eq!(cluster.terminate(2), Some(0));
    brokerctl(cluster.node(1), "topic delete t --yes", "");
    create(cluster.node(1), "t", &numbers(101..=200));
    cluster.restart(2);
    let other = cluster.node(1);
    brokerctl(other, "cluster --wait 60", "");

    for group in ["classic", "retention", GROUP] {
        let read = brokerctl(other, &format!("consume t --group {group} --no-commit"), "");
        assert_eq!(read, numbers(101..=200), "{group}");
    }
    assert_eq!(stable_offset(&mut Client::new(cluster.node(2))), (ErrorCode::NONE, -1));
    assert_eq!(json(other, "group describe queue")["partitions"], json!([]));
    wait_until(|| cluster.node(2).metric("kafka_server_group_coordinator_metrics_num_offsets") == 1.0);
    assert_eq!(brokerctl(other, "consume kept --group classic", ""), numbers(61..=100));
}
