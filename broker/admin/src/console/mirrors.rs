//! Mirrors, which the console only shows.

use coord::health::FormatVersion;
use kafka_client::{mirror_json, mirror_lag, mirror_topic_json};
use protocol::messages::describe_mirrors::DescribedMirror;
use serde_json::json;

use crate::console::list::{PageRequest, matches};
use broker_http::http::{Request, Response};
use broker_http::kafka::Operator;

async fn describe(
    operator: Operator<'_>,
    name: Option<&str>,
) -> Result<Vec<DescribedMirror<'static>>, Response> {
    // Until the upgrade is finalized, there are no mirrors, and the controller may not know the request.
    if operator.view().await?.format < FormatVersion::V3 {
        return Ok(Vec::new());
    }
    Ok(operator.client().describe_mirrors(name).await?)
}

/// `GET /v1/mirrors`: `from`, `limit`
pub(crate) async fn list(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let page = PageRequest::from_query(&request.query)?.page(describe(operator, None).await?);
    Ok(Response::json(&page.map(|mut mirror| {
        let topics = std::mem::take(&mut mirror.topics);
        let mut summary = mirror_json(&mirror);
        (summary["topics"], summary["lag"]) = (json!(topics.len()), json!(mirror_lag(&topics)));
        summary
    })))
}

/// `GET /v1/mirrors/NAME/topics`: `search`, `from`, `limit`
pub(crate) async fn topics(
    operator: Operator<'_>,
    request: &Request,
    name: &str,
) -> Result<Response, Response> {
    let page_request = PageRequest::from_query(&request.query)?;
    let mirror = describe(operator, Some(name)).await?.pop();
    let mirror = mirror.ok_or_else(|| Response::error(404, format!("mirror {name:?} does not exist")))?;
    let topics = mirror.topics.iter().filter(|topic| matches(&topic.name, request.query.get("search")));
    Ok(Response::json(&page_request.page(topics).map(mirror_topic_json)))
}
