//! Tests of brokers with several data directories: placement, failed disks, and moves.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use crate::client::Client;
use crate::harness::brokerctl::{brokerctl, json, numbers, replicas, try_brokerctl};
use crate::harness::cluster::RunningCluster;
use crate::harness::{RunningBroker, broker_command, wait_until};
use clap::Parser;
use protocol::ErrorCode;
use protocol::messages::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use protocol::messages::describe_log_dirs::DescribeLogDirsRequest;

const SMALL_JOURNAL_SETTINGS: [&str; 3] =
    ["socket_request_max_bytes=4194304", "journal_file_bytes=1MiB", "journal_files_max=4"];
const MOVE_RATE_CONFIG: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

fn temp_dir() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

fn flags(extra_dirs: &str) -> Vec<String> {
    let settings = SMALL_JOURNAL_SETTINGS.iter().map(|setting| format!("--set={setting}"));
    settings.chain([format!("--set=extra_data_dirs={extra_dirs}")]).collect()
}

fn start(home: &Path, extra_dirs: &str) -> RunningBroker {
    let flags = flags(extra_dirs);
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let mut broker = RunningBroker::launch_logging(home, &flags, &home.join("log"));
    broker.wait_until_ready();
    broker
}

fn start_error(home: &Path, extra_dirs: &str) -> String {
    let output = broker_command(home).args(flags(extra_dirs)).current_dir(home).output().unwrap();
    assert!(!output.status.success());
    String::from_utf8(output.stderr).unwrap()
}

fn disk_command(line: &str) -> Result<String, String> {
    let cli = brokerctl::ctl::Cli::parse_from(["brokerctl", "disk"].into_iter().chain(line.split(' ')));
    let mut out = Vec::new();
    brokerctl::ctl::run(&cli, &mut &b""[..], &mut out).map_err(|error| error.to_string())?;
    Ok(String::from_utf8(out).unwrap())
}

/// Returns the partitions of a topic by directory name. Future replicas are listed under "NAME future", and
/// an offline directory as "NAME offline".
fn placement(broker: &RunningBroker, topic: &str) -> BTreeMap<String, Vec<i32>> {
    Client::new(broker).call(&DescribeLogDirsRequest { topics: None, ..Default::default() }, 4, |response| {
        let mut placement = BTreeMap::<String, Vec<i32>>::new();
        for result in &response.results {
            let name = result.log_dir.rsplit('/').next().unwrap();
            if ErrorCode(result.error_code) == ErrorCode::KAFKA_STORAGE_ERROR {
                placement.insert(format!("{name} offline"), Vec::new());
            }
            for replica in
                result.topics.iter().filter(|entry| entry.name == topic).flat_map(|entry| &entry.partitions)
            {
                let name = if replica.is_future_key { format!("{name} future") } else { name.to_owned() };
                placement.entry(name).or_default().push(replica.partition_index);
            }
        }
        placement
    })
}

fn alter_log_dirs(broker: &RunningBroker, topic: &str, partitions: &[i32], path: &Path) -> Vec<ErrorCode> {
    let topics = vec![AlterReplicaLogDirTopic {
        name: topic.into(),
        partitions: partitions.to_vec(),
        ..Default::default()
    }];
    let dirs = vec![AlterReplicaLogDir { path: path.to_str().unwrap().into(), topics, ..Default::default() }];
    Client::new(broker).call(&AlterReplicaLogDirsRequest { dirs, ..Default::default() }, 2, |response| {
        response.results[0].partitions.iter().map(|partition| ErrorCode(partition.error_code)).collect()
    })
}

/// Moves all of the broker's replicas of a topic to `path`, and waits for completion.
fn move_all(broker: &RunningBroker, topic: &str, path: &Path) {
    let mut partitions: Vec<i32> = placement(broker, topic).into_values().flatten().collect();
    partitions.sort_unstable();
    assert!(alter_log_dirs(broker, topic, &partitions, path).iter().all(|error| *error == ErrorCode::NONE));
    let name = path.file_name().unwrap().to_str().unwrap().to_owned();
    wait_until(|| placement(broker, topic) == BTreeMap::from([(name.clone(), partitions.clone())]));
}

/// Puts a partition of topic `t` in `source`, and sets a rate at which its move does not finish.
fn prepare_throttled_move(broker: &RunningBroker, source: &Path) {
    brokerctl(broker, "topic create t --partitions 1", "");
    brokerctl(broker, "produce t", &numbers(1..=50_000));
    move_all(broker, "t", source);
    brokerctl(broker, &format!("config set broker 1 {MOVE_RATE_CONFIG}=1"), "");
}

fn consume_sorted(broker: &RunningBroker, topic: &str) -> String {
    let text = brokerctl(broker, &format!("consume {topic}"), "");
    let mut values: Vec<u32> = text.lines().map(|line| line.parse().unwrap()).collect();
    values.sort_unstable();
    values.iter().map(|value| format!("{value}\n")).collect()
}

fn leaders(broker: &RunningBroker, topic: &str) -> Vec<Option<i64>> {
    let described = json(broker, &format!("topic describe {topic}"));
    let partitions = described["partitions"].as_array().unwrap();
    partitions.iter().map(|partition| partition["leader"].as_i64().filter(|id| *id >= 0)).collect()
}

fn fill(broker: &RunningBroker, topic: &str, partitions: u32) {
    for partition in 0..partitions {
        let values = numbers(partition * 100 + 1..=partition * 100 + 100);
        brokerctl(broker, &format!("produce {topic} --partition {partition}"), &values);
    }
}

#[test]
fn an_added_directory_takes_its_share_of_new_partitions_and_none_of_the_old_ones() {
    let home = temp_dir();
    let broker = start(home.path(), "");
    brokerctl(&broker, "topic create old --partitions 6", "");
    fill(&broker, "old", 6);
    drop(broker);

    let broker = start(home.path(), "b,c");
    brokerctl(&broker, "topic create new --partitions 6", "");
    fill(&broker, "new", 6);
    assert_eq!(placement(&broker, "old").into_keys().collect::<Vec<_>>(), ["data"]);
    let placed = placement(&broker, "new");
    assert_eq!(placed.values().map(Vec::len).collect::<Vec<_>>(), [2, 2, 2]);
    drop(broker);

    fs::rename(home.path().join("b"), home.path().join("d")).unwrap();
    let broker = start(home.path(), "c,d");
    assert_eq!(placement(&broker, "new")["d"], placed["b"]);
    assert_eq!(
        [consume_sorted(&broker, "old"), consume_sorted(&broker, "new")],
        [numbers(1..=600), numbers(1..=600)]
    );
}

#[test]
fn an_unmounted_disk_stays_offline_until_it_returns_or_is_replaced() {
    let home = temp_dir();
    let [data, second, unmounted] = ["data", "b", "unmounted"].map(|name| home.path().join(name));
    let broker = start(home.path(), "b");
    brokerctl(&broker, "topic create t --partitions 2", "");
    fill(&broker, "t", 2);
    let lost = placement(&broker, "t")["b"][0] as usize;
    drop(broker);
    fs::rename(&second, &unmounted).unwrap();
    fs::create_dir(&second).unwrap();

    let broker = start(home.path(), "b");
    assert!(placement(&broker, "t").contains_key("b offline"));
    assert_eq!((leaders(&broker, "t")[lost], leaders(&broker, "t")[1 - lost]), (None, Some(1)));
    assert!(try_brokerctl(&broker, "cluster --check", "").is_err());
    assert!(broker.http_get("/metrics").1.contains("{kind=\"directory_offline\"} 1"));
    assert_eq!(alter_log_dirs(&broker, "t", &[0], &second), [ErrorCode::KAFKA_STORAGE_ERROR]);
    let replace = format!("replace {} {} --execute", data.display(), second.display());
    assert!(disk_command(&replace).unwrap_err().contains("stop the broker first"));
    drop(broker);
    assert_eq!(fs::read_dir(&second).unwrap().count(), 0);

    let broker = start(home.path(), "unmounted");
    assert_eq!(consume_sorted(&broker, "t"), numbers(1..=200));
    drop(broker);
    fs::rename(&unmounted, &second).unwrap();
    drop(start(home.path(), "b"));
    assert!(disk_command(&replace).unwrap_err().contains("was online"));

    drop(start(home.path(), ""));
    disk_command(&replace).unwrap();
    assert!(start_error(home.path(), "b").contains("was replaced"));
    fs::remove_dir_all(&second).unwrap();
    let broker = start(home.path(), "b");
    assert_eq!(leaders(&broker, "t")[lost], None, "an empty replica is not elected automatically");
    brokerctl(&broker, "partition elect --unclean t", "");
    assert_eq!(consume_sorted(&broker, "t").lines().count(), 100);
    brokerctl(&broker, "cluster --check", "");
}

#[test]
fn deleting_a_topic_ends_its_throttled_move() {
    let home = temp_dir();
    let [data, second] = ["data", "b"].map(|name| home.path().join(name));
    let broker = start(home.path(), "b");
    prepare_throttled_move(&broker, &data);
    assert_eq!(alter_log_dirs(&broker, "t", &[0], &second), [ErrorCode::NONE]);
    brokerctl(&broker, "topic delete t", "");
    wait_until(|| fs::read_dir(second.join("moves")).unwrap().count() == 0);
}

#[test]
fn a_topic_with_the_longest_name_can_be_moved_and_deleted() {
    let (home, topic) = (temp_dir(), "n".repeat(249));
    let broker = start(home.path(), "b");
    brokerctl(&broker, &format!("topic create {topic} --partitions 2"), "");
    fill(&broker, &topic, 2);
    move_all(&broker, &topic, &home.path().join("b"));
    move_all(&broker, &topic, &home.path().join("data"));
    assert_eq!(consume_sorted(&broker, &topic), numbers(1..=200));
    brokerctl(&broker, &format!("topic delete {topic}"), "");
    drop(broker);
    brokerctl(&start(home.path(), "b"), "cluster --check", "");
}

#[test]
fn a_replica_that_is_reassigned_while_its_broker_is_down_is_removed_from_any_directory() {
    let mut cluster =
        RunningCluster::start(3, &[&SMALL_JOURNAL_SETTINGS[..], &["extra_data_dirs=b"]].concat());
    brokerctl(cluster.node(1), "topic create t --partitions 1 --replication-factor 3", "");
    fill(cluster.node(1), "t", 1);
    cluster.wait_for_metadata();
    let second = second_directory(&cluster, 3);
    move_all(cluster.node(3), "t", &second);
    assert_eq!(cluster.terminate(3), Some(0));
    assert!(second.join("topics/t-0").exists());
    brokerctl(cluster.node(1), "partition move t --to 1,2", "");
    wait_until(|| replicas(cluster.node(1), "t").0 == [[1, 2]]);
    cluster.restart(3);
    wait_until(|| !second.join("topics/t-0").exists());
}

#[test]
fn restoring_only_the_primary_directory_deletes_nothing_in_the_others() {
    let home = temp_dir();
    let [data, backup, second] = ["data", "backup", "b"].map(|name| home.path().join(name));
    drop(start(home.path(), "b"));
    assert!(std::process::Command::new("cp").arg("-a").args([&data, &backup]).status().unwrap().success());
    let broker = start(home.path(), "b");
    brokerctl(&broker, "topic create t --partitions 1", "");
    fill(&broker, "t", 1);
    move_all(&broker, "t", &data);
    move_all(&broker, "t", &second);
    drop(broker);
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&backup, &data).unwrap();

    drop(start(home.path(), "b"));
    assert!(fs::read_to_string(home.path().join("log")).unwrap().contains("restored from a backup"));
    assert!(fs::metadata(second.join("strays/1/t-0/00000000000000000000.log")).unwrap().len() > 0);
}

#[test]
fn directories_that_do_not_belong_together_are_rejected() {
    let (this_node, other_node) = (temp_dir(), temp_dir());
    for home in [&this_node, &other_node] {
        drop(start(home.path(), "b"));
    }
    let foreign = |name: &str| other_node.path().join(name).display().to_string();
    assert!(start_error(this_node.path(), &foreign("b")).contains("belongs to another node"));
    assert!(start_error(this_node.path(), &foreign("data")).contains("does not belong to this node"));
    assert!(start_error(this_node.path(), "b,./b/").contains("overlap"));
    assert!(start_error(this_node.path(), "data/inner").contains("overlap"));
    fs::remove_dir_all(this_node.path().join("data")).unwrap();
    assert!(start_error(this_node.path(), "b").contains("mount the right disk"));
    fs::rename(this_node.path().join("b"), this_node.path().join("data")).unwrap();
    assert!(start_error(this_node.path(), "").contains("must be the directory with metadata.log"));
}

#[test]
fn a_throttled_move_can_be_cancelled_and_continues_after_a_crash() {
    let home = temp_dir();
    let [data, second] = ["data", "b"].map(|name| home.path().join(name));
    let broker = start(home.path(), "b");
    prepare_throttled_move(&broker, &data);
    assert_eq!(
        alter_log_dirs(&broker, "t", &[0, 1], &second),
        [ErrorCode::NONE, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION]
    );
    assert_eq!(alter_log_dirs(&broker, "t", &[0], Path::new("/nowhere")), [ErrorCode::LOG_DIR_NOT_FOUND]);
    assert!(placement(&broker, "t").contains_key("b future"));
    assert_eq!(alter_log_dirs(&broker, "t", &[0], &data), [ErrorCode::NONE]);
    assert_eq!(placement(&broker, "t").len(), 1);
    assert_eq!(fs::read_dir(second.join("moves")).unwrap().count(), 0);

    assert_eq!(alter_log_dirs(&broker, "t", &[0], &second), [ErrorCode::NONE]);
    drop(broker);
    let broker = start(home.path(), "b");
    wait_until(|| placement(&broker, "t").contains_key("b future"));
    brokerctl(&broker, &format!("config set broker 1 {MOVE_RATE_CONFIG}=1000000000"), "");
    wait_until(|| placement(&broker, "t").into_keys().eq(["b".to_owned()]));
    assert!(consume_sorted(&broker, "t") == numbers(1..=50_000));
    wait_until(|| !data.join("topics/t-0").exists());
}

fn second_directory(cluster: &RunningCluster, id: usize) -> PathBuf {
    cluster.data_dir(id).with_file_name("b")
}

#[test]
fn replicas_and_coordinators_move_between_directories_while_records_arrive() {
    let cluster = RunningCluster::start(
        3,
        &[&SMALL_JOURNAL_SETTINGS[..], &["extra_data_dirs=b", "offsets_topic_num_partitions=2"]].concat(),
    );
    let broker = cluster.node(1);
    brokerctl(broker, "topic create t --partitions 3 --replication-factor 3", "");
    brokerctl(broker, "topic create sole --partitions 3 --replication-factor 1", "");
    brokerctl(broker, "produce t", "1\n");
    brokerctl(broker, "produce sole", "1\n");
    brokerctl(broker, "consume t --group g --count 1", "");
    let committed = || {
        json(broker, "group describe g")["partitions"]
            .as_array()
            .unwrap()
            .iter()
            .filter_map(|entry| entry["committed"].as_i64())
            .sum::<i64>()
    };
    assert_eq!(committed(), 1);
    cluster.wait_for_metadata();
    let is_done = AtomicBool::new(false);
    let last = std::thread::scope(|scope| {
        let producer = scope.spawn(|| {
            let mut last = 1;
            while !is_done.load(Ordering::Relaxed) {
                for topic in ["t", "sole"] {
                    brokerctl(broker, &format!("produce {topic}"), &numbers(last + 1..=last + 50));
                }
                last += 50;
            }
            last
        });
        let mover = scope.spawn(|| {
            for id in 1..=3 {
                for path in [second_directory(&cluster, id), cluster.data_dir(id)] {
                    for topic in ["t", "sole", "__consumer_offsets"] {
                        move_all(cluster.node(id), topic, &path);
                        wait_until(|| replicas(broker, topic).1);
                    }
                }
            }
        });
        let moved = mover.join();
        is_done.store(true, Ordering::Relaxed);
        moved.unwrap();
        producer.join().unwrap()
    });
    assert!(
        consume_sorted(broker, "t") == numbers(1..=last)
            && consume_sorted(broker, "sole") == numbers(1..=last)
    );
    assert_eq!(committed(), 1);
}

#[test]
fn a_broker_restarts_without_its_failed_disk_and_catches_up_on_a_new_one() {
    let mut cluster =
        RunningCluster::start(3, &[&SMALL_JOURNAL_SETTINGS[..], &["extra_data_dirs=b"]].concat());
    brokerctl(cluster.node(1), "topic create t --partitions 4 --replication-factor 3", "");
    fill(cluster.node(1), "t", 4);
    cluster.wait_for_metadata();
    let (data, second) = (cluster.data_dir(3), second_directory(&cluster, 3));
    let healthy = placement(cluster.node(3), "t")["data"].clone();
    brokerctl(cluster.node(1), "topic create large --partitions 2 --replication-factor 3", "");
    // Replace the directory with a file, so that creating files in it fails.
    fs::remove_dir_all(&second).unwrap();
    fs::write(&second, "").unwrap();
    for partition in 0..2 {
        let line = format!("produce large --partition {partition} --compression none");
        brokerctl(cluster.node(1), &line, &format!("{}\n", "x".repeat(900_000)).repeat(6));
    }
    wait_until(|| cluster.log(3).contains("the next start leaves it offline"));
    cluster.kill(3);
    assert!(disk_command(&format!("list {}", data.display())).unwrap().contains("failed"));

    cluster.restart(3);
    let in_sync_on_3 = |cluster: &RunningCluster| -> Vec<i32> {
        let described = json(cluster.node(1), "topic describe t");
        let partitions = (0..).zip(described["partitions"].as_array().unwrap());
        partitions
            .filter(|(_, entry)| entry["in_sync_replicas"].as_array().unwrap().contains(&3.into()))
            .map(|(index, _)| index)
            .collect()
    };
    wait_until(|| in_sync_on_3(&cluster) == healthy);
    cluster.kill(3);

    disk_command(&format!("replace {} {} --execute", data.display(), second.display())).unwrap();
    fs::remove_file(&second).unwrap();
    cluster.restart(3);
    wait_until(|| replicas(cluster.node(1), "t").1);
    brokerctl(cluster.node(1), "partition move t --to 3", "");
    wait_until(|| leaders(cluster.node(3), "t") == [Some(3); 4]);
    assert_eq!(consume_sorted(cluster.node(3), "t"), numbers(1..=400));
}

#[test]
fn a_cordoned_directory_gets_no_new_replicas() {
    let home = temp_dir();
    let broker = start(home.path(), "b");
    let (primary, extra) = (home.path().join("data"), home.path().join("b"));
    let cordon =
        |value: &str| try_brokerctl(&broker, &format!("config set broker 1 cordoned.log.dirs={value}"), "");
    assert!(cordon("/elsewhere").unwrap_err().1.contains("Invalid entry /elsewhere"));
    cordon(&format!("{}/", primary.display())).unwrap();
    assert!(
        brokerctl(&broker, "cluster --verbose", "").contains(&format!("{} (cordoned)", primary.display()))
    );
    assert!(broker.http_get("/v1/cluster").1.contains("\"cordoned_log_dirs\":1"));
    let flags: Vec<bool> = Client::new(&broker).call(&DescribeLogDirsRequest::default(), 5, |response| {
        response.results.iter().map(|result| result.is_cordoned).collect()
    });
    assert_eq!(flags, [true, false]);
    brokerctl(&broker, "topic create t --partitions 3", "");
    assert_eq!(placement(&broker, "t"), BTreeMap::from([("b".to_owned(), vec![0, 1, 2])]));
    assert_eq!(alter_log_dirs(&broker, "t", &[0], &primary), [ErrorCode::INVALID_REPLICA_ASSIGNMENT]);

    cordon("*").unwrap();
    assert_eq!(alter_log_dirs(&broker, "t", &[0], &extra), [ErrorCode::NONE], "it is already there");
    assert!(try_brokerctl(&broker, "topic create u", "").unwrap_err().1.contains("cordoned"));
    brokerctl(&broker, "produce t", "1\n");
    assert_eq!(
        brokerctl(&broker, "consume t --group first --count 1", ""),
        "1\n",
        "internal topics are exempt"
    );
}

#[test]
fn a_broker_that_starts_cordoned_gets_replicas_only_after_that_is_lifted() {
    let cluster = RunningCluster::start(1, &SMALL_JOURNAL_SETTINGS);
    let (broker, _cordoned) = (cluster.node(1), cluster.join(2, &["cordoned_log_dirs=*"]));
    brokerctl(broker, "cluster --wait 60", "");
    brokerctl(broker, "topic create t --partitions 4 --replication-factor 1", "");
    assert_eq!(replicas(broker, "t").0, [[1]; 4]);
    for line in ["partition move t:0 --to 2", "cluster rebalance", "broker decommission 1"] {
        assert!(try_brokerctl(broker, line, "").unwrap_err().1.contains("cordoned"), "{line}");
    }
    brokerctl(broker, "config set broker 2 cordoned.log.dirs=", "");
    brokerctl(broker, "partition move t:0 --to 2", "");
    wait_until(|| replicas(broker, "t").0[0] == [2]);
}
