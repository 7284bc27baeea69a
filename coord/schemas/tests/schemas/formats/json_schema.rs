//! Tests of JSON Schema: compatibility, references and validation.
use schemas::Format::Json;

use super::{assert_invalid, assert_verdicts, parse, try_parse};

#[test]
fn compatibility_follows_the_rule_for_each_keyword() {
    assert_verdicts(
        |keywords| parse(Json, &format!("{{{keywords}}}")),
        r##"
        "type":"number" >> "type":"integer"
        "type":"string" <> "type":"integer"
        "type":["string","null"] >> "type":"string"
        "type":"string","title":"a" == "type":"string","description":"b"
        "type":"string","maxLength":5 >> "type":"string","maxLength":4
        "type":"string" >> "type":"string","pattern":"^a"
        "type":"number","minimum":1 >> "type":"number","minimum":2
        "type":"number","minimum":0 >> "type":"number","exclusiveMinimum":0
        "type":"string","minLength":0 == "type":"string"
        "type":"number","multipleOf":2 >> "type":"number","multipleOf":4
        "enum":[1,2] >> "enum":[2]
        "type":"array","items":{"type":"number"} >> "type":"array","items":{"type":"integer"}
        "type":"array" >> "type":"array","uniqueItems":true
        "type":"object" >> "type":"object","properties":{"a":{"type":"string"}}
        "additionalProperties":false,"properties":{"a":{"type":"string"}} >> "additionalProperties":false
        "properties":{"a":{}} >> "properties":{"a":{}},"required":["a"]
        "properties":{"a":{}} == "properties":{"a":{"default":1}},"required":["a"]
        "type":"object" >> "type":"object","dependencies":{"a":["b"]}
        "oneOf":[{"type":"null"},{"type":"string"}] >> "oneOf":[{"type":"string"}]
        "oneOf":[{"type":"null"},{"type":"string"}] >> "type":"string"
        "allOf":[{"minimum":1}] >> "allOf":[{"maximum":9},{"minimum":1}]
        "anyOf":[{"type":"integer"},{"type":"number"}] >> "oneOf":[{"type":"integer"},{"type":"number"}]
        "additionalProperties":false,"properties":{"a":{}} <> "additionalProperties":false,"properties":{"a":{}},"patternProperties":{"a":{"type":"null"}}
        "anyOf":[{"minimum":1},{"maximum":0}],"allOf":[{"oneOf":[{"type":"null"},{"type":"number"}]}] == "title":"a","anyOf":[{"minimum":1},{"maximum":0}],"allOf":[{"oneOf":[{"type":"null"},{"type":"number"}]}]
        "not":{"type":"integer"} >> "not":{"type":"number"}
        "properties":{"next":{"$ref":"#"},"a":{"type":"number"}} >> "properties":{"next":{"$ref":"#"},"a":{"type":"integer"}}
        "$ref":"#/definitions/a","definitions":{"a":{"type":"number"}} >> "$ref":"#/definitions/a","definitions":{"a":{"type":"integer"}}
        "##,
    );
}

#[test]
fn an_invalid_schema_is_rejected_with_its_cause() {
    assert_invalid(
        Json,
        &[
            (r#"{"type":"text"}"#, "type"),
            (r#"{"pattern":"("}"#, "pattern"),
            (r##"{"$ref":"#/definitions/missing"}"##, "missing"),
            (&r#"{"not":"#.repeat(100_000), "100"),
        ],
    );
}

#[test]
fn a_ref_reads_only_registered_references() {
    let file = concat!(env!("CARGO_TARGET_TMPDIR"), "/referenced.json");
    std::fs::write(file, "{}").unwrap();
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    server.set_nonblocking(true).unwrap();
    for name in [
        format!("file://{file}"),
        format!("http://{}/referenced.json", server.local_addr().unwrap()),
        "referenced.json".to_owned(),
    ] {
        let text = format!(r#"{{"items":{{"$ref":"{name}"}}}}"#);
        assert_invalid(Json, &[(&text, "referenced.json")]);
        let schema = try_parse(Json, &text, &[(&name, r#"{"type":"integer"}"#)]).unwrap();
        assert_eq!([b"[123]", b"[1.5]"].map(|json| schema.validate(json).is_ok()), [true, false]);
    }
    assert!(server.accept().is_err());
}

#[test]
fn only_normalization_reorders_keys() {
    let schema = parse(Json, "{ \"type\": \"number\",\r\n \"maximum\": 12345678901234567890.10 }");
    assert_eq!(schema.text(false).unwrap(), r#"{"type":"number","maximum":12345678901234567890.10}"#);
    assert_eq!(schema.text(true).unwrap(), r#"{"maximum":12345678901234567890.10,"type":"number"}"#);
}

#[test]
fn validation_accepts_what_clients_write() {
    for (schema, valid, invalid) in [
        (r#"{"multipleOf":0.01}"#, "19.99", "19.999"),
        (r#"{"multipleOf":0.25}"#, "1.75", "1.7"),
        (r#"{"pattern":"^[\\w]{1,255}$"}"#, r#""a_1""#, r#""é""#),
        (r#"{"pattern":"^[\\w-\\.]+@x$"}"#, r#""a-b.c@x""#, r#""!@x""#),
        (r#"{"type":"string","pattern":"^(?!a)","format":"date-time"}"#, r#""2026-01-01T00:00:00""#, "1"),
        (r#"{"enum":[1,1],"required":[],"description":null,"x-meta":{"$ref":"data"}}"#, "1", "2"),
    ] {
        assert_eq!(
            [valid, invalid].map(|json| parse(Json, schema).validate(json.as_bytes()).is_ok()),
            [true, false],
            "{schema}"
        );
    }
}

#[test]
fn an_ignored_keyword_never_rejects_a_valid_record() {
    // Each line has a schema, valid records, and an invalid one.
    let table = r##"
        {"type":"string","oneOf":[{"format":"ipv4"},{"format":"ipv6"}]} | "192.0.2.1" | "::1" | 1
        {"oneOf":[{"type":"string","pattern":"^(?!a)"},{"type":"string","pattern":"^(?=a)"}]} | "a" | "b" | 1
        {"type":"string","not":{"format":"email"}} | "a" | 1
        {"type":"number","not":{"multipleOf":0.05}} | 0.01 | "a"
        {"type":"object","not":{"patternProperties":{"^(?!a)":false}}} | {"b":1} | 1
        {"if":{"format":"ipv4"},"then":{"maxLength":15},"else":{"minLength":20,"maxLength":21}} | "192.0.2.1" | "2001:db8:0:0:0:0:0:10" | "2001:db8:0:0:0:0:0:1000"
        {"type":"string","if":{"format":"ipv4"},"then":false} | "a" | 1
        {"$schema":"http://json-schema.org/draft-04/schema#","type":"string","if":{"type":"null","format":"a"},"else":{"maxLength":0}} | "a" | 1
        {"$schema":"https://json-schema.org/draft/2020-12/schema","contains":{"format":"ipv4"},"maxContains":1} | ["192.0.2.1","a"] | []
        {"type":"string","not":{"$ref":"#/definitions/a"},"definitions":{"a":{"allOf":[{"format":"ipv4"}]}}} | "a" | 1
        {"items":{"$ref":"#/oneOf/0/oneOf/1"},"oneOf":[{"oneOf":[{"type":"array"},{"type":"string","format":"ipv4"}]}]} | ["192.0.2.1"] | [1]
        {"patternProperties":{"^\\w+/$":{"type":"string","oneOf":[{"format":"ipv4"},{"format":"ipv6"}]}}} | {"a/":"192.0.2.1"} | {"é/":1} | {"a/":1}
        {"patternProperties":{"^\\d$":{"$ref":"#/definitions/a/oneOf/0"}},"definitions":{"a":{"oneOf":[{"type":"string","format":"ipv4"}]}}} | {"1":"192.0.2.1"} | {"1":1}
        {"patternProperties":{"^\\d$":{"type":"string"}},"additionalProperties":false} | {"1":"a"} | {"a":"a"}
        {"format":"a","oneOf":[{"minimum":0},{"maximum":5}]} | 6 | 3
        {"format":"a","not":{"pattern":"^a"}} | "b" | "a"
    "##;
    for line in table.trim().lines() {
        let parts: Vec<&str> = line.split(" | ").collect();
        let [schema, valid @ .., invalid] = &parts[..] else { panic!("{line}") };
        let schema = parse(Json, schema);
        valid.iter().for_each(|json| assert_eq!(schema.validate(json.as_bytes()), Ok(()), "{line}"));
        assert!(schema.validate(invalid.as_bytes()).is_err(), "{line}");
    }
    assert_invalid(Json, &[(r#"{"not":{"format":"ipv4","type":"text"}}"#, "type")]);
}
