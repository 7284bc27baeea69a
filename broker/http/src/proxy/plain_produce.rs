//! `POST /v1/topics/TOPIC/records`: the body is a value, or one value per line.

use kafka_client::AppendInfo;
use protocol::records::Part;
use schemas::registry::Selector;
use serde_json::{Value, json};

use super::context::{Context, RECORDS_MAX, SchemaChoice, check_count};
use super::producer::{Delivery, NewRecord};
use crate::body;
use crate::http::{Query, Request, Response};
use crate::schema_store::Operation;

const PARAMETERS: [&str; 8] =
    ["key", "partition", "timestamp", "header", "tombstone", "schema", "key_schema", "message"];

pub(crate) async fn produce(
    context: &Context,
    request: &mut Request,
    name: &str,
) -> Result<Response, Response> {
    request.query.check_known(&PARAMETERS)?;
    let (template, topic) = (template(&request.query)?, context.writable_topic(name).await?);
    let (body, query) = (request.body.read_all().await?, &request.query);
    let has_lines = matches!(&*request.media_type(), "application/x-ndjson" | "application/jsonl");
    if query.flag("tombstone") && !body.is_empty() {
        return Err(Response::error(400, "a tombstone has no body"));
    }
    let has_values = has_lines && !query.flag("tombstone");
    let count = if has_values { lines(&body)?.count() } else { 1 };
    check_count(count)?;
    if template.memory_bytes() * count > body::BYTES_MAX {
        return Err(body::too_large().into());
    }
    NewRecord::reserve(count, template.memory_bytes()).await?;
    let values = match has_values {
        true => lines(&body)?.map(|line| Some(line.into())).collect(),
        false => vec![Some(body).filter(|_| !query.flag("tombstone"))],
    };
    let mut records: Vec<_> =
        values.into_iter().map(|value| NewRecord { value, ..template.clone() }).collect();
    for (part, parameter, message) in
        [(Part::Key, "key_schema", None), (Part::Value, "schema", query.get("message"))]
    {
        let choice =
            match query.get_raw(parameter) {
                None => continue,
                Some("latest") => SchemaChoice::Version(Selector::Latest),
                Some(id) => SchemaChoice::Id(id.parse().map_err(|_| {
                    Response::error(400, format!("{parameter} must be latest or a schema id"))
                })?),
            };
        // Boxed, so that a request without a schema does not allocate their state.
        let version = Box::pin(context.schema(&part.subject(name), choice)).await?;
        Box::pin(context.encode(&version, Operation::Encode(message.map(str::to_owned)), part, &mut records))
            .await?;
    }
    let deliveries = context.send(&topic, records).await?;
    // The common case needs no JSON tree.
    if let ([Ok((partition, AppendInfo { offset: Some(offset), .. }))], false) = (&deliveries[..], has_lines)
    {
        let body = format!("{{\"offset\":{offset},\"partition\":{partition}}}\n");
        return Ok(Response::new(200, "application/json", body));
    }
    let failure = deliveries.iter().find_map(|delivery| delivery.as_ref().err());
    let mut json = if has_lines {
        json!({ "records": deliveries.iter().map(describe).collect::<Value>() })
    } else {
        describe(&deliveries[0])
    };
    if let Some(failure) = failure {
        json["error"] = failure.message().into();
    }
    Ok(Response { status: failure.map_or(200, |failure| failure.status), ..Response::json(&json) })
}

fn template(query: &Query) -> Result<NewRecord, Response> {
    let header = |text: &str| {
        text.split_once(':')
            .map_or((text.to_owned(), None), |(name, value)| (name.to_owned(), Some(value.into())))
    };
    let timestamp = query.number::<i64>("timestamp")?;
    if timestamp.is_some_and(i64::is_negative) {
        return Err(Response::error(400, "timestamp must not be negative"));
    }
    // Query parsing has replaced invalid UTF-8.
    if query.all("key").chain(query.all("header")).any(|text| text.contains(char::REPLACEMENT_CHARACTER)) {
        return Err(Response::error(400, "key and header must be UTF-8; the v3 API takes binary ones"));
    }
    let (key, headers) = (query.get_raw("key").map(Vec::from), query.all("header").map(header).collect());
    Ok(NewRecord { partition: query.number("partition")?, timestamp, key, value: None, headers })
}

fn lines(body: &[u8]) -> Result<impl Iterator<Item = &str>, Response> {
    let text = std::str::from_utf8(body)
        .map_err(|error| Response::error(400, format!("the lines must be UTF-8: {error}")))?;
    let lines = text.trim_start_matches('\u{feff}').lines().filter(|line| !line.trim().is_empty());
    Ok(lines.take(RECORDS_MAX + 1))
}

fn describe(delivery: &Delivery) -> Value {
    match delivery {
        Ok((partition, appended)) => json!({ "partition": partition, "offset": appended.offset }),
        Err(failure) => json!({ "error": failure.message() }),
    }
}
