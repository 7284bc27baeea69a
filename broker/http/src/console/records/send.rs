//! One record into a topic, as a producer with acks=all sends it.

use broker_runtime::clock::wall_clock_ms;
use protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use protocol::partitioner::partition_for_key;
use protocol::records::{BatchBuilder, BatchOptions, RecordHeader};
use protocol::sasl::scram::from_base64;
use protocol::wire::Few;
use serde::Deserialize;
use serde_json::json;
use uuid::Uuid;

use crate::ask::{Operator, check};
use crate::http::{Request, Response};

const TIMEOUT_MS: i32 = 10_000;

/// A record to be.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct NewRecord {
    partition: Option<i32>,
    key: Option<Part>,
    value: Option<Part>,
    #[serde(default)]
    headers: Vec<Header>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    name: String,
    value: Option<Part>,
}

/// Bytes: `"text"`, `{"text": …}` or `{"base64": …}`.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Part {
    Plain(String),
    Text { text: String },
    Base64 { base64: String },
}

impl Part {
    fn bytes(&self) -> Result<Vec<u8>, Response> {
        match self {
            Part::Plain(text) | Part::Text { text } => Ok(text.clone().into_bytes()),
            Part::Base64 { base64 } => {
                from_base64(base64).ok_or_else(|| Response::error(400, "What is called base64 is not."))
            }
        }
    }
}

fn bytes(part: Option<&Part>) -> Result<Option<Vec<u8>>, Response> {
    part.map(Part::bytes).transpose()
}

/// `POST /v1/topics/TOPIC/records`: `{"key": …, "value": …, "headers": [{"name": …, "value": …}], "partition": …}`
pub async fn send(operator: Operator<'_>, request: &mut Request, name: &str) -> Result<Response, Response> {
    let new: NewRecord = request.json().await?;
    let topic = operator.topic(name).await?;
    if topic.is_internal() {
        return Err(Response::error(409, "The brokers write this topic themselves."));
    }
    let (key, value) = (bytes(new.key.as_ref())?, bytes(new.value.as_ref())?);
    let headers =
        new.headers.iter().map(|header| Ok((header.name.as_bytes(), bytes(header.value.as_ref())?)));
    let headers: Vec<(&[u8], Option<Vec<u8>>)> = headers.collect::<Result<_, Response>>()?;
    let headers: Vec<RecordHeader<'_>> =
        headers.iter().map(|(key, value)| RecordHeader { key, value: value.as_deref() }).collect();
    let count = topic.partitions.len() as u32;
    // Without a key any partition will do.
    let by_key = || partition_for_key(key.as_deref().unwrap_or(Uuid::new_v4().as_bytes()), count) as i32;
    let partition = new.partition.unwrap_or_else(by_key);
    let leader = usize::try_from(partition).ok().and_then(|index| topic.partitions.get(index));
    let leader =
        leader.ok_or_else(|| Response::error(400, format!("There is no partition {partition}.")))?.leader;
    if !leader.is_some() {
        return Err(Response::error(503, format!("Nobody leads partition {partition}.")));
    }
    let mut batch = BatchBuilder::new(BatchOptions::default());
    batch.append(wall_clock_ms().0, key.as_deref(), value.as_deref(), &headers);
    let batch = batch.build().map_err(|error| Response::error(500, error.to_string()))?;
    let data = PartitionProduceData { index: partition, records: Some(batch.into()), ..Default::default() };
    let data = TopicProduceData { name: name.into(), partition_data: Few::one(data), ..Default::default() };
    let change =
        ProduceRequest { acks: -1, timeout_ms: TIMEOUT_MS, topic_data: Few::one(data), ..Default::default() };
    let written = operator.ask(leader, &change, 12, |response| {
        let rows = response.responses.iter().flat_map(|topic| topic.partition_responses.iter());
        let row =
            rows.into_iter().next().ok_or_else(|| Response::error(500, "The leader's answer is empty."))?;
        check(row.error_code, row.error_message.as_deref())?;
        Ok::<_, Response>(row.base_offset)
    });
    let offset = written.await??;
    Ok(Response { status: 201, ..Response::json(&json!({ "partition": partition, "offset": offset })) })
}
