//! Produce in version 3 of Confluent's REST Proxy API: a stream of objects, each with its own response.

use std::ops::Range;
use std::time::Duration;

use broker_runtime::clock::wall_clock_ms;
use bytes::Bytes;
use futures::{StreamExt, stream};
use protocol::records::Part;
use schemas::json::{Json, Scanner};
use schemas::registry::Selector;
use schemas::{Format, Source};
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::time::Instant;

use super::context::{Context, SchemaChoice, base64, integer, parse_json};
use super::producer::NewRecord;
use crate::body::{self, BodyBuffer};
use crate::http::{Reply, Request, Response};
use crate::limits::account;
use crate::schema_store::Operation;

const IDLE_TIMEOUT: Duration = Duration::from_secs(300);
/// The memory overhead of an object's record and response, excluding its data.
const OBJECT_BYTES: usize = 3 << 10;
/// The maximum number of objects that are produced together.
const OBJECTS_MAX: usize = 1000;

/// Finds the ends of the objects in a growing buffer.
#[derive(Default)]
struct Splitter {
    scanned: usize,
    scanner: Scanner,
    depth: usize,
}

impl Splitter {
    /// The complete objects at the start of `buffer`, which the caller must remove before the next call.
    fn split(&mut self, buffer: &[u8]) -> Vec<Range<usize>> {
        let (mut objects, mut start) = (Vec::new(), 0);
        while objects.len() < OBJECTS_MAX
            && let Some(byte) = buffer.get(self.scanned)
        {
            self.scanned += 1;
            match (self.scanner.is_structural(*byte), byte) {
                (true, b'{' | b'[') => self.depth += 1,
                (true, b'}' | b']') if self.depth > 1 => self.depth -= 1,
                (true, b'}' | b']') => {
                    objects.push(start..self.scanned);
                    (start, self.depth) = (self.scanned, 0);
                }
                _ => {}
            }
        }
        self.scanned -= start;
        objects
    }
}

struct Upload {
    context: Context,
    request: Request,
    cluster_id: String,
    topic: String,
    splitter: Splitter,
    buffer: BodyBuffer,
}

/// `POST /v3/clusters/CLUSTER/topics/TOPIC/records`
pub(crate) async fn produce(
    context: &Context,
    request: Request,
    cluster_id: &str,
    topic: &str,
) -> Result<Reply, Response> {
    context.writable_topic(topic).await?;
    let (context, cluster_id, topic) = (context.clone(), cluster_id.to_owned(), topic.to_owned());
    let (splitter, buffer) = (Splitter::default(), BodyBuffer::new(&request.body));
    let mut upload = Upload { context, request, cluster_id, topic, splitter, buffer };
    // A non-streaming client may not read the response until it has sent the whole request.
    if (account::FREE_BYTES..=body::BYTES_MAX).contains(&upload.request.body.known_length()) {
        let deadline = Instant::now() + body::TIMEOUT;
        while upload.buffer.read_chunk(&mut upload.request.body, deadline).await? {}
    }
    // Reading before the response begins unblocks a client that waits for "100 Continue".
    let first = upload.next().await?.ok_or_else(|| Response::error(422, "the request has no records"))?;
    let rest = stream::unfold(Some(upload), |upload| async move {
        let mut upload = upload?;
        Some(match upload.next().await {
            Ok(lines) => (lines?, Some(upload)),
            Err(error) => (line(Err(error)), None),
        })
    });
    let stream = stream::iter([first]).chain(rest).map(Bytes::from).boxed_local();
    Ok(Reply { response: Response::new(200, "application/json", ""), stream: Some(stream) })
}

fn line(outcome: Result<Value, Response>) -> String {
    let json = outcome.map_or_else(
        |error| String::from_utf8_lossy(&error.into_confluent().body).trim_end().to_owned(),
        |json| json.to_string(),
    );
    json + "\r\n"
}

fn invalid(message: impl Into<String>) -> Response {
    Response::error(400, message)
}

fn check_fields(json: &Json, known: &[&str]) -> Result<(), Response> {
    match json {
        Json::Object(members) if members.iter().all(|(key, _)| known.contains(&&**key)) => Ok(()),
        _ => Err(invalid(format!("expected an object with only these fields: {}", known.join(", ")))),
    }
}

impl Upload {
    /// Produces the complete objects received so far, and returns their responses.
    async fn next(&mut self) -> Result<Option<String>, Response> {
        let objects = self.read().await?;
        let Some(last) = objects.last() else { return Ok(None) };
        let text = self.buffer.take(last.end).await?;
        account::reserve(OBJECT_BYTES * objects.len()).await?;
        self.context.readmit(&self.request).await?;
        let (topic, mut records, mut outcomes) =
            (self.context.writable_topic(&self.topic).await?, Vec::new(), Vec::new());
        for object in objects {
            outcomes.push(self.prepare(&text[object]).await.map(|(record, response)| {
                records.push(record);
                response
            }));
        }
        drop(text);
        let mut deliveries = self.context.send(&topic, records).await.map(Vec::into_iter);
        let complete = |outcome: Result<Value, Response>| {
            let mut response = outcome?;
            let (partition, appended) =
                deliveries.as_mut().map_err(|error| error.clone())?.next().expect("one for each record")?;
            (response["partition_id"], response["offset"]) = (partition.into(), appended.offset.into());
            if let Some(time) = appended.log_append_time_ms.and_then(time_text) {
                response["timestamp"] = time.into();
            }
            Ok(response)
        };
        Ok(Some(outcomes.into_iter().map(complete).map(line).collect()))
    }

    /// Waits for complete objects. Returns an empty list at the end of the body.
    async fn read(&mut self) -> Result<Vec<Range<usize>>, Response> {
        let mut deadline = Instant::now() + IDLE_TIMEOUT;
        loop {
            let objects = self.splitter.split(self.buffer.bytes());
            if !objects.is_empty() {
                return Ok(objects);
            }
            if self.splitter.depth > 0 {
                deadline = deadline.min(Instant::now() + body::TIMEOUT);
            }
            if self.buffer.bytes().len() > body::BYTES_MAX {
                return Err(body::too_large().into());
            }
            if !self.buffer.read_chunk(&mut self.request.body, deadline).await? {
                return if self.buffer.bytes().trim_ascii().is_empty() {
                    Ok(Vec::new())
                } else {
                    Err(invalid("the body does not end with a complete JSON object"))
                };
            }
        }
    }

    async fn prepare(&self, object: &[u8]) -> Result<(NewRecord, Value), Response> {
        let (json, _memory) = parse_json(object).await?;
        check_fields(&json, &["partition_id", "headers", "key", "value", "timestamp"])?;
        let (timestamp, time) = timestamp(json.get_non_null("timestamp"))
            .ok_or_else(|| invalid("timestamp must be an RFC 3339 time from 1970 on"))?;
        let mut record = NewRecord {
            partition: integer(&json, "partition_id")?,
            timestamp: Some(timestamp),
            ..NewRecord::default()
        };
        for header in json
            .get_non_null("headers")
            .map_or(Some(&[][..]), Json::as_array)
            .ok_or_else(|| invalid("headers must be an array"))?
        {
            let name = header
                .get("name")
                .and_then(Json::as_str)
                .ok_or_else(|| invalid("each header needs a name"))?;
            record.headers.push((name.to_owned(), header.get_non_null("value").map(base64).transpose()?));
        }
        let mut response = json!({ "error_code": 200, "cluster_id": self.cluster_id, "topic_name": self.topic, "timestamp": time });
        for (part, slot) in [(Part::Key, &mut record.key), (Part::Value, &mut record.value)] {
            if let Some(field) = json.get_non_null(part.name()) {
                (*slot, response[part.name()]) = self.serialize(part, field).await?;
                response[part.name()]["size"] = slot.as_ref().map_or(0, Vec::len).into();
            }
        }
        account::charge(record.memory_bytes().saturating_sub(body::COPIES * object.len()))?;
        Ok((record, response))
    }

    async fn serialize(&self, part: Part, field: &Json) -> Result<(Option<Vec<u8>>, Value), Response> {
        const SCHEMA_FIELDS: [&str; 5] =
            ["subject", "subject_name_strategy", "schema_id", "schema_version", "schema"];
        check_fields(field, &[&["type", "data"][..], &SCHEMA_FIELDS].concat())?;
        let (kind, data) = (
            field.get("type").and_then(Json::as_str).unwrap_or_default().to_uppercase(),
            field.get_non_null("data"),
        );
        let bytes = match &*kind {
            "BINARY" | "STRING" | "JSON"
                if SCHEMA_FIELDS.iter().any(|key| field.get_non_null(key).is_some()) =>
            {
                return Err(invalid(format!("type {kind} cannot have a schema")));
            }
            "BINARY" => data.map(base64).transpose()?,
            "STRING" => data
                .map(|data| data.as_str().map(Vec::from).ok_or_else(|| invalid("data must be a string")))
                .transpose()?,
            "JSON" => data.map(|data| data.to_string().into()),
            "AVRO" | "PROTOBUF" | "JSONSCHEMA" | "" => {
                return self.encode(part, field, kind.trim_end_matches("SCHEMA")).await;
            }
            _ => return Err(invalid("type must be BINARY, STRING, JSON, AVRO, PROTOBUF or JSONSCHEMA")),
        };
        Ok((bytes, json!({ "type": kind })))
    }

    async fn encode(
        &self,
        part: Part,
        field: &Json,
        kind: &str,
    ) -> Result<(Option<Vec<u8>>, Value), Response> {
        let choice = match (
            integer(field, "schema_id")?,
            integer(field, "schema_version")?,
            field.get("schema").and_then(Json::as_str),
        ) {
            (Some(id), None, None) => SchemaChoice::Id(id),
            (None, number, None) => SchemaChoice::Version(number.map_or(Selector::Latest, Selector::Number)),
            (None, None, Some(text)) => SchemaChoice::Text(kind, text),
            _ => return Err(invalid("only one of schema_id, schema_version and schema is allowed")),
        };
        let version = self.context.schema(&self.subject(part, field, &choice).await?, choice).await?;
        let texts = field.get_non_null("data").map(|data| data.to_string().into()).into_iter().collect();
        let encoded = self
            .context
            .proxy
            .admin
            .schemas
            .encode(&version, Operation::EncodeStandard, texts)
            .await?
            .pop()
            .transpose();
        let bytes = encoded.map_err(|error| {
            invalid(format!("the {} does not conform to schema {}: {error}", part.name(), version.id))
        })?;
        let kind =
            if version.schema.format == Format::Json { "JSONSCHEMA" } else { version.schema.format.name() };
        Ok((
            bytes,
            json!({ "type": kind, "subject": *version.subject, "schema_id": version.id, "schema_version": version.number }),
        ))
    }

    async fn subject(&self, part: Part, field: &Json, choice: &SchemaChoice<'_>) -> Result<String, Response> {
        let text = |key| field.get(key).and_then(Json::as_str);
        match (text("subject"), text("subject_name_strategy"), choice) {
            (Some(subject), ..) => Ok(subject.to_owned()),
            (_, None | Some("TOPIC_NAME"), _) | (.., SchemaChoice::Id(_)) => Ok(part.subject(&self.topic)),
            (_, Some(strategy @ ("RECORD_NAME" | "TOPIC_RECORD_NAME")), SchemaChoice::Text(kind, text)) => {
                let source = Source {
                    format: Format::parse(kind).unwrap_or_default(),
                    text: (*text).to_owned(),
                    references: Vec::new(),
                };
                let names = self.context.proxy.admin.schemas.inspect(&source, false).await?.record_names;
                let name = names.first().ok_or_else(|| invalid("the schema has no name"))?;
                Ok(if strategy == "RECORD_NAME" { name.clone() } else { format!("{}-{name}", self.topic) })
            }
            _ => Err(invalid(
                "subject_name_strategy must be TOPIC_NAME, or with a schema, RECORD_NAME or TOPIC_RECORD_NAME",
            )),
        }
    }
}

/// Returns the given time, or else the current one, in ms since the epoch and as RFC 3339 text.
fn timestamp(field: Option<&Json>) -> Option<(i64, String)> {
    let ms = match field {
        Some(text) => {
            (OffsetDateTime::parse(text.as_str()?, &Rfc3339).ok()?.unix_timestamp_nanos() / 1_000_000) as i64
        }
        None => wall_clock_ms().0,
    };
    Some((ms, time_text(ms)?))
}

fn time_text(ms: i64) -> Option<String> {
    OffsetDateTime::from_unix_timestamp_nanos(i128::from(u64::try_from(ms).ok()?) * 1_000_000)
        .ok()?
        .format(&Rfc3339)
        .ok()
}
