//! The client connections of all brokers.

use kafka_client::ConnectionQuery;
use protocol::client::connections::{CONNECTIONS_MAX, ConnectionOrder};
use serde_json::{Value, json};

use broker_http::http::{Request, Response};
use broker_http::kafka::Operator;

const DEFAULT_LIMIT: usize = 100;

/// `GET /v1/connections`: `broker`, `user`, `client_id`, `topic`, `search`, `sort`, `limit`
pub(crate) async fn list(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let query = &request.query;
    query.check_known(&["broker", "user", "client_id", "topic", "search", "sort", "limit"])?;
    let order = query.get("sort").map(str::parse::<ConnectionOrder>).transpose();
    let query = ConnectionQuery {
        broker: query.number("broker")?,
        user: query.get("user"),
        client_id: query.get("client_id"),
        topic: query.get("topic"),
        search: query.get("search"),
        order: order.map_err(|error| Response::error(400, error.to_string()))?.unwrap_or_default(),
        limit: query.number("limit")?.unwrap_or(DEFAULT_LIMIT).clamp(1, CONNECTIONS_MAX),
    };
    let view = operator.view().await?;
    let brokers: Vec<_> = view.brokers.iter().map(|broker| (broker.id.0, broker.fenced)).collect();
    if let Some(id) = query.broker.filter(|id| brokers.iter().all(|(known, _)| known != id)) {
        return Err(Response::error(404, format!("broker {id} does not exist")));
    }
    let list = operator.client().connections(&brokers, query).await?;
    let items = list.connections.iter().map(|(broker, row)| {
        json!({
            "broker": broker, "address": row.address, "listener": row.listener,
            "principal": row.principal, "sasl_mechanism": row.sasl_mechanism, "client_id": row.client_id,
            "software_name": row.software_name, "software_version": row.software_version,
            "tls_version": row.tls_version, "tls_cipher": row.tls_cipher,
            "age_ms": row.age_ms, "idle_ms": row.idle_ms,
            "received_bytes": row.received_bytes, "sent_bytes": row.sent_bytes,
            "throttled_ms": row.throttled_ms, "is_throttled": row.is_throttled,
            "produced_topics": row.produced_topics, "consumed_topics": row.consumed_topics,
            "has_more_topics": row.has_more_topics,
        })
    });
    let missing = list.missing_brokers.iter().map(|(id, reason)| json!({ "broker": id, "reason": reason }));
    Ok(Response::json(&json!({
        "items": Value::from_iter(items),
        "total": list.total,
        "omitted": list.omitted(),
        "missing_brokers": Value::from_iter(missing),
    })))
}
