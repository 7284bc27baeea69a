//! Tests of Confluent's Schema Registry REST API on one node.

use super::*;
use crate::harness::brokerctl::{brokerctl, try_brokerctl};

fn expect(table: &str) {
    let broker = RunningBroker::start(&FLAGS);
    registry(&broker).expect(table);
}

#[test]
fn equal_schemas_share_an_id() {
    expect(
        r#"
        GET /subjects => []
        POST /subjects/a/versions {"schema":"{\"type\": \"int\"}"} => {"id":1,"version":1}
        POST /subjects/a/versions?normalize=False {"schema":"\"long\""} => {"id":2,"version":2}
        POST /subjects/a/versions {"schema":"\"int\""} => {"id":1,"version":1}
        POST /subjects/b%2Fc/versions {"schema":"\"long\""} => {"id":2,"version":1}
        POST /subjects/a {"schema":"{\"type\":\"long\"}"} => {"id":2,"version":2}
        POST /subjects/a {"schema":"\"null\""} => !40403
        GET /subjects => ["a","b/c"]
        GET /subjects/a/versions/-1 => {"subject":"a","version":2}
        GET /subjects/a/versions/1/schema => "int"
        GET /schemas/ids/1?fetchMaxId=True => {"schema":"\"int\"","maxId":2}
        GET /schemas/ids/2/subjects => ["a","b/c"]
        GET /schemas?latestOnly=true&offset=1 => [{"subject":"b/c"}]
        GET /subjects/x/versions => !40401
        GET /subjects/a/versions/3 => !40402
        GET /subjects/a/versions/0 => !42202
        GET /schemas/ids/3 => !40403
        GET /associations/resources/-/a => !404
        POST /subjects/j/versions?normalize=True {"schemaType":"JSON","schema":"{\"b\":1,\"a\":2}"} => {"schema":"{\"a\":2,\"b\":1}"}
        POST /subjects/m/versions {"schema":"\"int\"","metadata":{"properties":{"v":"1"}}} => {"id":4}
        GET /subjects/m/metadata?key=v&value=1 => {"id":4,"metadata":{"properties":{"v":"1"}}}
    "#,
    );
}

#[test]
fn an_inherited_version_property_counts_soft_deleted_versions() {
    expect(
        r#"
        POST /subjects/a/versions {"schema":"\"int\"","metadata":{"properties":{"confluent:version":"1"}}} => {"version":1}
        POST /subjects/a/versions {"schema":"\"long\""} => {"version":2,"metadata":{"properties":{"confluent:version":"2"}}}
        DELETE /subjects/a/versions/2 => 2
        POST /subjects/a/versions {"schema":"\"double\""} => {"version":3,"metadata":{"properties":{"confluent:version":"3"}}}
    "#,
    );
}

#[test]
fn each_level_checks_its_versions_and_directions() {
    let broker = RunningBroker::start(&FLAGS);
    let registry = registry(&broker);
    registry.expect(
        r#"
        GET /config => {"compatibilityLevel":"BACKWARD"}
        GET /config/a => !40408
        PUT /config {"compatibility":"SIDEWAYS"} => !42203
        POST /compatibility/subjects/a/versions/latest {"schema":"\"string\""} => {"is_compatible":true}
        POST /subjects/a/versions {"schema":"\"string\""} => {"id":1}
        POST /subjects/a/versions {"schema":"\"long\""} => !409 version 1: TYPE_MISMATCH at /
        POST /subjects/a/versions {"schemaType":"JSON","schema":"{}"} => !409 SCHEMA_TYPE_CHANGED
        PUT /config {"compatibility":"NONE"} => {"compatibility":"NONE"}
        POST /subjects/a/versions {"schema":"\"long\""} => {"id":2}
    "#,
    );
    let candidates = [r#""int""#, r#""double""#, r#"["long"]"#, r#"["long","string"]"#];
    for (level, expected) in [
        ("NONE", [true; 4]),
        ("BACKWARD", [false, true, true, true]),
        ("BACKWARD_TRANSITIVE", [false, false, false, true]),
        ("FORWARD", [true, false, true, false]),
        ("FORWARD_TRANSITIVE", [false; 4]),
        ("FULL", [false, false, true, false]),
        ("FULL_TRANSITIVE", [false; 4]),
    ] {
        brokerctl(&broker, &format!("schema config a --set {level}"), "");
        let check = |schema| {
            registry.ok(&format!("POST /compatibility/subjects/a/versions {}", json!({ "schema": schema })))
        };
        assert_eq!(candidates.map(|schema| check(schema)["is_compatible"] == true), expected, "{level}");
    }
}

#[test]
fn deletes_respect_references_and_never_free_an_id() {
    let broker = RunningBroker::start(&FLAGS);
    registry(&broker).ok(&registration("a", "AVRO", ORDER));
    registry(&broker).expect(r#"
        POST /subjects/b/versions {"schema":"[\"Order\"]","references":[{"name":"Order","subject":"a","version":2}]} => !42201
        POST /subjects/b/versions {"schema":"[\"Order\"]","references":[{"name":"Order","subject":"a","version":1}]} => {"id":2}
        GET /subjects/a/versions/1/referencedby => [2]
        GET /schemas/ids/2/schema?format=resolved => [{"name":"Order"}]
        DELETE /subjects/a => !42206
        DELETE /subjects/b?permanent=true => !40405
        DELETE /subjects/b/versions/1?permanent=true => !40407
        DELETE /subjects/b/versions/latest => 1
        DELETE /subjects/b/versions/1 => !40406
        GET /subjects?deletedOnly=true => ["b"]
        GET /schemas/ids/2 => {"schema":"[\"Order\"]"}
        DELETE /subjects/a => [1]
        DELETE /subjects/a => !40404
        DELETE /subjects/a?permanent=true => !42206
        DELETE /subjects/b?permanent=true => [1]
    "#);
    let broker = RunningBroker::start_in(broker.kill(), &FLAGS);
    registry(&broker).expect(
        r#"
        GET /schemas/ids/2 => !40403
        POST /subjects/a/versions {"schema":"\"int\""} => {"id":3,"version":2}
    "#,
    );
}

#[test]
fn modes_and_ids_belong_to_a_context() {
    expect(
        r#"
        POST /subjects/a/versions {"schema":"\"int\"","id":7} => !42205 IMPORT
        POST /subjects/a/versions {"schema":"\"int\""} => {"id":1}
        POST /contexts/.eu/subjects/b/versions {"schema":"\"long\""} => {"id":1}
        GET /contexts => [".",".eu"]
        GET /schemas/ids/1/schema => "int"
        GET /schemas/ids/1/schema?subject=b => "long"
        DELETE /contexts/.eu => !42211
        PUT /mode/:.eu: {"mode":"IMPORT"} => !42205 force
        PUT /mode/:.eu:?force=true {"mode":"IMPORT"} => {"mode":"IMPORT"}
        POST /subjects/:.eu:b/versions {"schema":"\"null\"","id":1,"version":5} => !42205 overwrite
        POST /subjects/:.eu:b/versions {"schema":"\"null\"","id":2147483648} => !422
        POST /subjects/:.eu:b/versions {"schema":"\"null\"","id":70,"version":5} => {"id":70,"version":5}
        PUT /mode {"mode":"READONLY"} => {}
        POST /subjects/a/versions {"schema":"\"int\""} => {"id":1}
        POST /subjects/a/versions {"schema":"\"long\""} => !42205
        PUT /mode/a {"mode":"READWRITE"} => {}
        POST /subjects/a/versions {"schema":"\"long\""} => {"id":2}
        PUT /mode {"mode":"READONLY_OVERRIDE"} => {}
        DELETE /subjects/a => !42205
        PUT /mode {"mode":"x"} => !42204
    "#,
    );
}

#[test]
fn bad_input_gets_an_error_that_names_the_cause() {
    let broker = RunningBroker::start(&FLAGS);
    for (request, error) in [
        (registration("a", "AVRO", &"[".repeat(100_000)), "42201 100"),
        (registration("a", "JSON", &format!("\"{}\"", "a".repeat(1 << 20))), "42209 limit"),
        (registration("a", "PROTOBUF", &"message M {".repeat(50_000)), "42201 100"),
        (registration("a", "XML", "<a/>"), "422 XML"),
        (registration("a%0A", "AVRO", ORDER), "42208"),
        (registration(&"a".repeat(1025), "AVRO", ORDER), "42208"),
        ("POST /subjects/a/versions {".to_owned(), "400 invalid request body"),
    ] {
        registry(&broker).expect(&format!("{request} => !{error}"));
    }
    registry(&broker).with("Origin: http://other.example").expect("GET /subjects => !403");
    proxy(&broker).with("Host: other.example").expect("GET /topics => !403");
    assert_eq!(registry(&broker).ok(&registration("a", "AVRO", ORDER))["id"], 1);
}

#[test]
fn the_log_is_created_by_the_first_write_and_is_protected() {
    let broker = RunningBroker::start(&[]);
    let ready: serde_json::Value = std::fs::read_to_string(&broker.ready_file).unwrap().parse().unwrap();
    assert!(ready["schema_registry"].is_null() && ready["http_proxy"].is_null());
    assert_eq!(brokerctl(&broker, "--json schema list", ""), "[]\n");
    assert!(try_brokerctl(&broker, "topic describe __broker_schemas", "").is_err());
    brokerctl(&broker, &format!("schema register a {}", file(&broker, "a.avsc", ORDER)), "");
    let console = Service::new(&broker, "admin");
    console.ok("GET /v1/topics/__broker_schemas");
    for request in [
        "DELETE /v1/topics/__broker_schemas",
        r#"POST /v1/topics/__broker_schemas/partitions {"count":2}"#,
        r#"POST /v1/topics/__broker_schemas/configs {"cleanup.policy":"delete"}"#,
        r#"POST /v1/topics/__broker_schemas/records {"key":"k","value":"v"}"#,
    ] {
        let (status, body) = console.send(request);
        assert!(matches!(status, 403 | 409), "{request}: {status} {body}");
    }
}
