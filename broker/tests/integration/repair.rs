//! Tests that damage the files of stopped brokers. Corrupt data is never served, and the cluster repairs
//! whatever any replica still has.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use protocol::ErrorCode;

use crate::client::Client;
use crate::harness::brokerctl::{brokerctl, json, try_brokerctl};
use crate::harness::cluster::RunningCluster;
use crate::harness::{RunningBroker, broker_command, wait_until};
use crate::tiering::position_of;
use crate::transactions::producer::{
    Producer, Protocol, TRANSACTION_KEY_TYPE, TRANSACTIONAL_ID, committed_values, end_offsets,
    find_coordinator,
};

const SETTINGS: [&str; 5] = [
    "controller_quorum_election_timeout_ms=1000",
    "journal_file_bytes=4MiB",
    "low_space_bytes=1MiB",
    "log_scrub_interval_ms=200",
    "log_scrub_bytes_per_second=100M",
];

/// Enough records for several segments, one per line.
fn records() -> String {
    (0..200).map(|number| format!("{number:03}{}\n", "v".repeat(20_000))).collect()
}

fn fill(broker: &RunningBroker, topic: &str, replicas: usize) {
    let configs = "--config segment.bytes=1048576";
    brokerctl(
        broker,
        &format!("topic create {topic} --partitions 1 --replication-factor {replicas} {configs}"),
        "",
    );
    for batch in records().split_inclusive('\n').collect::<Vec<_>>().chunks(10) {
        brokerctl(broker, &format!("produce {topic}"), &batch.concat());
    }
}

fn files(directory: &Path, suffix: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let mut paths: Vec<_> = paths.filter(|path| path.to_string_lossy().ends_with(suffix)).collect();
    paths.sort();
    paths
}

fn corrupt_byte(path: &Path) {
    fs::OpenOptions::new().write(true).open(path).unwrap().write_all_at(b"!", 300_000).unwrap();
}

fn wait_until_intact(broker: &RunningBroker) {
    wait_until(|| {
        ["log verify", "cluster --check"].iter().all(|line| try_brokerctl(broker, line, "").is_ok())
    });
}

/// Elects each replica as the leader, and checks that it serves `expected`.
fn check_every_replica(cluster: &RunningCluster, topic: &str, expected: &str) {
    for (leader, order) in [(1, "1,2,3"), (2, "2,3,1"), (3, "3,1,2")] {
        let broker = cluster.node(leader);
        brokerctl(broker, &format!("partition move {topic} --to {order}"), "");
        wait_until(|| {
            try_brokerctl(broker, &format!("partition elect {topic}"), "").is_ok()
                && json(broker, &format!("topic describe {topic}"))["partitions"][0]["leader"] == leader
        });
        assert!(brokerctl(broker, &format!("consume {topic}"), "") == expected, "{topic} on broker {leader}");
    }
}

#[test]
fn every_kind_of_damage_to_a_partition_directory_is_repaired() {
    type Damage = fn(&Path);
    let damages: [(&str, Damage); 7] = [
        ("directory", |log| fs::remove_dir_all(log).unwrap()),
        ("oldest", |log| fs::remove_file(&files(log, ".log")[0]).unwrap()),
        ("middle", |log| fs::remove_file(&files(log, ".log")[1]).unwrap()),
        ("truncated", |log| fs::write(files(log, ".log").last().unwrap(), "").unwrap()),
        ("flipped", |log| corrupt_byte(&files(log, ".log")[1])),
        ("indexes", |log| files(log, "index").iter().for_each(|path| fs::remove_file(path).unwrap())),
        ("metadata", |log| fs::remove_file(log.join("partition.metadata")).unwrap()),
    ];
    let mut cluster = RunningCluster::start(3, &SETTINGS);
    damages.iter().for_each(|(topic, _)| fill(cluster.node(1), topic, 3));
    wait_until_intact(cluster.node(1));
    assert_eq!(cluster.terminate(2), Some(0));
    let log = |cluster: &RunningCluster, topic: &str| cluster.data_dir(2).join(format!("topics/{topic}-0"));
    damages.iter().for_each(|(topic, damage)| damage(&log(&cluster, topic)));
    cluster.restart(2);
    // Only the scrub finds the flipped byte.
    wait_until(|| {
        cluster.log(2).lines().any(|line| line.contains("segment repaired") && line.contains("flipped-0"))
    });
    wait_until_intact(cluster.node(1));
    for (topic, _) in damages {
        check_every_replica(&cluster, topic, &records());
        wait_until(|| files(&log(&cluster, topic), ".damaged").is_empty());
    }
}

#[test]
fn replicas_that_are_damaged_in_different_places_repair_each_other() {
    let mut cluster = RunningCluster::start_three_for_full_shutdown(&SETTINGS);
    fill(cluster.node(1), "t", 3);
    wait_until_intact(cluster.node(1));
    for id in 1..=3 {
        assert_eq!(cluster.terminate(id), Some(0));
        let segments = files(&cluster.data_dir(id).join("topics/t-0"), ".log");
        fs::remove_file(&segments[id - 1]).unwrap();
        corrupt_byte(&segments[id % 3]);
    }
    (1..=3).for_each(|id| cluster.launch(id));
    (1..=3).for_each(|id| cluster.wait_until_ready(id));
    wait_until_intact(cluster.node(1));
    check_every_replica(&cluster, "t", &records());
}

#[test]
fn the_loss_of_records_on_all_replicas_is_accepted_only_on_request() {
    let mut cluster = RunningCluster::start_three_for_full_shutdown(&SETTINGS);
    fill(cluster.node(1), "t", 3);
    wait_until_intact(cluster.node(1));
    for id in 1..=3 {
        assert_eq!(cluster.terminate(id), Some(0));
        corrupt_byte(&files(&cluster.data_dir(id).join("topics/t-0"), ".log")[1]);
    }
    (1..=3).for_each(|id| cluster.launch(id));
    (1..=3).for_each(|id| cluster.wait_until_ready(id));
    wait_until(|| {
        try_brokerctl(cluster.node(1), "log repair", "").is_ok_and(|plan| plan.contains("Add --execute"))
    });
    let plan = json(cluster.node(1), "log repair");
    let [start, end] = ["start_offset", "end_offset"]
        .map(|name| plan["losses"][0]["range"][name].as_u64().unwrap() as usize);

    let leader =
        json(cluster.node(1), "topic describe t")["partitions"][0]["leader"].as_u64().unwrap() as usize;
    let follower = leader % 3 + 1;
    assert_eq!(cluster.terminate(follower), Some(0));
    let (code, error) = try_brokerctl(cluster.node(leader), "log repair --execute", "").unwrap_err();
    assert!(code == 1 && error.contains("--force"), "{error}");
    cluster.restart(follower);
    wait_until(|| try_brokerctl(cluster.node(leader), "log repair --execute", "").is_ok());
    wait_until_intact(cluster.node(1));
    let records = records();
    let surviving =
        records.split_inclusive('\n').enumerate().filter(|(offset, _)| !(start..end).contains(offset));
    check_every_replica(&cluster, "t", &surviving.map(|(_, line)| line).collect::<String>());
}

#[test]
fn segments_that_every_replica_has_quarantined_survive_an_unclean_election() {
    let mut cluster = RunningCluster::start_three_for_full_shutdown(&SETTINGS);
    fill(cluster.node(1), "t", 3);
    wait_until_intact(cluster.node(1));
    let logs = [1, 2, 3].map(|id| cluster.data_dir(id).join("topics/t-0"));
    let contents = |suffix| {
        let read = |path| fs::read(path).unwrap();
        logs.each_ref().map(|log| files(log, suffix).into_iter().map(read).collect::<Vec<_>>())
    };
    for id in 1..=3 {
        assert_eq!(cluster.terminate(id), Some(0));
        fs::remove_dir_all(cluster.data_dir(id).join("shards")).unwrap();
    }
    let segments = contents(".log");
    (1..=3).for_each(|id| cluster.launch(id));
    (1..=3).for_each(|id| cluster.wait_until_ready(id));
    wait_until(|| {
        for command in ["partition elect t --unclean", "log repair --execute"] {
            drop(try_brokerctl(cluster.node(1), command, ""));
        }
        logs.iter().all(|log| files(log, ".damaged").is_empty())
    });
    assert!(segments[0].len() > 1 && contents(".log.damaged.lost") == segments);
}

fn abort_transaction(cluster: &RunningCluster, leader: usize) {
    let mut client = Client::new(cluster.node(leader));
    let coordinator = find_coordinator(&mut client, TRANSACTION_KEY_TYPE, TRANSACTIONAL_ID);
    let mut coordinator = Client::new(cluster.node(coordinator as usize));
    let mut producer = Producer::init(&mut coordinator, Protocol::New);
    wait_until(|| producer.write(&mut client, 0, "aborted") == ErrorCode::NONE);
    assert_eq!(producer.end(&mut coordinator, false), ErrorCode::NONE);
}

#[test]
fn a_replica_with_damage_in_the_tail_that_an_unclean_election_has_replaced_rejoins() {
    let mut cluster = RunningCluster::start(3, &SETTINGS);
    // The transaction's timestamp is old.
    let configs = "-c segment.bytes=1048576 -c segment.ms=9000000000000 -c min.insync.replicas=1";
    brokerctl(
        cluster.node(1),
        &format!("topic create t --partitions 1 --replication-factor 2 {configs}"),
        "",
    );
    let replicas = json(cluster.node(1), "topic describe t")["partitions"][0]["replicas"].clone();
    let [old, new] = [0, 1].map(|index| replicas[index].as_u64().unwrap() as usize);
    let fill = |broker: &RunningBroker, letter: &str| {
        (0..8).for_each(|_| drop(brokerctl(broker, "produce t", &format!("{}\n", letter.repeat(200_000)))));
    };
    abort_transaction(&cluster, old);
    wait_until(|| end_offsets(&mut Client::new(cluster.node(old)), 0) == (2, 2));

    assert_eq!(cluster.terminate(new), Some(0));
    fill(cluster.node(old), "o");
    assert_eq!(cluster.terminate(old), Some(0));
    let log = cluster.data_dir(old).join("topics/t-0");
    fs::OpenOptions::new().write(true).open(&files(&log, ".log")[0]).unwrap().set_len(500_000).unwrap();
    // The truncation rebuilds this index from the whole segment.
    fs::remove_file(&files(&log, ".txnindex")[0]).unwrap();
    cluster.restart(new);
    wait_until(|| try_brokerctl(cluster.node(new), "partition elect t --unclean", "").is_ok());
    fill(cluster.node(new), "n");

    cluster.restart(old);
    wait_until_intact(cluster.node(new));
    assert_eq!(cluster.terminate(new), Some(0));
    wait_until(|| json(cluster.node(old), "topic describe t")["partitions"][0]["leader"] == old);
    assert!(committed_values(&mut Client::new(cluster.node(old)), 0) == vec!["n".repeat(200_000); 8]);
}

#[test]
fn a_truncation_stops_waiting_for_lost_records_when_the_leader_deletes_them() {
    let settings = [&SETTINGS[..], &["log_retention_check_interval_ms=100"]].concat();
    let mut cluster = RunningCluster::start(3, &settings);
    // The transaction's timestamp is old.
    let configs =
        "-c segment.bytes=1048576 -c segment.ms=9000000000000 -c retention.ms=-1 -c min.insync.replicas=1";
    let create = format!("topic create t --partitions 1 --replication-factor 2 {configs}");
    brokerctl(cluster.node(1), &create, "");
    let replicas = json(cluster.node(1), "topic describe t")["partitions"][0]["replicas"].clone();
    let [old, new] = [0, 1].map(|index| replicas[index].as_u64().unwrap() as usize);
    let fill = |broker: &RunningBroker, letter: &str| {
        (0..8).for_each(|_| drop(brokerctl(broker, "produce t", &format!("{}\n", letter.repeat(200_000)))));
    };
    fill(cluster.node(old), "c");
    abort_transaction(&cluster, old);
    wait_until(|| end_offsets(&mut Client::new(cluster.node(old)), 0) == (10, 10));
    assert_eq!(cluster.terminate(new), Some(0));
    fill(cluster.node(old), "o");
    assert_eq!(cluster.terminate(old), Some(0));
    let [old_log, new_log] = [old, new].map(|id| cluster.data_dir(id).join("topics/t-0"));
    [&old_log, &new_log].iter().for_each(|log| fs::remove_file(&files(log, ".log")[0]).unwrap());
    // The truncation rebuilds this index from all earlier records.
    fs::remove_file(&files(&old_log, ".txnindex")[0]).unwrap();
    cluster.restart(new);
    wait_until(|| try_brokerctl(cluster.node(new), "partition elect t --unclean", "").is_ok());
    fill(cluster.node(new), "n");

    cluster.restart(old);
    wait_until(|| cluster.log(old).contains("truncation is waiting"));
    // While the leader has the segment, it can serve the deleted offsets as a gap.
    cluster.node(old).suspend();
    brokerctl(cluster.node(new), "records delete t --before 10 --execute", "");
    wait_until(|| !new_log.join(format!("{:020}.log", 0)).exists());
    cluster.node(old).resume();
    wait_until_intact(cluster.node(new));
    assert_eq!(cluster.terminate(new), Some(0));
    wait_until(|| json(cluster.node(old), "topic describe t")["partitions"][0]["leader"] == old);
    assert!(brokerctl(cluster.node(old), "consume t", "") == format!("{}\n", "n".repeat(200_000)).repeat(8));
}

#[test]
fn a_single_broker_reports_the_lost_offsets_and_salvages_the_rest() {
    let broker = RunningBroker::start(&[]);
    fill(&broker, "t", 1);
    let (_, dir) = broker.terminate_keeping_data();
    let log = dir.path().join("data/topics/t-0");
    corrupt_byte(&files(&log, ".log")[0]);
    let broker = RunningBroker::start_in(dir, &[]);
    assert_eq!(try_brokerctl(&broker, "log verify t", "").unwrap_err().0, 1);
    // Request the plan immediately, while the broker is still salvaging the segment.
    let plan = brokerctl(&broker, "log repair", "");
    assert!(plan.contains("offsets 10 to 19 are missing") && plan.contains("No changes were made"), "{plan}");
    assert_eq!(json(&broker, "cluster")["damaged_replicas"][0]["ranges"][0]["kind"], "missing");
    let (_, problem) = try_brokerctl(&broker, "cluster --check", "").unwrap_err();
    assert!(problem.contains("offsets 10 to 19 are missing") && problem.contains("log repair"), "{problem}");
    assert_eq!(broker.metric("broker_log_damaged_partitions"), 1.0);

    brokerctl(&broker, "log repair --execute", "");
    wait_until_intact(&broker);
    let surviving: String = records().split_inclusive('\n').filter(|line| !line.starts_with("01")).collect();
    assert!(brokerctl(&broker, "consume t", "") == surviving);
    assert_eq!(files(&log, ".lost").len(), 1);
}

#[test]
fn a_lost_abort_marker_hides_no_committed_record() {
    let broker = RunningBroker::start(&[]);
    let mut client = Client::new(&broker);
    brokerctl(&broker, "topic create t -c segment.ms=9000000000000", "");
    let mut producer = Producer::init(&mut client, Protocol::Old);
    for (end, value) in [(2, "before"), (4, "aborted"), (6, "after")] {
        wait_until(|| producer.write(&mut client, 0, value) == ErrorCode::NONE);
        assert_eq!(producer.end(&mut client, value != "aborted"), ErrorCode::NONE);
        wait_until(|| end_offsets(&mut client, 0) == (end, end));
    }
    let (_, directory) = broker.terminate_keeping_data();
    let segment = &files(&directory.path().join("data/topics/t-0"), ".log")[0];
    let marker_position = position_of("aborted", segment).unwrap() + "aborted".len() + 1;
    let file = fs::OpenOptions::new().write(true).open(segment).unwrap();
    file.write_all_at(b"!", marker_position as u64 + 30).unwrap();

    let broker = RunningBroker::start_in(directory, &[]);
    try_brokerctl(&broker, "log verify t", "").unwrap_err();
    wait_until(|| try_brokerctl(&broker, "log repair --execute", "").is_ok());
    assert_eq!(committed_values(&mut Client::new(&broker), 0), ["before", "after"]);
}

#[test]
fn a_single_broker_with_corrupt_checkpoints_reports_errors_instead_of_an_empty_log() {
    let broker = RunningBroker::start(&[]);
    fill(&broker, "t", 1);
    let (_, dir) = broker.terminate_keeping_data();
    fs::write(dir.path().join("data/shards/0/0/checkpoints"), "garbage").unwrap();
    fs::remove_dir_all(dir.path().join("data/topics/t-0")).unwrap();
    let broker = RunningBroker::start_in(dir, &[]);
    let (_, error) = try_brokerctl(&broker, "--timeout 2 consume t", "").unwrap_err();
    assert!(error.contains("KAFKA_STORAGE_ERROR"), "{error}");
    assert!(try_brokerctl(&broker, "cluster --check", "").unwrap_err().1.contains("log repair"));
}

#[test]
fn a_broker_does_not_start_with_an_older_shards_directory_and_its_advice_keeps_the_records() {
    let broker = RunningBroker::start(&["--set", "journal_file_bytes=4MiB"]);
    let [shards, snapshot] = ["data/shards", "snapshot"].map(|name| broker.ready_file.with_file_name(name));
    broker.suspend();
    assert!(
        std::process::Command::new("cp").arg("-a").args([&shards, &snapshot]).status().unwrap().success()
    );
    broker.resume();
    fill(&broker, "t", 1);
    let (_, dir) = broker.terminate_keeping_data();
    fs::remove_dir_all(&shards).unwrap();
    fs::rename(&snapshot, &shards).unwrap();
    for flags in [&["--check"][..], &[]] {
        let output = broker_command(dir.path()).args(flags).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(1) && error.contains("move shards/ out"), "{error}");
    }
    fs::rename(&shards, &snapshot).unwrap();
    let broker = RunningBroker::start_in(dir, &[]);
    wait_until(|| {
        try_brokerctl(&broker, "log repair --execute", "").is_ok_and(|output| output.contains("given up"))
    });
    wait_until_intact(&broker);
    assert!(brokerctl(&broker, "consume t", "") == records());
}

#[test]
fn a_single_broker_that_keeps_only_its_metadata_is_not_healthy() {
    let broker = RunningBroker::start(&[]);
    fill(&broker, "t", 1);
    let (_, dir) = broker.terminate_keeping_data();
    for name in ["data/shards", "data/topics"] {
        fs::remove_dir_all(dir.path().join(name)).unwrap();
    }
    let broker = RunningBroker::start_in(dir, &[]);
    let (_, error) = try_brokerctl(&broker, "--timeout 2 consume t", "").unwrap_err();
    assert!(error.contains("KAFKA_STORAGE_ERROR"), "{error}");
    assert!(try_brokerctl(&broker, "cluster --check", "").unwrap_err().1.contains("log repair"));
}

#[test]
fn a_voter_that_loses_only_its_metadata_log_keeps_its_unreplicated_partitions() {
    let mut cluster = RunningCluster::start(3, &SETTINGS);
    wait_until_intact(cluster.node(1));
    fill(cluster.node(1), "t", 1);
    brokerctl(cluster.node(1), "partition move t --to 2", "");
    assert_eq!(cluster.terminate(2), Some(0));
    fs::write(cluster.data_dir(2).join("metadata.log"), "garbage").unwrap();
    cluster.restart(2);
    wait_until_intact(cluster.node(1));
    assert!(brokerctl(cluster.node(1), "consume t", "") == records());
    assert_eq!(fs::read(cluster.data_dir(2).join("metadata.log.damaged")).unwrap(), b"garbage");
}
