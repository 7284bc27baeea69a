//! Parses records from the JSON output of `consume --json` and `kcat -J`.

use std::collections::BTreeMap;

use schemas::json::RawJson;

use super::ProduceArgs;
use super::input::{Header, InputRecord};
use crate::ctl::encoding::Encoding;

type Object<'a> = BTreeMap<String, RawJson<'a>>;

/// Fields of `consume --json`.
const FIELDS: [&str; 8] = ["topic", "partition", "offset", "timestamp", "key", "value", "headers", JSON_NULL];
/// Lists the fields whose `null` is the JSON text `null`, not a missing key or value.
const JSON_NULL: &str = "json_null";
/// kcat's name for the value field.
const PAYLOAD: &str = "payload";
const KCAT_FIELDS: [&str; 4] = ["tstype", "ts", "broker", PAYLOAD];
/// Shorter names are not checked for typos, because a single edit often yields a different word.
const MIN_TYPO_CHECK_LEN: usize = 5;

/// Parses one object. Only the value is required. An unknown field is ignored, unless it looks like a
/// misspelling of a missing one.
pub(crate) fn parse(args: &ProduceArgs, text: &[u8]) -> Result<InputRecord, String> {
    let object: Object<'_> = match RawJson::parse(text).map(RawJson::members) {
        Ok(Some(members)) => members.into_iter().collect(),
        Ok(None) => return Err("expected a JSON object with a 'value' field".to_owned()),
        Err(_) if text.contains(&0) => {
            return Err(
                "invalid JSON: found NUL bytes; if the input is UTF-16, convert it with 'iconv -f UTF-16 -t UTF-8'"
                    .to_owned(),
            );
        }
        Err(error) if error.is_eof() => {
            return Err("incomplete JSON: expected one object per line, as 'jq -c .' prints".to_owned());
        }
        Err(error) => return Err(format!("invalid JSON: {error}")),
    };
    let value = value_name(&object)?;
    for name in ["key", "headers", "partition", "timestamp"] {
        if let Some(typo) = find_misspelling(&object, name) {
            return Err(format!("unknown field '{typo}'; did you mean '{name}'?"));
        }
    }
    let field = |name: &str| object.get(name).copied().filter(|value| !value.is_null());
    let number = |name: &str| {
        let number = |value: RawJson<'_>| {
            value.get::<i64>().ok_or_else(|| format!("{name} must be an integer, got {value}"))
        };
        field(name).map(number).transpose()
    };
    let json_nulls: Vec<String> = field(JSON_NULL).and_then(RawJson::get).unwrap_or_default();
    let bytes = |name: &str, encoding: Encoding| match field(name) {
        None => Ok(json_nulls.iter().any(|listed| listed == name).then(|| b"null".to_vec())),
        Some(value) => encoding.read_json(value).map_err(|reason| format!("{name}: {reason}")),
    };
    let partition = number("partition")?;
    let partition = partition.map(|partition| {
        i32::try_from(partition).map_err(|_| format!("partition {partition} is out of range"))
    });
    // kcat sets `tstype` to "unknown" if the record has no timestamp.
    let has_kcat_time =
        matches!(field("tstype").and_then(RawJson::get::<String>).as_deref(), Some("create" | "logappend"));
    let timestamp = if has_kcat_time && !object.contains_key("timestamp") { "ts" } else { "timestamp" };
    Ok(InputRecord {
        key: bytes("key", args.key_type)?,
        value: bytes(value, args.value_type)?,
        headers: headers(field("headers"))?,
        partition: partition.transpose()?,
        timestamp: number(timestamp)?,
    })
}

/// Returns the name of the value field. It is required, so that an omission cannot create a tombstone.
fn value_name(object: &Object<'_>) -> Result<&'static str, String> {
    if object.contains_key("value") {
        return Ok("value");
    }
    if object.contains_key(PAYLOAD) {
        return Ok(PAYLOAD);
    }
    Err(match find_misspelling(object, "value").or_else(|| find_misspelling(object, PAYLOAD)) {
        Some(typo) => format!("missing field 'value': found '{typo}' instead"),
        None => "missing field 'value'; use \"value\":null for a tombstone".to_owned(),
    })
}

/// The unknown field that looks like `name`, if `name` is missing.
fn find_misspelling<'o>(object: &'o Object<'_>, name: &str) -> Option<&'o str> {
    if object.contains_key(name) {
        return None;
    }
    let unknown =
        object.keys().filter(|field| !FIELDS.contains(&&field[..]) && !KCAT_FIELDS.contains(&&field[..]));
    let is_similar = |field: &&String| {
        let field = field.trim().to_lowercase();
        field == name || (name.len() >= MIN_TYPO_CHECK_LEN && strsim::damerau_levenshtein(&field, name) == 1)
    };
    unknown.into_iter().find(is_similar).map(String::as_str)
}

/// `[["name", "value"], …]`, `{"name": "value", …}`, or kcat's `["name", "value", …]` and
/// `{"name": ["value", …], …}`.
fn headers(headers: Option<RawJson<'_>>) -> Result<Vec<Header>, String> {
    let Some(headers) = headers else { return Ok(Vec::new()) };
    let header = |name: Vec<u8>, value: RawJson<'_>| match Encoding::String.read_json(value) {
        Ok(value) => Ok((name, value)),
        Err(reason) => Err(format!("header {}: {reason}", String::from_utf8_lossy(&name))),
    };
    let mut parsed = Vec::new();
    if let Some(members) = headers.members() {
        for (name, values) in members {
            for value in values.elements().unwrap_or_else(|| vec![values]) {
                parsed.push(header(name.clone().into_bytes(), value)?);
            }
        }
        return Ok(parsed);
    }
    let items =
        headers.elements().ok_or_else(|| format!("headers must be an array or an object, got {headers}"))?;
    let mut items = items.into_iter();
    while let Some(item) = items.next() {
        let pair = match item.elements().as_deref() {
            Some([name, value]) if name.number().is_none() => {
                Encoding::String.read_json(*name).ok().flatten().zip(Some(*value))
            }
            Some(_) => None,
            None => item.get::<String>().map(String::into_bytes).zip(items.next()),
        };
        let (name, value) =
            pair.ok_or_else(|| format!("invalid header {item}: expected [\"name\", \"value\"]"))?;
        parsed.push(header(name, value)?);
    }
    Ok(parsed)
}
