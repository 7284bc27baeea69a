//! Kafka Connect's schemas, and the texts that Confluent's three converters generate for them.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

pub(crate) const DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";
pub(crate) const DATE: &str = "org.apache.kafka.connect.data.Date";
pub(crate) const TIME: &str = "org.apache.kafka.connect.data.Time";
pub(crate) const TIMESTAMP: &str = "org.apache.kafka.connect.data.Timestamp";

#[derive(Clone)]
pub(crate) enum Kind {
    /// A primitive type, by its name in Connect, such as `int8`.
    Primitive(&'static str),
    Array(Box<Schema>),
    Map(Box<[Schema; 2]>),
    Struct(Vec<(String, Schema)>),
}

#[derive(Clone)]
pub(crate) struct Schema {
    pub kind: Kind,
    /// Empty for an unnamed schema.
    pub name: &'static str,
    pub is_optional: bool,
    pub parameters: &'static [(&'static str, &'static str)],
    pub default: Option<Value>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Converter {
    Avro,
    /// JSON Schema with `object.additional.properties=false`, without which no column can be added.
    Json,
    Protobuf(Nullables),
}

/// How Protobuf represents an optional value.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Nullables {
    Plain,
    /// `wrapper.for.nullables=true`
    Wrapped,
    /// `optional.for.nullables=true`
    Labeled,
}

impl Converter {
    pub(crate) fn schema_type(self) -> &'static str {
        match self {
            Converter::Avro => "AVRO",
            Converter::Json => "JSON",
            Converter::Protobuf(_) => "PROTOBUF",
        }
    }

    pub(crate) fn text(self, schema: &Schema) -> String {
        match self {
            Converter::Avro => avro(schema, &mut BTreeSet::new()).to_string(),
            Converter::Json => json_schema(schema).to_string(),
            Converter::Protobuf(nullables) => {
                let (package, name) = split_name(schema.name);
                let mut file = ProtoFile { nullables, imports: BTreeSet::new(), defined: BTreeSet::new() };
                let message = file.message(name, &schema.fields());
                let imports: String =
                    file.imports.iter().map(|path| format!("import \"{path}.proto\";\n")).collect();
                format!("syntax = \"proto3\";\npackage {package};\n\n{imports}\n{message}")
            }
        }
    }

    /// A value of the schema in the JSON form of this format.
    pub(crate) fn sample(self, schema: &Schema) -> Value {
        let is_protobuf = matches!(self, Converter::Protobuf(_));
        match (&schema.kind, schema.name) {
            (_, DECIMAL) if is_protobuf => json!({ "value": "BNI=", "precision": 10, "scale": 2 }),
            (_, DATE) if is_protobuf => json!({ "year": 2022, "month": 1, "day": 8 }),
            (_, TIME) if is_protobuf => json!({ "hours": 1, "minutes": 2, "seconds": 3, "nanos": 4 }),
            (_, TIMESTAMP) if is_protobuf => json!("2022-01-08T01:02:03Z"),
            (_, DECIMAL) => json!(12.34),
            (Kind::Primitive("int64"), _) if is_protobuf => json!("9007199254740993"),
            (Kind::Primitive("int64"), _) => json!(9_007_199_254_740_993_i64),
            (Kind::Primitive("float32" | "float64"), _) => json!(-0.1),
            (Kind::Primitive("boolean"), _) => json!(true),
            (Kind::Primitive("string"), _) => json!("é"),
            (Kind::Primitive("bytes"), _) => {
                json!(if self == Converter::Avro { "\u{1}\u{ff}" } else { "Af8=" })
            }
            (Kind::Primitive(_), _) => json!(-7),
            (Kind::Array(element), _) => json!([self.sample(element)]),
            (Kind::Map(entry), _) if has_string_keys(entry) && !is_protobuf => {
                json!({ "k": self.sample(&entry[1]) })
            }
            (Kind::Map(entry), _) => {
                json!([{ "key": self.sample(&entry[0]), "value": self.sample(&entry[1]) }])
            }
            (Kind::Struct(fields), _) => {
                fields.iter().map(|(name, it)| (name.clone(), self.sample(it))).collect()
            }
        }
    }
}

impl Schema {
    pub(crate) fn new(kind: Kind, name: &'static str) -> Schema {
        Schema { kind, name, is_optional: false, parameters: &[], default: None }
    }

    pub(crate) fn optional(self) -> Schema {
        Schema { is_optional: true, ..self }
    }

    /// The fields of a struct, or the key and value of a map entry.
    fn fields(&self) -> Vec<(String, Schema)> {
        match &self.kind {
            Kind::Struct(fields) => fields.clone(),
            Kind::Map(entry) => {
                ["key", "value"].map(str::to_owned).into_iter().zip(entry.iter().cloned()).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Adds the Connect annotations that Avro and JSON Schema share. The two formats use different keys for
    /// the name and the default.
    fn annotate(&self, json: &mut Value, name_key: &str, default_key: &str) {
        if !self.name.is_empty() {
            (json[name_key], json["connect.version"]) = (self.name.into(), 1.into());
        }
        if !self.parameters.is_empty() {
            json["connect.parameters"] = self.parameters.iter().copied().collect();
        }
        if let Some(default) = &self.default {
            json[default_key] = default.clone();
        }
    }
}

fn split_name(name: &str) -> (&str, &str) {
    name.rsplit_once('.').expect("it has a namespace")
}

fn has_string_keys([key, _]: &[Schema; 2]) -> bool {
    matches!(key.kind, Kind::Primitive("string"))
}

fn avro(schema: &Schema, defined: &mut BTreeSet<&'static str>) -> Value {
    let mut json = match (&schema.kind, schema.name) {
        (_, DECIMAL) => json!({ "type": "bytes", "logicalType": "decimal", "precision": 10, "scale": 2 }),
        (_, DATE) => json!({ "type": "int", "logicalType": "date" }),
        (_, TIME) => json!({ "type": "int", "logicalType": "time-millis" }),
        (_, TIMESTAMP) => json!({ "type": "long", "logicalType": "timestamp-millis" }),
        (Kind::Primitive(small @ ("int8" | "int16")), _) => json!({ "type": "int", "connect.type": small }),
        (Kind::Primitive("int32"), _) => json!({ "type": "int" }),
        (Kind::Primitive("int64"), _) => json!({ "type": "long" }),
        (Kind::Primitive("float32"), _) => json!({ "type": "float" }),
        (Kind::Primitive("float64"), _) => json!({ "type": "double" }),
        (Kind::Primitive(name), _) => json!({ "type": name }),
        (Kind::Array(element), _) => json!({ "type": "array", "items": avro(element, defined) }),
        (Kind::Map(entry), _) if has_string_keys(entry) => {
            json!({ "type": "map", "values": avro(&entry[1], defined) })
        }
        (Kind::Map(_), _) => {
            json!({ "type": "array", "items": avro_record("io.confluent.connect.avro.MapEntry", schema, defined) })
        }
        (Kind::Struct(_), name) => avro_record(name, schema, defined),
    };
    if json.is_object() {
        schema.annotate(&mut json, "connect.name", "connect.default");
    }
    match (schema.is_optional, &schema.default) {
        (false, _) => json,
        (true, None) => json!(["null", json]),
        (true, Some(_)) => json!([json, "null"]),
    }
}

fn avro_record(full_name: &'static str, schema: &Schema, defined: &mut BTreeSet<&'static str>) -> Value {
    if !defined.insert(full_name) {
        return full_name.into();
    }
    let fields = schema.fields().into_iter().map(|(name, schema)| {
        let mut field = json!({ "name": name, "type": avro(&schema, defined) });
        if schema.is_optional || schema.default.is_some() {
            field["default"] = schema.default.into();
        }
        field
    });
    let (namespace, name) = split_name(full_name);
    json!({ "type": "record", "name": name, "namespace": namespace, "fields": fields.collect::<Value>() })
}

fn json_schema(schema: &Schema) -> Value {
    let object = || {
        let properties = schema.fields().into_iter().zip(0..).map(|((name, schema), index)| {
            let mut property = json_schema(&schema);
            property["connect.index"] = json!(index);
            (name, property)
        });
        json!({ "type": "object", "properties": Map::from_iter(properties), "additionalProperties": false })
    };
    let mut json = match &schema.kind {
        _ if schema.name == DECIMAL => json!({ "type": "number", "connect.type": "bytes" }),
        Kind::Primitive("bytes") => json!({ "type": "string", "connect.type": "bytes" }),
        Kind::Primitive(name @ ("boolean" | "string")) => json!({ "type": name }),
        Kind::Primitive(name @ ("float32" | "float64")) => json!({ "type": "number", "connect.type": name }),
        Kind::Primitive(name) => json!({ "type": "integer", "connect.type": name }),
        Kind::Array(element) => json!({ "type": "array", "items": json_schema(element) }),
        Kind::Map(entry) if has_string_keys(entry) => {
            json!({ "type": "object", "connect.type": "map", "additionalProperties": json_schema(&entry[1]) })
        }
        Kind::Map(_) => json!({ "type": "array", "connect.type": "map", "items": object() }),
        Kind::Struct(_) => object(),
    };
    schema.annotate(&mut json, "title", "default");
    if schema.is_optional { json!({ "oneOf": [{ "type": "null" }, json] }) } else { json }
}

struct ProtoFile {
    nullables: Nullables,
    /// The converter never imports `confluent/meta.proto`.
    imports: BTreeSet<&'static str>,
    defined: BTreeSet<String>,
}

impl ProtoFile {
    fn message(&mut self, name: &str, fields: &[(String, Schema)]) -> String {
        let (mut lines, mut nested) = (String::new(), String::new());
        for ((name, field), number) in fields.iter().zip(1..) {
            let (label, schema) = match &field.kind {
                Kind::Array(element) => ("repeated ", &**element),
                Kind::Map(_) => ("repeated ", field),
                _ if field.is_optional && self.nullables == Nullables::Labeled => ("optional ", field),
                _ => ("", field),
            };
            let type_name = self.type_name(schema, &mut nested);
            lines += &format!("  {label}{type_name} {name} = {number}{};\n", proto_options(schema));
        }
        format!("message {name} {{\n{lines}\n{nested}}}\n")
    }

    /// Returns the Protobuf type of `schema`. A message is defined in `nested` on its first use.
    fn type_name(&mut self, schema: &Schema, nested: &mut String) -> String {
        let (import, name) = match (&schema.kind, schema.name) {
            (_, DECIMAL) => ("confluent/type/decimal", "confluent.type.Decimal".to_owned()),
            (_, DATE) => ("google/type/date", "google.type.Date".to_owned()),
            (_, TIME) => ("google/type/timeofday", "google.type.TimeOfDay".to_owned()),
            (_, TIMESTAMP) => ("google/protobuf/timestamp", "google.protobuf.Timestamp".to_owned()),
            (Kind::Primitive(primitive), _) => {
                let wrapped = match *primitive {
                    "int64" => "Int64",
                    "float32" => "Float",
                    "float64" => "Double",
                    "boolean" => "Bool",
                    "string" => "String",
                    "bytes" => "Bytes",
                    _ => "Int32",
                };
                if !schema.is_optional || self.nullables != Nullables::Wrapped {
                    return wrapped.to_lowercase();
                }
                ("google/protobuf/wrappers", format!("google.protobuf.{wrapped}Value"))
            }
            (_, full_name) => {
                let name = match full_name {
                    "" => format!("ConnectDefault{}Entry", self.defined.len()),
                    _ => split_name(full_name).1.to_owned(),
                };
                if self.defined.insert(name.clone()) {
                    *nested += &self.message(&name, &schema.fields());
                }
                return name;
            }
        };
        self.imports.insert(import);
        name
    }
}

/// Older releases of the converter print the default, although proto3 has none.
fn proto_options(schema: &Schema) -> String {
    let params = match &schema.kind {
        _ if schema.name == DECIMAL => {
            Some(r#"{ value: "10", key: "precision" }, { value: "2", key: "scale" }"#.to_owned())
        }
        Kind::Primitive(small @ ("int8" | "int16")) => {
            Some(format!(r#"{{ key: "connect.type", value: "{small}" }}"#))
        }
        _ => None,
    };
    let meta = params
        .map(|params| format!("(confluent.field_meta) = {{\n    params: [\n      {params}\n    ]\n  }}"));
    let default = schema.default.as_ref().map(|default| format!("default = {default}"));
    let options: Vec<String> = meta.into_iter().chain(default).collect();
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}
