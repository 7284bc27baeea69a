//! Tests of group coordinators with an unreplicated offsets topic: restarts, reassignment and low disk space.

use crate::harness::brokerctl::{brokerctl, json, numbers, try_brokerctl};
use crate::harness::cluster::RunningCluster;
use crate::harness::{RunningBroker, metric_sum, wait_until};

const SETTINGS: [&str; 6] = [
    "broker_session_timeout_ms=6000",
    "controller_quorum_election_timeout_ms=1000",
    "offsets_topic_num_partitions=6",
    "offsets_topic_replication_factor=1",
    "journal_file_bytes=4MiB",
    "low_space_bytes=1MiB",
];

/// Enough groups to cover every partition of `__consumer_offsets`.
const GROUPS: u32 = 12;

/// Consumes the next ten records of `orders` in each group, and checks that their values start at
/// `first_value`.
fn consume_next(broker: &RunningBroker, first_value: u32) {
    for group in 0..GROUPS {
        let output = brokerctl(broker, &format!("consume orders --group g{group} --count 10"), "");
        assert_eq!(output, numbers(first_value..=first_value + 9), "group g{group}");
    }
}

fn missing_coordinators(broker: &RunningBroker) -> f64 {
    let metrics = broker.http_get("/metrics").1;
    let missing_series: String = metrics
        .lines()
        .filter(|line| line.contains("state=\"missing\""))
        .map(|line| format!("{line}\n"))
        .collect();
    assert!(!missing_series.is_empty(), "{metrics}");
    metric_sum(&missing_series, "kafka_server_group_coordinator_metrics_num_partitions")
}

#[test]
fn groups_of_a_single_node_cluster_resume_after_each_restart() {
    let mut cluster = RunningCluster::start(1, &SETTINGS);
    brokerctl(cluster.node(1), "topic create orders", "");
    brokerctl(cluster.node(1), "produce orders", &numbers(1..=100));
    consume_next(cluster.node(1), 1);
    assert_eq!(cluster.terminate(1), Some(0));
    cluster.restart(1);
    brokerctl(cluster.node(1), "cluster --wait 60", "");
    consume_next(cluster.node(1), 11);
    cluster.kill(1);
    cluster.restart(1);
    brokerctl(cluster.node(1), "cluster --wait 60", "");
    consume_next(cluster.node(1), 21);
    assert_eq!(missing_coordinators(cluster.node(1)), 0.0);
}

#[test]
fn groups_resume_after_their_only_replica_restarts_and_after_reassignments() {
    let mut cluster = RunningCluster::start(3, &SETTINGS);
    brokerctl(cluster.node(1), "cluster --wait 60", "");
    brokerctl(cluster.node(1), "topic create orders --replication-factor 3", "");
    brokerctl(cluster.node(1), "produce orders", &numbers(1..=100));
    brokerctl(cluster.node(1), "topic create demo --replication-factor 1", "");
    brokerctl(cluster.node(1), "partition move demo --to 2", "");
    consume_next(cluster.node(1), 1);

    assert_eq!(cluster.terminate(2), Some(0));
    cluster.wait_for_metadata();
    let (code, message) =
        try_brokerctl(cluster.node(1), "--timeout 2 produce demo", "x\n").expect_err("down");
    let expected = "partition 0 of 'demo' has no leader: its replica is on broker 2, which is down";
    assert!(code == 3 && message.starts_with(expected), "{message}");
    let (code, message) = try_brokerctl(cluster.node(1), "cluster --check", "").expect_err("unhealthy");
    assert!(code == 1 && message.contains("broker 2 is down"), "{message}");
    brokerctl(cluster.node(1), "cluster", "");
    cluster.restart(2);
    brokerctl(cluster.node(1), "cluster --wait 60", "");
    consume_next(cluster.node(1), 11);

    brokerctl(cluster.node(1), "partition move __consumer_offsets --to 1,2,3", "");
    consume_next(cluster.node(1), 21);
    assert_eq!(cluster.terminate(3), Some(0));
    consume_next(cluster.node(1), 31);
    // Shrink to one replica again, which removes the copies on the other brokers.
    cluster.restart(3);
    brokerctl(cluster.node(1), "cluster --wait 60", "");
    brokerctl(cluster.node(1), "partition move __consumer_offsets --to 3", "");
    consume_next(cluster.node(1), 41);
    cluster.wait_on_all_nodes(|broker| missing_coordinators(broker) == 0.0);
}

#[test]
fn low_disk_space_is_reported_and_rejects_produce_requests_but_not_offset_commits() {
    let broker = RunningBroker::start(&["--node-id", "7"]);
    brokerctl(&broker, "topic create orders", "");
    brokerctl(&broker, "produce orders", &numbers(1..=100));
    assert_eq!(json(&broker, "cluster --check")["problems"], serde_json::json!([]));
    let (code, dir) = broker.terminate_keeping_data();
    assert_eq!(code, Some(0));
    // A threshold above the size of any disk.
    let limit = format!("--set=low_space_bytes={}", 1u64 << 55);
    let broker = RunningBroker::start_in(dir, &["--node-id", "7", &limit]);
    wait_until(|| broker.metric("broker_disk_low_space") > 0.0);
    consume_next(&broker, 1);
    consume_next(&broker, 11);
    let (_, produce_error) =
        try_brokerctl(&broker, "--timeout 1 produce orders", "x\n").expect_err("no space");
    assert!(produce_error.contains("KAFKA_STORAGE_ERROR"), "{produce_error}");

    let (status, body) = broker.http_get("/health/ready");
    assert_eq!((status, body.lines().next()), (200, Some("ready")), "consumers are served");
    assert!(
        body.contains("broker 7 is rejecting produce requests: ") && body.contains("bytes are free"),
        "{body}"
    );
    let (code, message) = try_brokerctl(&broker, "cluster --check", "").expect_err("unhealthy");
    assert!(code == 1 && message.contains("broker 7 is rejecting produce requests: "), "{message}");
    assert_eq!(json(&broker, "cluster")["produce_refused"][0]["broker"], 7);
    assert!(brokerctl(&broker, "cluster", "").contains("\nbroker 7 is rejecting produce requests: "));
}
