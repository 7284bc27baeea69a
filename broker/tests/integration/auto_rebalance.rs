//! Tests of automatic replica rebalancing by the controller (`auto_replica_rebalance_enable`).

use crate::harness::brokerctl::{brokerctl, json, numbers, replicas};
use crate::harness::cluster::RunningCluster;
use crate::harness::wait_until;

#[test]
fn a_new_broker_gets_its_share_and_loses_it_when_it_stays_down() {
    let settings = [
        "controller_quorum_election_timeout_ms=1000",
        "journal_file_bytes=4MiB",
        "low_space_bytes=1MiB",
        "auto_replica_rebalance_enable=true",
        "auto_replica_rebalance_interval_ms=200",
        "auto_replica_rebalance_max_moves=2",
        "auto_replica_replace_after_ms=1000",
    ];
    let cluster = RunningCluster::start(3, &settings);
    let first = cluster.node(1);
    brokerctl(first, "cluster --wait 60", "");
    brokerctl(first, "topic create t --partitions 8 --replication-factor 3", "");
    brokerctl(first, "produce t", &numbers(1..=100));
    let has_replica_counts = |counts: [usize; 4]| {
        let (replicas, are_in_sync) = replicas(first, "t");
        are_in_sync
            && [1, 2, 3, 4].map(|id| replicas.iter().filter(|ids| ids.contains(&id)).count()) == counts
    };

    let fourth = cluster.join(4, &[]);
    wait_until(|| has_replica_counts([6; 4]));
    wait_until(|| json(first, "cluster rebalance")["moves"] == serde_json::json!([]));
    drop(fourth);
    wait_until(|| has_replica_counts([8, 8, 8, 0]));
    assert_eq!(brokerctl(first, "consume t", "").lines().count(), 100);
}
