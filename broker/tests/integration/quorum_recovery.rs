//! Tests of quorum changes that need no majority: recovery from one node, and growth from a standalone node.

use std::path::Path;
use std::process::Command;

use crate::harness::brokerctl::{brokerctl, json, numbers, quorum, replica_counts, try_brokerctl};
use crate::harness::cluster::{RunningCluster, SECRET, free_ports, node_flags};
use crate::harness::{RunningBroker, wait_until};

pub(crate) const SETTINGS: [&str; 4] = [
    "controller_quorum_election_timeout_ms=1000",
    "offsets_topic_num_partitions=3",
    "journal_file_bytes=4MiB",
    "low_space_bytes=1MiB",
];

pub(crate) fn recover(data_dir: &Path, flags: &[&str]) -> Result<String, String> {
    let words = [&["brokerctl", "quorum", "recover", data_dir.to_str().unwrap()], flags].concat();
    let (cli, mut out) = (clap::Parser::try_parse_from(words).unwrap(), Vec::new());
    brokerctl::ctl::run(&cli, &mut &b""[..], &mut out).map_err(|error| error.to_string())?;
    Ok(String::from_utf8(out).unwrap())
}

#[test]
fn the_last_of_three_voters_serves_its_records_after_a_recovery_and_gets_new_voters() {
    let mut cluster = RunningCluster::start(3, &SETTINGS);
    brokerctl(cluster.node(3), "cluster --wait 60", "");
    for topic in ["safe", "single"] {
        brokerctl(
            cluster.node(3),
            &format!("topic create {topic} --partitions 1 --replication-factor 3"),
            "",
        );
    }
    brokerctl(cluster.node(3), "partition move single --to 1", "");
    brokerctl(cluster.node(3), "produce safe", &numbers(1..=10));
    assert!(recover(&cluster.data_dir(3), &["--execute"]).unwrap_err().contains("in use"));
    [3, 1, 2].into_iter().for_each(|id| cluster.kill(id));
    [1, 2].into_iter().for_each(|id| cluster.wipe(id));

    let log = || std::fs::read(cluster.data_dir(3).join("metadata.log")).unwrap();
    let (before, plan) = (log(), recover(&cluster.data_dir(3), &[]).unwrap());
    assert!(plan.contains("1 partition with no in-sync replica outside those voters: single-0."), "{plan}");
    assert!(log() == before);
    recover(&cluster.data_dir(3), &["--execute"]).unwrap();

    cluster.restart(3);
    wait_until(|| try_brokerctl(cluster.node(3), "consume safe", "") == Ok(numbers(1..=10)));
    for id in [1, 2] {
        cluster.restart(id);
        brokerctl(cluster.node(3), &format!("quorum add {id}"), "");
    }
    wait_until(|| try_brokerctl(cluster.node(3), "partition elect single --unclean", "").is_ok());
    brokerctl(cluster.node(3), "cluster --wait 60", "");
    cluster.kill(3);
    brokerctl(cluster.node(1), "produce safe", &numbers(11..=20));
    assert_eq!(brokerctl(cluster.node(1), "consume safe", ""), numbers(1..=20));
}

#[test]
fn a_broker_keeps_the_partitions_that_the_recovered_metadata_lacks() {
    let mut cluster = RunningCluster::start_controllers(3, &SETTINGS);
    let broker = cluster.join(4, &[]);
    brokerctl(&broker, "topic create early --partitions 1", "");
    brokerctl(&broker, "produce early", &numbers(1..=10));
    brokerctl(&broker, "topic create marker", "");
    wait_until(|| json(&broker, "cluster")["quorum"]["members"][2]["lag"] == 0);
    cluster.kill(3);
    wait_until(|| try_brokerctl(&broker, "topic create late --partitions 1", "").is_ok());
    brokerctl(&broker, "produce late", "only in the journal\n");
    let dir = broker.kill();
    let strays = dir.path().join("data/strays/1");
    [1, 2].into_iter().for_each(|id| cluster.kill(id));

    recover(&cluster.data_dir(3), &["--execute"]).unwrap();
    cluster.restart(3);
    let broker = cluster.join_in(dir, 4, &[]);
    wait_until(|| try_brokerctl(&broker, "consume early", "") == Ok(numbers(1..=10)));
    assert!(try_brokerctl(&broker, "cluster --check", "").unwrap_err().1.contains("in strays/"));
    assert!(try_brokerctl(&broker, "topic describe late", "").is_err());
    let files = std::fs::read_dir(strays)
        .unwrap()
        .flat_map(|entry| std::fs::read_dir(entry.unwrap().path()).unwrap());
    let stray_bytes: Vec<u8> = files.flat_map(|file| std::fs::read(file.unwrap().path()).unwrap()).collect();
    assert!(String::from_utf8_lossy(&stray_bytes).contains("only in the journal"));
}

#[test]
fn nodes_with_partitions_and_no_metadata_never_bootstrap_a_cluster() {
    let delete_metadata = |data: &Path| {
        ["meta.properties", "metadata.log"].map(|name| std::fs::remove_file(data.join(name)).unwrap())
    };
    let broker = standalone(1);
    brokerctl(&broker, "topic create t", "");
    brokerctl(&broker, "produce t", "kept\n");
    let (_, dir) = broker.terminate_keeping_data();
    delete_metadata(&dir.path().join("data"));
    let mut broker = RunningBroker::launch_at(dir.path(), &["--node-id=1"]);
    wait_until(|| broker.has_exited());
    assert!(dir.path().join("data/topics/t-0").exists() && !broker.ready_file.exists());

    let mut cluster = RunningCluster::start_three_for_full_shutdown(&SETTINGS);
    brokerctl(cluster.node(1), "cluster --wait 60", "");
    brokerctl(cluster.node(1), "topic create t --partitions 1 --replication-factor 3", "");
    brokerctl(cluster.node(1), "produce t", "kept\n");
    (1..=3).for_each(|id| assert_eq!(cluster.terminate(id), Some(0)));
    for id in [1, 2] {
        delete_metadata(&cluster.data_dir(id));
        cluster.launch(id);
    }
    wait_until(|| [1, 2].iter().all(|id| cluster.log(*id).contains("waiting for a voter of their cluster")));
    recover(&cluster.data_dir(3), &["--execute"]).unwrap();
    cluster.restart(3);
    cluster.wait_until_ready(1);
    wait_until(|| try_brokerctl(cluster.node(1), "consume t", "").is_ok_and(|output| output == "kept\n"));
}

#[test]
fn a_voter_without_its_identity_rejoins_even_if_it_wins_the_election() {
    let mut cluster = RunningCluster::start(3, &SETTINGS);
    brokerctl(cluster.node(1), "cluster --wait 60", "");
    // Node 2 falls behind, so that node 1 wins an election between the two.
    cluster.kill(2);
    wait_until(|| try_brokerctl(cluster.node(1), "topic create t --replication-factor 1", "").is_ok());
    [1, 3].into_iter().for_each(|id| cluster.kill(id));
    std::fs::remove_file(cluster.data_dir(1).join("meta.properties")).unwrap();
    let elections =
        |cluster: &RunningCluster| cluster.log(1).matches("this node is the active controller").count();
    let before = elections(&cluster);
    [1, 2].into_iter().for_each(|id| cluster.launch(id));
    wait_until(|| elections(&cluster) > before);
    cluster.restart(3);
    cluster.wait_until_ready(1);
    wait_until(|| cluster.log(1).contains("a voter in the metadata quorum again"));
}

#[test]
fn a_restored_node_does_not_lead_after_a_recovery() {
    let mut cluster = RunningCluster::start(3, &SETTINGS);
    brokerctl(cluster.node(3), "cluster --wait 60", "");
    brokerctl(cluster.node(3), "topic create t --partitions 1 --replication-factor 3", "");
    brokerctl(cluster.node(3), "partition move t --to 1,2", "");
    brokerctl(cluster.node(3), "produce t", &numbers(1..=10));
    (1..=3).for_each(|id| cluster.kill(id));
    let (data, backup) = (cluster.data_dir(1), cluster.data_dir(1).with_extension("backup"));
    assert!(Command::new("cp").arg("-a").args([&data, &backup]).status().unwrap().success());
    (1..=3).for_each(|id| cluster.launch(id));
    (1..=3).for_each(|id| cluster.wait_until_ready(id));
    brokerctl(cluster.node(3), "cluster --wait 60", "");
    brokerctl(cluster.node(3), "produce t", &numbers(11..=20));
    (1..=3).for_each(|id| cluster.kill(id));
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(backup, data).unwrap();

    recover(&cluster.data_dir(3), &["--execute"]).unwrap();
    let unfencings = |cluster: &RunningCluster| cluster.log(1).matches("this broker is unfenced").count();
    let before = unfencings(&cluster);
    cluster.restart(3);
    cluster.restart(1);
    wait_until(|| unfencings(&cluster) > before);
    cluster.restart(2);
    wait_until(|| try_brokerctl(cluster.node(3), "consume t", "") == Ok(numbers(1..=20)));
}

#[test]
fn a_standalone_node_serves_its_partitions_after_a_recovery() {
    let broker = standalone(1);
    brokerctl(&broker, "topic create t", "");
    brokerctl(&broker, "produce t", "kept\n");
    let (_, dir) = broker.terminate_keeping_data();
    recover(&dir.path().join("data"), &["--execute"]).unwrap();
    assert_eq!(brokerctl(&RunningBroker::start_in(dir, &["--node-id=1"]), "consume t", ""), "kept\n");
}

/// The configuration of a quorum of three voters, which the test starts individually.
struct Voters {
    list: String,
    secret_dir: tempfile::TempDir,
}

impl Voters {
    fn new() -> Self {
        let voters: Vec<String> =
            (1..).zip(free_ports(3)).map(|(id, port)| format!("{id}@127.0.0.1:{port}")).collect();
        let secret_dir = tempfile::tempdir().unwrap();
        std::fs::write(secret_dir.path().join("secret"), SECRET).unwrap();
        Voters { list: voters.join(","), secret_dir }
    }

    fn launch(&self, id: i32, dir: tempfile::TempDir) -> RunningBroker {
        let mut flags = node_flags(id, &self.list, &self.secret_dir.path().join("secret"));
        flags.extend(SETTINGS.map(|setting| format!("--set={setting}")));
        RunningBroker::launch_in(dir, &flags.iter().map(String::as_str).collect::<Vec<_>>())
    }

    fn start(&self, id: i32, dir: tempfile::TempDir) -> RunningBroker {
        let mut node = self.launch(id, dir);
        node.wait_until_ready();
        node
    }
}

fn standalone(id: i32) -> RunningBroker {
    RunningBroker::start(&[&format!("--node-id={id}"), "--set=offsets_topic_num_partitions=3"])
}

#[test]
fn a_standalone_node_grows_into_a_cluster_that_survives_its_loss() {
    let (voters, first) = (Voters::new(), standalone(1));
    brokerctl(&first, "topic create t --partitions 1", "");
    brokerctl(&first, "produce t", &numbers(1..=10));
    brokerctl(&first, "consume t --group g --count 4", "");

    let first = voters.start(1, first.terminate_keeping_data().1);
    let others =
        [2, 3].map(|id| voters.start(id, tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()));
    assert!(brokerctl(&first, "cluster", "").contains("fewer than three voters"));
    brokerctl(&first, "quorum add 2", "");
    assert!(try_brokerctl(&first, "cluster --check", "").unwrap_err().1.contains("brokerctl quorum add 3"));
    brokerctl(&first, "quorum add 3", "");
    assert_eq!(quorum(&first), (vec![1, 2, 3], vec![]));
    brokerctl(&first, "partition move t --to 1,2,3", "");
    brokerctl(&first, "cluster rebalance --execute", "");
    wait_until(|| {
        replica_counts(&first, "__consumer_offsets") == [3; 3]
            && json(&first, "cluster")["partition_counts"]["moving"] == 0
    });
    brokerctl(&first, "cluster --wait 60", "");

    drop(first);
    wait_until(|| try_brokerctl(&others[0], "consume t --group g --count 6", "") == Ok(numbers(5..=10)));
}

#[test]
fn two_standalone_nodes_are_not_merged() {
    let voters = Voters::new();
    let [first, second] = [1, 2].map(|id| standalone(id).terminate_keeping_data().1);
    let _first = voters.start(1, first);
    let mut second = voters.launch(2, second);
    wait_until(|| second.has_exited());
    assert!(!second.ready_file.exists());
}
