//! Tests of the audit records, and of their topic.

use std::io::Write;

use coord::names::AUDIT_TOPIC;
use protocol::frame::encode_request;
use protocol::messages::*;
use protocol::zookeeper::{self, Acl};
use serde_json::{Value, json};

use super::deployment::{Deployment, Node};
use crate::client::Client;
use crate::harness::brokerctl::{brokerctl, try_brokerctl};
use crate::harness::cluster::RunningCluster;
use crate::harness::http::{TOKEN, delete, get, http, post};
use crate::harness::service::Service;
use crate::harness::{RunningBroker, metric_sum, wait_until};
use crate::znodes::{self, ZOOKEEPER_FLAGS, with_error_code};

pub(super) const ENABLE_TOPIC: &str = "audit_topic_enable=true";

fn wait_until_written(node: &RunningBroker) {
    wait_until(|| {
        let metrics = http(node, "GET", "/metrics", &[], "");
        assert_eq!(metrics.status, 200);
        metric_sum(&String::from_utf8_lossy(&metrics.body), "broker_audit_queued_records") == 0.0
    });
}

/// The records of the topic, without those that a retry has duplicated.
pub(super) fn read(broker: &RunningBroker) -> Vec<Value> {
    wait_until_written(broker);
    let page = get(broker, &format!("/v1/topics/{AUDIT_TOPIC}/records?oldest&limit=500"));
    let rows = page["records"].as_array().expect("a list");
    assert!(rows.len() < 500 && page["errors"] == json!([]), "{page}");
    let mut records: Vec<Value> = Vec::new();
    for row in rows {
        let record: Value = serde_json::from_str(row["value"]["text"].as_str().expect("text")).expect("JSON");
        if records.iter().all(|earlier| earlier["id"] != record["id"]) {
            records.push(record);
        }
    }
    records
}

/// The records of the standalone broker and of the cluster.
pub(super) fn all_records(deployment: &Deployment) -> Vec<Value> {
    for node in [Node::ControllerOnly, Node::UnconfiguredBroker] {
        wait_until_written(deployment.node(node));
    }
    [Node::Standalone, Node::SecuredBroker].iter().flat_map(|node| read(deployment.observer(*node))).collect()
}

/// The operation, resource, old value, new value and outcome of each record.
pub(super) fn changes(broker: &RunningBroker) -> Vec<Value> {
    let fields = ["operation", "resource", "old", "new", "outcome"];
    read(broker).iter().map(|record| fields.iter().map(|field| record[field].clone()).collect()).collect()
}

pub(super) fn start(flags: &[&str]) -> RunningBroker {
    RunningBroker::start(&[&["--set", ENABLE_TOPIC], flags].concat())
}

#[test]
fn a_record_has_the_old_and_the_new_value_and_no_secret() {
    let mut token = tempfile::NamedTempFile::new().expect("a private file");
    token.write_all(TOKEN.as_bytes()).expect("written");
    let broker = start(&[
        &format!("--set=admin_token_file={}", token.path().display()),
        "--set=authorizer_class_name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "--set=super_users=User:ANONYMOUS",
    ]);
    for (line, input) in [
        ("topic create t --partitions 1 --config retention.ms=5000000", ""),
        ("topic alter t --set retention.ms=6000000 --check", ""),
        ("topic alter t --set retention.ms=7000000", ""),
        ("produce t", "a\nb\n"),
        ("consume t --group g --count 2", ""),
        ("group reset g --topic t --to-offset 1 --execute", ""),
        ("acl add User:bob --group g --operation delete", ""),
        ("acl remove User:bob --group g --operation delete", ""),
    ] {
        brokerctl(&broker, line, input);
    }
    try_brokerctl(&broker, "config set broker all ssl.key.password=hunter2", "").expect_err("not dynamic");
    brokerctl(&broker, "user set bob", "hunter2\n");

    let created =
        json!({ "partitions": 1, "replication_factor": -1, "configs": { "retention.ms": "5000000" } });
    let acl = json!({
        "resource_type": "GROUP", "resource_name": "g", "pattern_type": "LITERAL", "principal": "User:bob",
        "host": "*", "operation": "DELETE", "permission": "ALLOW",
    });
    let mechanisms = |value: Value| json!({ "SCRAM-SHA-256": value, "SCRAM-SHA-512": value });
    let (absent, credentials) = (mechanisms(Value::Null), mechanisms(json!({ "iterations": 4096 })));
    assert_eq!(
        changes(&broker),
        [
            json!(["CreateTopics", "t", null, created, "success"]),
            json!(["IncrementalAlterConfigs", "t", { "retention.ms": "5000000" }, { "retention.ms": "7000000" }, "success"]),
            json!(["OffsetCommit", "g", { "t-0": 2 }, { "t-0": 1 }, "success"]),
            json!(["CreateAcls", "g", null, acl, "success"]),
            json!(["DeleteAcls", "g", acl, null, "success"]),
            json!(["IncrementalAlterConfigs", "", { "ssl.key.password": null }, { "ssl.key.password": "[hidden]" }, "failed"]),
            json!(["AlterUserScramCredentials", "bob", absent, credentials, "success"]),
        ]
    );
}

#[test]
fn repairs_and_restores_are_recorded_with_the_values_that_the_operator_gave() {
    let broker = start(&[]);
    let generations = vec![1, 0xf32b_2080_d578_f582_u64 as i64];
    let request = rebuild_log::RebuildLogRequest { topic: "t".into(), generations, ..Default::default() };
    Client::new(&broker).call(&request, 0, |_| ());
    for line in
        ["topic restore t", "topic restore t --at 2026-01-01T00:00:00Z", "cluster restore file:///none"]
    {
        try_brokerctl(&broker, line, "").expect_err("no bucket");
    }
    assert_eq!(
        Vec::from_iter(read(&broker).iter().map(|record| record["new"].clone())),
        [
            json!({ "partition": 0, "generations": ["0000000000000001", "f32b2080d578f582"] }),
            json!({ "source": "t", "cluster": null, "time_ms": null }),
            json!({ "source": "t", "cluster": null, "time_ms": 1_767_225_600_000_i64 }),
            json!({ "backup": null, "cluster": null, "time_ms": null, "allow_partial": false, "force": false }),
        ]
    );
}

#[test]
fn changes_of_schemas_and_znodes_have_one_record_each() {
    let broker = start(&ZOOKEEPER_FLAGS);
    for _ in 0..2 {
        let schema = json!({ "schema": r#""string""# });
        assert_eq!(post(&broker, "/v1/registry/subjects/s/versions", &schema).0, 200);
    }
    brokerctl(&broker, "schema delete s", "");
    assert_eq!(post(&broker, "/v1/znodes", &json!({ "path": "/a", "data": "secret" })).0, 200);
    let acl = vec![Acl::OPEN, Acl { permissions: 1, scheme: "digest".into(), id: "bob:c2VjcmV0".into() }];
    let request = zookeeper::Request::SetAcl { path: "/a", acl, version: -1 };
    with_error_code(znodes::connect(&broker).call(&request, |_| ())).expect("allowed");
    assert_eq!(delete(&broker, "/v1/znodes?path=/a"), 200);
    let assignment = json!({ "version": 1, "partitions": { "0": [1] } }).to_string();
    assert_eq!(
        post(&broker, "/v1/znodes", &json!({ "path": "/brokers/topics/t", "data": assignment })).0,
        200
    );

    let subject = |live: Value, deleted: Value| json!({ "ids_by_version": live, "soft_deleted": deleted, "config": null, "mode": null });
    let registered = subject(json!({ "1": 1 }), json!({}));
    assert_eq!(
        changes(&broker),
        [
            json!(["RegisterSchema", "s", subject(json!({}), json!({})), registered, "success"]),
            json!(["DeleteSchema", "s", registered, subject(json!({}), json!({ "1": 1 })), "success"]),
            json!(["SetZnode", "/a", null, { "bytes": 6 }, "success"]),
            json!([
                "SetZnodeAcl",
                "/a",
                ["world:anyone:rwcda"],
                ["world:anyone:rwcda", "digest:bob:r"],
                "success"
            ]),
            json!(["DeleteZnode", "/a", { "bytes": 6, "version": 0 }, null, "success"]),
            json!(["SetZnode", "/brokers/topics/t", null, { "bytes": assignment.len() }, "success"]),
        ]
    );
}

#[test]
fn no_client_can_create_forge_or_shorten_the_audit_topic() {
    let broker = RunningBroker::start(&ZOOKEEPER_FLAGS);
    try_brokerctl(&broker, "topic create __audit_log", "").expect_err("reserved");
    assert_eq!(post(&broker, "/v1/topics", &json!({ "name": AUDIT_TOPIC })).0, 409);
    let assignment = json!({ "version": 1, "partitions": { "0": [1] } }).to_string();
    znodes::create(&mut znodes::connect(&broker), "/brokers/topics/__audit_log", &assignment, 0)
        .expect_err("reserved");
    assert_eq!(http(&broker, "GET", "/v1/topics/__audit_log", &[], "").status, 404);

    let broker = start(&ZOOKEEPER_FLAGS);
    brokerctl(&broker, "topic create t", "");
    let first = read(&broker).remove(0);
    let attempts = [
        "topic delete __audit_log",
        "topic alter __audit_log --partitions 2",
        "config set topic __audit_log retention.ms=1",
        "config set topic __audit_log cleanup.policy=compact",
        "config unset topic __audit_log retention.bytes",
        "records delete __audit_log --before 1 --execute",
    ];
    for line in attempts {
        let (exit_code, message) = try_brokerctl(&broker, line, "").expect_err(line);
        assert_ne!(exit_code, 2, "{line}: {message}");
    }
    try_brokerctl(&broker, "produce __audit_log", "{}\n").expect_err("internal");
    assert!(post(&broker, "/v1/topics/__audit_log/records", &json!({ "value": "{}" })).0 >= 400);
    assert!(delete(&broker, "/v1/topics/__audit_log") >= 400);
    znodes::create(&mut znodes::connect(&broker), "/admin/delete_topics/__audit_log", "", 0)
        .expect_err("protected");
    let records = read(&broker);
    assert_eq!(records[0], first);
    let outcomes: Vec<&Value> = records[1..].iter().map(|record| &record["outcome"]).collect();
    assert!(
        outcomes.len() >= attempts.len()
            && outcomes.iter().all(|outcome| *outcome == "denied" || *outcome == "failed"),
        "{records:?}"
    );
}

#[test]
fn denied_requests_are_recorded_unless_they_name_no_partition_or_come_from_a_member() {
    fn send<'a>(broker: &RunningBroker, client_id: &str, request: &impl protocol::Request<'a>, version: i16) {
        let frame = encode_request(1, Some(client_id), request, version).expect("encodable").concat();
        Client::new(broker).call_raw(&frame).expect("a response");
    }
    let broker =
        start(&["--set=authorizer_class_name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"]);
    send(&broker, "x", &DeleteRecordsRequest { topics: vec![Default::default()], ..Default::default() }, 1);
    let mut moves = AlterReplicaLogDirsRequest { dirs: vec![Default::default()], ..Default::default() };
    moves.dirs[0].topics.push(Default::default());
    send(&broker, "x", &moves, 1);
    let mut markers = WriteTxnMarkersRequest { markers: vec![Default::default()], ..Default::default() };
    markers.markers[0].topics.push(Default::default());
    send(&broker, "x", &markers, 1);
    let mut commit = OffsetCommitRequest {
        group_id: "admin".into(),
        generation_id_or_member_epoch: -1,
        topics: vec![Default::default()],
        ..Default::default()
    };
    send(&broker, "adminclient-1", &commit, 7);
    commit.topics[0].partitions.push(Default::default());
    let mut connection = Client::new(&broker);
    for (client_id, group, generation, version) in [
        ("adminclient-1", "member", 1, 8),
        ("rdkafka", "first", -1, 8),
        ("consumer-admin-1", "first", -1, 7),
        ("rdkafka", "second", -1, 0),
        ("rdkafka", "first", -1, 2),
        ("rdkafka", "second", -1, 2),
        ("adminclient-1", "second", -1, 7),
    ] {
        (commit.group_id, commit.generation_id_or_member_epoch) = (group.into(), generation);
        let frame = encode_request(1, Some(client_id), &commit, version).expect("encodable").concat();
        connection.call_raw(&frame).expect("a response");
    }
    drop(connection);
    wait_until_written(&broker);
    let (_, dir) = broker.terminate_keeping_data();
    let records = read(&RunningBroker::start_in(dir, &["--set", ENABLE_TOPIC]));
    let groups = Vec::from_iter(records.iter().map(|record| &record["resource"]));
    assert_eq!(groups, ["first", "first", "second", "first", "second", "second"], "{records:?}");
    assert!(records.iter().all(|record| record["outcome"] == "denied"), "{records:?}");
}

#[test]
fn a_console_change_that_fails_early_or_late_has_one_record() {
    let broker = start(&[]);
    brokerctl(&broker, "topic create t --partitions 1", "");
    let hanging = json!({ "topic": "t", "partition": 0, "start_offset": 0 });
    assert_eq!(delete(&broker, "/v1/user?name=bob&other=secret"), 404);
    assert_eq!(post(&broker, "/v1/transaction/abort?id=x", &json!({})).0, 404);
    assert_eq!(post(&broker, "/v1/transactions/hanging/abort", &hanging).0, 404);
    assert_eq!(post(&broker, "/v1/users", &json!({ "name": "bob", "password": "" })).0, 400);
    assert_eq!(delete(&broker, "/v1/topics/absent"), 404);
    assert_eq!(post(&broker, "/v1/topics/absent/records", &json!({ "value": "v" })).0, 404);
    let early = |path: &str, new: Value| json!(["HttpRequest", path, null, new, "failed"]);
    assert_eq!(
        changes(&broker)[1..],
        [
            early("/v1/user", json!({ "method": "DELETE", "name": "bob" })),
            early("/v1/transaction/abort", json!({ "method": "POST", "id": "x" })),
            early("/v1/transactions/hanging/abort", json!({ "method": "POST" })),
            early("/v1/users", json!({ "method": "POST" })),
            json!(["DeleteTopics", "absent", null, null, "failed"]),
        ]
    );
}

#[test]
fn a_change_in_a_read_only_console_is_recorded_as_denied() {
    let broker = start(&["--set=console=read-only"]);
    assert_eq!(delete(&broker, "/v1/topics/t"), 403);
    let new = json!({ "method": "DELETE" });
    assert_eq!(changes(&broker), [json!(["HttpRequest", "/v1/topics/t", null, new, "denied"])]);
}

#[test]
fn a_denied_deletion_of_a_user_in_the_console_has_one_record() {
    let broker = start(&[
        "--set=listeners=SASL_PLAINTEXT://127.0.0.1:0",
        r#"--set=bootstrap_users=user_alice="password" user_bob="password""#,
        "--set=authorizer_class_name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    ]);
    let alice = Service::new(&broker, "admin").as_user("alice", "password");
    assert_eq!(alice.send("DELETE /v1/user?name=bob").0, 403);
    let broker = RunningBroker::start_in(broker.terminate_keeping_data().1, &["--set", ENABLE_TOPIC]);
    let new = json!({ "method": "DELETE", "name": "bob" });
    assert_eq!(changes(&broker), [json!(["HttpRequest", "/v1/user", null, new, "denied"])]);
    assert_eq!(read(&broker)[0]["principal"], "User:alice");
}

#[test]
fn a_request_with_too_many_offsets_closes_the_connection() {
    let broker = start(&[]);
    for (count, is_served) in [(1, true), (100_001, false)] {
        let mut request = OffsetDeleteRequest { topics: vec![Default::default()], ..Default::default() };
        request.topics[0].partitions = std::iter::repeat_n(Default::default(), count).collect();
        let frame = encode_request(1, None, &request, 0).expect("encodable").concat();
        assert_eq!(Client::new(&broker).call_raw(&frame).is_some(), is_served);
    }
}

#[test]
fn a_node_that_bypasses_the_audit_topic_warns() {
    let broker = start(&[]);
    brokerctl(&broker, "topic create t", "");
    wait_until_written(&broker);
    let (_, dir) = broker.terminate_keeping_data();
    let log = tempfile::NamedTempFile::new().expect("a file");
    let mut broker = RunningBroker::launch_logging(dir.path(), &[], log.path());
    broker.wait_until_ready();
    brokerctl(&broker, "topic create u", "");
    wait_until(|| std::fs::read_to_string(log.path()).expect("text").contains("set audit_topic_enable=true"));
}

#[test]
fn records_survive_a_clean_stop_and_the_retention_follows_its_setting() {
    let broker = start(&[]);
    brokerctl(&broker, "topic create t", "");
    let (_, dir) = broker.terminate_keeping_data();
    let broker =
        RunningBroker::start_in(dir, &["--set", ENABLE_TOPIC, "--set=audit_topic_retention_ms=987654321"]);
    assert_eq!(read(&broker)[0]["resource"], "t");
    wait_until(|| get(&broker, "/v1/topics/__audit_log/configs").to_string().contains("987654321"));

    let (_, dir) = broker.terminate_keeping_data();
    let broker = RunningBroker::start_in(dir, &["--set", ENABLE_TOPIC]);
    brokerctl(&broker, "topic create u", "");
    assert_eq!(read(&broker)[1]["resource"], "u");
    assert!(get(&broker, "/v1/topics/__audit_log/configs").to_string().contains("987654321"));
}

#[test]
fn records_wait_for_the_topic_until_the_upgrade_is_finalized() {
    let dir = crate::upgrade::unpack("version-1-stopped.tar.gz");
    let broker = RunningBroker::start_in(dir, &["--set", ENABLE_TOPIC, "--set=journal_file_bytes=1M"]);
    brokerctl(&broker, "topic create early", "");
    assert_eq!(broker.metric("broker_audit_queued_records"), 1.0);
    assert_eq!(http(&broker, "GET", "/v1/topics/__audit_log", &[], "").status, 404);
    brokerctl(&broker, "cluster finalize", "");
    assert_eq!(read(&broker)[0]["resource"], "early");
}

#[test]
fn an_operators_change_has_one_record_on_whichever_node_handles_it() {
    let mut cluster = RunningCluster::start(3, &[]);
    brokerctl(cluster.node(1), "topic create t --partitions 1", "");
    brokerctl(cluster.node(1), "group reset g --topic t --to-offset 0 --execute", "");
    let records = |cluster: &RunningCluster, id: usize, operation: &str| -> Vec<Value> {
        let log = cluster.log(id);
        let lines = log.lines().filter_map(|line| line.split_once("administrative change record="));
        let records = lines.map(|(_, record)| serde_json::from_str::<Value>(record).expect("JSON"));
        records.filter(|record| record["operation"] == operation).collect()
    };
    // One node is the group's coordinator, and the others send the request to it.
    (1..=3).for_each(|id| drop(http(cluster.node(id), "DELETE", "/v1/group?id=g", &[], "")));
    let deletions = Vec::from_iter((1..=3).flat_map(|id| records(&cluster, id, "DeleteGroups")));
    assert!(deletions.iter().all(|record| record["principal"] == "operator"), "{deletions:?}");
    let successes = deletions.iter().filter(|record| record["outcome"] == "success").count();
    assert_eq!((deletions.len(), successes), (3, 1), "{deletions:?}");

    cluster.kill(2);
    cluster.kill(3);
    assert!(post(cluster.node(1), "/v1/topics/t/partitions", &json!({ "count": 2 })).0 >= 500);
    wait_until(|| !records(&cluster, 1, "CreatePartitions").is_empty());
    assert_eq!(records(&cluster, 1, "CreatePartitions")[0]["outcome"], "unknown");
}
