//! The client connections of all brokers.

use kafka_client::ConnectionQuery;
use protocol::client::connections::{CONNECTIONS_MAX, ConnectionOrder};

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
    Ok(Response::json(&list.to_json("items")))
}
