//! Tests of responses to Java clients up to 6.1.1, which fail on unknown fields.

use serde_json::Value;

use super::*;

const JDK_USER_AGENT: &str = "User-Agent: Java/1.8.0_292";

#[test]
fn old_java_clients_get_only_the_fields_of_confluents_registry_7() {
    let broker = RunningBroker::start(&FLAGS);
    let order = json!({ "subject": "a", "version": 1, "id": 1, "schema": ORDER });
    let tricky = r#"{"title":"\",\"guid\":{["}"#;
    let json_schema =
        json!({ "subject": "j", "version": 1, "id": 2, "schemaType": "JSON", "schema": tricky });
    let references = json!([{ "name": "Order", "subject": "a", "version": 1 }]);
    let referrer = json!({ "schema": r#"["Order"]"#, "references": references });
    let metadata = json!({ "properties": { "guid": "1" } });
    let annotated = json!({ "schema": ORDER, "metadata": metadata });
    let exchanges: [(String, Value); 15] = [
        (registration("a", "AVRO", ORDER), json!({ "id": 1 })),
        (registration("j", "JSON", tricky), json!({ "id": 2 })),
        ("GET /schemas".to_owned(), json!([order, json_schema])),
        ("GET /schemas?subjectPrefix=x".to_owned(), json!([])),
        ("GET /schemas/ids/1?fetchMaxId=false".to_owned(), json!({ "schema": ORDER })),
        (
            "GET /schemas/ids/2?fetchMaxId=true".to_owned(),
            json!({ "schema": tricky, "schemaType": "JSON", "maxId": 2 }),
        ),
        ("GET /subjects/a/versions/latest".to_owned(), order.clone()),
        ("GET /subjects/a/versions/1/schema".to_owned(), ORDER.parse().unwrap()),
        ("GET /subjects/a/versions".to_owned(), json!([1])),
        (format!("POST /subjects/a?deleted=false {}", json!({ "schema": ORDER })), order),
        (format!("POST /subjects/b/versions {referrer}"), json!({ "id": 3 })),
        ("GET /schemas/ids/3".to_owned(), referrer),
        (
            format!("POST /subjects/m/versions {annotated}"),
            json!({ "id": 4, "version": 1, "schema": ORDER, "metadata": metadata }),
        ),
        (
            format!("POST /contexts/.eu/subjects/a/versions {}", json!({ "schema": ORDER })),
            json!({ "id": 1 }),
        ),
        ("GET /schemas/ids/9".to_owned(), json!({ "error_code": 40403, "message": "Schema 9 not found" })),
    ];
    for (request, response) in exchanges {
        assert_eq!(registry(&broker).with(JDK_USER_AGENT).send(&request).1, response, "{request}");
    }
}

#[test]
fn other_clients_get_all_fields() {
    let broker = RunningBroker::start(&FLAGS);
    let registry = registry(&broker);
    let all = registry.ok(&registration("a", "AVRO", ORDER));
    assert!(all["guid"].is_string() && all["schemaType"] == "AVRO" && all["deleted"] == false, "{all}");
    for client in [
        registry.with(JDK_USER_AGENT).with("Confluent-Accept-Unknown-Properties: true"),
        registry.with("User-Agent: Apache-HttpClient/5.4 (Java/17.0.2)"),
        registry.with("User-Agent: python-httpx/0.28"),
    ] {
        assert_eq!(client.ok("GET /schemas/ids/1"), all);
    }
}
