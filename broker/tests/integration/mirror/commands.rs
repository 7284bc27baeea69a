//! Tests of each `brokerctl mirror` command, and of its output.

use serde_json::json;

use super::*;
use crate::client::Client;
use crate::harness::brokerctl::{json, numbers};
use crate::harness::cluster::RunningCluster;
use crate::transactions::producer::{Producer, Protocol};

/// Mirrors the topic `t`, with the records 1 to 3.
pub(super) fn mirrored_pair() -> (Site, Site) {
    let (source, target) = Site::pair();
    run(&source, "topic create t");
    brokerctl(&source, "produce t", &numbers(1..=3));
    create(&target, &source, "");
    await_copied(&target, &source, "t");
    (source, target)
}

#[track_caller]
pub(super) fn assert_has(text: &str, parts: &[&str]) {
    parts.iter().for_each(|part| assert!(text.contains(part), "{part:?} is not in:\n{text}"));
}

#[track_caller]
fn assert_row(text: &str, row: &str) {
    assert!(
        text.lines().any(|line| line.split_whitespace().eq(row.split(' '))),
        "{row:?} is not in:\n{text}"
    );
}

#[test]
fn a_mirror_is_created_updated_paused_and_resumed() {
    let (source, target) = Site::pair();
    for topic in ["orders", "payments"] {
        run(&source, &format!("topic create {topic} --partitions 2"));
        brokerctl(&source, &format!("produce {topic} --partition 1"), &numbers(1..=5));
    }
    assert_has(&create(&target, &source, "--topic ord* --dry-run"), &["orders", "No changes were made."]);
    assert_eq!(run(&target, "mirror list"), "This cluster has no mirrors.\n");

    assert_has(&create(&target, &source, "--topic ord* --max-rate 1000000"), &["dr: created"]);
    await_copied(&target, &source, "orders");
    assert!(is_read_only(&target, "orders"));
    let mirror = await_mirror(&target, |mirror| mirror["lag"] == 0);
    assert_eq!(mirror["source_cluster_id"], json(&source, "cluster")["id"]);
    assert_eq!(mirror["settings"]["acls.include"], json!(["topics"]));
    assert_eq!(mirror["topics"].as_array().map(Vec::len), Some(1));
    assert_row(&run(&target, "mirror list"), &format!("dr mirroring {} 1 0 0", source.kafka));
    let described = run(&target, "mirror describe dr --verbose");
    assert_row(&described, "orders 2 read-only 0");
    assert_row(&described, "orders 1 copying 5 5 0 -");
    assert_has(&described, &["topics.include=ord*", "'brokerctl mirror promote dr'"]);

    assert_has(&run(&target, "mirror update dr --topic= --max-rate 0 --all-access"), &["dr: updated"]);
    await_copied(&target, &source, "payments");
    let settings = &json(&target, "mirror list")[0]["settings"];
    assert_eq!(settings["bootstrap.servers"], json!([source.kafka.to_string()]));
    assert_eq!(
        (&settings["acls.include"], &settings["max.bytes.per.second"]),
        (&json!(["all"]), &Value::Null)
    );

    assert_eq!(json(&target, "mirror pause dr --dry-run")["dry_run"], true);
    assert_eq!(describe(&target)["state"], "mirroring");
    assert_has(&run(&target, "mirror pause dr"), &["dr: paused"]);
    assert_has(&run(&target, "mirror describe dr"), &["state paused", "'brokerctl mirror resume dr'"]);
    brokerctl(&source, "produce orders --partition 1", "6\n");
    assert_has(&run(&target, "mirror resume dr"), &["dr: resumed"]);
    await_copied(&target, &source, "orders");
    assert_eq!(run(&target, "consume orders"), numbers(1..=6));
}

#[test]
fn mistakes_have_an_exit_code_and_change_nothing() {
    let (source, target) = mirrored_pair();
    let again = format!("mirror create dr --from {}", source.kafka);
    for (line, code, text) in [
        ("mirror create other", 2, "--from"),
        ("mirror create other --client-config a --from-bucket b", 2, "cannot be used with"),
        ("mirror update dr --topic /(/", 2, "regular expression"),
        ("mirror update dr", 2, "nothing to update"),
        ("mirror describe dx", 4, "did you mean 'dr'?"),
        ("mirror failover dx", 4, "dx"),
        ("mirror delete dr", 1, "failover"),
        ("mirror resync dr --topic nosuch --wait 45", 4, "nosuch"),
        (&again, 1, "exists"),
    ] {
        let error = try_brokerctl(&target, line, "").expect_err(line);
        assert!(error.0 == code && error.1.contains(text), "{line}: {error:?}");
    }
    for action in ["promote", "failover", "resync"] {
        assert_has(&run(&target, &format!("mirror {action} dr --dry-run")), &["No changes were made."]);
    }
    assert_eq!(describe(&target)["state"], "mirroring");
    assert!(is_read_only(&target, "t") && !is_read_only(&source, "t"));
}

#[test]
fn promotions_move_the_writes_there_and_back_without_loss() {
    let (east, west) = mirrored_pair();
    brokerctl(&east, "produce t", &numbers(4..=6));
    assert_eq!(run(&east, "consume t --group billing --count 5"), numbers(1..=5));
    let report = run(&west, &format!("mirror promote dr --reverse-from {} --wait 45", west.kafka));
    assert_has(&report, &["dr: promoted"]);
    assert_row(&report, "t 1 writable 0");
    assert!(is_read_only(&east, "t"));
    brokerctl(&west, "produce t", "7\n");
    assert_eq!(run(&west, "consume t --group billing"), numbers(6..=7));

    await_state(&east, "mirroring");
    let report = json(&east, "mirror promote dr --wait 45");
    assert_eq!((&report["mirror"]["switch"], &report["diverged_topics"]), (&json!("promote"), &json!([])));
    assert!(is_read_only(&west, "t"));
    brokerctl(&east, "produce t", "8\n");
    assert_eq!(run(&east, "consume t --group billing"), "8\n");
    assert_eq!(run(&east, "consume t"), numbers(1..=8));
}

#[test]
fn a_promotion_without_its_source_names_the_obstacle_and_is_canceled_by_resume() {
    let (mut source, target) = mirrored_pair();
    source.kill();
    let message = error_of(&target, "mirror promote dr --wait 0");
    assert_has(&message, &["the promote continues", "brokerctl mirror describe dr"]);
    assert_has(&await_problem(&target, "source"), &[&source.address]);
    assert_has(&run(&target, "mirror describe dr"), &["state promoting", "'brokerctl mirror failover dr'"]);
    run(&target, "mirror resume dr");
    source.restart();
    await_state(&target, "mirroring");
    brokerctl(&source, "produce t", "4\n");
    await_copied(&target, &source, "t");
    assert!(is_read_only(&target, "t"));
}

#[test]
fn a_failover_needs_no_source_and_reports_the_aborted_transactions() {
    let (mut source, target) = mirrored_pair();
    let mut client = Client::new(&source);
    assert!(Producer::init(&mut client, Protocol::Old).write(&mut client, 0, "open").is_none());
    await_mirror(&target, |mirror| mirror["topics"][0]["partitions"][0]["end_offset"] == 4);
    source.kill();
    let report = run(&target, "mirror failover dr --wait 45");
    assert_row(&report, "t 1 writable 0 1");
    assert_has(&report, &["dr: failed over", "Restart the clients", "'brokerctl mirror failback dr'"]);
    brokerctl(&target, "produce t", "4\n");
    assert_has(&run(&target, "mirror delete dr"), &["dr: deleted"]);
    assert_eq!(json(&target, "mirror list"), json!([]));
    assert_eq!(
        crate::transactions::producer::committed_values(&mut Client::new(&target), 0),
        ["1", "2", "3", "4"]
    );
}

#[test]
fn a_failover_names_the_offline_partition_that_it_waits_for() {
    let source = Site::start(&[]);
    let mut target = RunningCluster::start(3, &["offsets_topic_num_partitions=2", "low_space_bytes=1MiB"]);
    run(&source, "topic create t");
    brokerctl(&source, "produce t", &numbers(1..=3));
    create(target.node(1), &source, "");
    await_copied(target.node(1), &source, "t");
    run(target.node(1), "partition move t --to 3");
    let partition =
        |target: &RunningCluster| json(target.node(1), "topic describe t")["partitions"][0].clone();
    wait_until(|| partition(&target)["replicas"] == json!([3]));
    assert_eq!(target.terminate(3), Some(0));

    wait_until(|| {
        let error = error_of(target.node(1), "mirror failover dr --wait 1");
        error.contains("partition 0 has no leader")
    });
    target.restart(3);
    await_state(target.node(1), "stopped");
    brokerctl(target.node(1), "produce t", "4\n");
    assert_eq!(run(target.node(1), "consume t"), numbers(1..=4));
}

#[test]
fn a_consistent_failover_returns_to_the_cut_and_says_where_later_records_are() {
    let since_ms = now_ms();
    let (mut source, target) = mirrored_pair();
    await_cut(&target, since_ms);
    // The next cut may include a late record. Either way, no record is lost.
    brokerctl(&source, "produce t", "4\n");
    await_copied(&target, &source, "t");
    source.kill();
    let report = run(&target, "mirror failover dr --consistent --wait 45");
    assert_has(&report, &["dr: failed over", "Records and group offsets are as of"]);
    let mut records = run(&target, "consume t");
    if report.contains("are kept in t.diverged") {
        records += &run(&target, "consume t.diverged");
    }
    assert_eq!(records, numbers(1..=4));
    assert!(!is_read_only(&target, "t"));
}
