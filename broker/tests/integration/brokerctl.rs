//! Tests of `brokerctl` commands and their output against a real broker.

use crate::client::Client;
use crate::harness::brokerctl::{brokerctl, json, numbers, try_brokerctl};
use crate::harness::{RunningBroker, wait_until};
use protocol::messages::produce::{PartitionProduceData, TopicProduceData};
use protocol::messages::{FindCoordinatorRequest, InitProducerIdRequest, ProduceRequest};
use protocol::records::{BatchBuilder, BatchOptions};
use protocol::wire::{Few, Records};
use serde_json::Value;

#[test]
fn a_topic_is_created_described_altered_and_deleted() {
    let broker = RunningBroker::start(&[]);
    brokerctl(&broker, "topic create orders --partitions 3 --config retention.ms=3600000", "");
    brokerctl(&broker, "produce orders --partition 1 --compression zstd", &numbers(1..=50));
    let topic = json(&broker, "topic describe orders");
    assert_eq!(topic["configs"]["retention.ms"], "3600000");
    assert_eq!(topic["partitions"][1]["log_end_offset"], 50);
    assert!(topic["partitions"][1]["bytes"].as_u64() > Some(0), "{topic}");
    assert_eq!(topic["partitions"][2]["bytes"], 0);
    brokerctl(
        &broker,
        "topic alter orders --partitions 5 --set max.message.bytes=2000000 --unset retention.ms",
        "",
    );
    let topic = json(&broker, "topic describe orders");
    assert_eq!(topic["partitions"].as_array().map(Vec::len), Some(5));
    assert_eq!(topic["configs"], serde_json::json!({ "max.message.bytes": "2000000" }));
    let (code, message) = try_brokerctl(&broker, "topic alter orders --partitions 2", "")
        .expect_err("the partition count cannot shrink");
    assert!(code == 1 && message.contains("INVALID_PARTITIONS"), "{message}");
    let (code, message) = try_brokerctl(&broker, "topic delete ordres", "").expect_err("misspelt");
    assert!(code == 4 && message.contains("did you mean 'orders'?"), "{message}");
    brokerctl(&broker, "topic delete orders", "");
    assert_eq!(json(&broker, "topic list"), serde_json::json!([]));
}

#[test]
fn a_pattern_selects_several_topics() {
    let broker = RunningBroker::start(&[]);
    for name in ["orders-1", "orders-2", "payments"] {
        brokerctl(&broker, &format!("topic create {name}"), "");
    }
    let names = |line: &str| {
        let listed = json(&broker, line);
        let names = listed.as_array().into_iter().flatten().filter_map(|topic| topic["name"].as_str());
        names.map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(names("topic list orders-*"), ["orders-1", "orders-2"]);
    brokerctl(&broker, "topic alter /orders-[0-9]/ --set retention.ms=1000000", "");
    let described = brokerctl(&broker, "--json topic describe * payments", "");
    assert_eq!(described.lines().count(), 3);
    assert_eq!(described.matches("\"retention.ms\":\"1000000\"").count(), 2);
    let (code, message) = try_brokerctl(&broker, "topic delete nothing-*", "").expect_err("none");
    assert!(code == 4 && message.contains("no topic matches"), "{message}");
    brokerctl(&broker, "topic delete nothing-* --if-exists", "");
    brokerctl(&broker, "topic delete orders-* --yes", "");
    assert_eq!(names("topic list"), ["payments"]);
    brokerctl(&broker, "topic delete nothing-* payments --if-exists", "");
    assert!(names("topic list").is_empty(), "a pattern without a match does not prevent the other deletions");
}

#[test]
fn a_support_bundle_has_all_sections_and_redacts_secrets() {
    let broker = RunningBroker::start(&[]);
    brokerctl(&broker, "topic create orders", "");
    let log = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(log.path(), "line-that-is-too-old\nsasl.jaas.config=hunter2\nnewest\n").expect("written");
    let line = format!(
        "bundle --topic orders --admin {} --admin 127.0.0.1:1 --log {} --lines 2",
        broker.admin,
        log.path().display()
    );
    let text = brokerctl(&broker, &line, "");
    for part in [
        "LOG DIRECTORY",
        "==== brokerctl topic describe orders",
        "broker_uptime_seconds",
        if cfg!(debug_assertions) { "build=\"development\"" } else { "build=\"release\"" },
        "newest",
        "failed: ",
    ] {
        assert!(text.contains(part), "{part} is missing in {text}");
    }
    assert!(
        text.contains("sasl.jaas.config=(hidden)")
            && !text.contains("hunter2")
            && !text.contains("line-that-is-too-old")
    );
}

#[test]
fn a_dev_cluster_is_started_stopped_and_purged() {
    let broker = RunningBroker::start(&[]);
    let home = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory on disk");
    let dir = home.path().join("dev");
    let dev = |line: &str| try_brokerctl(&broker, &format!("--json dev {line} --dir {}", dir.display()), "");
    // The cluster uses consecutive ports, some of which may be taken, so try several base ports.
    let mut base_ports =
        crate::harness::cluster::free_ports(9).into_iter().map(|port| 15_000 + port % 150 * 100);
    let start = format!("start --nodes 2 --memory 256M --broker {}", env!("CARGO_BIN_EXE_broker"));
    wait_until(|| {
        let port = base_ports.next().expect("some ports are free");
        let started = dev(&format!("{start} --port {port}"));
        if started.is_err() {
            dev("purge").expect("the purge succeeds");
        }
        started.is_ok()
    });
    let nodes = |line: &str| -> Value { serde_json::from_str(&dev(line).expect(line)).expect("JSON") };
    let running = nodes("status");
    let address = running[1]["address"].as_str().expect("an address").to_owned();
    let run = |line: &str| brokerctl(&broker, &format!("--bootstrap {address} {line}"), "");
    run("cluster --wait 60s");
    run("topic create orders");
    assert!(dev("start --nodes 3").is_err_and(|(code, message)| code == 1 && message.contains("2 nodes")));
    assert_eq!(nodes("stop")["stopped"], 2);
    assert!(nodes("status")[0]["pid"].is_null());
    dev(&start).expect("the cluster restarts");
    assert!(run("topic list").contains("orders"));
    dev("purge").expect("the purge succeeds");
    assert!(!dir.exists());
    assert!(dev("status").is_err_and(|(code, _)| code == 4));
}

#[test]
fn a_json_round_trip_preserves_keys_headers_and_timestamps() {
    let broker = RunningBroker::start(&[]);
    brokerctl(&broker, "topic create a --partitions 2", "");
    brokerctl(&broker, "topic create b --partitions 2", "");
    brokerctl(&broker, "produce a -K : -H from=test --null NULL --idempotent -z lz4", "k:v\nk:NULL\nl:w\n");
    let saved = brokerctl(&broker, "--json consume a", "");
    brokerctl(&broker, "produce b --json-input", &saved);
    let copied = brokerctl(&broker, "--json consume b", "");
    assert_eq!(copied, saved.replace("\"topic\":\"a\"", "\"topic\":\"b\""));
    let output = brokerctl(&broker, r"consume b --format %k=%s/%H{from}\n --null ~ --from @-1h", "");
    let mut lines: Vec<&str> = output.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, ["k=v/test", "k=~/test", "l=w/test"]);
    assert_eq!(brokerctl(&broker, "consume b --until @-1h", ""), "");
}

#[test]
fn a_group_resumes_from_its_committed_offsets_and_reports_its_lag() {
    let broker = RunningBroker::start(&[]);
    brokerctl(&broker, "topic create orders --partitions 3", "");
    brokerctl(&broker, "produce orders --partition 2", &numbers(1..=100));
    assert_eq!(brokerctl(&broker, "consume orders --group billing --count 60", ""), numbers(1..=60));
    let group = json(&broker, "group describe billing");
    assert_eq!(
        (&group["lag"], &group["state"], &group["type"]),
        (&40.into(), &"Empty".into(), &"consumer".into())
    );
    assert_eq!(brokerctl(&broker, "consume orders --group billing", ""), numbers(61..=100));
    assert_eq!(json(&broker, "group describe billing")["lag"], 0);
    let listed = json(&broker, "group list --type consumer --state empty");
    assert_eq!(listed[0]["group"], "billing", "{listed}");
    assert_eq!(json(&broker, "group list --type classic"), serde_json::json!([]));
    let (code, message) = try_brokerctl(&broker, "group describe biling", "").expect_err("misspelt");
    assert!(code == 4 && message.contains("did you mean 'billing'?"), "{message}");
}

#[test]
fn an_offset_reset_is_a_dry_run_without_execute() {
    let broker = RunningBroker::start(&[]);
    brokerctl(&broker, "topic create orders --partitions 2", "");
    brokerctl(&broker, "produce orders --partition 0", &numbers(1..=10));
    brokerctl(&broker, "group reset billing --topic orders:0 --to-offset 7 --execute", "");
    assert_eq!(json(&broker, "group describe billing")["lag"], 3);
    let plan = brokerctl(&broker, "group reset billing --all-topics --to-earliest", "");
    assert!(plan.ends_with("No changes were made. Add --execute to apply them.\n"), "{plan}");
    assert_eq!(json(&broker, "group describe billing")["lag"], 3);
    brokerctl(&broker, "group reset billing --all-topics --shift-by -100 --execute", "");
    assert_eq!(json(&broker, "group describe billing")["lag"], 10, "the offset is clamped to the log start");
    brokerctl(&broker, "group reset billing --topic orders --to-datetime -1h --execute", "");
    brokerctl(&broker, "group reset billing --topic orders --to-latest --execute", "");
    let exported = brokerctl(&broker, "group reset billing --all-topics --shift-by 0 --export", "");
    assert_eq!(exported, "orders,0,10\norders,1,0\n");
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(file.path(), "\u{feff}Topic;Partition;Offset\r\norders;0;4;\r\n").expect("written");
    let line = format!("group reset billing --from-file {} --execute", file.path().display());
    assert!(brokerctl(&broker, &line, "").ends_with("Done.\n"));
    assert_eq!(json(&broker, "group describe billing")["lag"], 6);
    let second_run = brokerctl(&broker, &line, "");
    assert!(second_run.ends_with("No changes were needed.\n"), "{second_run}");
    std::fs::write(file.path(), "other,orders,0,4\n").expect("written");
    let (code, message) = try_brokerctl(&broker, &line, "").expect_err("the file is for another group");
    assert!(code == 1 && message.contains("no offsets for group 'billing', only for 'other'"), "{message}");
    let (code, message) =
        try_brokerctl(&broker, "group reset biling --all-topics --to-earliest --execute", "")
            .expect_err("misspelt");
    assert!(code == 4 && message.contains("did you mean 'billing'?"), "{message}");
    brokerctl(&broker, "group delete billing --topic orders:0", "");
    assert_eq!(json(&broker, "group describe billing")["partitions"].as_array().map(Vec::len), Some(1));
    brokerctl(&broker, "group delete billing", "");
    assert_eq!(try_brokerctl(&broker, "group delete billing", "").expect_err("gone").0, 4);
    brokerctl(&broker, "group delete billing --if-exists", "");
}

#[test]
fn a_group_id_with_control_characters_is_escaped_in_text_and_preserved_in_json() {
    let broker = RunningBroker::start(&[]);
    brokerctl(&broker, "topic create orders", "");
    let id = "bill\ning\u{1b}[2J";
    brokerctl(&broker, &format!("group reset {id} --topic orders --to-offset 0 --execute"), "");
    let listed = brokerctl(&broker, "group list", "");
    assert!(listed.lines().count() == 2 && listed.contains(r"bill\ning\u{1b}[2J"), "{listed}");
    let described = brokerctl(&broker, "group describe --all", "");
    assert!(described.starts_with(r"group bill\ning\u{1b}[2J   "), "{described}");
    assert_eq!(json(&broker, "group list")[0]["group"], id);
}

#[test]
fn a_group_with_active_members_cannot_be_reset_or_deleted() {
    let broker = RunningBroker::start(&[]);
    brokerctl(&broker, "topic create orders", "");
    std::thread::scope(|scope| {
        let member =
            scope.spawn(|| brokerctl(&broker, "consume orders --group billing --follow --count 1", ""));
        let members = || match try_brokerctl(&broker, "--json group describe billing", "") {
            Ok(text) => {
                serde_json::from_str::<Value>(&text).expect("JSON")["members"].as_array().map(Vec::len)
            }
            Err(_) => None,
        };
        wait_until(|| members() == Some(1));
        let reset = "group reset billing --topic orders --to-earliest";
        let (code, message) = try_brokerctl(&broker, &format!("{reset} --execute"), "").expect_err("active");
        assert!(code == 1 && message.contains("has 1 active member (brokerctl at 127.0.0.1)"), "{message}");
        let plan = brokerctl(&broker, reset, "");
        assert!(plan.contains("Stop its consumers before using --execute"), "{plan}");
        let (code, message) = try_brokerctl(&broker, "group delete billing", "").expect_err("active");
        assert!(code == 1 && message.contains("NON_EMPTY_GROUP"), "{message}");
        brokerctl(&broker, "produce orders", "the end\n");
        assert_eq!(member.join().expect("no panic"), "the end\n");
    });
    let group = json(&broker, "group describe billing");
    assert_eq!(
        (&group["members"], &group["lag"]),
        (&serde_json::json!([]), &0.into()),
        "the member has committed and left"
    );
}

#[test]
fn configs_are_described_with_their_source_and_altered() {
    let broker = RunningBroker::start(&[]);
    brokerctl(&broker, "topic create orders", "");
    brokerctl(&broker, "config set topic orders retention.ms=7200000 cleanup.policy=compact,delete", "");
    let get = |line: &str| json(&broker, &format!("config get {line}"))[0].clone();
    let entry = get("topic orders retention.ms");
    assert_eq!(
        (&entry["value"], &entry["source"], &entry["type"]),
        (&"7200000".into(), &"topic".into(), &"long".into())
    );
    assert!(entry["documentation"].as_str().is_some_and(|text| text.len() > 20), "{entry}");
    brokerctl(&broker, "config set topic orders cleanup.policy-=compact", "");
    assert_eq!(get("topic orders cleanup.policy")["value"], "delete");
    brokerctl(&broker, "config unset topic orders retention.ms", "");
    assert_eq!(get("topic orders retention.ms")["source"], "default");
    let (code, message) =
        try_brokerctl(&broker, "config get topic orders retention.mss", "").expect_err("misspelt");
    assert!(code == 4 && message.contains("did you mean 'retention.ms'?"), "{message}");
    for bad in ["retention.ms=soon", "no.such.thing=1"] {
        let (code, message) =
            try_brokerctl(&broker, &format!("config set topic orders {bad}"), "").expect_err("bad");
        assert!(code == 1 && message.contains("INVALID_CONFIG"), "{message}");
    }
    let listed = brokerctl(&broker, "config get broker 1 --all --verbose", "");
    assert!(listed.contains("log.retention"), "{listed}");
}

#[test]
fn records_are_deleted_only_with_execute() {
    let broker = RunningBroker::start(&[]);
    brokerctl(&broker, "topic create orders", "");
    brokerctl(&broker, "produce orders", &numbers(1..=10));
    brokerctl(&broker, "records delete orders --before 4", "");
    assert_eq!(brokerctl(&broker, "consume orders", ""), numbers(1..=10));
    brokerctl(&broker, "records delete orders --before 4 --execute", "");
    assert_eq!(brokerctl(&broker, "consume orders", ""), numbers(5..=10));
    let (code, message) = try_brokerctl(&broker, "consume orders --from 2", "").expect_err("gone");
    assert!(code == 1 && message.contains("orders-0 at offset 2"), "{message}");
}

#[test]
fn the_cluster_command_shows_the_broker_and_its_log_directory() {
    let broker = RunningBroker::start(&["--node-id", "7"]);
    let cluster = json(&broker, "cluster");
    assert_eq!((&cluster["controller"], &cluster["brokers"][0]["id"]), (&7.into(), &7.into()));
    assert_eq!(cluster["brokers"][0]["address"], broker.kafka.to_string());
    assert!(cluster["log_dirs"][0]["path"].as_str().is_some_and(|path| path.contains("data")), "{cluster}");
    assert!(brokerctl(&broker, "cluster", "").contains("LOG DIRECTORY"));
}

#[test]
fn json_records_keep_their_numbers_key_order_and_nulls() {
    let broker = RunningBroker::start(&[]);
    brokerctl(&broker, "topic create a", "");
    brokerctl(&broker, "topic create b", "");
    let value = r#"{"z":12345678901234567890123,"a":0.10000000000000000001,"z":1e999}"#;
    let lines = format!("{{\"b\":1,\"a\":2}}|{value}\nnull|null\n1|NULL\n");
    let types = "--key-type json --value-type json";
    brokerctl(&broker, &format!("produce a -K | --null NULL {types}"), &lines);
    let saved = brokerctl(&broker, &format!("--json consume a {types}"), "");
    assert!(saved.contains(value), "{saved}");
    brokerctl(&broker, &format!("produce b --json-input {types}"), &saved);
    assert_eq!(brokerctl(&broker, r"consume b --format %k|%s\n --null NULL", ""), lines);
}

#[test]
fn json_input_keeps_long_numbers_header_order_and_binary_header_names() {
    let broker = RunningBroker::start(&[]);
    brokerctl(&broker, "topic create a", "");
    let input = r#"{"value":12345678901234567890123,"headers":{"z":"1","a":"2","z":"3"}}"#;
    brokerctl(&broker, "produce a --json-input", input);
    assert_eq!(brokerctl(&broker, "consume a --format %s/%h", ""), "12345678901234567890123/z=1,a=2,z=3");
    brokerctl(&broker, "produce a --json-input", r#"{"value":"v","headers":[[{"hex":"ff"},"1"]]}"#);
    assert_eq!(json(&broker, "consume a --from 1")["headers"], serde_json::json!([[{ "hex": "ff" }, "1"]]));
}

/// Opens a transaction with one record in partition 0 of the topic.
fn begin_transaction(broker: &RunningBroker, id: &str, topic: &str) {
    let mut client = Client::new(broker);
    let find =
        FindCoordinatorRequest { key_type: 1, coordinator_keys: vec![id.into()], ..Default::default() };
    wait_until(|| client.call(&find, 4, |response| response.coordinators[0].error_code) == 0);
    let init = InitProducerIdRequest {
        transactional_id: Some(id.into()),
        transaction_timeout_ms: 600_000,
        ..Default::default()
    };
    let mut options = BatchOptions { base_sequence: 0, is_transactional: true, ..BatchOptions::default() };
    wait_until(|| {
        client.call(&init, 5, |response| {
            (options.producer_id, options.producer_epoch) = (response.producer_id, response.producer_epoch);
            response.error_code == 0
        })
    });
    let mut batch = BatchBuilder::new(options);
    batch.append(1_700_000_000_000, None, Some(b"open"), &[]);
    let batch = batch.build().expect("not compressed");
    let data = PartitionProduceData { records: Some(Records::Borrowed(&batch)), ..Default::default() };
    let request = ProduceRequest {
        transactional_id: Some(id.into()),
        acks: -1,
        timeout_ms: 10_000,
        topic_data: Few::one(TopicProduceData {
            name: topic.into(),
            partition_data: Few::one(data),
            ..Default::default()
        }),
        ..Default::default()
    };
    assert_eq!(
        client.call(&request, 12, |response| response.responses[0].partition_responses[0].error_code),
        0
    );
}

#[test]
fn a_live_transaction_is_aborted_only_by_force() {
    let broker = RunningBroker::start(&[]);
    for topic in ["live", "hanging"] {
        brokerctl(&broker, &format!("topic create {topic}"), "");
        begin_transaction(&broker, &format!("{topic}-id"), topic);
    }
    let end = |topic: &str| {
        json(&broker, &format!("topic describe {topic}"))["partitions"][0]["log_end_offset"].clone()
    };
    let (code, message) = try_brokerctl(&broker, "txn abort live 0 0 --execute", "").expect_err("it is live");
    assert!(code == 1 && message.contains("'live-id'") && message.contains("--force"), "{message}");
    assert_eq!(json(&broker, "txn abort live 0 0")["live_transactional_id"], "live-id");
    assert_eq!(end("live"), 1, "no marker was written");
    brokerctl(&broker, "txn abort live 0 0 --execute --force", "");
    assert_eq!(end("live"), 2);

    brokerctl(&broker, "topic delete __transaction_state", "");
    brokerctl(&broker, "txn abort hanging 0 0 --execute", "");
    assert_eq!(end("hanging"), 2);
}

#[test]
fn a_transaction_that_acls_hide_is_aborted_only_by_force() {
    for acl in [
        "User:other --transactional-id *",
        "User:other --transactional-id live-id",
        "User:* --deny --transactional-id live*",
    ] {
        let broker = RunningBroker::start(&[
            "--set=authorizer_class_name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "--set=allow_everyone_if_no_acl_found=true",
        ]);
        brokerctl(&broker, "topic create live", "");
        begin_transaction(&broker, "live-id", "live");
        brokerctl(&broker, &format!("acl add {acl} --operation all"), "");
        wait_until(|| json(&broker, "txn abort live 0 0")["live_transactional_id"].is_null());
        let (code, message) =
            try_brokerctl(&broker, "txn abort live 0 0 --execute", "").expect_err("it may be live");
        assert!(code == 1 && message.contains("DESCRIBE") && message.contains("--force"), "{message}");
        assert_eq!(json(&broker, "txn abort live 0 0 --execute --force")["aborted"], true);
    }
}

#[test]
fn an_idle_consumer_stops_and_headers_print_as_in_kafka() {
    let broker = RunningBroker::start(&[]);
    brokerctl(&broker, "produce t --header-separator ;", "a=1,b=2;x\n;y\n");
    assert_eq!(brokerctl(&broker, "consume t --format %j;", ""), "a:1,b:2;NO_HEADERS;");
    for group in ["", " --group g"] {
        let line = format!("consume t --follow --from latest --idle-timeout-ms 1{group}");
        assert_eq!(brokerctl(&broker, &line, ""), "");
    }
}
