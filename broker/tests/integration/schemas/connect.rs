//! Tests of Debezium's change events for a table with every column type, through each of Connect's
//! converters.

use serde_json::Value;

use super::converters::{Converter, DATE, DECIMAL, Kind, Nullables, Schema, TIME, TIMESTAMP};
use super::*;
use crate::harness::brokerctl::brokerctl;

const PRIMITIVES: [&str; 9] =
    ["int8", "int16", "int32", "int64", "float32", "float64", "boolean", "string", "bytes"];

/// The name, the type and the parameters of the logical types that are not structs.
type LogicalType = (&'static str, &'static str, &'static [(&'static str, &'static str)]);
const LOGICAL_TYPES: &[LogicalType] = &[
    (DECIMAL, "bytes", &[("scale", "2"), ("connect.decimal.precision", "10")]),
    (DATE, "int32", &[]),
    (TIME, "int32", &[]),
    (TIMESTAMP, "int64", &[]),
    ("io.debezium.time.Date", "int32", &[]),
    ("io.debezium.time.Year", "int32", &[]),
    ("io.debezium.time.Time", "int32", &[]),
    ("io.debezium.time.MicroTime", "int64", &[]),
    ("io.debezium.time.NanoTime", "int64", &[]),
    ("io.debezium.time.Timestamp", "int64", &[]),
    ("io.debezium.time.MicroTimestamp", "int64", &[]),
    ("io.debezium.time.NanoTimestamp", "int64", &[]),
    ("io.debezium.time.MicroDuration", "int64", &[]),
    ("io.debezium.time.NanoDuration", "int64", &[]),
    ("io.debezium.time.ZonedTime", "string", &[]),
    ("io.debezium.time.ZonedTimestamp", "string", &[]),
    ("io.debezium.time.IsoDate", "string", &[]),
    ("io.debezium.time.IsoTime", "string", &[]),
    ("io.debezium.time.IsoTimestamp", "string", &[]),
    ("io.debezium.time.Interval", "string", &[]),
    ("io.debezium.data.Bits", "bytes", &[("length", "16")]),
    ("io.debezium.data.Enum", "string", &[("allowed", "a,é")]),
    ("io.debezium.data.EnumSet", "string", &[("allowed", "a,é")]),
    ("io.debezium.data.Json", "string", &[]),
    ("io.debezium.data.Ltree", "string", &[]),
    ("io.debezium.data.Uuid", "string", &[]),
    ("io.debezium.data.Xml", "string", &[]),
];

fn primitive(name: &'static str) -> Schema {
    Schema::new(Kind::Primitive(name), "")
}

fn structure(name: &'static str, fields: &[(&str, Schema)]) -> Schema {
    Schema::new(
        Kind::Struct(fields.iter().map(|(name, it)| ((*name).to_owned(), it.clone())).collect()),
        name,
    )
}

fn column_types() -> Vec<Schema> {
    let logical =
        LOGICAL_TYPES.iter().map(|&(name, kind, parameters)| Schema { name, parameters, ..primitive(kind) });
    let map = |key, value| Schema::new(Kind::Map(Box::new([primitive(key), primitive(value)])), "");
    let array = |name, element| Schema::new(Kind::Array(Box::new(primitive(element))), name);
    let geometry = [("wkb", primitive("bytes")), ("srid", primitive("int32").optional())];
    let point = [("x", primitive("float64")), ("y", primitive("float64"))];
    let others = [
        array("", "int16"),
        array("io.debezium.data.FloatVector", "float32"),
        array("io.debezium.data.DoubleVector", "float64"),
        map("string", "string"),
        // The Avro converter gives the entries of all maps with non-string keys the same record name, so
        // those maps must have the same key and value types.
        map("int16", "float64"),
        structure(
            "io.debezium.data.SparseVector",
            &[("dimensions", primitive("int32")), ("vector", map("int16", "float64"))],
        ),
        structure(
            "io.debezium.data.VariableScaleDecimal",
            &[("scale", primitive("int32")), ("value", primitive("bytes"))],
        ),
        structure("io.debezium.data.geometry.Geometry", &geometry),
        structure("io.debezium.data.geometry.Geography", &geometry),
        structure("io.debezium.data.geometry.Point", &[point, geometry].concat()),
        Schema { default: Some(json!(0)), ..primitive("int16") },
        Schema { default: Some(json!(0.0001)), ..primitive("float64") },
    ];
    PRIMITIVES.map(primitive).into_iter().chain(logical).chain(others).collect()
}

/// The table has a required and an optional column of each type, and then the `added` ones.
fn envelope(added: &[Schema]) -> Schema {
    let columns =
        column_types().into_iter().flat_map(|it| [it.clone(), it.optional()]).chain(added.iter().cloned());
    let columns = columns.enumerate().map(|(index, column)| (format!("column_{index}"), column));
    let row = Schema::new(Kind::Struct(columns.collect()), "my-server.2024.orders.Value").optional();
    let snapshot =
        Schema { name: "io.debezium.data.Enum", default: Some(json!("false")), ..primitive("string") };
    let source = [
        ("ts_ms", primitive("int64")),
        ("snapshot", snapshot.optional()),
        ("txId", primitive("int64").optional()),
    ];
    let transaction = [("id", primitive("string")), ("total_order", primitive("int64"))];
    structure(
        "my-server.2024.orders.Envelope",
        &[
            ("before", row.clone()),
            ("after", row),
            ("source", structure("io.debezium.connector.postgresql.Source", &source)),
            ("op", primitive("string")),
            ("transaction", structure("event.block", &transaction).optional()),
        ],
    )
}

fn registers_evolves_moves_and_decodes(converter: Converter) {
    let versions = [envelope(&[]), envelope(&[primitive("int8").optional()])];
    let register = |subject, schema| registration(subject, converter.schema_type(), &converter.text(schema));
    let source = RunningBroker::start(&FLAGS);
    // With a gap in the ids, an import that renumbers the schemas is detected.
    registry(&source).ok(r#"POST /subjects/gap/versions {"schema":"\"int\""}"#);
    for query in ["", "?permanent=true"] {
        registry(&source).ok(&format!("DELETE /subjects/gap{query}"));
    }
    for (schema, id) in versions.iter().zip(2..) {
        assert_eq!(registry(&source).ok(&register("orders-value", schema))["id"], id);
    }
    let retyped = envelope(&[primitive("string").optional()]);
    assert_eq!(registry(&source).send(&register("orders-value", &retyped)).0, 409);

    let target = RunningBroker::start(&FLAGS);
    let export = file(&source, "export", brokerctl(&source, "schema export", ""));
    let report = brokerctl(&target, &format!("schema import {export}"), "");
    assert!(!report.contains("served as text"), "{report}");
    brokerctl(&target, "topic create orders --partitions 1", "");
    let mut records = Vec::new();
    for (schema, id) in versions.iter().zip(2..) {
        let lookup = register("orders-value", schema).replacen("/versions", "", 1);
        for request in [lookup, register("orders-value", schema), register("copy-value", schema)] {
            assert_eq!(registry(&target).ok(&request)["id"], id, "{request:.40}");
        }
        let record = converter.sample(schema);
        brokerctl(
            &target,
            &format!("produce orders --value-type schema --value-schema {id}"),
            &format!("{record}\n"),
        );
        records.push(record);
    }

    let consumed = brokerctl(&target, "consume orders --value-type schema", "");
    assert_eq!(consumed.lines().map(|line| line.parse().unwrap()).collect::<Vec<Value>>(), records);
    for (offset, record) in records.iter().enumerate() {
        let response =
            Service::new(&target, "admin").ok(&format!("GET /v1/topics/orders/records/0/{offset}"));
        let text = response["value"]["decoded"]["text"].as_str().unwrap_or_else(|| panic!("{response}"));
        assert_eq!(text.parse::<Value>().unwrap(), *record);
    }
}

#[test]
fn the_avro_converter_works() {
    registers_evolves_moves_and_decodes(Converter::Avro);
}

#[test]
fn the_json_schema_converter_works() {
    registers_evolves_moves_and_decodes(Converter::Json);
}

#[test]
fn the_protobuf_converter_works_with_each_form_of_optional_columns() {
    for nullables in [Nullables::Plain, Nullables::Wrapped, Nullables::Labeled] {
        registers_evolves_moves_and_decodes(Converter::Protobuf(nullables));
    }
}
