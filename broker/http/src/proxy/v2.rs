//! Produce in version 2 of Confluent's REST Proxy API.

use protocol::records::Part;
use schemas::json::Json;
use serde_json::{Value, json};

use super::context::{Context, SchemaChoice, base64, check_count, integer, parse_json};
use super::producer::NewRecord;
use crate::http::{Request, Response};
use crate::limits::account;
use crate::schema_store::Operation;

const SCHEMA_FIELDS: [&str; 4] = ["key_schema", "key_schema_id", "value_schema", "value_schema_id"];

/// `POST /topics/TOPIC[/partitions/PARTITION]`
pub async fn produce(
    context: &Context,
    request: &mut Request,
    name: &str,
    partition: Option<i32>,
) -> Result<Response, Response> {
    let media_type = request.media_type();
    let (is_binary, schema_type) = match media_type
        .strip_prefix("application/vnd.kafka.")
        .and_then(|rest| rest.strip_suffix("v2+json"))
    {
        Some("" | "binary.") => (true, None),
        Some("json.") => (false, None),
        Some("avro.") => (false, Some("AVRO")),
        Some("protobuf.") => (false, Some("PROTOBUF")),
        Some("jsonschema.") => (false, Some("JSON")),
        _ => {
            return Err(Response::error(
                415,
                "Content-Type must be application/vnd.kafka.FORMAT.v2+json with binary, json, avro, protobuf or jsonschema",
            ));
        }
    };
    let topic = context.writable_topic(name).await?;
    super::producer::check_partition(&topic, partition.unwrap_or(0))?;
    let (mut body, parsed) = parse_json(&request.body.read_all().await?)?;
    let mut records = take_records(&mut body, is_binary, partition)?;
    drop(parsed);
    account::charge(records.len() * NewRecord::OVERHEAD_BYTES)?;
    let mut response = json!({ "key_schema_id": null, "value_schema_id": null });
    for (part, schema_type) in Part::BOTH.into_iter().filter_map(|part| Some((part, schema_type?))) {
        let (text_key, id_key) = (format!("{}_schema", part.name()), format!("{}_schema_id", part.name()));
        let choice = match (integer(&body, &id_key)?, body.get(&text_key).and_then(Json::as_str)) {
            (Some(id), _) => SchemaChoice::Id(id),
            (_, Some(text)) => SchemaChoice::Text(schema_type, text),
            _ if records.iter().all(|record| [&record.key, &record.value][part as usize].is_none()) => {
                continue;
            }
            _ => {
                return Err(Response::coded(
                    42201 + part as u32,
                    &format!("the request needs {text_key} or {id_key}"),
                ));
            }
        };
        let version = context.schema(&part.subject(name), choice).await;
        let version = version.map_err(|error| {
            if matches!(error.status, 404 | 422) { Response::coded(42205, &error.message()) } else { error }
        })?;
        context.encode(&version, Operation::EncodeStandard, part, &mut records).await?;
        response[id_key] = version.id.into();
    }
    let offsets = context.send(&topic, records).await?.into_iter().map(|delivery| match delivery {
        Ok((partition, appended)) => {
            json!({ "partition": partition, "offset": appended.offset, "error_code": null, "error": null })
        }
        Err(error) => {
            let code = match error.status {
                403 => 40301,
                503 => 50003,
                _ => 50002,
            };
            json!({ "partition": null, "offset": null, "error_code": code, "error": error.message() })
        }
    });
    response["offsets"] = offsets.collect::<Value>();
    Ok(Response::json(&response))
}

/// Leaves only the schema fields in `body`, because parsed JSON takes many times the memory of its text.
fn take_records(
    body: &mut Json,
    is_binary: bool,
    partition: Option<i32>,
) -> Result<Vec<NewRecord>, Response> {
    let given = body.get("records").and_then(Json::as_array).unwrap_or_default();
    check_count(given.len())?;
    let record = |json: &Json| {
        // Without this check, a misplaced value would become a tombstone.
        if !matches!(json, Json::Object(members) if members.iter().all(|(key, _)| ["key", "value", "partition"].contains(&&**key)))
        {
            return Err(Response::error(
                422,
                "each record must be an object with only key, value and partition",
            ));
        }
        let bytes = |key| {
            json.given(key)
                .map(|data| if is_binary { base64(data) } else { Ok(data.to_string().into()) })
                .transpose()
        };
        Ok(NewRecord {
            partition: integer(json, "partition")?.or(partition),
            key: bytes("key")?,
            value: bytes("value")?,
            ..NewRecord::default()
        })
    };
    let records = given.iter().map(record).collect();
    if let Json::Object(members) = body {
        members.retain(|(key, value)| {
            SCHEMA_FIELDS.contains(&&**key) && !matches!(value, Json::Array(_) | Json::Object(_))
        });
        members.shrink_to_fit();
    }
    records
}
