//! Tests of how `brokerctl migrate` copies schemas.

use super::transfer::{IMPORTED, write_foreign_topic};
use super::*;
use crate::harness::brokerctl::{brokerctl, try_brokerctl};
use crate::harness::cluster::RunningCluster;
use crate::harness::wait_until;

/// A source with the topics `orders` and `payments`, and an empty target.
fn clusters(source_flags: &[&str]) -> (RunningBroker, RunningBroker) {
    let old = RunningBroker::start(&[&FLAGS[..], source_flags].concat());
    for topic in ["orders", "payments"] {
        brokerctl(&old, &format!("produce {topic}"), "one\n");
    }
    (old, RunningBroker::start(&FLAGS))
}

fn copy(old: &RunningBroker, new: &RunningBroker, flags: &str) -> String {
    brokerctl(new, &format!("migrate --once --from {} {flags}", old.kafka), "")
}

fn finish(old: &RunningBroker, new: &RunningBroker, flags: &str) -> Result<String, String> {
    let line = format!("migrate finish --quiet 0 --from {} {flags}", old.kafka);
    try_brokerctl(new, &line, "").map_err(|(_, message)| message)
}

fn add_foreign(broker: &RunningBroker, subject: &str, id: i32, kind: &str) {
    let key = json!({ "keytype": "SCHEMA", "subject": subject, "version": 1 }).to_string();
    let value = json!({ "subject": subject, "version": 1, "id": id, "schemaType": kind, "schema": "true" });
    Service::new(broker, "admin").ok(&format!(
        "POST /v1/topics/_schemas/records {}",
        json!({ "key": key, "value": value.to_string() })
    ));
}

#[test]
fn topics_are_switched_only_after_the_schemas_are_imported() {
    let (old, new) = clusters(&[]);
    write_foreign_topic(&old);
    registry(&new).ok(&registration("a", "JSON", "{}"));
    assert!(copy(&old, &new, "--topic *").contains("cannot import the schemas"));
    assert!(finish(&old, &new, "--topic orders").unwrap_err().contains("has id 1, not 41"));
    finish(&old, &new, "--topic orders --no-schemas").unwrap();
    assert!(finish(&old, &new, "--exclude-topic orders").unwrap_err().contains("has id 1, not 41"));
    registry(&new).expect("DELETE /subjects/a => [1]\nDELETE /subjects/a?permanent=true => [1]");
    finish(&old, &new, "--exclude-topic orders").unwrap();
    registry(&new).expect(IMPORTED);
}

#[test]
fn a_partial_migration_copies_the_schemas_of_either_kind_of_registry() {
    for is_imported in [false, true] {
        let (old, new) = clusters(&[]);
        write_foreign_topic(&old);
        if is_imported {
            brokerctl(&old, "schema import --topic _schemas", "");
            brokerctl(&old, "topic delete _schemas --yes", "");
        }
        assert!(copy(&old, &new, "--topic orders").contains("will get the source's 1 version"));
        finish(&old, &new, "--topic orders").unwrap();
        registry(&new).expect(IMPORTED);
    }
}

#[test]
fn both_registries_are_imported_and_the_target_keeps_only_settings_that_are_in_use() {
    for is_used in [false, true] {
        let (old, new) = clusters(&[]);
        registry(&old).ok(&registration("trial", "AVRO", ORDER));
        registry(&old).ok(r#"PUT /config {"compatibility":"NONE"}"#);
        registry(&old).ok(r#"PUT /config/:.us: {"compatibility":"FULL"}"#);
        write_foreign_topic(&old);
        if is_used {
            registry(&new).ok(&registration(":.eu:own", "JSON", "{}"));
        }
        copy(&old, &new, "--topic orders");
        assert_eq!(finish(&old, &new, "--topic orders").unwrap().contains("source's (1): global"), is_used);
        registry(&new).expect(
            r#"
            GET /schemas/ids/1/subjects => ["trial"]
            GET /schemas/ids/41/subjects => ["a"]
            GET /config/:.us: => {"compatibilityLevel":"FULL"}
        "#,
        );
        assert_eq!(
            registry(&new).ok("GET /config")["compatibilityLevel"],
            if is_used { "BACKWARD" } else { "NONE" }
        );
    }
}

#[test]
fn a_former_registry_that_kept_running_loses_no_id() {
    let (old, new) = clusters(&[]);
    write_foreign_topic(&old);
    brokerctl(&old, "schema import --topic _schemas", "");
    registry(&old).expect("DELETE /subjects/a => [1]\nDELETE /subjects/a?permanent=true => [1]");
    add_foreign(&old, "late", 43, "JSON");
    assert!(copy(&old, &new, "--topic orders").contains("own registry (1): 'a' version 1"));
    finish(&old, &new, "--topic orders").unwrap();
    registry(&new).expect("GET /subjects => [\"late\"]\nGET /schemas/ids/41 => {}");

    assert_eq!(registry(&old).ok(&registration("own", "AVRO", ORDER))["id"], 43);
    let other = RunningBroker::start(&FLAGS);
    assert!(copy(&old, &other, "--topic payments").contains("cannot combine"));
    assert!(
        finish(&old, &other, "--topic payments").unwrap_err().contains("id 43 stands for different schemas")
    );
    registry(&other).expect("GET /subjects?deleted=true => []");
}

#[test]
fn settings_that_were_deleted_after_an_import_stay_deleted() {
    let (old, new) = clusters(&[]);
    let set_mode = |subject: &str| {
        let key = json!({ "keytype": "MODE", "subject": subject }).to_string();
        let record = json!({ "key": key, "value": r#"{"mode":"READONLY"}"# });
        Service::new(&old, "admin").ok(&format!("POST /v1/topics/_schemas/records {record}"));
    };
    write_foreign_topic(&old);
    set_mode("empty");
    brokerctl(&old, "schema import --topic _schemas", "");
    registry(&old).ok("DELETE /mode/empty");
    add_foreign(&old, "late", 43, "JSON");
    set_mode("late");
    assert!(copy(&old, &new, "--topic orders").contains("own registry (1): 'empty' mode"));
    finish(&old, &new, "--topic orders").unwrap();
    registry(&new).expect(r#"GET /mode/late => {"mode":"READONLY"}"#);
    assert_eq!(registry(&new).send("GET /mode/empty").0, 404);
}

#[test]
fn a_later_finish_keeps_the_changes_in_the_target() {
    let (old, new) = clusters(&[]);
    registry(&old).ok(&registration("a", "AVRO", ORDER));
    registry(&old).ok(r#"PUT /config/a {"compatibility":"NONE"}"#);
    registry(&old).ok(&registration("b", "AVRO", ORDER));
    registry(&old).ok(r#"PUT /config/b {"compatibility":"NONE"}"#);
    registry(&old).ok(r#"PUT /mode {"mode":"READONLY"}"#);
    copy(&old, &new, "--topic *");
    finish(&old, &new, "--topic orders").unwrap();
    registry(&new).expect(
        r#"
        PUT /mode {"mode":"READWRITE"} => {}
        PUT /config/a {"compatibility":"FULL"} => {}
        DELETE /subjects/a => [1]
        DELETE /config/b => {}
    "#,
    );
    let before = brokerctl(&new, "schema export", "");
    assert!(finish(&old, &new, "--topic payments").unwrap().contains("(3): global; 'a'; 'b'"));
    assert_eq!(brokerctl(&new, "schema export", ""), before);
}

#[test]
fn deleted_ids_stay_reserved_and_an_invalid_record_stops_the_switch() {
    let (old, new) = clusters(&[]);
    registry(&old).ok(&registration("a", "AVRO", ORDER));
    registry(&old).expect("DELETE /subjects/a => [1]\nDELETE /subjects/a?permanent=true => [1]");
    copy(&old, &new, "--topic *");
    finish(&old, &new, "--topic orders").unwrap();
    assert_eq!(registry(&new).ok(&registration("b", "JSON", "{}"))["id"], 2);
    write_foreign_topic(&old);
    add_foreign(&old, "odd", 50, "XML");
    assert!(finish(&old, &new, "--topic payments").unwrap_err().contains("cannot read _schemas"));
}

#[test]
fn registries_that_the_tool_may_not_read_are_reported() {
    let (old, new) = clusters(&[
        "--set=authorizer_class_name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "--set=allow_everyone_if_no_acl_found=true",
    ]);
    let (orders_flags, payments_flags) = ("--topic orders --no-access", "--topic payments --no-access");
    brokerctl(
        &old,
        "acl add User:ANONYMOUS --topic __broker_schemas --topic _schemas --operation describe --deny",
        "",
    );
    brokerctl(&old, "acl add User:ANONYMOUS --topic _schemas --operation create", "");
    brokerctl(&old, "acl add User:ANONYMOUS --cluster --operation describe,describe_configs,create", "");
    assert!(!copy(&old, &new, orders_flags).contains("schema"));

    brokerctl(&old, "topic create _schemas --partitions 1", "");
    assert!(finish(&old, &new, orders_flags).unwrap().starts_with("warning: no permission to read _schemas"));

    registry(&old).ok(r#"PUT /config/a {"compatibility":"NONE"}"#);
    assert!(copy(&old, &new, payments_flags).contains("ALTER on the cluster"));
    assert!(finish(&old, &new, payments_flags).unwrap_err().contains("ALTER on the cluster"));
}

#[test]
fn a_hidden_topic_on_a_stopped_broker_is_not_mistaken_for_absent() {
    let settings = [
        "authorizer_class_name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow_everyone_if_no_acl_found=true",
    ];
    let (mut cluster, new) = (RunningCluster::start(3, &settings), RunningBroker::start(&[]));
    brokerctl(cluster.node(1), "topic create orders", "");
    brokerctl(cluster.node(1), "acl add User:ANONYMOUS --topic _schemas --operation all --deny", "");
    let plan = format!("migrate --dry-run --no-access --topic orders --from {}", cluster.node(1).kafka);
    let warns = || try_brokerctl(&new, &plan, "").map(|text| text.contains("no permission to read _schemas"));
    cluster.wait_for_metadata();
    assert_eq!(warns(), Ok(false));
    cluster.terminate(3);
    wait_until(|| warns() == Ok(true));
    brokerctl(cluster.node(1), "acl add User:ANONYMOUS --topic __broker_schemas --operation all --deny", "");
    brokerctl(cluster.node(1), "acl add User:ANONYMOUS --cluster --operation describe", "");
    cluster.wait_for_metadata();
    assert!(brokerctl(&new, &plan, "").contains("while a source broker is down"));
}
