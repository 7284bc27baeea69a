//! Tests that equivalent spellings of a schema, as written by hand, by serializers or by other registries,
//! have the same identity.

use schemas::registry::{RequestedIdAndVersion, Schema, State};
use schemas::{Format, ParsedSchema, Source};

use super::parse;

/// How many leading parts of the identities of two texts are equal.
fn shared_parts(format: Format, texts: [&str; 2]) -> usize {
    let [one, other] = texts.map(|text| parse(format, text).identity(false).unwrap());
    one.iter().zip(&other).take_while(|(one, other)| one == other).count()
}

/// Asserts that all texts have the same identity, and that each is found as a possible spelling of the
/// others.
fn assert_equivalent(format: Format, texts: &[&str]) {
    let schema = |text: String| Schema { format, text, ..Schema::default() };
    for stored in texts {
        let mut state = State::default();
        let (_, records) =
            state.register("a", &schema(format!("{stored}\n\n")), RequestedIdAndVersion::default()).unwrap();
        records.into_iter().for_each(|record| state.replay(record));
        for text in texts {
            assert_eq!(shared_parts(format, [stored, text]), 3, "{stored} and {text}");
            let printed = schema(parse(format, text).text(false).unwrap());
            assert_eq!(state.possible_spellings("", &printed).len(), 1, "{stored} and {text}");
        }
    }
}

#[test]
fn avro_is_the_same_after_java_has_printed_it() {
    assert_equivalent(
        Format::Avro,
        &[
            r#"/* "name": "x" */ {"name": "a.P", "type": "record", "doc": "\u00e9", "aliases": ["B", "A", "B"], "fields": [
                {"name": "a", "type": {"type": "double"}, "default": 0.0001, "order": "ascending"},
                {"name": "b", "type": "float", "default": "0.10", "max": 1e18, "min": -5.0},
                {"name": "c", "type": {"type": "array", "items": "double"}, "default": [1.50, 0.0]}]}"#,
            r#"{"type":"record","name":"P","namespace":"a","doc":"é","fields":[{"name":"a","type":"double","default":1.0E-4},
                {"name":"b","type":"float","default":0.10000000149011612,"min":-5,"max":1000000000000000000},
                {"name":"c","type":{"type":"array","items":"double"},"default":[1.5,0]}],"aliases":["A","B"]}"#,
        ],
    );
}

#[test]
fn a_fraction_is_not_equivalent_to_an_integer_that_avro_requires() {
    for text in [
        r#"{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}"#,
        r#"{"type":"record","name":"R","fields":[{"name":"a","type":"long","default":2}]}"#,
    ] {
        let [integer, fraction] = ["2", "2.0"].map(|number| {
            let source =
                Source { format: Format::Avro, text: text.replace('2', number), references: Vec::new() };
            ParsedSchema::new(&source).unwrap().identity(false).unwrap()
        });
        assert_ne!(integer[..2], fraction[..2]);
    }
}

#[test]
fn json_schema_is_the_same_in_any_order_and_notation() {
    assert_equivalent(
        Format::Json,
        &[
            r#"{"properties": {"a": {"minimum": 0.0000001}, "b": {"const": 10.0}}, "required": ["b", "a"], "title": "a\/b"}"#,
            r#"{"title":"a/b","required":["a","b"],"properties":{"b":{"const":1E+1},"a":{"minimum":1E-7}}}"#,
        ],
    );
}

#[test]
fn protobuf_is_the_same_after_java_has_printed_it() {
    assert_equivalent(
        Format::Protobuf,
        &[
            r#"package p; import "confluent/meta.proto"; import "google/type/date.proto";
            enum F { F0 = 0; } enum E { A = 0; C = 2; B = 1; } // x = 1
            message M {
              oneof o { E e = 3; }
              optional double d = 2 [default = 0.0001, (confluent.field_meta).tags = "t"];
              map<string, google.type.Date> days = 0x1;
              reserved 9, 100 to max;
              extensions 10 to 20;
            }
            extend M { optional bool y = 11; optional bool x = 10; }"#,
            r#"syntax = "proto2"; package p; import "google/type/date.proto";
            message M {
              reserved 100 to 536870911; reserved 9;
              repeated .p.M.DaysEntry days = 1 [json_name = "days"];
              optional double d = 2 [(confluent.field_meta) = { tags: [ "t" ] }, default = 1.0E-4];
              oneof o { .p.E e = 3; }
              extensions 10 to 20;
              message DaysEntry { option map_entry = true; optional string key = 1; optional .google.type.Date value = 2; }
            }
            enum E { A = 0; B = 1; C = 2; } enum F { F0 = 0; }
            extend .p.M { optional bool x = 10; optional bool y = 11; }"#,
        ],
    );
}

#[test]
fn a_reordering_that_changes_the_meaning_of_records_changes_the_identity() {
    let (map, written) = (
        "map<bool, bool> m = 1;",
        "repeated MEntry m = 1; message MEntry { option map_entry = true; optional bool key = 1; optional bool value = 2; }",
    );
    let (a, b) = ("message A {}", "message B {}");
    let (g, h) = ("optional group G = 1 {}", "optional group H = 2 {}");
    let aliases =
        |first, second| format!("enum E {{ option allow_alias = true; {first} = 1; {second} = 1; }}");
    for (one, other, parts) in [
        (format!("{a} {map}"), format!("{a} {written}"), 3),
        (format!("{a} {map}"), format!("{map} {a}"), 2),
        (format!("{map} {a}"), format!("{written} {a}"), 1),
        (format!("{a} {written} {b}"), format!("{written} {a} {b}"), 1),
        ("enum E { A = 1; B = 2; }".to_owned(), "enum E { B = 2; A = 1; }".to_owned(), 1),
        (aliases("A", "B"), aliases("B", "A"), 0),
        (format!("{a} {b}"), format!("{b} {a}"), 0),
        (format!("{g} {h}"), format!("{h} {g}"), 0),
    ] {
        let texts = [one, other].map(|body| format!("message M {{ {body} }}"));
        assert_eq!(shared_parts(Format::Protobuf, [&texts[0], &texts[1]]), parts, "{texts:?}");
    }
}

#[test]
fn different_values_are_different_schemas() {
    for values in [
        ["9007199254740993", "9007199254740992"],
        ["1", "10"],
        ["1.5", "-1.5"],
        ["1", "\"1\""],
        ["[1,2]", "[2,1]"],
    ] {
        let texts = values.map(|value| format!(r#"{{"type":"string","default":{{"required":{value}}}}}"#));
        for format in [Format::Avro, Format::Json] {
            assert_eq!(shared_parts(format, [&texts[0], &texts[1]]), 0, "{texts:?}");
        }
    }
}
