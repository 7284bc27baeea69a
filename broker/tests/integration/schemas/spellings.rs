//! Tests that equivalent spellings of a schema share one id.

use super::*;
use crate::harness::brokerctl::brokerctl;

/// Each row has the schema type, the text of a source file, and the text that Confluent's Java library prints
/// for it.
const SPELLINGS: [(&str, &str, &str); 3] = [
    (
        "AVRO",
        r#"{"type": "record", "name": "a.Rate", "fields": [{"name": "rate", "type": "double", "default": 0.00010}]}"#,
        r#"{"type":"record","name":"Rate","namespace":"a","fields":[{"name":"rate","type":"double","default":1.0E-4}]}"#,
    ),
    ("JSON", r#"{"type": "number", "minimum": 0.0000001}"#, r#"{"minimum":1E-7,"type":"number"}"#),
    (
        "PROTOBUF",
        "syntax = 'proto3'; enum E { A = 0; } message M { oneof o { E e = 1; } message N {} map<string, N> ns = 2; }",
        "syntax = \"proto3\";\n\nmessage M {\n  map<string, .M.N> ns = 2;\n\n  oneof o {\n    .E e = 1;\n  }\n\n  message N {}\n}\n\
         enum E {\n  A = 0;\n}\n",
    ),
];

/// Asserts that a lookup and a registration of `text` both find the schema that `subject` already has under
/// `id`.
fn assert_found(broker: &RunningBroker, kind: &str, text: &str, subject: &str, id: i32) {
    let reregistration = registration(subject, kind, text);
    let lookup = reregistration.replacen("/versions", "", 1);
    for request in [lookup, reregistration] {
        registry(broker).expect(&format!(r#"{request} => {{"id":{id},"version":1}}"#));
    }
    // The Protobuf spellings give `N` different message indexes, because protoc also counts map entries. In
    // another subject, they therefore get different ids.
    let copy = registry(broker).ok(&registration(&format!("{subject}-copy"), kind, text));
    assert_eq!(copy["id"] == id, kind != "PROTOBUF", "{copy}");
}

#[test]
fn a_file_and_the_text_of_a_serializer_match_in_either_order() {
    for is_file_first in [true, false] {
        let broker = RunningBroker::start(&FLAGS);
        for ((kind, file, printed), id) in SPELLINGS.into_iter().zip(1..) {
            let (first, second) = if is_file_first { (file, printed) } else { (printed, file) };
            registry(&broker).ok(&registration(kind, kind, first));
            assert_found(&broker, kind, second, kind, id);
        }
    }
}

#[test]
fn a_file_matches_an_imported_text_and_leaves_it_unchanged() {
    let broker = RunningBroker::start(&FLAGS);
    let lines = SPELLINGS.into_iter().zip(41..).map(|((kind, _, printed), id)| {
        let value = json!({ "subject": kind, "version": 1, "id": id, "schemaType": kind, "schema": printed });
        json!({ "key": { "keytype": "SCHEMA" }, "value": value }).to_string()
    });
    brokerctl(&broker, &format!("schema import {}", file(&broker, "export", lines.collect::<String>())), "");
    let broker = RunningBroker::start_in(broker.kill(), &FLAGS);
    for ((kind, file, printed), id) in SPELLINGS.into_iter().zip(41..) {
        assert_found(&broker, kind, file, kind, id);
        assert_eq!(registry(&broker).ok(&format!("GET /schemas/ids/{id}"))["schema"], printed);
    }
    let (kind, file, _) = SPELLINGS[0];
    assert_eq!(registry(&broker).ok(&registration("other", kind, &file.replace("10", "11")))["id"], 45);
}

#[test]
fn protobuf_spellings_with_the_same_message_indexes_share_an_id_across_subjects() {
    let (broker, (kind, file, printed)) = (RunningBroker::start(&FLAGS), SPELLINGS[2]);
    let file = file.replace("message N {} ", "").replace("= 2;", "= 2; message N {}");
    for (subject, text) in [("a", printed), ("b", &file)] {
        assert_eq!(registry(&broker).ok(&registration(subject, kind, text))["id"], 1);
    }
}

/// Confluent's Python client caches the response, and its deserializer decodes that as base64.
#[test]
fn the_registration_of_a_descriptor_returns_a_descriptor() {
    let (broker, (kind, file, _)) = (RunningBroker::start(&FLAGS), SPELLINGS[2]);
    let registry = registry(&broker);
    assert!(registry.ok(&registration("a", kind, file))["schema"].as_str().unwrap().contains("message "));
    let descriptor = registry.ok("GET /schemas/ids/1?format=serialized")["schema"].clone();
    for subject in ["a", "b"] {
        let response = registry.ok(&registration(subject, kind, descriptor.as_str().unwrap()));
        let stored = registry.ok(&format!("GET /schemas/ids/{}?format=serialized", response["id"]));
        assert_eq!(response["schema"], stored["schema"]);
    }
}

#[test]
fn a_descriptor_with_other_message_indexes_is_found_but_registered_separately() {
    let (broker, (kind, file, printed)) = (RunningBroker::start(&FLAGS), SPELLINGS[2]);
    let registry = registry(&broker);
    let serialized = registration(":.other:a", kind, file).replacen(" {", "?format=serialized {", 1);
    let request = registration("a", kind, registry.ok(&serialized)["schema"].as_str().unwrap());
    assert_eq!(registry.ok(&registration("a", kind, printed))["id"], 1);
    assert_eq!(registry.ok(&request.replacen("/versions", "", 1))["id"], 1);
    assert_eq!(registry.ok(&request)["id"], 2);
}
