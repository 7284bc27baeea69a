//! Tests of the topics, configs, ACLs, quotas and schemas that follow a mirror's source.

use super::*;
use crate::harness::brokerctl::json;

const AUTHORIZER: [&str; 2] = [
    "authorizer_class_name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super_users=User:ANONYMOUS",
];

/// Each ACL as `PRINCIPAL RESOURCE`.
fn acls(broker: &RunningBroker) -> Vec<String> {
    let text = |acl: &Value| format!("{} {}", acl["principal"], acl["resource_name"]).replace('"', "");
    let mut acls: Vec<_> = json(broker, "acl list").as_array().expect("a list").iter().map(text).collect();
    acls.sort();
    acls
}

/// Waits for a pass that starts after this call: only such a pass can find the new topic.
pub(super) fn await_pass(target: &RunningBroker, source: &RunningBroker, topic: &str) {
    run(source, &format!("topic create {topic}"));
    await_copied(target, source, topic);
}

fn register(broker: &RunningBroker, subject: &str, kind: &str) -> Result<String, (u8, String)> {
    let file = tempfile::NamedTempFile::new().expect("created");
    fs::write(file.path(), format!("\"{kind}\"")).expect("written");
    try_brokerctl(broker, &format!("schema register {subject} {} --type avro", file.path().display()), "")
}

fn schema_id(broker: &RunningBroker, subject: &str) -> Option<i64> {
    let text = try_brokerctl(broker, &format!("--json schema get {subject}"), "").ok()?;
    serde_json::from_str::<Value>(&text).ok()?["id"].as_i64()
}

#[test]
fn partitions_configs_and_quotas_follow_except_for_local_configs() {
    let (source, target) = Site::pair();
    run(
        &source,
        "topic create orders --config retention.ms=1234567 --config segment.ms=7654321 --config flush.ms=4321 --config min.insync.replicas=2",
    );
    run(&source, "quota set --user ann producer_byte_rate=123456");
    create(&target, &source, "");
    wait_until(|| run(&target, "quota list").contains("ann"));
    let configs = run(&target, "topic describe orders");
    assert!(
        configs.contains("1234567") && configs.contains("7654321") && !configs.contains("flush.ms"),
        "{configs}"
    );

    assert!(configs.contains("min.insync.replicas"), "{configs}");

    run(&target, "topic alter orders --set retention.ms=1111111 --set flush.messages=55555");
    assert!(error_of(&target, "topic alter orders --set cleanup.policy=compact").contains("Change it there"));
    run(&source, "topic alter orders --partitions 3 --unset segment.ms");
    run(&source, "quota set --user ann producer_byte_rate=");
    wait_until(|| !run(&target, "quota list").contains("ann"));
    await_copied(&target, &source, "orders");
    let configs = run(&target, "topic describe orders");
    assert!(
        configs.contains("1234567") && configs.contains("55555") && !configs.contains("7654321"),
        "{configs}"
    );
}

#[test]
fn acls_precede_records_and_outlive_the_source_topic() {
    let (source, target) = (Site::start(&AUTHORIZER), Site::start(&AUTHORIZER));
    run(&source, "topic create orders");
    run(&source, "acl add User:ann --topic o* --operation read");
    run(&source, "acl add User:eve --topic orders --operation all --deny");
    run(&source, "acl add User:bob --topic unrelated --operation read");
    run(&target, "acl add User:own --topic orders --operation read");
    create(&target, &source, "--topic o*");
    await_copied(&target, &source, "orders");
    assert_eq!(acls(&target), ["User:ann orders", "User:eve orders", "User:own orders"]);

    run(&source, "topic delete orders --yes");
    run(&source, "acl remove User:ann --topic o* --operation read");
    run(&source, "acl remove User:eve --topic orders --operation all --deny");
    await_pass(&target, &source, "other");
    assert_eq!(acls(&target), ["User:eve orders", "User:own orders"]);
    assert!(await_problem(&target, "source_topic_gone").contains("orders"));
}

/// Two clusters with authorizers. In the first, `ann` and `bob` may read the topic `orders`.
fn pair_with_readers() -> (Site, Site) {
    let (east, west) = (Site::start(&AUTHORIZER), Site::start(&AUTHORIZER));
    run(&east, "topic create orders");
    for user in ["ann", "bob"] {
        run(&east, &format!("acl add User:{user} --topic orders --operation read"));
    }
    (east, west)
}

#[test]
fn revocations_and_quotas_reach_the_former_source_after_a_promotion() {
    let (east, west) = pair_with_readers();
    run(&east, "quota set --user ann producer_byte_rate=123456");
    create(&west, &east, "");
    run(&west, &format!("mirror promote dr --reverse-from {} --wait 45", west.kafka));
    run(&west, "acl remove User:bob --topic orders --operation read");
    run(&west, "quota set --user ann producer_byte_rate=654321");
    wait_until(|| run(&east, "quota list").contains("654321"));
    assert_eq!(acls(&east), ["User:ann orders"]);
}

#[test]
fn a_failback_warns_of_grants_that_were_revoked_during_a_drill() {
    let (east, west) = pair_with_readers();
    create(&west, &east, "");
    wait_until(|| acls(&west).len() == 2 && try_brokerctl(&west, "topic describe orders", "").is_ok());
    run(&west, "mirror failover dr --keep-source --wait 45");
    run(&east, "acl remove User:bob --topic orders --operation read");
    run(&west, "mirror failover dr --wait 45");
    await_state(&east, "fenced");
    let output = run(&east, &format!("mirror failback dr --from {} --dry-run", west.kafka));
    assert!(output.contains("revoked here (1, ") && output.contains("User:bob"), "{output}");
}

#[test]
fn copied_grants_open_neither_local_topics_nor_the_saved_records_of_another_topic() {
    let (source, target) = (Site::start(&AUTHORIZER), Site::start(&AUTHORIZER));
    run(&source, "topic create orders");
    run(&target, "topic create own");
    for (user, topic) in [("ann", "o*"), ("bob", "own"), ("eve", "orders.*")] {
        run(&source, &format!("acl add User:{user} --topic {topic} --operation read"));
    }
    create(&target, &source, "");
    await_copied(&target, &source, "orders");
    assert_eq!(acls(&target), ["User:ann orders", "User:eve orders."]);

    run(&target, "mirror failover dr --keep-source --wait 45");
    brokerctl(&target, "produce orders", "secret\n");
    run(&target, "mirror failback dr --wait 45");
    let listed = json(&target, "acl list");
    let saved =
        listed.as_array().expect("a list").iter().filter(|acl| acl["resource_name"] == "orders.diverged");
    let text =
        |acl: &Value| format!("{} {}", acl["principal"], acl["permission"]).replace('"', "").to_lowercase();
    assert_eq!(saved.map(text).collect::<Vec<_>>(), ["user:ann allow", "user:eve deny"]);
}

#[test]
fn a_protected_topic_is_copied_to_a_cluster_without_an_authorizer_only_with_the_no_access_flag() {
    let (source, target) = (Site::start(&AUTHORIZER), Site::start(&[]));
    run(&source, "topic create payroll");
    create(&target, &source, "");
    assert!(await_problem(&target, "topic_skipped").contains("--no-access"));
    assert!(!run(&target, "topic list").contains("payroll"));
    run(&target, &format!("mirror update {MIRROR} --no-access"));
    await_copied(&target, &source, "payroll");
}

#[test]
fn schemas_keep_their_ids_and_are_read_only_until_a_failover() {
    let (mut source, target) = Site::pair();
    run(&source, "topic create orders");
    register(&source, "a", "string").expect("registered");
    register(&source, "b", "int").expect("registered");
    create(&target, &source, "");
    wait_until(|| schema_id(&target, "b") == Some(2));
    assert!(register(&target, "c", "long").expect_err("read-only").1.contains("mirror dr"));

    run(&source, "schema delete b --yes");
    run(&source, "schema delete b --permanent --yes");
    register(&source, "b", "float").expect("registered");
    wait_until(|| schema_id(&target, "b") == Some(3));

    source.kill();
    run(&target, &format!("mirror failover {MIRROR}"));
    register(&target, "c", "long").expect("writable");
    assert!(schema_id(&target, "c") > Some(100_003));
}

#[test]
fn a_fenced_cluster_rejects_schemas() {
    let (source, target) = super::commands::mirrored_pair();
    run(&target, "mirror promote dr --wait 45");
    assert!(register(&source, "a", "string").expect_err("read-only").1.contains("mirror dr"));
}

#[test]
fn a_conflicting_registry_is_left_unchanged_and_delays_a_promotion() {
    let (source, target) = Site::pair();
    register(&source, "a", "string").expect("registered");
    register(&target, "own", "int").expect("registered");
    create(&target, &source, "");
    assert!(await_problem(&target, "sync").contains("id 1 stands for different schemas"));
    assert_eq!(schema_id(&target, "a"), None);
    register(&target, "more", "long").expect("writable");

    run(&target, "mirror promote dr --no-wait");
    assert!(await_problem(&target, "notice").contains("'brokerctl mirror update dr --no-schemas'"));
    register(&source, "b", "float").expect("not fenced");
    run(&target, "mirror update dr --no-schemas");
    await_state(&target, "stopped");
}

#[test]
fn the_schemas_of_a_mirrored_schemas_topic_are_imported() {
    let (source, target) = Site::pair();
    let key = r#"{"keytype":"SCHEMA","subject":"a","version":1}"#;
    let value = r#"{"subject":"a","version":1,"id":41,"schema":"\"int\""}"#;
    run(&source, "topic create _schemas --partitions 1 --config cleanup.policy=compact");
    let record = serde_json::json!({ "key": key, "value": value });
    brokerctl(&source, "produce _schemas --json-input", &format!("{record}\n"));
    create(&target, &source, "");
    wait_until(|| schema_id(&target, "a") == Some(41));
    run(&target, &format!("mirror failover {MIRROR}"));
    register(&target, "b", "long").expect("writable");
}
