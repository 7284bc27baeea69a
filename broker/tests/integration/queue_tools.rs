//! Tests of share groups through `brokerctl` and the HTTP API.

use std::io::{BufWriter, empty};

use ::brokerctl::ctl::{Cli, run};
use clap::Parser;
use protocol::ErrorCode;
use serde_json::{Value, json};

use crate::client::Client;
use crate::harness::brokerctl::{brokerctl, json, numbers, try_brokerctl};
use crate::harness::cluster::RunningCluster;
use crate::harness::http::{delete, get, post};
use crate::harness::{RunningBroker, wait_until};
use crate::transactions::producer::{Producer, Protocol, end_offsets};

/// Starts a broker with `input` in topic `t`, and share group `g` at the earliest offset.
fn start(input: &str) -> RunningBroker {
    let broker = RunningBroker::start(&["--set", "offsets.topic.num.partitions=1"]);
    ctl(&broker, "topic create t --partitions 1");
    brokerctl(&broker, "produce t --key k --header trace=7", input);
    ctl(&broker, "group reset g --share --topic t --to-earliest --execute");
    broker
}

fn ctl(broker: &RunningBroker, line: &str) -> String {
    brokerctl(broker, line, "")
}

fn assert_fails(broker: &RunningBroker, line: &str, exit_code: u8, text: &str) {
    let error = try_brokerctl(broker, line, "").expect_err(line);
    assert!(error.0 == exit_code && error.1.contains(text), "{line}: {error:?}");
}

/// Consumes as share group `g`, and returns the offset and delivery count of each record.
fn deliveries(broker: &RunningBroker, options: &str) -> Value {
    let lines = ctl(broker, &format!("--json consume t --share g{options}"));
    let records = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    records.map(|record| json!([record["offset"], record["delivery_count"]])).collect()
}

fn enable_dead_letters(broker: &RunningBroker, copies_records: bool) {
    ctl(broker, "topic create dlq.t --partitions 1 --if-not-exists");
    ctl(broker, "config set topic dlq.t errors.deadletterqueue.group.enable=true");
    ctl(broker, "config set group g errors.deadletterqueue.topic.name=dlq.t");
    ctl(broker, &format!("config set group g errors.deadletterqueue.copy.record.enable={copies_records}"));
}

fn reject_all(broker: &RunningBroker, copies_records: bool) {
    enable_dead_letters(broker, copies_records);
    ctl(broker, "consume t --share g --reject");
    wait_until(|| json(broker, "group describe g")["lag"] == 0);
}

#[test]
fn consume_with_count_acquires_no_extra_records_and_a_release_costs_one_delivery() {
    let broker = start(&numbers(1..=4));
    assert_eq!(deliveries(&broker, " --count 2"), json!([[0, 1], [1, 1]]));
    assert_eq!(deliveries(&broker, " --release"), json!([[2, 1], [3, 1]]));
    assert_eq!(deliveries(&broker, ""), json!([[2, 2], [3, 2]]));
    assert_eq!(deliveries(&broker, ""), json!([]));
}

#[test]
fn records_that_were_not_printed_are_not_accepted() {
    let broker = start("1\nnot JSON\n3\n");
    let line = format!("brokerctl --bootstrap {} consume t --share g", broker.kafka);
    let mut full = [0u8; 0];
    let result = run(&Cli::parse_from(line.split(' ')), &mut empty(), &mut BufWriter::new(&mut full[..]));
    assert_eq!(result.unwrap_err().exit_code(), 5);
    assert_fails(&broker, "consume t --share g --value-type json", 1, "at offset 1");
    assert_eq!(deliveries(&broker, ""), json!([[1, 3], [2, 3]]));
}

#[test]
fn offsets_are_described_and_are_reset_and_deleted_only_with_execute() {
    let broker = start(&numbers(1..=5));
    let progress = || {
        let group = json(&broker, "group describe g");
        json!([group["partitions"][0]["share_start_offset"], group["lag"]])
    };
    ctl(&broker, "consume t --share g --count 3");
    assert_eq!(json(&broker, "group list --type share")[0]["group"], "g");
    assert_eq!(json(&broker, "group describe g")["configs"]["share.delivery.count.limit"], "5");
    for (line, expected) in [
        ("group reset g --all-topics --shift-by -2", json!([1, 4])),
        ("group delete-offsets g --topic t", json!([null, 0])),
    ] {
        let before = progress();
        assert!(ctl(&broker, line).contains("START OFFSET"));
        assert_eq!(progress(), before);
        ctl(&broker, &format!("{line} --execute"));
        assert_eq!(progress(), expected);
    }
    ctl(&broker, "group delete g");
    assert_fails(&broker, "group describe g", 4, "does not exist");
}

#[test]
fn a_reset_to_the_current_start_offset_discards_delivery_counts() {
    let broker = start("1\n");
    deliveries(&broker, " --release");
    ctl(&broker, "group reset g --topic t --to-earliest --execute");
    assert_eq!(deliveries(&broker, ""), json!([[0, 1]]));
}

#[test]
fn invalid_commands_are_explained() {
    let broker = start("1\n");
    ctl(&broker, "group reset plain --topic t --to-earliest --execute");
    for (line, exit_code, text) in [
        ("consume t --share plain", 1, "not a share group"),
        ("consume t --share=", 2, "must not be empty"),
        ("consume t --share g --from latest", 2, "--from"),
        ("consume t --share g --release --follow", 2, "--follow"),
        ("consume t --group plain --release", 2, "--release"),
        ("consume t --reject", 2, "--share"),
        ("group reset plain --share --topic t --to-latest", 1, "not a share group"),
        ("group delete g --topic t:0", 2, "whole topics"),
        ("group redrive g", 4, "--dead-letter-topic"),
        ("group redrive g --progress-group g", 2, "must differ"),
    ] {
        assert_fails(&broker, line, exit_code, text);
    }
}

#[test]
fn dead_letters_are_redriven_once_with_only_their_own_headers() {
    let broker = start("a\nb\n");
    for (copies_records, from) in [(true, 2), (false, 4)] {
        reject_all(&broker, copies_records);
        assert!(ctl(&broker, "group redrive g").contains("Every consumer"));
        assert_eq!(json(&broker, "group redrive other --dead-letter-topic dlq.t --execute")["ignored"], 2);
        assert_eq!(json(&broker, "group redrive g --execute")["records"], 2);
        assert_eq!(json(&broker, "group redrive g --execute")["records"], 0);
        assert_eq!(
            ctl(&broker, &format!("consume t --from {from} --format %k,%s,%h;")),
            "k,a,trace=7;k,b,trace=7;"
        );
    }
}

#[test]
fn a_dead_letter_whose_record_is_gone_is_reported_and_not_sent() {
    let broker = start("a\nb\n");
    reject_all(&broker, false);
    ctl(&broker, "records delete t --before 1 --execute");
    // Kafka writes no header to mark a dead letter that lacks a copy of its record.
    for (topic, offset) in [("t", "1"), ("t", "0"), ("t", "99"), ("t", "x"), ("gone", "0")] {
        let headers = [("group", "g"), ("topic", topic), ("partition", "0"), ("offset", offset)];
        let headers = headers.map(|(name, value)| (format!("__dlq.errors.{name}"), value));
        brokerctl(
            &broker,
            "produce dlq.t --json-input",
            &json!({ "value": null, "headers": headers }).to_string(),
        );
    }
    assert_fails(&broker, "group redrive g --execute", 1, "5 dead letters in 'dlq.t' cannot be redriven");
    assert_eq!(json(&broker, "group redrive g --execute")["records"], 0);
    assert_eq!(ctl(&broker, "consume t --from 2"), "b\nb\n");
}

#[test]
fn a_redrive_sends_only_to_the_groups_topics_and_counts_unverified_copies() {
    let broker = start("a\n");
    reject_all(&broker, true);
    ctl(&broker, "topic create payments --partitions 1");
    for topic in ["payments", "t"] {
        let headers = [("group", "g"), ("topic", topic), ("partition", "0"), ("offset", "0")];
        let headers = headers.map(|(name, value)| (format!("__dlq.errors.{name}"), value));
        let forged = json!({ "value": "forged", "headers": headers });
        brokerctl(&broker, "produce dlq.t --json-input", &forged.to_string());
    }
    let plan = json(&broker, "group redrive g --topic t --topic payments");
    assert_eq!([&plan["records"], &plan["unverified"]], [3, 2]);
    assert_fails(&broker, "group redrive g --topic typo --execute", 1, "topic 't'");
    assert_fails(&broker, "group redrive g --execute", 1, "topic 'payments'");
    assert_eq!(ctl(&broker, "consume t"), "a\na\n");
    let skipping = "group redrive g --skip-other-topics --execute";
    assert_fails(&broker, skipping, 1, "1 dead letter in 'dlq.t' cannot be redriven");
    assert_eq!([ctl(&broker, "consume t"), ctl(&broker, "consume payments")], ["a\na\nforged\n", ""]);

    ctl(&broker, "group delete g");
    let deleted = "group redrive g --dead-letter-topic dlq.t --progress-group p --execute";
    assert_fails(&broker, deleted, 1, "--topic");
    assert_fails(&broker, &format!("{deleted} --skip-other-topics"), 2, "would skip every dead letter");
    assert_eq!(json(&broker, &format!("{deleted} --topic t --topic payments"))["records"], 3);
}

/// Appends `plain`, `aborted`, a marker, `committed`, a marker and `open`. Returns the producer of the open
/// transaction.
fn start_with_transactions() -> (RunningBroker, Client, Producer) {
    let broker = start("plain\n");
    let mut client = Client::new(&broker);
    let mut producer = Producer::init(&mut client, Protocol::Old);
    for (value, is_commit, end) in [("aborted", false, 3), ("committed", true, 5)] {
        wait_until(|| producer.write(&mut client, 0, value).is_none());
        assert_eq!(producer.end(&mut client, is_commit), ErrorCode::NONE);
        wait_until(|| end_offsets(&mut client, 0) == (end, end));
    }
    wait_until(|| producer.write(&mut client, 0, "open").is_none());
    (broker, client, producer)
}

#[test]
fn only_committed_records_become_dead_letters() {
    for (is_commit, expected) in [(false, "plain\ncommitted\n"), (true, "plain\ncommitted\nopen\n")] {
        let (broker, mut client, mut producer) = start_with_transactions();
        enable_dead_letters(&broker, true);
        assert_eq!(
            ctl(&broker, "consume t --share g --reject --count 4"),
            "plain\naborted\ncommitted\nopen\n"
        );
        wait_until(|| ctl(&broker, "consume dlq.t").contains("committed"));
        assert_eq!(producer.end(&mut client, is_commit), ErrorCode::NONE);
        wait_until(|| {
            json(&broker, "group describe g")["partitions"][0]["share_start_offset"].as_i64() > Some(5)
        });
        assert_eq!(ctl(&broker, "consume dlq.t"), expected);
        assert_eq!(broker.metric("broker_share_dead_letter_failures_total"), 0.0);
    }
}

#[test]
fn a_redrive_skips_aborted_records_and_stops_at_an_open_transaction() {
    for (copies_records, is_commit) in [(true, false), (false, true)] {
        let (broker, mut client, mut producer) = start_with_transactions();
        enable_dead_letters(&broker, copies_records);
        // Kafka and release 0.3.0 write dead letters for aborted and uncommitted records too.
        for (offset, value) in [("0", "plain"), ("1", "aborted"), ("3", "committed"), ("5", "open")] {
            let headers = [("group", "g"), ("topic", "t"), ("partition", "0"), ("offset", offset)];
            let headers = headers.map(|(name, value)| (format!("__dlq.errors.{name}"), value));
            let dead_letter = json!({ "value": copies_records.then_some(value), "headers": headers });
            brokerctl(&broker, "produce dlq.t --json-input", &dead_letter.to_string());
        }
        assert_fails(&broker, "group redrive g --execute", 1, "open transaction");
        assert_eq!(ctl(&broker, "consume t --from 6"), "plain\ncommitted\n");
        assert_eq!(producer.end(&mut client, is_commit), ErrorCode::NONE);
        wait_until(|| end_offsets(&mut client, 0) == (9, 9));
        let summary = json(&broker, "group redrive g --execute");
        assert_eq!([&summary["records"], &summary["aborted"]], [u8::from(is_commit), u8::from(!is_commit)]);
        assert_eq!(ctl(&broker, "consume t --from 9"), if is_commit { "open\n" } else { "" });
    }
}

#[test]
fn a_redrive_resumes_at_the_record_that_the_topic_rejected() {
    let input = format!("a\n{}\n{}\nb\n", "x".repeat(2000), numbers(1..=1000).replace('\n', ""));
    let broker = start(&input);
    reject_all(&broker, true);
    ctl(&broker, "config set topic t max.message.bytes=300");
    assert_fails(&broker, "group redrive g --execute", 1, "MESSAGE_TOO_LARGE");
    ctl(&broker, "config unset topic t max.message.bytes");
    assert_eq!(json(&broker, "group redrive g --execute")["records"], 2);
    assert_eq!(ctl(&broker, "consume t --from 4"), input);
}

#[test]
fn the_http_api_pauses_describes_resets_and_deletes_a_share_group() {
    let broker = start(&numbers(1..=3));
    let configure = |changes| post(&broker, "/v1/group/configs?id=g", &changes).0;
    let reset = |query: &str| {
        let body = json!({ "offsets": [{ "topic": "t", "partition": 0, "offset": 2 }] });
        post(&broker, &format!("/v1/group/offsets?{query}"), &body).0
    };
    assert_eq!(configure(json!({ "share.paused": "perhaps" })), 409);
    assert_eq!(configure(json!({ "share.paused": true, "errors.deadletterqueue.topic.name": "dlq.t" })), 200);
    let (group, status) = std::thread::scope(|scope| {
        scope.spawn(|| assert_eq!(ctl(&broker, "consume t --share g --follow --count 1"), "1\n"));
        wait_until(|| broker.metric("broker_share_sessions") == 1.0);
        let paused = (get(&broker, "/v1/group?id=g"), reset("id=g"));
        configure(json!({ "share.paused": null }));
        paused
    });
    assert_eq!(status, 409, "the group has a member");
    assert_eq!(
        json!([group["is_paused"], group["dead_letter_topic"], group["lag"]]),
        json!([true, "dlq.t", 3])
    );
    assert_eq!(group["offsets"]["items"][0]["member_count"], 1);
    assert_eq!(get(&broker, "/v1/group/offsets?id=g&to=shift&value=1")["offsets"][0]["new"], 2);
    assert_eq!(["id=g", "id=new&type=share", "id=g&type=x"].map(reset), [200, 200, 400]);
    assert_eq!(get(&broker, "/v1/groups")["items"][0]["lag"], 1);
    assert_eq!(delete(&broker, "/v1/group?id=g"), 200);
    assert_eq!(get(&broker, "/v1/groups")["items"][0]["type"], "share");
}

#[test]
fn a_consumer_reads_from_every_leader_and_every_node_reports_the_lag() {
    let cluster = RunningCluster::start(3, &["offsets_topic_num_partitions=1"]);
    let broker = cluster.node(1);
    ctl(broker, "topic create t --partitions 3 --replication-factor 1");
    for index in 0..3 {
        brokerctl(broker, &format!("produce t --partition {index}"), &numbers(3 * index + 1..=3 * index + 3));
    }
    ctl(broker, "group reset g --share --topic t --to-earliest --execute");
    let first = ctl(broker, "consume t --share g --count 4");
    cluster.wait_on_all_nodes(|node| get(node, "/v1/groups")["items"][0]["lag"] == 5);
    let all = first + &ctl(broker, "consume t --share g");
    let mut lines: Vec<_> = all.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines.concat(), "123456789");
}
