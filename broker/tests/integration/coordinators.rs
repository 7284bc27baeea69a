//! Tests of group coordinators with an unreplicated offsets topic: restarts, reassignment and low disk space.

use crate::harness::brokerctl::{brokerctl, json, numbers, try_brokerctl};
use crate::harness::cluster::RunningCluster;
use crate::harness::{RunningBroker, sum_of, wait_until};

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
fn read_on(broker: &RunningBroker, from: u32) {
    for group in 0..GROUPS {
        let read = brokerctl(broker, &format!("consume orders --group g{group} --count 10"), "");
        assert_eq!(read, numbers(from..=from + 9), "group g{group}");
    }
}

fn missing_coordinators(broker: &RunningBroker) -> f64 {
    let metrics = broker.http_get("/metrics").1;
    let of_missing: String = metrics
        .lines()
        .filter(|line| line.contains("state=\"missing\""))
        .map(|line| format!("{line}\n"))
        .collect();
    assert!(!of_missing.is_empty(), "{metrics}");
    sum_of(&of_missing, "kafka_server_group_coordinator_metrics_num_partitions")
}

#[test]
fn groups_of_a_cluster_of_one_node_go_on_after_each_restart() {
    let mut cluster = RunningCluster::start(1, &SETTINGS);
    brokerctl(cluster.node(1), "topic create orders", "");
    brokerctl(cluster.node(1), "produce orders", &numbers(1..=100));
    read_on(cluster.node(1), 1);
    assert_eq!(cluster.terminate(1), Some(0));
    cluster.restart(1);
    brokerctl(cluster.node(1), "cluster --wait 60", "");
    read_on(cluster.node(1), 11);
    cluster.kill(1);
    cluster.restart(1);
    brokerctl(cluster.node(1), "cluster --wait 60", "");
    read_on(cluster.node(1), 21);
    assert_eq!(missing_coordinators(cluster.node(1)), 0.0);
}

#[test]
fn groups_go_on_when_their_only_broker_comes_back_and_when_others_get_replicas() {
    let mut cluster = RunningCluster::start(3, &SETTINGS);
    brokerctl(cluster.node(1), "cluster --wait 60", "");
    brokerctl(cluster.node(1), "topic create orders --replication-factor 3", "");
    brokerctl(cluster.node(1), "produce orders", &numbers(1..=100));
    brokerctl(cluster.node(1), "topic create demo --replication-factor 1", "");
    brokerctl(cluster.node(1), "partition move demo --to 2", "");
    read_on(cluster.node(1), 1);

    assert_eq!(cluster.terminate(2), Some(0));
    let (code, message) =
        try_brokerctl(cluster.node(1), "--timeout 2 produce demo", "x\n").expect_err("down");
    let expected = "partition 0 of 'demo' has no leader: its replica is on broker 2, which is down";
    assert!(code == 3 && message.starts_with(expected), "{message}");
    let (code, message) = try_brokerctl(cluster.node(1), "cluster --check", "").expect_err("unhealthy");
    assert!(code == 1 && message.contains("broker 2 is down"), "{message}");
    brokerctl(cluster.node(1), "cluster", "");
    cluster.restart(2);
    brokerctl(cluster.node(1), "cluster --wait 60", "");
    read_on(cluster.node(1), 11);

    brokerctl(cluster.node(1), "partition move __consumer_offsets --to 1,2,3", "");
    read_on(cluster.node(1), 21);
    assert_eq!(cluster.terminate(3), Some(0));
    read_on(cluster.node(1), 31);
    // Shrink to one replica again, which removes the copies on the other brokers.
    cluster.restart(3);
    brokerctl(cluster.node(1), "cluster --wait 60", "");
    brokerctl(cluster.node(1), "partition move __consumer_offsets --to 3", "");
    read_on(cluster.node(1), 41);
    cluster.wait_everywhere(|broker| missing_coordinators(broker) == 0.0);
}

#[test]
fn groups_commit_while_produce_is_refused_for_want_of_space_and_the_broker_says_so() {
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
    read_on(&broker, 1);
    read_on(&broker, 11);
    let (_, refused) = try_brokerctl(&broker, "--timeout 1 produce orders", "x\n").expect_err("no space");
    assert!(refused.contains("KAFKA_STORAGE_ERROR"), "{refused}");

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
