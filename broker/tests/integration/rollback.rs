//! Tests in which one voter is rolled back to a disk snapshot while another lags, so that only the third has
//! an acknowledged topic.

use std::path::Path;
use std::process::Command;

use crate::harness::brokerctl::{brokerctl, numbers, try_brokerctl};
use crate::harness::cluster::RunningCluster;
use crate::harness::wait_until;
use crate::quorum_recovery::{SETTINGS, recover};

const INTACT: usize = 1;
const RESTORED: usize = 2;
const BEHIND: usize = 3;
const DIVERGED: &str = "has committed metadata that the quorum has lost";

/// Returns a cluster in which only [`INTACT`] is running and has the topic `late`.
fn roll_back() -> RunningCluster {
    roll_back_over(|cluster| create(cluster, INTACT, "late"))
}

/// Returns a cluster in which only [`INTACT`] is running and has the effect of `change`.
fn roll_back_over(change: fn(&RunningCluster)) -> RunningCluster {
    let mut cluster = RunningCluster::start(3, &SETTINGS);
    brokerctl(cluster.node(INTACT), "cluster --wait 60", "");
    let (data, backup) = (cluster.data_dir(RESTORED), cluster.data_dir(RESTORED).with_extension("backup"));
    [BEHIND, RESTORED].into_iter().for_each(|id| cluster.kill(id));
    assert!(Command::new("cp").arg("-a").args([&data, &backup]).status().unwrap().success());
    cluster.restart(RESTORED);
    change(&cluster);
    cluster.kill(RESTORED);
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(backup, data).unwrap();
    cluster
}

fn create(cluster: &RunningCluster, node: usize, topic: &str) {
    brokerctl(cluster.node(node), &format!("topic create {topic} --partitions 1 --replication-factor 3"), "");
    brokerctl(cluster.node(node), &format!("produce {topic}"), &numbers(1..=10));
}

fn start_the_others(cluster: &mut RunningCluster) {
    [RESTORED, BEHIND].into_iter().for_each(|id| cluster.launch(id));
    [RESTORED, BEHIND].into_iter().for_each(|id| cluster.wait_until_ready(id));
}

/// Stops the intact node, and starts the others in its term or a later one. Entries of an earlier term would
/// reveal the loss before a snapshot is sent, and a frozen leader of a later term would make the others stop.
fn replace_the_intact_voter(cluster: &mut RunningCluster, stop: fn(&mut RunningCluster)) {
    let term =
        |cluster: &RunningCluster, id| cluster.node(id).metric("kafka_server_raft_metrics_current_epoch");
    let intact_term = term(cluster, INTACT);
    stop(cluster);
    start_the_others(cluster);
    while term(cluster, BEHIND) < intact_term {
        [RESTORED, BEHIND].into_iter().for_each(|id| cluster.kill(id));
        start_the_others(cluster);
    }
}

/// Grows the metadata log past the end of the intact node's log, and makes the leader take a snapshot for a
/// new member. No entry then remains that the intact node could compare.
fn compact_metadata(cluster: &RunningCluster, topic: &str) {
    for retention_ms in 1_000_000..1_000_060 {
        brokerctl(cluster.node(BEHIND), &format!("config set topic {topic} retention.ms={retention_ms}"), "");
    }
    drop(cluster.join(4, &[]));
}

fn wait_for_late(cluster: &RunningCluster, node: usize) {
    wait_until(|| try_brokerctl(cluster.node(node), "consume late", "") == Ok(numbers(1..=10)));
}

fn wait_for_problem(cluster: &RunningCluster, node: usize, text: &str) {
    wait_until(|| {
        try_brokerctl(cluster.node(node), "cluster --check", "")
            .is_err_and(|(_, message)| message.contains(text))
    });
}

/// The bytes of all segments in a directory of `strays/`.
fn segment_bytes(strays: &Path) -> u64 {
    let list = |dir: &Path| std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let files = list(strays).flat_map(|partition| list(&partition));
    files
        .filter(|file| file.extension() == Some("log".as_ref()))
        .map(|file| file.metadata().unwrap().len())
        .sum()
}

/// Starts the intact node while the quorum lacks its entries, checks that it reports the divergence, and
/// recovers as it advises.
fn report_and_recover(mut cluster: RunningCluster) {
    let reports = |cluster: &RunningCluster| cluster.log(INTACT).matches(DIVERGED).count();
    let before = reports(&cluster);
    cluster.launch(INTACT);
    wait_until(|| reports(&cluster) > before);
    wait_for_problem(&cluster, BEHIND, &format!("node {INTACT} {DIVERGED}"));
    assert!(!cluster.is_ready(INTACT));
    assert_eq!(cluster.terminate(INTACT), Some(0));
    [RESTORED, BEHIND].into_iter().for_each(|id| cluster.kill(id));

    assert!(recover(&cluster.data_dir(INTACT), &["--execute"]).unwrap().contains("topics: late\n"));
    cluster.restart(INTACT);
    wait_for_late(&cluster, INTACT);
    for id in [BEHIND, RESTORED] {
        cluster.restart(id);
        brokerctl(cluster.node(INTACT), &format!("quorum add {id}"), "");
    }
    // The topic of the other history is kept, too.
    wait_for_problem(&cluster, INTACT, &format!("broker {BEHIND} keeps"));
    for id in [BEHIND, RESTORED] {
        let strays = cluster.data_dir(id).join("strays");
        assert!(segment_bytes(&strays.join("1")) > 0);
        std::fs::remove_dir_all(strays).unwrap();
    }
    brokerctl(cluster.node(INTACT), "cluster --wait 60", "");
    cluster.kill(INTACT);
    wait_for_late(&cluster, BEHIND);
}

#[test]
fn nothing_is_lost_if_the_intact_voter_is_running() {
    let mut cluster = roll_back();
    start_the_others(&mut cluster);
    brokerctl(cluster.node(BEHIND), "cluster --wait 60", "");
    wait_for_late(&cluster, BEHIND);
}

#[test]
fn the_intact_voter_reports_the_loss_and_a_recovery_brings_its_topics_back() {
    let mut cluster = roll_back();
    cluster.kill(INTACT);
    start_the_others(&mut cluster);
    create(&cluster, BEHIND, "other");
    report_and_recover(cluster);
}

#[test]
fn the_intact_voter_rejects_a_snapshot_that_lacks_its_topics() {
    let mut cluster = roll_back();
    replace_the_intact_voter(&mut cluster, |cluster| cluster.kill(INTACT));
    create(&cluster, BEHIND, "other");
    compact_metadata(&cluster, "other");
    cluster.launch(INTACT);
    wait_until(|| cluster.log(INTACT).contains("the leader's snapshot lacks topic"));
    cluster.kill(INTACT);
    report_and_recover(cluster);
}

#[test]
fn the_intact_voter_rejects_a_snapshot_that_has_all_its_topics_but_another_history() {
    let mut cluster = roll_back_over(|cluster| {
        brokerctl(cluster.node(INTACT), "config set group lost share.auto.offset.reset=earliest", "");
    });
    replace_the_intact_voter(&mut cluster, |cluster| cluster.kill(INTACT));
    create(&cluster, BEHIND, "other");
    compact_metadata(&cluster, "other");
    cluster.launch(INTACT);
    wait_until(|| cluster.log(INTACT).contains("the leader's snapshot lacks committed metadata records"));
    wait_for_problem(&cluster, BEHIND, &format!("node {INTACT} {DIVERGED}"));
}

#[test]
fn a_serving_broker_stops_when_it_detects_a_diverged_history() {
    let mut cluster = roll_back();
    replace_the_intact_voter(&mut cluster, |cluster| cluster.node(INTACT).suspend());
    // Until it is fenced, the frozen broker may become the new topic's leader.
    let has_fenced_it = |id| cluster.log(id).contains(&format!("fencing broker broker={INTACT} "));
    wait_until(|| has_fenced_it(RESTORED) || has_fenced_it(BEHIND));
    create(&cluster, BEHIND, "other");
    cluster.node(INTACT).resume();
    wait_until(|| cluster.log(INTACT).contains(&format!("stopped: this node {DIVERGED}")));
    cluster.kill(INTACT);
    report_and_recover(cluster);
}

#[test]
fn the_last_copy_is_kept_even_if_its_metadata_log_is_deleted() {
    let mut cluster = roll_back();
    cluster.kill(INTACT);
    start_the_others(&mut cluster);
    std::fs::remove_file(cluster.data_dir(INTACT).join("metadata.log")).unwrap();
    cluster.restart(INTACT);
    wait_for_problem(&cluster, BEHIND, &format!("broker {INTACT} keeps"));
    assert!(segment_bytes(&cluster.data_dir(INTACT).join("strays/1")) > 0);
    assert!(cluster.node(INTACT).metric("broker_log_stray_partitions") > 0.0);
}
