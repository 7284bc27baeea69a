//! Every schema is compatible with itself, and with a copy that differs only in its documentation or, for
//! Protobuf, in a file option.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use schemas::Format;
use serde_json::{Value, json};

use super::parse;

/// A placeholder for the text that differs in the copy of a generated schema.
const DOC: &str = "DOC";
/// A placeholder for a number that occurs only once in a schema.
const UNIQUE: char = '@';

fn check(format: Format, text: &str) -> Result<(), TestCaseError> {
    let text: String = text.split(UNIQUE).zip(1..).map(|(part, number)| format!("{part}{number}")).collect();
    let text = text.trim_end_matches(|last: char| last.is_ascii_digit());
    let (schema, copy) = (parse(format, text), parse(format, &text.replace(DOC, "other")));
    for (reader, writer) in [(&schema, &schema), (&schema, &copy), (&copy, &schema)] {
        prop_assert_eq!(reader.incompatibilities(writer)?, Vec::<String>::new(), "{}", text);
    }
    Ok(())
}

fn json_schema() -> impl Strategy<Value = Value> {
    let simple = select(vec![
        json!({ "type": "string", "maxLength": 3 }),
        json!({ "type": ["integer", "null"], "exclusiveMinimum": 0 }),
        json!({ "type": "object", "required": ["a"] }),
        json!({ "multipleOf": 0.1, "pattern": "^(?!a)" }),
        json!({ "enum": [1, 1.5, "a"] }),
        json!({ "const": null }),
        json!({ "dependencies": { "a": ["b"] }, "dependentRequired": { "a": ["c"] } }),
        json!({ "$ref": "#" }),
        json!({ "$ref": "#/definitions/shared" }),
    ]);
    let leaf = prop_oneof![8 => simple.clone(), 1 => any::<bool>().prop_map(Value::Bool)];
    leaf.prop_recursive(3, 24, 3, move |inner| {
        let keyword = prop_oneof![
            (select(vec!["oneOf", "anyOf", "allOf"]), vec(inner.clone(), 1..4))
                .prop_map(|(key, all)| (key, json!(all))),
            (select(vec!["not", "items", "additionalProperties"]), inner.clone()),
            (select(vec!["properties", "patternProperties", "dependencies", "dependentSchemas"]), inner)
                .prop_map(|(key, schema)| (key, json!({ "a": schema }))),
        ];
        (prop::option::of(simple.clone()), vec(keyword, 1..5)).prop_map(|(base, keywords)| {
            let mut schema = base.unwrap_or_else(|| json!({}));
            keywords.into_iter().for_each(|(key, value)| schema[key] = value);
            schema
        })
    })
}

fn avro_type() -> impl Strategy<Value = Value> {
    let leaf = select(vec![
        json!("int"),
        json!("Root"),
        json!({ "type": "bytes", "logicalType": "decimal", "precision": 4 }),
        json!({ "type": "enum", "name": "E@", "symbols": ["A", "B"] }),
        json!({ "type": "fixed", "name": "my-db.F@", "size": 2, "aliases": ["Root"] }),
    ]);
    leaf.prop_recursive(4, 24, 3, |inner| {
        prop_oneof![
            inner.clone().prop_map(|items| json!({ "type": "array", "items": items })),
            inner.clone().prop_map(|values| json!({ "type": "map", "values": values })),
            inner.clone().prop_map(|it| if it.is_array() { it } else { json!(["null", "long", it]) }),
            vec(inner, 0..4).prop_map(|types| avro_record("R@", types)),
        ]
    })
}

fn avro_record(name: &str, types: Vec<Value>) -> Value {
    let fields: Vec<_> =
        types.iter().map(|it| json!({ "name": "f@", "type": it, "aliases": ["old"] })).collect();
    json!({ "type": "record", "name": name, "doc": DOC, "fields": fields })
}

/// The body of a message. `LABEL` stands for the label of a singular field.
fn protobuf_body() -> impl Strategy<Value = String> {
    let leaf = select(vec![
        "LABEL int32 f@ = @;",
        "repeated Root f@ = @;",
        "LABEL E f@ = @;",
        "map<string, Root> f@ = @;",
        "oneof o@ { E f@ = @; Root f@ = @; }",
        "oneof o@ { bytes f@ = @; }",
    ]);
    leaf.prop_map(str::to_owned).prop_recursive(3, 24, 4, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..5).prop_map(|parts| parts.concat()),
            inner.prop_map(|body| format!("message M@ {{ {body} }}")),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_json_schema_is_compatible_with_itself(
        root in json_schema(),
        shared in json_schema(),
        draft in select(vec!["http://json-schema.org/draft-07/schema#", "https://json-schema.org/draft/2020-12/schema"]),
    ) {
        let mut root = if root.is_object() { root } else { json!({ "allOf": [root] }) };
        (root["$schema"], root["title"], root["definitions"]) = (draft.into(), DOC.into(), json!({ "shared": shared }));
        check(Format::Json, &root.to_string())?;
    }

    #[test]
    fn every_avro_schema_is_compatible_with_itself(types in vec(avro_type(), 0..4)) {
        check(Format::Avro, &avro_record("Root", types).to_string())?;
    }

    #[test]
    fn every_protobuf_schema_is_compatible_with_itself(
        body in protobuf_body(),
        (head, label) in select(vec![
            ("syntax = 'proto2'", "optional"),
            ("syntax = 'proto2'", "required"),
            ("syntax = 'proto3'", "optional"),
            ("syntax = 'proto3'", ""),
            ("edition = '2023'; option features.message_encoding = DELIMITED", ""),
        ]),
    ) {
        let body = body.replace("LABEL", label);
        check(Format::Protobuf, &format!("{head}; option go_package = '{DOC}'; message Root {{ {body} }} enum E {{ A = 0; }}"))?;
    }
}

#[test]
fn a_schema_that_the_rules_or_their_limits_would_reject_is_compatible_with_itself() {
    let ambiguous = json!({ "type": "record", "name": "R", "fields": [
        { "name": "a", "type": "int", "aliases": ["b"] },
        { "name": "b", "type": "int" },
    ] });
    let large = json!({ "oneOf": (0..2000).map(|value| json!({ "const": value })).collect::<Vec<_>>() });
    check(Format::Avro, &ambiguous.to_string()).unwrap();
    check(Format::Json, &large.to_string()).unwrap();
}
