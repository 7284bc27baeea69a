//! Tests of Protobuf schemas and records.
use base64::prelude::{BASE64_STANDARD, Engine};
use schemas::Format::Protobuf;

use super::{assert_invalid, assert_verdicts, parse, try_parse};

pub(crate) const PROTO3: &str = r#"
syntax = "proto3";
package shop;
import "google/protobuf/timestamp.proto";
import "google/type/date.proto";
import "confluent/meta.proto";
option java_package = "com.example";
message Order {
  reserved 20 to 22;
  reserved "old";
  int64 id = 1 [(confluent.field_meta) = { doc: "a \"b\"", tags: ["PII"] }];
  map<string, Line> lines = 2;
  optional string note = 3 [json_name = "remark", deprecated = true];
  oneof when { google.protobuf.Timestamp at = 4; google.type.Date day = 5; }
  message Line { sint64 count = 1; }
  enum State { option allow_alias = true; NEW = 0; FRESH = 0; LOST = -1; }
}
service Shop { rpc Place(stream Order) returns (Order.Line); }
"#;

pub(crate) const PROTO2: &str = r#"
import "google/protobuf/descriptor.proto";
extend google.protobuf.FieldOptions { optional string unit = 50000; }
message M {
  required bytes a = 1 [default = "\001\377", (unit) = "kg"];
  optional double b = 2 [default = -inf];
  repeated group G = 3 { optional string c = 4 [default = "é\n"]; }
  extensions 100 to max;
}
extend M { repeated int32 more = 100 [packed = true]; }
"#;

/// Confluent's clients send and accept this, but protoc does not.
pub(crate) const CONFLUENT_DIALECT: &str = r#"
syntax = "proto3";
package my-db.2024.stock;
message Value {
  int32 shelf = 1 [default = -1, (confluent.field_meta) = { params: [ { key: "connect.type", value: "int16" } ], tags: ["PII"] }];
  .my-db.2024.stock.Value.Part part = 2 [deprecated = true];
  string user_id = 3 [default = "a, b]"];
  string userId = 4 [deprecated = true, default = "c"];
  message Part { optional bool id = 1; optional bool _id = 2; }
}
"#;

#[test]
fn the_confluent_dialect_is_stored_with_the_import_of_its_options() {
    let text = parse(Protobuf, CONFLUENT_DIALECT).text(false).unwrap();
    for part in ["package my-db.2024.stock;", "import \"confluent/meta.proto\";", "int16"] {
        assert!(text.contains(part), "{text}");
    }
    let (stored, json) =
        (parse(Protobuf, &text), r#"{"shelf":-3,"part":{"_id":true},"user_id":"a","userId":"b"}"#);
    assert_eq!(stored.decode(&stored.encode(json.as_bytes(), None).unwrap()).unwrap(), json);
    assert_eq!(stored.record_names()[0], "my-db.2024.stock.Value");
}

#[test]
fn a_default_in_proto3_is_kept_because_java_omits_values_that_equal_it() {
    let text =
        r#"syntax = "proto3"; message M { int32 a = 1 [default = -1]; string b = 2 [default = "a, b]"]; }"#;
    let stored = parse(Protobuf, &parse(Protobuf, text).text(false).unwrap());
    assert_eq!(stored.decode(&[0]).unwrap(), r#"{"a":-1,"b":"a, b]"}"#);
    let json = r#"{"a":0,"b":""}"#;
    assert_eq!(stored.decode(&stored.encode(json.as_bytes(), None).unwrap()).unwrap(), json);
    assert_invalid(
        Protobuf,
        &[("syntax = 'proto3'; message M { int32 a = 1 [default = 'x']; }", "invalid default")],
    );
}

#[test]
fn a_descriptor_keeps_the_options_whose_import_it_lacks() {
    let schema = parse(Protobuf, CONFLUENT_DIALECT);
    let mut descriptor = BASE64_STANDARD.decode(schema.serialized().unwrap()).unwrap();
    let import = b"\x1a\x14confluent/meta.proto";
    let at = descriptor.windows(import.len()).position(|bytes| bytes == import).unwrap();
    descriptor.drain(at..at + import.len());
    assert_eq!(parse(Protobuf, &BASE64_STANDARD.encode(descriptor)).text(true), schema.text(true));
}

#[test]
fn the_type_of_a_field_may_move_to_another_package() {
    let with = |package: &str, units: &str| {
        let text = format!("import 'money.proto'; message M {{ optional {package}.Money price = 1; }}");
        let money = format!("package {package}; message Money {{ optional {units} units = 1; }}");
        try_parse(Protobuf, &text, &[("money.proto", &money)]).unwrap()
    };
    let problems = |units| with("v2", units).incompatibilities(&with("shop.v1", "int32")).unwrap().concat();
    assert_eq!(problems("int64"), "");
    assert!(problems("string").starts_with("FIELD_SCALAR_KIND_CHANGED at v2.Money.units"));
}

#[test]
fn text_and_descriptor_convert_into_each_other() {
    for original in [PROTO2, PROTO3, CONFLUENT_DIALECT].map(|text| parse(Protobuf, text)) {
        let (text, descriptor) = (original.text(false).unwrap(), original.serialized().unwrap());
        assert_eq!(parse(Protobuf, &text).serialized().unwrap(), descriptor, "{text}");
        assert_eq!(parse(Protobuf, &descriptor).text(true).unwrap(), original.text(true).unwrap());
        assert!(text.contains("PII") || text.contains("kg"), "custom options are kept: {text}");
    }
}

#[test]
fn verdicts_compare_fields_by_number() {
    assert_verdicts(
        |body| parse(Protobuf, &format!("message M {{ {body} }} message N {{}} enum E {{ A = 0; }}")),
        "
        optional int32 a = 1; == optional uint64 b = 1; optional string c = 2;
        optional int32 a = 1; == optional E a = 1;
        optional string a = 1; == optional bytes a = 1;
        optional int32 a = 1; <> optional sint32 a = 1;
        optional float a = 1; <> optional double a = 1;
        optional int32 a = 1; <> repeated int32 a = 1;
        optional M a = 1; <> optional N a = 1;
        optional M a = 1; <> optional bytes a = 1;
        map<string, int32> a = 1; <> map<string, string> a = 1;
        optional int32 a = 1; <> required int32 b = 2;
        message A {} message B {} >> message A {}
        oneof o { int32 a = 1; int32 b = 2; } >> oneof o { int32 a = 1; }
        oneof o { int32 a = 1; int32 b = 2; } == oneof p { int32 a = 1; int32 b = 2; }
        oneof o { int32 a = 1; int32 b = 2; } >> oneof p { int32 a = 1; }
        oneof o { int32 a = 1; } <> oneof p { string a = 1; }
        oneof o { int32 a = 1; } == optional int32 b = 2;
        oneof o { int32 a = 1; } optional int32 b = 2; >> oneof o { int32 a = 1; int32 b = 2; }
        oneof o { int32 a = 1; } oneof p { int32 b = 2; } >> oneof o { int32 a = 1; int32 b = 2; }
        optional int32 a = 1; optional int32 b = 2; >> oneof o { int32 a = 1; int32 b = 2; }
        ",
    );
}

#[test]
fn an_invalid_schema_is_rejected_with_its_cause() {
    assert_invalid(
        Protobuf,
        &[
            ("message M { optional Missing a = 1; }", "Missing"),
            ("message M { optional int32 a = 7; optional int32 b = 7; }", "7"),
            (r#"import "Cargo.toml";"#, "Cargo.toml"),
            ("message M { optional int32 a-b = 1; }", "line 1"),
            ("", "empty"),
            (" \n// A comment.", "empty"),
            ("syntax = 'proto3'; package a;", "empty"),
            (&format!("option (a) = {}", "{a:".repeat(50_000)), "100"),
            (&"message M {".repeat(50_000), "100"),
        ],
    );
}

#[test]
fn a_record_starts_with_the_position_of_its_message() {
    let (schema, json) = (parse(Protobuf, PROTO3), r#"{"count":"-1"}"#);
    let payload = schema.encode(json.as_bytes(), Some("Order.Line")).unwrap();
    // The entry type of the map is nested message 0.
    assert_eq!(payload, [4, 0, 2, 8, 1]);
    assert_eq!(schema.decode(&payload).unwrap(), json);
    assert!(schema.decode(&[2, 10]).is_err());

    let outer =
        try_parse(Protobuf, r#"import "m.proto"; message O { optional M m = 1; }"#, &[("m.proto", PROTO2)])
            .unwrap();
    assert_eq!(outer.encode(br#"{"m":{"a":""}}"#, None).unwrap(), [0, 10, 2, 10, 0]);
    assert_eq!(outer.validate(&[0, 10, 0]).unwrap_err().to_string(), "missing required field M.a");
}

#[test]
fn a_group_in_an_extension_keeps_its_position() {
    let messages = "message M { extensions 10 to 20; } extend M { optional group X = 10 {} } message L { optional int32 a = 1; }";
    for (text, name) in [(messages.to_owned(), "L"), (format!("message O {{ {messages} }}"), "O.L")] {
        let written = parse(Protobuf, &text);
        let payload = written.encode(br#"{"a":1}"#, Some(name)).unwrap();
        for normalize in [false, true] {
            let stored = parse(Protobuf, &written.text(normalize).unwrap());
            assert_eq!(stored.decode(&payload).unwrap(), r#"{"a":1}"#);
        }
    }
}

#[test]
fn groups_and_their_siblings_keep_their_positions() {
    for body in [
        "optional group B = 2 {} optional group A = 1 {}",
        "map<bool, bool> m = 2; optional group A = 1 {}",
        "message A {} oneof o { bool x = 1; group B = 2 {} }",
        "optional group A = 2 {} oneof o { bool x = 1; group B = 3 {} }",
    ] {
        let written = parse(Protobuf, &format!("message M {{ {body} }}"));
        let payload = written.encode(b"{}", Some("M.A")).unwrap();
        for normalize in [false, true] {
            let text = written.text(normalize).unwrap();
            assert_eq!(parse(Protobuf, &text).encode(b"{}", Some("M.A")).unwrap(), payload, "{text}");
        }
    }
}

#[test]
fn a_message_after_a_map_is_never_mistaken_for_another() {
    let with = |map: &str| {
        parse(
            Protobuf,
            &format!(
                "syntax = 'proto3'; message M {{ {map} message A {{ bool a = 1; }} message B {{ bool b = 1; }} }}"
            ),
        )
    };
    let names = |schema: &schemas::ParsedSchema| {
        [0, 2, 4].map(|index| schema.decode(&[4, 0, index]).ok().and_then(|json| json.chars().nth(2)))
    };
    let implied = with("map<bool, bool> l = 1;");
    let written = with(
        "repeated LEntry l = 1; message LEntry { option map_entry = true; bool key = 1; bool value = 2; }",
    );
    assert_eq!(names(&implied), [Some('a'), None, Some('b')]);
    assert_eq!(names(&parse(Protobuf, &written.text(false).unwrap())), [None, Some('a'), Some('b')]);
    assert_eq!(implied.text(true), written.text(true));
    assert_ne!(implied.identity(false), written.identity(false));
}

#[test]
fn similar_field_names_round_trip_and_float_defaults_are_normalized() {
    let text = "syntax = \"proto3\";\n\nmessage M {\n  bool _id = 1;\n  bool id = 2;\n}\n";
    let schema = parse(Protobuf, &parse(Protobuf, text).serialized().unwrap());
    assert_eq!(schema.text(false).unwrap(), text);
    assert_eq!(schema.decode(&[0, 8, 1, 16, 0]).unwrap(), r#"{"_id":true,"id":false}"#);
    let [a, b] = ["0.1", "0.100000001"].map(|it| {
        parse(Protobuf, &format!("message M {{ optional float f = 1 [default = {it}]; }}")).text(true)
    });
    assert_eq!(a, b);
}

#[test]
fn confluent_options_resolve_in_a_package_whose_name_contains_confluent() {
    let field = r#"int32 d = 1 [(confluent.field_meta) = { doc: "x" }];"#;
    let text = format!("syntax = 'proto3'; package io.confluent.ksql; message V {{ {field} }}");
    assert_eq!(parse(Protobuf, &text).decode(&[0, 8, 7]).unwrap(), r#"{"d":7}"#);
}

#[test]
fn the_largest_float_can_be_encoded() {
    let schema = parse(Protobuf, "message M { optional float v = 1; }");
    assert_eq!(schema.encode(br#"{"v":3.4028235e38}"#, None).unwrap()[2..], f32::MAX.to_le_bytes());
    assert!(schema.encode(br#"{"v":3.5e38}"#, None).is_err());
}
