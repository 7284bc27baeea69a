//! Reading with a cursor, server-sent events, and commits. The node keeps no state between requests.

use std::time::Duration;

use bytes::Bytes;
use coord::security::{Operation, ResourceType};
use futures::{StreamExt, stream};
use hyper::header;
use kafka_client::TopicPartition;
use protocol::ErrorCode;
use schemas::json::Json;
use serde_json::json;

use super::context::{Context, parse_json};
use super::cursor;
use super::reader::{Reader, is_transient};
use crate::http::{Reply, Request, Response};
use crate::kafka;

const PARAMETERS: [&str; 6] = ["from", "group", "partition", "limit", "wait", "decode"];
const WAIT_SECONDS_MAX: f64 = 60.0;
const EVENT_STREAM: &str = "text/event-stream";
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// With more partitions, only the last event of a page has an id.
const PARTITIONS_PER_ID_MAX: usize = 64;

/// `GET /v1/topics/TOPIC/records`
pub(crate) async fn read(context: &Context, request: Request, name: &str) -> Result<Reply, Response> {
    request.query.check_known(&PARAMETERS)?;
    let seconds = request.query.get("wait").unwrap_or("0").trim_end_matches('s').parse().ok();
    let seconds = seconds.filter(|seconds| (0.0..=WAIT_SECONDS_MAX).contains(seconds));
    let seconds = seconds
        .ok_or_else(|| Response::error(400, format!("wait must be 0 to {WAIT_SECONDS_MAX} seconds")))?;
    let mut reader = Reader::open(context, name, &request.query, last_event_id(&request)).await?;
    if wants_events(&request) {
        return Ok(events(reader, request));
    }
    let page = reader.next(Duration::from_secs_f64(seconds)).await?;
    reader.context.authenticate(&request).await?;
    let mut body = String::from(r#"{"records":["#);
    body.reserve(page.records.iter().map(|(.., json)| json.len() + 1).sum::<usize>() + 256);
    for (index, (.., json)) in page.records.into_iter().enumerate() {
        body.extend([if index == 0 { "" } else { "," }, &json]);
    }
    body += &format!("],\"cursor\":\"{}\",\"skipped\":{}}}\n", reader.cursor(), page.skipped);
    Ok(Response::new(200, "application/json", body).into())
}

pub(crate) fn wants_events(request: &Request) -> bool {
    request.method == hyper::Method::GET
        && request.header(header::ACCEPT).is_some_and(|types| types.contains(EVENT_STREAM))
}

/// A transient error as a stream. `EventSource` reconnects when a stream ends, but gives up after any status
/// other than 200. Each stream starts with an empty event id, so the client would lose its cursor unless
/// `last_event_id` is repeated.
pub(crate) fn failed_stream(error: &Response, last_event_id: Option<&str>) -> Response {
    let id = last_event_id.map_or(String::new(), |id| format!("id: {id}\n"));
    Response::new(200, EVENT_STREAM, id + &error_event(error))
}

/// The cursor of a client that reconnects.
pub(crate) fn last_event_id(request: &Request) -> Option<&str> {
    request.header("last-event-id").filter(|id| !id.is_empty())
}

fn error_event(error: &Response) -> String {
    format!("event: error\ndata: {}\n\n", json!({ "error": error.message(), "status": error.status }))
}

fn events(reader: Reader, request: Request) -> Reply {
    // A client that reconnects before the first record resumes here.
    let start = format!("id: {}\n\n", reader.cursor());
    let rest = stream::unfold(Some((reader, request)), |state| async move {
        let (mut reader, request) = state?;
        Some(match next_events(&mut reader, &request).await {
            Ok(text) => (text, Some((reader, request))),
            Err(error) => (error_event(&error), None),
        })
    });
    Reply {
        response: Response::new(200, EVENT_STREAM, ""),
        stream: Some(stream::iter([start]).chain(rest).map(Bytes::from).boxed_local()),
    }
}

async fn next_events(reader: &mut Reader, request: &Request) -> Result<String, Response> {
    let page = reader.next(HEARTBEAT_INTERVAL).await;
    reader.context.readmit(request).await?;
    let page = match page {
        Err(error) if is_transient(&error) => {
            tokio::time::sleep(RETRY_BACKOFF).await;
            return Ok(error_event(&error));
        }
        page => page?,
    };
    // The cursor before the page's records, but after any skipped offsets.
    let mut offsets = reader.offsets.clone();
    offsets.extend(page.records.iter().rev().map(|(partition, offset, _)| (*partition, *offset)));
    let mut text = match page.skipped {
        0 => String::new(),
        count => {
            format!("id: {}\nevent: skipped\ndata: {count}\n\n", cursor::encode(&reader.topic, &offsets))
        }
    };
    for (index, (partition, offset, json)) in page.records.iter().enumerate() {
        offsets.insert(*partition, offset + 1);
        if offsets.len() <= PARTITIONS_PER_ID_MAX || index + 1 == page.records.len() {
            text.extend(["id: ", &cursor::encode(&reader.topic, &offsets), "\n"]);
        }
        text.extend(["data: ", json, "\n\n"]);
    }
    Ok(if text.is_empty() { ":\n\n".to_owned() } else { text })
}

/// `POST /v1/groups/GROUP/offsets`: `{"topic": …, "cursor": …}`
pub(crate) async fn commit(
    context: &Context,
    request: &mut Request,
    group: &str,
) -> Result<Response, Response> {
    kafka::require(&context.caller, Operation::Read, ResourceType::Group, group)?;
    let (body, _memory) = parse_json(&request.body.read_all().await?).await?;
    let text = |key: &str| {
        body.get(key)
            .and_then(Json::as_str)
            .ok_or_else(|| Response::error(400, format!("the field {key:?} must be a string")))
    };
    let topic = context.topic(Operation::Read, text("topic")?).await?;
    let offsets = cursor::parse(&topic, text("cursor")?)?.into_iter();
    let offsets =
        offsets.map(|(partition, offset)| (TopicPartition::new(&*topic.name, partition), offset)).collect();
    match context.client().commit(group, None, &offsets).await {
        Err(error) if error.code() == Some(ErrorCode::UNKNOWN_MEMBER_ID) => {
            Err(Response::error(409, "the group has active members"))
        }
        committed => {
            Ok(committed.map(|()| Response::json(&json!({ "group": group, "partitions": offsets.len() })))?)
        }
    }
}
