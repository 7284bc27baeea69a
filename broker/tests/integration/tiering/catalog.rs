//! Tests that tiered records survive a damaged, lost or outdated catalog.

use super::*;

/// Settings that enable and disable restore points. Without restore points, the catalog is rebuilt from the
/// chunks alone.
const RESTORE_POINT_SETTINGS: [&str; 2] = ["restore_point_interval_ms=200", "restore_point_interval_ms=0"];

fn catalog_directories(data: &Path) -> Vec<PathBuf> {
    let topics = fs::read_dir(data.join("topics")).unwrap().flatten();
    topics
        .filter(|entry| entry.file_name().to_string_lossy().starts_with("__remote_logs-"))
        .map(|entry| entry.path())
        .collect()
}

/// Stops the broker, damages its catalog, restarts it and runs the advised `log repair`.
fn damage_and_repair_catalog(broker: RunningBroker, flags: &[&str], damage: impl Fn(&Path)) -> RunningBroker {
    let (_, dir) = broker.terminate_keeping_data();
    catalog_directories(&dir.path().join("data")).iter().for_each(|directory| damage(directory));
    let broker = RunningBroker::start_in(dir, flags);
    assert!(error_of(&broker, "log verify __remote_logs").contains("log repair"));
    run(&broker, "log repair __remote_logs --execute");
    broker
}

fn flip_last_bit(directory: &Path) {
    let segment = directory.join("00000000000000000000.log");
    let mut bytes = fs::read(&segment).unwrap_or_default();
    if let Some(last) = bytes.iter().rposition(|byte| *byte != 0) {
        bytes[last] ^= 1;
        fs::write(segment, bytes).unwrap();
    }
}

fn remove(directory: &Path) {
    fs::remove_dir_all(directory).unwrap();
}

#[test]
fn a_damaged_or_lost_catalog_is_rebuilt_without_a_command() {
    for (points, damage) in RESTORE_POINT_SETTINGS
        .into_iter()
        .flat_map(|points| [(points, flip_last_bit as fn(&Path)), (points, remove)])
    {
        let bucket = Bucket::new();
        let flags = bucket.flags(&[points]);
        let broker = RunningBroker::start(&flags);
        run(&broker, &format!("topic create t {TIERED}"));
        [1..=10, 11..=20, 21..=30].into_iter().for_each(|range| tier(&broker, "t", "", &numbers(range)));
        let broker = damage_and_repair_catalog(broker, &flags, damage);
        tier(&broker, "t", "", &numbers(31..=40));
        bucket.await_cleanup(&broker);
        run(&broker, "cluster --wait 60");
        assert_eq!(run(&broker, "consume t"), numbers(1..=40), "{points}");
    }
}

#[test]
fn a_rebuilt_catalog_keeps_deleted_records_deleted_and_clones_apart() {
    let bucket = Bucket::new();
    let flags = bucket.flags(&["restore_point_retention_ms=3600000"]);
    let broker = RunningBroker::start(&flags);
    run(&broker, &format!("topic create t {TIERED}"));
    tier(&broker, "t", "", "a\nb\n");
    run(&broker, "topic clone t c");
    tier(&broker, "t", "", "source\n");
    tier(&broker, "c", "", "clone\n");
    run(&broker, "records delete t --before 1 --execute");
    await_point(&broker, true);
    let broker = damage_and_repair_catalog(broker, &flags, remove);
    run(&broker, "cluster --wait 60");
    assert_eq!(
        ["t", "c"].map(|topic| run(&broker, &format!("consume {topic}"))),
        ["b\nsource\n", "a\nb\nclone\n"]
    );
}

#[test]
fn log_rebuild_opens_the_manifest_of_a_new_leader() {
    let bucket = Bucket::new();
    let broker = RunningBroker::start(&bucket.flags(&[]));
    run(&broker, "cluster --wait 60");
    for topic in ["a", "b", "c"] {
        run(&broker, &format!("topic create {topic} {TIERED}"));
        assert_eq!(json(&broker, &format!("log rebuild {topic}"))["ranges"], serde_json::json!([]));
    }
}

#[test]
fn chunks_that_may_belong_to_a_clone_need_the_operators_choice() {
    let bucket = Bucket::new();
    let flags = bucket.flags(&[RESTORE_POINT_SETTINGS[1]]);
    let broker = RunningBroker::start(&flags);
    run(&broker, &format!("topic create t {TIERED}"));
    tier(&broker, "t", "", "shared\n");
    run(&broker, "topic clone t c");
    tier(&broker, "t", "", "source\n");
    tier(&broker, "c", "", "clone\n");
    let [source_generation, clone_generation] = ["source", "clone"].map(|text| {
        bucket.chunks_with(text)[0].parent().unwrap().file_name().unwrap().to_str().unwrap().to_owned()
    });
    let broker = damage_and_repair_catalog(broker, &flags, remove);
    await_problem(&broker, "no chunk is known for offsets 0 to 1");
    assert!(error_of(&broker, "--timeout 1 consume t").contains("KAFKA_STORAGE_ERROR"));
    wait_until(|| json(&broker, "log rebuild t")["ranges"][0]["end_offset"] == 2);
    assert!(error_of(&broker, "log repair t --execute").contains("cannot be given up"));
    assert!(output_of_failure(&broker, "log repair t").contains("log rebuild"));
    assert!(run(&broker, "log rebuild c").contains("choose it with --generation"));
    assert!(
        run(&broker, &format!("log rebuild t --generation {source_generation}"))
            .contains("No changes were made")
    );
    run(&broker, &format!("log rebuild t --generation {source_generation} --execute"));
    run(
        &broker,
        &format!("log rebuild c --generation {clone_generation} --generation {source_generation} --execute"),
    );
    bucket.await_cleanup(&broker);
    run(&broker, "cluster --wait 60");
    assert_eq!(
        ["t", "c"].map(|topic| run(&broker, &format!("consume {topic}"))),
        ["shared\nsource\n", "shared\nclone\n"]
    );
}

#[test]
fn a_sole_replica_that_loses_its_disk_continues_after_the_newest_point() {
    let bucket = Bucket::new();
    let cluster = RunningCluster::start(1, &bucket.settings(&[]));
    let (broker, leader) = (cluster.node(1), cluster.join(2, &[]));
    for topic in ["packed", "both"] {
        run(broker, &format!("topic create {topic} {TIERED} --replication-factor 1"));
        run(broker, &format!("partition move {topic} --to 2"));
    }
    tier(broker, "both", "", &numbers(1..=5));
    for (topic, first) in [("packed", 1), ("both", 6)] {
        run(broker, &format!("topic alter {topic} --unset local.retention.ms"));
        brokerctl(broker, &format!("produce {topic}"), &numbers(first..=10));
    }
    await_point(broker, true);
    drop(leader);
    let _leader = cluster.join(2, &[]);
    // The lost disk may also have held catalog partitions.
    wait_until(|| {
        drop(try_brokerctl(broker, "partition elect packed both __remote_logs --unclean", ""));
        try_brokerctl(broker, "cluster --check", "").is_ok()
    });
    for topic in ["packed", "both"] {
        brokerctl(broker, &format!("produce {topic}"), "11\n");
        assert_eq!(run(broker, &format!("consume {topic}")), numbers(1..=11));
    }
}

#[test]
fn no_tiered_record_is_lost_with_one_of_two_disks() {
    let (bucket, disk) = (Bucket::new(), tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap());
    let extra = format!("extra_data_dirs={}", disk.path().display());
    let flags = bucket.flags(&[&extra]);
    let broker = RunningBroker::start(&flags);
    let topics: Vec<_> = (0..8).map(|n| format!("t{n}")).collect();
    // Local retention runs once per second, so the topics of a round wait for it together. The second round
    // follows a restore point.
    for (round, topics) in topics.chunks(4).enumerate() {
        if round > 0 {
            await_point(&broker, true);
        }
        for topic in topics {
            run(&broker, &format!("topic create {topic} {TIERED}"));
            brokerctl(&broker, &format!("produce {topic}"), &numbers(1..=10));
        }
        topics.iter().for_each(|topic| await_tiered(&broker, topic));
    }
    let (_, dir) = broker.terminate_keeping_data();
    assert!(!catalog_directories(disk.path()).is_empty());
    fs::remove_dir_all(disk.path()).unwrap();
    fs::create_dir(disk.path()).unwrap();
    let (_, dir) = RunningBroker::start_in(dir, &flags).terminate_keeping_data();
    let (primary, failed) = (dir.path().join("data"), disk.path().to_str().unwrap());
    let cli = clap::Parser::try_parse_from([
        "brokerctl",
        "disk",
        "replace",
        primary.to_str().unwrap(),
        failed,
        "--execute",
    ]);
    brokerctl::ctl::run(&cli.unwrap(), &mut &b""[..], &mut Vec::new()).unwrap();
    let broker = RunningBroker::start_in(dir, &flags);
    run(&broker, &format!("partition elect __remote_logs {} --unclean", topics.join(" ")));
    run(&broker, "cluster --wait 60");
    bucket.await_cleanup(&broker);
    topics.iter().for_each(|topic| assert_eq!(run(&broker, &format!("consume {topic}")), numbers(1..=10)));
}

#[test]
fn a_topic_that_a_recovered_quorum_lacks_keeps_its_chunks_and_can_be_restored() {
    let bucket = Bucket::new();
    let settings =
        bucket.settings(&["controller_quorum_election_timeout_ms=1000", "remote_quarantine_ms=3600000"]);
    let mut cluster = RunningCluster::start_controllers(3, &settings);
    let broker = cluster.join(4, &[]);
    run(&broker, &format!("topic create early {TIERED}"));
    await_point(&broker, true);
    wait_until(|| json(&broker, "cluster")["quorum"]["members"][2]["lag"] == 0);
    cluster.kill(3);
    wait_until(|| try_brokerctl(&broker, &format!("topic create late {TIERED}"), "").is_ok());
    tier(&broker, "late", "", "late\n");
    await_point(&broker, true);
    let dir = broker.kill();
    [1, 2].into_iter().for_each(|id| cluster.kill(id));
    let data_dir = cluster.data_dir(3);
    let cli = clap::Parser::try_parse_from([
        "brokerctl",
        "quorum",
        "recover",
        data_dir.to_str().unwrap(),
        "--execute",
    ]);
    brokerctl::ctl::run(&cli.unwrap(), &mut &b""[..], &mut Vec::new()).unwrap();
    cluster.restart(3);
    let broker = cluster.join_in(dir, 4, &[]);
    await_problem(&broker, "cluster reclaim");
    assert!(run(&broker, "cluster reclaim --execute --force").contains("unknown here: late"));
    await_point(&broker, true);
    assert_eq!(json(&broker, "cluster quarantine")[0]["deleted_after_ms"], Value::Null);
    wait_until(|| try_brokerctl(&broker, "topic restore late", "").is_ok());
    assert_eq!(run(&broker, "consume late"), "late\n");
}

#[test]
fn a_corrupt_first_chunk_is_reported_instead_of_being_skipped() {
    let bucket = Bucket::new();
    let flags = bucket.flags(&[RESTORE_POINT_SETTINGS[1], "audit_topic_enable=true"]);
    let broker = RunningBroker::start(&flags);
    run(&broker, &format!("topic create t {TIERED}"));
    ["first\n", "second\n"].iter().for_each(|records| tier(&broker, "t", "", records));
    let first = bucket.chunks_with("first").remove(0);
    let (intact, generation) = (fs::read(&first).unwrap(), first.parent().unwrap().file_name().unwrap());
    corrupt("first", &first);
    let broker = damage_and_repair_catalog(broker, &flags, remove);
    await_problem(&broker, "no chunk is known for offsets 0 to 0");
    bucket.await_cleanup(&broker);
    replace_object(&first, &intact);
    let error = error_of(&broker, "log rebuild t --execute");
    assert!(error.contains("choose a generation"), "{error}");
    run(&broker, &format!("log rebuild t --generation {} --execute", generation.display()));
    assert_eq!(run(&broker, "consume t"), "first\nsecond\n");
    let outcomes = audit_records(&broker, "RebuildLog").into_iter().map(|record| record["outcome"].clone());
    assert_eq!(Vec::from_iter(outcomes), ["failed", "success"]);
}

/// The records of finished operations, once one has succeeded.
fn audit_records(broker: &RunningBroker, operation: &str) -> Vec<Value> {
    let read = || -> Vec<Value> {
        let text = try_brokerctl(broker, "consume __audit_log", "").unwrap_or_default();
        let records = text.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        records.filter(|record| record["operation"] == operation && record["outcome"] != "running").collect()
    };
    wait_until(|| read().iter().any(|record| record["outcome"] == "success"));
    read()
}

#[test]
fn the_audit_record_of_a_restore_names_its_point() {
    let bucket = Bucket::new();
    let broker = RunningBroker::start(&bucket.flags(&["audit_topic_enable=true"]));
    run(&broker, &format!("topic create t {TIERED}"));
    tier(&broker, "t", "", "record\n");
    await_point(&broker, true);
    run(&broker, "topic restore t --as copy");
    let new = &audit_records(&broker, "RestoreTopic")[0]["new"];
    assert!(new["source"] == "t" && new["point"]["time_ms"].as_i64() > Some(0), "{new}");
}

#[test]
fn log_repair_does_not_give_up_local_records_that_the_bucket_has() {
    let bucket = Bucket::new();
    let flags = bucket.flags(&["remote_upload_delay_max_ms=0"]);
    let broker = RunningBroker::start(&flags);
    run(&broker, &format!("topic create t {TIERED_WITH_LOCAL_COPY}"));
    ["first\n", "second\n"].iter().for_each(|records| upload(&broker, "t", records));
    let (_, dir) = broker.terminate_keeping_data();
    fs::remove_file(&bucket.chunks_with("first")[0]).unwrap();
    let topics = fs::read_dir(dir.path().join("data/topics")).unwrap().flatten();
    let log = topics
        .map(|entry| entry.path())
        .find(|path| path.file_name().unwrap().as_encoded_bytes().starts_with(b"t-"));
    corrupt("second", &log.unwrap().join("00000000000000000000.log"));
    let broker = RunningBroker::start_in(dir, &flags);
    drop(try_brokerctl(&broker, "log verify t", ""));
    wait_until(|| {
        drop(try_brokerctl(&broker, "log repair t --execute", ""));
        try_brokerctl(&broker, "cluster --check", "").is_ok() && !bucket.chunks_with("first").is_empty()
    });
    assert_eq!(partition(&broker, "t")["local_start_offset"], 2);
    assert_eq!(run(&broker, "consume t"), "first\nsecond\n");
}

#[test]
fn an_unclean_leader_replaces_lost_chunks_before_its_log_is_dropped() {
    let bucket = Bucket::new();
    let settings = bucket.settings(&["remote_upload_delay_max_ms=0"]);
    let mut cluster = RunningCluster::start(3, &settings);
    run(cluster.node(3), "cluster --wait 60");
    run(
        cluster.node(3),
        &format!(
            "topic create t {TIERED_WITH_LOCAL_COPY} --replication-factor 1 --config min.insync.replicas=1"
        ),
    );
    run(cluster.node(3), "partition move t --to 2,1");
    upload(cluster.node(3), "t", "first\n");
    cluster.terminate(1);
    upload(cluster.node(3), "t", "second\n");
    cluster.kill(2);
    fs::remove_file(&bucket.chunks_with("first")[0]).unwrap();
    cluster.restart(1);
    elect_uncleanly(cluster.node(3), "t", 1);
    upload(cluster.node(3), "t", "third\n");
    assert_eq!(partition(cluster.node(3), "t")["local_start_offset"], 2);
    assert_eq!(run(cluster.node(3), "consume t"), "first\nsecond\nthird\n");
}
