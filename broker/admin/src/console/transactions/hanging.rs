//! Hanging transactions (KIP-664): open in a partition, but unknown to any coordinator.

use std::collections::BTreeSet;

use broker_runtime::clock::wall_clock_ms;
use kafka_client::{AbortError, ClientError, OffsetSpec, TopicPartition};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::console::list::PageRequest;
use broker_http::http::{Request, Response};
use broker_http::kafka;
use broker_http::kafka::Operator;

/// `GET /v1/transactions/hanging`: `idle` (seconds since the producer's last write), `from`, `limit`
pub(crate) async fn list(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let page_request = PageRequest::from_query(&request.query)?;
    let idle_seconds: u32 =
        request.query.number("idle")?.unwrap_or(kafka_client::DEFAULT_HANGING_IDLE_SECONDS);
    let idle_since_ms = wall_clock_ms().0 - i64::from(idle_seconds) * 1000;
    let view = operator.view().await?;
    let client = operator.client();
    let hanging = client
        .hanging_transactions(&kafka::all_leaders(&view), idle_since_ms)
        .await
        .map_err(coordinators_unavailable)?;
    let page = page_request.page(&hanging.found);
    let partitions: BTreeSet<&TopicPartition> =
        page.items.iter().map(|transaction| &transaction.partition).collect();
    let ends = client.list_offsets(&kafka::leaders(&view, partitions), OffsetSpec::Latest).await.found;
    Ok(Response::json(&page.with_failed_brokers(hanging.incomplete_brokers()).map(|transaction| {
        json!({
            "topic": transaction.partition.topic,
            "partition": transaction.partition.partition,
            "start_offset": transaction.start_offset,
            "held_back": ends.get(&transaction.partition).map(|end| transaction.blocked_offsets(*end)),
            "producer_id": transaction.producer_id,
            "producer_epoch": transaction.producer_epoch,
            "last_timestamp": transaction.last_timestamp_ms,
        })
    })))
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct AbortHanging {
    topic: String,
    partition: i32,
    start_offset: i64,
}

/// `POST /v1/transactions/hanging/abort`: `{"topic": …, "partition": …, "start_offset": …}`. A live
/// transaction is never aborted.
pub(crate) async fn abort(operator: Operator<'_>, request: &mut Request) -> Result<Response, Response> {
    let body: AbortHanging = request.json().await?;
    request.set_audit_object(&body);
    let topic = operator.topic(&body.topic).await?;
    let partition = TopicPartition::new(&body.topic, body.partition);
    let leader = kafka::leader(&topic, body.partition).ok_or_else(|| {
        Response::error(404, format!("partition {partition} does not exist or has no leader"))
    })?;
    let client = operator.client();
    let plan = client.plan_abort(leader, &partition, body.start_offset, false).await.map_err(abort_failed)?;
    client.abort_transaction(&plan).await.map_err(abort_failed)?;
    Ok(Response::json(&body))
}

fn abort_failed(error: AbortError) -> Response {
    match error {
        AbortError::Client(error) => error.into(),
        AbortError::Coordinators(error) => coordinators_unavailable(error),
        // No hanging transaction starts at that offset.
        AbortError::NotOpen { .. } | AbortError::Ended(_) | AbortError::Unsafe(..) => {
            Response::error(404, error.to_string())
        }
    }
}

fn coordinators_unavailable(error: ClientError) -> Response {
    Response::error(503, format!("cannot query all transaction coordinators: {error}; retry later"))
}
