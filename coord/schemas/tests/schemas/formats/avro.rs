//! Tests of Avro schemas and records. tools/compat/schemas also compares texts, verdicts and records with
//! Avro's Java library.

use schemas::Format::Avro;

use super::{assert_invalid, assert_verdicts, parse, try_parse};

fn record(fields: &str) -> String {
    format!(r#"{{"type":"record","name":"R","fields":[{fields}]}}"#)
}

#[test]
fn verdicts_follow_schema_resolution() {
    assert_verdicts(
        |fields| parse(Avro, &record(fields)),
        r#"
        {"name":"a","type":"long"} >> {"name":"a","type":"int"}
        {"name":"a","type":"bytes"} == {"name":"a","type":"string"}
        {"name":"a","type":"int"} <> {"name":"b","type":"int"}
        {"name":"a","type":"int","default":1} >> {"name":"b","type":"int"}
        {"name":"a","type":"int","aliases":["b"]} >> {"name":"b","type":"int"}
        {"name":"a","type":["null","R","int"]} >> {"name":"a","type":["R","null"]}
        {"name":"a","type":{"type":"enum","name":"E","symbols":["A","B"]}} >> {"name":"a","type":{"type":"enum","name":"E","symbols":["A"]}}
        "#,
    );
}

#[test]
fn an_invalid_schema_is_rejected_with_its_cause() {
    assert_invalid(
        Avro,
        &[
            (&record(r#"{"name":"a","type":"Missing"}"#), r#"field a: undefined type "Missing""#),
            (&record(r#"{"name":"a","type":"int","default":"1"}"#), "invalid default of field a"),
            (&record(r#"{"name":"a-b","type":"int"}"#), "invalid name"),
            (&record(r#"{"name":"a","type":"R","default":{}}"#), "deeply nested"),
            (r#"{"type":"fixed","name":"a.b-c","size":1}"#, "invalid name"),
            (r#"["int","int"]"#, "duplicate union branch"),
            (&"[".repeat(100_000), "100"),
        ],
    );
}

#[test]
fn the_resolved_form_includes_references() {
    let inner = r#"{"type":"fixed","name":"F","size":2}"#;
    let outer = record(r#"{"name":"a","type":"F"}"#);
    let parsed = try_parse(Avro, &outer, &[("F", inner)]).unwrap();
    assert_eq!(parsed.resolved(false).unwrap(), outer.replace(r#""F""#, inner));
    assert_eq!(parsed.text(false).unwrap(), outer);
}

#[test]
fn records_have_the_encoding_of_the_specification() {
    let decimal = r#"{"type":"bytes","logicalType":"decimal","precision":5,"scale":2}"#;
    let cases: [(&str, &str, &[u8]); 6] = [
        (
            &record(r#"{"name":"a","type":"long"},{"name":"b","type":"string"}"#),
            r#"{"a":27,"b":"foo"}"#,
            b"\x36\x06foo",
        ),
        (r#"{"type":"array","items":"long"}"#, "[3,27]", b"\x04\x06\x36\x00"),
        (r#"["null","string"]"#, r#""a""#, b"\x02\x02a"),
        (r#"["int","long"]"#, r#"{"long":-1}"#, b"\x02\x01"),
        (r#""bytes""#, r#""abc""#, b"abc"),
        (decimal, "-1.29", b"\xff\x7f"),
    ];
    for (schema, json, payload) in cases {
        assert_eq!(parse(Avro, schema).encode(json.as_bytes(), None).unwrap(), payload);
        assert_eq!(parse(Avro, schema).decode(payload).unwrap(), json);
    }
}

#[test]
fn a_decimal_keeps_its_value_or_is_rejected() {
    let decimal = |precision: u32, scale: u32| {
        parse(
            Avro,
            &format!(r#"{{"type":"bytes","logicalType":"decimal","precision":{precision},"scale":{scale}}}"#),
        )
    };
    let (small, big) = (decimal(10, 2), decimal(77, 38));
    let stored = |json: &str| small.decode(&small.encode(json.as_bytes(), None).ok()?).ok();
    for (json, amount) in [("1e2", "100.00"), ("-1.5E+1", "-15.00"), ("1200e-4", "0.12"), ("-0.000", "0.00")]
    {
        assert_eq!(stored(json).as_deref(), Some(amount), "{json}");
    }
    for json in ["1.291", "1e8", "1e-3", "1e2147483647", r#""1.29""#, r#""12,50""#, r#""""#, r#""twelve""#] {
        assert_eq!(stored(json), None, "{json}");
        assert!(small.encode_standard(json.as_bytes()).is_err(), "{json}");
    }
    for json in [r#""N/A""#, r#""$5""#, r#""12""#] {
        assert_eq!(stored(json), None, "{json}");
    }
    for bytes in (0..=u16::MAX).map(u16::to_be_bytes) {
        let json = serde_json::to_vec(&String::from_iter(bytes.map(char::from))).unwrap();
        assert_eq!(small.encode_standard(&json).unwrap(), bytes);
    }
    let union = parse(Avro, r#"[{"type":"bytes","logicalType":"decimal","precision":9},"string"]"#);
    assert_eq!(union.encode_standard(br#""N/A""#).unwrap(), b"\x02\x06N/A");
    assert_eq!(union.encode_standard(br#"{"bytes":"09"}"#).unwrap(), b"\x00\x0409");
    let amount = format!("-{}.{}", "9".repeat(39), "7".repeat(38));
    assert_eq!(big.decode(&big.encode(amount.as_bytes(), None).unwrap()).unwrap(), amount);
}

#[test]
fn a_decimal_annotation_on_a_string_is_ignored() {
    let schema = parse(Avro, r#"["null",{"type":"string","logicalType":"decimal","precision":5}]"#);
    assert_eq!(schema.encode(br#""12""#, None).unwrap(), b"\x02\x0412");
    assert_eq!(schema.decode(b"\x02\x0412").unwrap(), r#""12""#);
}

#[test]
fn a_few_bytes_do_not_expand_without_limit() {
    let error =
        parse(Avro, r#"{"type":"array","items":"null"}"#).decode(b"\xfe\xff\xff\xff\xff\x7f").unwrap_err();
    assert!(error.to_string().contains("exceeds"), "{error}");
}
