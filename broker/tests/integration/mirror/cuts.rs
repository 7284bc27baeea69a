//! Cuts, group offsets, and a bucket as the source.

use std::sync::atomic::{AtomicBool, Ordering};

use coord::metadata::mirror::{Cut, CutEnd};
use protocol::messages::TakeCutRequest;
use storage::remote::codec::Document;

use super::*;
use crate::client::Client;
use crate::harness::brokerctl::{json, numbers};
use crate::harness::cluster::RunningCluster;
use crate::transactions::producer::{Producer, Protocol, committed_values};

fn take_cut(client: &mut Client) -> Cut {
    let (request, mut cut) = (TakeCutRequest::default(), None);
    wait_until(|| {
        cut = client.call(&request, 0, |response| Cut::from_bytes(&response.cut).ok());
        cut.is_some()
    });
    cut.expect("taken")
}

/// The group's offset in its first partition.
fn offset_of(broker: &RunningBroker, group: &str) -> Option<i64> {
    let text = try_brokerctl(broker, &format!("--json group describe {group}"), "").ok()?;
    let row = &serde_json::from_str::<Value>(&text).ok()?["partitions"][0];
    row["committed"].as_i64().or(row["share_start_offset"].as_i64())
}

fn reset(broker: &RunningBroker, group: &str, offset: i64) {
    run(broker, &format!("group reset {group} --topic t:0 --to-offset {offset} --execute"));
}

/// Writes `value` to both partitions, and adds it to the transaction as the group's offset.
fn process(producer: &mut Producer, client: &mut Client, value: i64) {
    for partition in 0..2 {
        wait_until(|| producer.write(client, partition, &value.to_string()).is_none());
    }
    wait_until(|| producer.commit_offset(client, value).is_none());
}

#[test]
fn every_cut_has_the_same_transactions_in_all_partitions_and_in_the_offsets() {
    let source = Site::start(&[]);
    run(&source, "topic create t --partitions 2");
    let (mut client, mut observer) = (Client::new(&source), Client::new(&source));
    let (mut producer, is_done) = (Producer::init(&mut client, Protocol::New), AtomicBool::new(false));
    let mut cuts = Vec::new();
    std::thread::scope(|scope| {
        let taker = scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                cuts.push(take_cut(&mut observer));
            }
            cuts.push(take_cut(&mut observer));
        });
        let writer = scope.spawn(|| {
            for value in 1..=200 {
                process(&mut producer, &mut client, value);
                assert!(producer.end(&mut client, true).is_none());
            }
        });
        let written = writer.join();
        is_done.store(true, Ordering::Relaxed);
        written.and(taker.join()).expect("no thread panics");
    });
    let offset = |cut: &Cut| cut.groups.first().map_or(0, |group| group.offsets[0].offset.0);
    for cut in &cuts {
        // Each transaction has one record and one marker per partition.
        let committed = |end: &CutEnd| (end.offset.0 + cut.committing.len() as i64) / 2;
        let counts: Vec<_> = cut.ends.values().flatten().map(committed).collect();
        assert_eq!(counts, [offset(cut); 2], "{cut:?}");
    }
    assert_eq!(cuts.last().map(offset), Some(200));
}

#[test]
fn a_cut_covers_all_nodes_and_survives_an_offline_partition() {
    let mut cluster = RunningCluster::start(3, &["offsets_topic_num_partitions=3", "low_space_bytes=1MiB"]);
    run(cluster.node(1), "topic create t --partitions 3 --replication-factor 1");
    cluster.wait_for_metadata();
    let unknown_ends = |cluster: &RunningCluster| {
        let cut = take_cut(&mut Client::new(cluster.node(1)));
        cut.ends.values().flatten().filter(|end| **end == CutEnd::UNKNOWN).count()
    };
    wait_until(|| unknown_ends(&cluster) == 0);
    cluster.kill(3);
    assert_eq!(unknown_ends(&cluster), 1);
}

#[test]
fn offsets_follow_the_source_in_both_directions_until_the_failover() {
    let (source, target) = Site::pair();
    run(&source, "topic create t --partitions 1");
    brokerctl(&source, "produce t", &numbers(1..=9));
    reset(&source, "private", 1);
    create(&target, &source, "--exclude-group private");
    for offset in [7, 3] {
        reset(&source, "g", offset);
        reset(&source, "jobs --share", offset + 1);
        wait_until(|| {
            (offset_of(&target, "g"), offset_of(&target, "jobs")) == (Some(offset), Some(offset + 1))
        });
    }
    run(&target, "mirror failover dr");
    assert_eq!((offset_of(&target, "g"), offset_of(&target, "private")), (Some(3), None));
}

/// Pauses the mirror once it has copied a group that its newest cut lacks, and returns that group.
fn copy_group_after_cut(source: &RunningBroker, target: &RunningBroker) -> String {
    let attempt = |number| {
        let (group, cut_time_ms) = (format!("later-{number}"), describe(target)["cut_time_ms"].clone());
        reset(source, &group, 1);
        wait_until(|| offset_of(target, &group) == Some(1));
        run(target, "mirror pause dr");
        if describe(target)["cut_time_ms"] == cut_time_ms {
            return Some(group);
        }
        let resumed_ms = now_ms();
        run(target, "mirror resume dr");
        reset(source, &group, 0);
        await_cut(target, resumed_ms);
        None
    };
    (0..10).find_map(attempt).expect("offsets are copied more often than cuts")
}

#[test]
fn a_consistent_failover_installs_the_offsets_of_its_cut() {
    let (mut source, target) = Site::pair();
    run(&source, "topic create t --partitions 2");
    let mut client = Client::new(&source);
    let mut producer = Producer::init(&mut client, Protocol::New);
    process(&mut producer, &mut client, 1);
    assert!(producer.end(&mut client, true).is_none());
    process(&mut producer, &mut client, 2);
    create(&target, &source, "");
    await_cut(&target, 0);
    let later = copy_group_after_cut(&source, &target);
    source.kill();
    for (group, offset) in [("g", 3), ("local", 2)] {
        reset(&target, group, offset);
    }

    run(&target, "mirror failover dr --consistent");
    assert_eq!(["g", "local", &later].map(|group| offset_of(&target, group)), [Some(1), Some(2), None]);
    for partition in 0..2 {
        assert_eq!(committed_values(&mut Client::new(&target), partition), ["1"]);
    }
}

#[test]
fn a_consistent_failover_supersedes_the_uncommitted_records_of_a_former_coordinator() {
    let source = Site::start(&[]);
    let settings = ["default_replication_factor=3", "offsets_topic_num_partitions=3", "low_space_bytes=1MiB"];
    let mut cluster = RunningCluster::start(3, &settings);
    run(&source, "topic create t --partitions 1");
    brokerctl(&source, "produce t", &numbers(1..=3));
    reset(&source, "g", 2);
    create(cluster.node(1), &source, "");
    await_cut(cluster.node(1), 0);
    wait_until(|| offset_of(cluster.node(1), "g") == Some(2));
    let column = |broker: &RunningBroker, name: &str| -> Vec<i64> {
        let topic = json(broker, "topic describe __consumer_offsets");
        topic["partitions"].as_array().into_iter().flatten().filter_map(|row| row[name].as_i64()).collect()
    };
    let (former, ends) = (column(cluster.node(1), "leader")[0], column(cluster.node(1), "log_end_offset"));
    assert_eq!(cluster.terminate(former as usize), Some(0));

    let target = cluster.node(cluster.running()[0]);
    run(target, "mirror failover dr --consistent --wait 45");
    assert_eq!(column(target, "log_end_offset")[0], ends[0] + 1);
    assert_eq!(offset_of(target, "g"), Some(2));
}

#[test]
fn the_end_of_a_drill_rewinds_the_groups_that_have_read_its_records() {
    let (source, target) = super::commands::mirrored_pair();
    run(&target, "mirror failover dr --keep-source --wait 45");
    brokerctl(&target, "produce t", "drill\ndrill\n");
    run(&target, "consume t --group local");
    brokerctl(&source, "produce t", &numbers(4..=6));
    run(&target, "mirror failback dr --wait 45");
    await_copied(&target, &source, "t");
    wait_until(|| offset_of(&target, "local") == Some(3));
    run(&target, "mirror promote dr --wait 45");
    assert_eq!(run(&target, "consume t --group local"), numbers(4..=6));
}

#[test]
fn a_cut_whose_offsets_exceed_the_limit_is_not_sent() {
    let source = Site::start(&[]);
    run(&source, "topic create t");
    reset(&source, "g", 0);
    let request = TakeCutRequest { offset_bytes_max: 10, ..Default::default() };
    wait_until(|| {
        let message =
            Client::new(&source).call(&request, 0, |it| it.error_message.map(|text| text.to_string()));
        message.is_some_and(|message| message.contains("Raise the setting memory"))
    });
}

#[test]
fn a_standby_follows_the_restore_points_in_a_bucket() {
    let (bucket, files) = (tempfile::tempdir().expect("created"), tempfile::tempdir().expect("created"));
    let url = format!("file://{}", bucket.path().display());
    let target = Site::start(&[&format!("mirror_config_dir={}", files.path().display())]);
    let create = "mirror create dr --from-bucket east.toml";
    for (text, cause) in [
        ("password=secret".to_owned(), "invalid TOML"),
        (format!("remote_url = \"{url}\""), "no complete restore point"),
    ] {
        fs::write(files.path().join("east.toml"), text).expect("written");
        let error = error_of(&target, create);
        assert!(error.contains(cause) && !error.contains("secret"), "{error}");
    }

    let settings = ["restore_point_interval_ms=200", "log_retention_check_interval_ms=100"];
    let mut source = Site::start(&[&format!("remote_url={url}"), settings[0], settings[1]]);
    run(&source, "topic create untiered");
    run(
        &source,
        "topic create t --partitions 2 --config remote.storage.enable=true --config retention.ms=-1",
    );
    run(
        &source,
        "topic create old --partitions 1 --config remote.storage.enable=true --config local.retention.ms=0",
    );
    brokerctl(&source, "produce old", &numbers(1..=50));
    wait_until(|| json(&source, "topic describe old")["partitions"][0]["local_start_offset"] == 50);
    let mut client = Client::new(&source);
    let mut producer = Producer::init(&mut client, Protocol::New);
    wait_until(|| try_brokerctl(&target, create, "").is_ok());
    for value in 1..=2 {
        process(&mut producer, &mut client, value);
        assert!(producer.end(&mut client, true).is_none());
        wait_until(|| offset_of(&target, "g") == Some(value));
    }
    let committed_ms = now_ms();
    process(&mut producer, &mut client, 3);
    await_copied(&target, &source, "t");
    await_cut(&target, committed_ms);
    assert!(await_problem(&target, "topic_skipped").contains("remote.storage.enable"));
    source.kill();

    run(&target, "mirror failover dr --consistent");
    assert_eq!(run(&target, "consume old"), numbers(1..=50));
    assert_eq!(offset_of(&target, "g"), Some(2));
    for partition in 0..2 {
        assert_eq!(committed_values(&mut Client::new(&target), partition), ["1", "2"]);
    }

    source.restart();
    run(&source, &format!("mirror failback dr --from {} --wait 45", target.kafka));
    brokerctl(&target, "produce old", "copied back\n");
    await_copied(&source, &target, "old");
    run(&source, "topic create later --config remote.storage.enable=true");
    brokerctl(&source, "produce later", "unnoticed\n");
    wait_until(|| await_problem(&target, "both_writable").contains("records of topic later that"));
}
