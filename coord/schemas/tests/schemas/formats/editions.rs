//! Tests of Protobuf editions.
use base64::prelude::{BASE64_STANDARD, Engine};
use schemas::Format::Protobuf;

use super::{assert_invalid, assert_verdicts, parse, try_parse};

pub(crate) const EDITION_2023: &str = r#"
edition = "2023";
package shop;
import "google/protobuf/go_features.proto";
option features.(pb.go).api_level = API_OPAQUE;
message M {
  reserved old, older;
  reserved 20 to max;
  int32 explicit = 1 [default = 5];
  int32 implicit = 2 [features.field_presence = IMPLICIT];
  .shop.M.Part required = 3 [features = { field_presence: LEGACY_REQUIRED, message_encoding: DELIMITED }];
  repeated int32 packed = 4;
  repeated int32 expanded = 5 [features.repeated_field_encoding = EXPANDED];
  map<string, Part> parts = 6;
  oneof choice { bool flag = 7; }
  message Part { extensions 10; }
  extend Part { bool more = 10; }
}
"#;

const EDITION_2024: &str = r#"
edition = "2024";
import option "google/protobuf/java_features.proto";
import option "google/protobuf/cpp_features.proto";
option features.enforce_naming_style = STYLE_LEGACY;
option features.message_encoding = DELIMITED;
local message M {
  export enum Size { option features.enum_type = CLOSED; SMALL = 1; reserved LARGE; }
  Size size = 1;
  M next = 2;
  map<bool, M> others = 3;
}
"#;

#[test]
fn features_decide_the_encoding_in_every_stored_form() {
    let cases: [(&str, &str, &[u8]); 2] = [
        (
            EDITION_2023,
            r#"{"explicit":0,"implicit":0,"required":{},"packed":[1,2],"expanded":[1,2],"parts":{}}"#,
            b"\0\x08\0\x1b\x1c\x22\x02\x01\x02\x28\x01\x28\x02",
        ),
        (
            EDITION_2024,
            r#"{"size":"SMALL","next":{"others":{}},"others":{"true":{"size":"SMALL","others":{}}}}"#,
            b"\0\x08\x01\x13\x14\x1a\x06\x08\x01\x12\x02\x08\x01",
        ),
    ];
    for (text, json, payload) in cases {
        let written = parse(Protobuf, text);
        for form in [written.text(false), written.text(true), written.serialized()] {
            let stored = parse(Protobuf, &form.unwrap());
            assert_eq!(stored.identity(false), written.identity(false));
            assert_eq!(stored.encode(json.as_bytes(), None).unwrap(), payload);
            assert_eq!(stored.decode(payload).unwrap(), json);
        }
    }
    let error = parse(Protobuf, EDITION_2023).validate(b"\0").unwrap_err();
    assert_eq!(error.to_string(), "missing required field shop.M.required");
}

#[test]
fn the_stored_text_has_the_syntax_of_its_edition() {
    let text = [EDITION_2023, EDITION_2024].map(|text| parse(Protobuf, text).text(false).unwrap()).concat();
    for line in [
        "edition = \"2023\";",
        "reserved old;",
        "int32 explicit = 1 [default = 5];",
        "repeated int32 packed = 4;",
        "int32 implicit = 2 [features.field_presence = IMPLICIT];",
        "option features.enforce_naming_style = STYLE_LEGACY;",
        "local message M {",
        "export enum Size {",
    ] {
        assert!(text.lines().any(|it| it.trim() == line), "{line} is not in {text}");
    }
    let descriptor = BASE64_STANDARD.decode(parse(Protobuf, EDITION_2023).serialized().unwrap()).unwrap();
    assert!(descriptor.ends_with(b"\x62\x08editions\x70\xe8\x07"));
}

#[test]
fn source_only_options_and_visibility_do_not_affect_the_identity() {
    let removed = ["option features.enforce_naming_style = STYLE_LEGACY;", "local", "export"];
    let stripped = removed.iter().fold(EDITION_2024.to_owned(), |text, part| text.replace(part, ""));
    assert_eq!(parse(Protobuf, &stripped).identity(false), parse(Protobuf, EDITION_2024).identity(false));
}

#[test]
fn an_imported_file_has_its_own_features() {
    let text = "syntax = 'proto3'; import 'm.proto'; message O { M m = 1; }";
    let schema = try_parse(Protobuf, text, &[("m.proto", EDITION_2024)]).unwrap();
    assert_eq!(schema.encode(br#"{"m":{"next":{}}}"#, None).unwrap(), b"\0\x0a\x02\x13\x14");
}

#[test]
fn a_schema_can_move_to_an_edition() {
    assert_verdicts(
        |text| {
            let (head, body) = text.trim().split_once(' ').unwrap();
            let keyword = if head.starts_with("proto") { "syntax" } else { "edition" };
            parse(Protobuf, &format!("{keyword} = '{head}'; message M {{ {body} }}"))
        },
        "
        2023 int32 a = 1; == proto3 int32 a = 1;
        2023 int32 a = 1; == proto2 optional int32 a = 1;
        2023 int32 a = 1; == 2024 int32 a = 1; string b = 2;
        2023 int32 a = 1 [features.field_presence = LEGACY_REQUIRED]; == proto2 required int32 a = 1;
        2023 int32 a = 1 [features.field_presence = LEGACY_REQUIRED]; <> 2023 int32 b = 2;
        2023 message G {} G g = 1 [features.message_encoding = DELIMITED]; == proto2 optional group G = 1 {}
        2023 M m = 1 [features.message_encoding = DELIMITED]; <> 2023 M m = 1;
        ",
    );
}

#[test]
fn syntax_that_editions_do_not_support_is_rejected() {
    assert_invalid(
        Protobuf,
        &[
            ("edition = '2099'; message M {}", "edition \"2099\" is not supported"),
            ("edition = '2023'; message M { required int32 a = 1; }", "features.field_presence"),
            ("edition = '2023'; message M { repeated group G = 1 {} }", "features.message_encoding"),
            ("edition = '2023';\nmessage M {\n  int32 a;\n}", "line 3"),
            ("edition = '2023'; option features.speed = HIGH;", "features.speed"),
        ],
    );
}

#[test]
fn a_required_field_may_be_zero() {
    let schema = parse(
        Protobuf,
        "edition = '2023'; message M { int32 r = 1 [features.field_presence = LEGACY_REQUIRED]; }",
    );
    assert_eq!(schema.encode(br#"{"r":0}"#, None).unwrap(), [0, 8, 0]);
    assert_eq!(schema.decode(&[0, 8, 0]).unwrap(), r#"{"r":0}"#);
}

#[test]
fn disabled_utf8_validation_has_the_number_that_protoc_gives_it() {
    let schema =
        parse(Protobuf, "edition = '2023'; message M { string s = 1 [features.utf8_validation = NONE]; }");
    let descriptor = BASE64_STANDARD.decode(schema.serialized().unwrap()).unwrap();
    // FieldOptions.features, with FeatureSet.utf8_validation = 3.
    assert!(descriptor.windows(5).any(|bytes| bytes == [0xaa, 1, 2, 0x20, 3]));
}
