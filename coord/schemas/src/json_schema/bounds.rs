//! Compares the keywords that contain no subschemas.

use std::cmp::Ordering;

use serde_json::Value;

pub(crate) const TYPES: [&str; 6] = ["object", "array", "string", "number", "boolean", "null"];

/// The values that `enum` or `const` allows.
fn values(schema: &Value) -> Option<&[Value]> {
    schema.get("const").map(std::slice::from_ref).or_else(|| Some(schema.get("enum")?.as_array()?))
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// The types that a schema allows.
pub(crate) fn types(schema: &Value) -> Vec<&'static str> {
    let is_allowed = |name: &&str| match (&schema["type"], values(schema)) {
        (Value::String(only), _) => only == name,
        (Value::Array(all), _) => all.iter().any(|entry| entry == name),
        (_, Some(values)) => values.iter().any(|value| type_of(value) == *name),
        _ => *name != "integer",
    };
    TYPES.into_iter().chain(["integer"]).filter(is_allowed).collect()
}

fn compare(a: &Value, b: &Value) -> Option<Ordering> {
    let integer = |value: &Value| value.as_number()?.as_i128();
    integer(a).zip(integer(b)).map(|(a, b)| a.cmp(&b)).or_else(|| a.as_f64()?.partial_cmp(&b.as_f64()?))
}

/// The first rule by which `reader` is stricter than `writer` for values of type `kind`, and an explanation.
pub(crate) fn narrowing(reader: &Value, writer: &Value, kind: &str) -> Option<(&'static str, String)> {
    let allowed = types(reader);
    if !(allowed.contains(&kind) || kind == "integer" && allowed.contains(&"number")) {
        return Some(("TYPE_NARROWED", format!("the reader does not accept type {kind}")));
    }
    if let Some(in_reader) = values(reader) {
        let Some(in_writer) = values(writer) else {
            return Some(("ENUM_ADDED", "only the reader restricts the values".to_owned()));
        };
        let is_known = |value: &Value| {
            in_reader.iter().any(|known| known == value || compare(known, value) == Some(Ordering::Equal))
        };
        let is_of_kind = |value: &&Value| {
            type_of(value) == kind || value.is_number() && ["number", "integer"].contains(&kind)
        };
        if let Some(value) = in_writer.iter().filter(is_of_kind).find(|value| !is_known(value)) {
            return Some(("ENUM_ARRAY_NARROWED", format!("the reader lacks the value {value}")));
        }
    }
    let keywords: &[&str] = match kind {
        "string" => &["maxLength", "minLength", "pattern"],
        "number" | "integer" => &["maximum", "minimum", "exclusiveMaximum", "exclusiveMinimum", "multipleOf"],
        "array" => &["maxItems", "minItems", "uniqueItems"],
        "object" => &["maxProperties", "minProperties"],
        _ => &[],
    };
    let holds = |keyword: &str| {
        let implied_by = |in_writer: &Value| is_implied(keyword, &reader[keyword], in_writer);
        implied_by(&writer[keyword])
            || match keyword {
                "maximum" => implied_by(&writer["exclusiveMaximum"]),
                "minimum" => implied_by(&writer["exclusiveMinimum"]),
                "minLength" | "minItems" | "minProperties" => reader[keyword] == 0,
                _ => false,
            }
    };
    let keyword = keywords.iter().find(|keyword| !holds(keyword))?;
    let in_writer = writer.get(keyword).map_or_else(|| "none".to_owned(), Value::to_string);
    Some((
        "CONSTRAINT_NARROWED",
        format!("the reader has {keyword} {}, the writer {in_writer}", reader[keyword]),
    ))
}

fn is_implied(keyword: &str, in_reader: &Value, in_writer: &Value) -> bool {
    match keyword {
        _ if in_reader.is_null() || *in_reader == false || in_reader == in_writer => true,
        "multipleOf" => in_writer.as_f64().zip(in_reader.as_f64()).is_some_and(|(multiple, divisor)| {
            let quotient = multiple / divisor;
            (quotient - quotient.round()).abs() <= 4.0 * f64::EPSILON * quotient
        }),
        _ if keyword.to_lowercase().contains("max") => {
            compare(in_reader, in_writer).is_some_and(Ordering::is_ge)
        }
        _ => compare(in_reader, in_writer).is_some_and(Ordering::is_le),
    }
}
