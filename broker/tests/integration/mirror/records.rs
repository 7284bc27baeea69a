//! Tests of copying records: transactions, gaps, the log start offset, and leader changes in both clusters.

use protocol::ErrorCode;
use protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};

use super::*;
use crate::client::Client;
use crate::harness::brokerctl::{json, numbers};
use crate::harness::cluster::RunningCluster;
use crate::transactions::producer::{Producer, Protocol, committed_values, create_topic, end_offsets};

fn delete_records(broker: &RunningBroker, offset: i64) -> ErrorCode {
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset, ..Default::default() }];
    let topics = vec![DeleteRecordsTopic { name: "t".into(), partitions, ..Default::default() }];
    let request = DeleteRecordsRequest { topics, timeout_ms: 30_000, ..Default::default() };
    Client::new(broker).call(&request, 2, |response| ErrorCode(response.topics[0].partitions[0].error_code))
}

fn partition(broker: &RunningBroker) -> Value {
    json(broker, "topic describe t")["partitions"][0].clone()
}

#[test]
fn transactions_are_copied_with_their_outcomes_and_only_the_source_ends_them() {
    let (source, target) = Site::pair();
    let (client, copy) = (&mut Client::new(&source), &mut Client::new(&target));
    create_topic(client, 1, 1);
    let mut producer = Producer::init(client, Protocol::Old);
    for (value, is_committed) in [("aborted", false), ("committed", true)] {
        assert_eq!(producer.write(client, 0, value), ErrorCode::NONE);
        assert_eq!(producer.end(client, is_committed), ErrorCode::NONE);
    }
    assert_eq!(producer.write(client, 0, "open"), ErrorCode::NONE);
    create(&target, &source, "");
    await_copied(&target, &source, "t");
    assert_eq!((end_offsets(copy, 0), committed_values(copy, 0)), ((4, 5), vec!["committed".to_owned()]));
    assert_eq!(json(&target, "txn hanging --idle 0"), serde_json::json!([]));
    assert!(error_of(&target, "txn abort t 0 4 --execute").contains("POLICY_VIOLATION"));
    assert_eq!(delete_records(&target, 1), ErrorCode::POLICY_VIOLATION);
    // A local transaction with the same producer id neither writes nor ends anything.
    let mut local = Producer::init(copy, Protocol::Old);
    assert_eq!(local.write(copy, 0, "local"), ErrorCode::POLICY_VIOLATION);
    assert_eq!(local.end(copy, false), ErrorCode::NONE);
    assert_eq!(producer.end(client, true), ErrorCode::NONE);
    wait_until(|| end_offsets(copy, 0) == (6, 6));
    assert_eq!(committed_values(copy, 0), ["committed", "open"]);
}

#[test]
fn a_transaction_whose_marker_was_deleted_before_it_was_copied_does_not_stay_open() {
    let (source, target) = Site::pair();
    let (client, copy) = (&mut Client::new(&source), &mut Client::new(&target));
    create_topic(client, 1, 1);
    let mut producer = Producer::init(client, Protocol::Old);
    assert_eq!(producer.write(client, 0, "aborted"), ErrorCode::NONE);
    create(&target, &source, "");
    await_copied(&target, &source, "t");
    run(&target, "mirror pause dr");
    assert_eq!(producer.end(client, false), ErrorCode::NONE);
    wait_until(|| end_offsets(client, 0) == (2, 2));
    brokerctl(&source, "produce t", &numbers(2..=9));
    assert_eq!(delete_records(&source, 5), ErrorCode::NONE);
    run(&target, "mirror resume dr");
    wait_until(|| end_offsets(copy, 0) == (10, 10));
    await_problem(&target, "records_missed");
    wait_until(|| partition(&target)["log_start_offset"] == 5);
    assert_eq!(run(&target, "consume t"), numbers(5..=9));
}

#[test]
fn a_source_without_records_gives_the_copy_its_offsets() {
    let (source, mut target) = Site::pair();
    run(&source, "topic create t");
    brokerctl(&source, "produce t", &numbers(0..=6));
    assert_eq!(delete_records(&source, 7), ErrorCode::NONE);
    create(&target, &source, "");
    await_copied(&target, &source, "t");
    target.restart();
    brokerctl(&source, "produce t", "7\n");
    await_copied(&target, &source, "t");
    assert_eq!(run(&target, "consume t"), "7\n");
}

#[test]
fn compaction_of_the_source_is_not_a_divergence() {
    let (source, mut target) = (Site::start(&["log_cleaner_backoff_ms=50"]), Site::start(&[]));
    run(&source, "topic create t --config cleanup.policy=compact");
    brokerctl(&source, "produce t --key k", &numbers(1..=50));
    create(&target, &source, "");
    await_copied(&target, &source, "t");
    target.kill();
    brokerctl(&source, "produce t --key k", &numbers(51..=100));
    run(&source, "config set topic t max.compaction.lag.ms=1");
    brokerctl(&source, "produce t --key k", "101\n");
    wait_until(|| run(&source, "consume t").lines().count() <= 2);
    target.restart();
    await_copied(&target, &source, "t");
    assert!(run(&target, "consume t").ends_with("101\n"));
}

#[test]
fn nothing_is_appended_after_records_that_the_source_has_replaced() {
    let (mut source, mut target) = Site::pair();
    run(&source, "topic create t");
    brokerctl(&source, "produce t", "1\n");
    source.snapshot();
    brokerctl(&source, "produce t", "lost\n");
    create(&target, &source, "");
    await_copied(&target, &source, "t");
    target.kill();
    source.roll_back();
    brokerctl(&source, "produce t", "2\n");
    brokerctl(&source, "produce t", "3\n");
    target.restart();
    await_problem(&target, "diverged");
    assert_eq!(run(&target, "consume t"), "1\nlost\n");
}

#[test]
fn copying_continues_after_leader_changes_in_both_clusters() {
    let mut clusters = [RunningCluster::start(3, &[]), RunningCluster::start(3, &[])];
    let any = |cluster: &RunningCluster| cluster.running()[0];
    let lines =
        |range: std::ops::RangeInclusive<u32>| range.map(|n| format!("{n:>2000}\n")).collect::<String>();
    let [source, target] = clusters.each_ref().map(|cluster| cluster.node(any(cluster)));
    run(source, "topic create t --replication-factor 3");
    brokerctl(source, "produce t", &lines(1..=3000));
    let servers: Vec<_> =
        clusters[0].running().iter().map(|id| clusters[0].node(*id).kafka.to_string()).collect();
    run(target, &format!("mirror create {MIRROR} --from {}", servers.join(",")));
    await_copied(target, source, "t");
    for (side, range) in [(0, 3001..=3100), (1, 3101..=3200)] {
        let leader =
            partition(clusters[side].node(any(&clusters[side])))["leader"].as_u64().expect("a leader");
        clusters[side].terminate(leader as usize);
        let [source, target] = clusters.each_ref().map(|cluster| cluster.node(any(cluster)));
        brokerctl(source, "produce t", &lines(range));
        await_copied(target, source, "t");
    }
    assert!(run(clusters[1].node(any(&clusters[1])), "consume t") == lines(1..=3200));
}
