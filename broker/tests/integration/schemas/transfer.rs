//! Tests of schema import and export.

use super::*;
use crate::harness::brokerctl::{brokerctl, try_brokerctl};

#[test]
fn files_and_urls_keep_ids_and_deleted_versions() {
    let source = RunningBroker::start(&FLAGS);
    registry(&source).ok(&registration("z", "AVRO", ORDER));
    registry(&source).expect(r#"
        POST /subjects/b/versions {"schema":"[\"Order\"]","references":[{"name":"Order","subject":"z","version":1}]} => {"id":2}
        POST /subjects/:.eu:p/versions {"schemaType":"PROTOBUF","schema":"message M {}"} => {"id":1}
        PUT /config/z {"compatibility":"FULL"} => {}
        DELETE /subjects/b => [1]
        PUT /mode/:.eu: {"mode":"READONLY"} => {}
    "#);
    let url = |broker: &RunningBroker| format!("--url http://{}", registry(broker).address);
    let import =
        format!("schema import {}", file(&source, "export", brokerctl(&source, "schema export", "")));
    for method in 0..3 {
        let target = RunningBroker::start(&FLAGS);
        for _repeated in 0..2 {
            match method {
                0 => brokerctl(&target, &import, ""),
                1 => brokerctl(&target, &format!("schema import {}", url(&source)), ""),
                _ => brokerctl(&source, &format!("schema export {}", url(&target)), ""),
            };
        }
        for request in ["GET /schemas?deleted=true&subjectPrefix=:*:", "GET /config/z", "GET /mode/:.eu:"] {
            assert_eq!(registry(&target).ok(request), registry(&source).ok(request), "{method}");
        }
        assert_eq!(registry(&target).ok(&registration("b", "JSON", "{}"))["id"], 3);
    }
    let used = RunningBroker::start(&FLAGS);
    registry(&used).ok(&registration("own", "JSON", "{}"));
    assert!(try_brokerctl(&used, &import, "").unwrap_err().1.contains("id 1 stands for different schemas"));
    registry(&used).expect(r#"GET /subjects?deleted=true => ["own"]"#);
}

/// Writes the topic of another registry: one live version with id 41, a deleted one with id 42, a write that
/// lost a race, and an invalid version that was deleted.
pub(crate) fn write_foreign_topic(broker: &RunningBroker) {
    brokerctl(broker, "topic create _schemas --partitions 1 --config cleanup.policy=compact", "");
    let version = |number: i32| {
        json!({ "subject": "a", "version": number, "id": 40 + number, "schema": format!("{{ \"type\":\"int\", \"n\":{number} }}") }).to_string()
    };
    for (key, value) in [
        (r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#, Some(version(1))),
        (r#"{"subject":"a","version":2,"magic":0,"keytype":"SCHEMA"}"#, Some(version(2))),
        (r#"{"keytype":"SCHEMA","subject":"a","version":2,"magic":1}"#, None),
        (r#"{"keytype":"SCHEMA","subject":"a","version":3,"magic":1,"seq":1}"#, Some(version(3))),
        (r#"{"keytype":"SCHEMA","subject":"a","version":-40,"magic":1}"#, Some(version(-40))),
        (r#"{"keytype":"SCHEMA","subject":"a","version":-40,"magic":1}"#, None),
    ] {
        Service::new(broker, "admin")
            .ok(&format!("POST /v1/topics/_schemas/records {}", json!({ "key": key, "value": value })));
    }
}

pub(crate) const IMPORTED: &str = r#"
    GET /schemas?deleted=true => [{"id":41,"schema":"{ \"type\":\"int\", \"n\":1 }"}]
    POST /subjects/a/versions {"schema":"\"long\""} => {"id":43}
"#;

#[test]
fn the_topic_of_another_registry_blocks_registrations_until_it_is_imported() {
    let broker = RunningBroker::start(&FLAGS);
    write_foreign_topic(&broker);
    registry(&broker).expect(&(registration("b", "AVRO", ORDER) + " => !42205 brokerctl schema import"));
    assert!(brokerctl(&broker, "schema import --topic _schemas", "").contains("ignored 3"));
    registry(&broker).expect(IMPORTED);
}

#[test]
fn imported_defects_are_tolerated_or_reported() {
    let broker = RunningBroker::start(&FLAGS);
    let invalid_name = ORDER.replace("Order", "my-order");
    let line = |id: i32, schema: &str| json!({ "key": { "keytype": "SCHEMA" }, "value": { "subject": id.to_string(), "version": 1, "id": id, "schema": schema } });
    let report = brokerctl(
        &broker,
        &format!(
            "schema import {}",
            file(&broker, "export", format!("{}{}", line(1, &invalid_name), line(2, "{")))
        ),
        "",
    );
    assert!(report.contains("served as text (1): '2' version 1"), "{report}");
    let target = RunningBroker::start(&FLAGS);
    let export = format!("schema export --url http://{}", registry(&target).address);
    assert!(try_brokerctl(&broker, &export, "").unwrap_err().1.contains("cannot copy '2' version 1"));
    registry(&target).expect("GET /mode/1 => !40409\nGET /mode/2 => !40409");
    registry(&broker).ok(&registration("1", "AVRO", &invalid_name.replace("long", "double")));
    registry(&broker).expect(&(registration("new", "AVRO", &invalid_name) + " => !42201 validateNewSchemas"));
    registry(&broker).ok(r#"PUT /config {"validateNewSchemas":false}"#);
    registry(&broker).ok(&registration("new", "AVRO", &invalid_name));
}
