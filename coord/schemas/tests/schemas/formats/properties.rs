//! Property tests of the JSON parser and the three schema formats.
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;
use schemas::Format;
use schemas::json::Json;
use serde_json::Value;

use super::{editions, parse, protobuf, try_parse};

const AVRO: &str = r#"{"type":"record","name":"a.R","fields":[{"name":"next","type":["null","R"],"default":null},
    {"name":"long","type":"long"},{"name":"map","type":{"type":"map","values":{"type":"array","items":"string"}}}]}"#;
const JSON: &str = r##"{"properties":{"a":{"$ref":"#"},"b":{"anyOf":[{"minimum":1.5},{"pattern":"^a+"}]}},"required":["b"]}"##;
const SCHEMAS: &[(Format, &str)] = &[
    (Format::Avro, AVRO),
    (Format::Json, JSON),
    (Format::Protobuf, protobuf::PROTO2),
    (Format::Protobuf, protobuf::PROTO3),
    (Format::Protobuf, protobuf::CONFLUENT_DIALECT),
    (Format::Protobuf, editions::EDITION_2023),
];

fn any_json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        any::<Option<bool>>().prop_map_into(),
        any::<i64>().prop_map_into(),
        "(?s).{0,8}".prop_map_into()
    ];
    leaf.prop_recursive(4, 32, 4, |inner: BoxedStrategy<Value>| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map_into(),
            btree_map(".{0,4}", inner, 0..4).prop_map(Value::from_iter)
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn json_is_read_as_serde_json_reads_it(value in any_json(), at: Index, byte in select(&b"\"\\{}[],:0-. u\xff"[..])) {
        let mut text = format!("{value:#}").into_bytes();
        prop_assert_eq!(Json::parse(&text)?.to_string(), value.to_string());
        *at.get_mut(&mut text) = byte;
        let ours = Json::parse(&text).ok().map(|json| json.to_string().parse::<Value>().unwrap());
        prop_assert_eq!(ours, serde_json::from_slice(&text).ok());
    }

    #[test]
    fn a_damaged_schema_is_rejected_or_stored_without_loss((format, text) in select(SCHEMAS), at: Index, new in "[ -~]{0,2}") {
        let mut text = text.to_owned();
        let at = text.floor_char_boundary(at.index(text.len()));
        text.remove(at);
        text.insert_str(at, &new);
        if let Ok(schema) = try_parse(format, &text, &[]) {
            let stored = parse(format, &schema.text(false)?);
            prop_assert_eq!(stored.text(true)?, schema.text(true)?);
            prop_assert_eq!(stored.incompatibilities(&schema)?, Vec::<String>::new());
        }
    }

    #[test]
    fn protobuf_stores_the_nearest_double(any_size in prop::num::f64::NORMAL, ordinary in -1000.0..1000.0_f64) {
        let schema = parse(Format::Protobuf, "message M { optional double v = 1; }");
        for value in [any_size, ordinary, 472.749_088_665_466_84] {
            let payload = schema.encode(format!(r#"{{"v":{value:?}}}"#).as_bytes(), None)?;
            prop_assert_eq!(&payload[2..], &value.to_le_bytes());
        }
    }

    #[test]
    fn avro_records_survive_encoding(long: i64, map in btree_map(".{0,4}", vec(".{0,4}", 0..3), 0..3), at: Index, byte: u8) {
        let (schema, value) = (parse(Format::Avro, AVRO), serde_json::json!({ "next": null, "long": long, "map": map }));
        let mut payload = schema.encode(value.to_string().as_bytes(), None)?;
        prop_assert_eq!(schema.decode(&payload)?.parse::<Value>()?, value);
        prop_assert!(schema.decode(&payload[..at.index(payload.len())]).is_err());
        *at.get_mut(&mut payload) = byte;
        if let Ok(json) = schema.decode(&payload) {
            json.parse::<Value>()?;
        }
    }
}
