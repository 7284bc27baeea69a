//! Produce in version 2 of Confluent's REST Proxy API.

use protocol::records::Part;
use schemas::json::Json;
use serde_json::{Value, json};

use super::context::{Context, SchemaChoice, base64, check_count, integer, parse_json};
use super::producer::NewRecord;
use super::v2_body;
use crate::http::{Request, Response};
use crate::schema_store::Operation;

const SCHEMA_FIELDS: [&str; 4] = ["key_schema", "key_schema_id", "value_schema", "value_schema_id"];

/// `POST /topics/TOPIC[/partitions/PARTITION]`
pub(crate) async fn produce(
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
    let text = request.body.read_all().await?;
    let (envelope, texts) = v2_body::split(&text);
    let body = schema_fields(&envelope, texts.len()).await?;
    NewRecord::reserve(texts.len(), NewRecord::OVERHEAD_BYTES).await?;
    let mut records = Vec::with_capacity(texts.len());
    for text in texts {
        records.push(parse_record(text, is_binary, partition).await?);
    }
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
                return Err(Response::confluent_error(
                    42201 + part as u32,
                    &format!("the request needs {text_key} or {id_key}"),
                ));
            }
        };
        let version = context.schema(&part.subject(name), choice).await;
        let version = version.map_err(|error| {
            if matches!(error.status, 404 | 422) {
                Response::confluent_error(42205, &error.message())
            } else {
                error
            }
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

/// Validates the envelope of a body that has `records` records, and returns only its schema fields.
async fn schema_fields(text: &[u8], records: usize) -> Result<Json, Response> {
    let (body, _memory) = parse_json(text).await?;
    check_count(body.get("records").and_then(Json::as_array).map_or(0, |_| records))?;
    let is_schema_field = |(key, value): &&(String, Json)| {
        SCHEMA_FIELDS.contains(&&**key) && !matches!(value, Json::Array(_) | Json::Object(_))
    };
    Ok(Json::Object(body.members().iter().filter(is_schema_field).cloned().collect()))
}

async fn parse_record(text: &[u8], is_binary: bool, partition: Option<i32>) -> Result<NewRecord, Response> {
    let (json, _memory) = parse_json(text).await?;
    // Without this check, a misplaced value would become a tombstone.
    let is_known = |(key, _): &(String, Json)| ["key", "value", "partition"].contains(&&**key);
    if !matches!(&json, Json::Object(members) if members.iter().all(is_known)) {
        return Err(Response::error(422, "each record must be an object with only key, value and partition"));
    }
    let bytes = |key| {
        json.get_non_null(key)
            .map(|data| if is_binary { base64(data) } else { Ok(data.to_string().into()) })
            .transpose()
    };
    Ok(NewRecord {
        partition: integer(&json, "partition")?.or(partition),
        key: bytes("key")?,
        value: bytes("value")?,
        ..NewRecord::default()
    })
}
