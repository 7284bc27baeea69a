//! Client metrics: the subscriptions, and the client instances that push to any broker.

use std::collections::BTreeMap;
use std::time::Duration;

use broker_engine::controller::CONTROLLER_SHARD;
use broker_runtime::join_all;
use broker_server::client_metrics::InstanceReport;
use broker_server::shard::peers;
use coord::config::client_metrics::CLIENT_METRICS_CONFIGS;
use coord::types::BrokerId;
use kafka_client::{ConfigChange, ConfigOperation, ConfigResource, ResourceKind};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::console::configs::config_value;
use crate::console::list::{PageRequest, matches};
use broker_http::http::{Request, Response};
use broker_http::kafka::Operator;

const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Subscription {
    name: String,
    configs: BTreeMap<String, Value>,
}

/// `GET /v1/client-metrics/subscriptions`
pub(crate) async fn list_subscriptions(operator: Operator<'_>) -> Result<Response, Response> {
    let listed = operator.admin.shards.call(CONTROLLER_SHARD, |shard| {
        let image = shard.image();
        let all = image.subscriptions().map(|(name, configs)| json!({ "name": name, "configs": configs }));
        std::future::ready(all.collect::<Vec<_>>())
    });
    let listed =
        timeout(TIMEOUT, listed).await.map_err(|_| Response::error(503, "a shard is not responding"))?;
    Ok(Response::json(&listed))
}

/// `POST /v1/client-metrics/subscriptions`: creates or replaces a subscription; the body has the format of a
/// list entry
pub(crate) async fn set_subscription(
    operator: Operator<'_>,
    request: &mut Request,
) -> Result<Response, Response> {
    let subscription: Subscription = request.json().await?;
    request.set_audit_object(&subscription.name);
    if subscription.configs.is_empty()
        || subscription.configs.values().any(|value| !value.is_string() && !value.is_number())
    {
        return Err(Response::error(400, "specify at least one config, with strings or numbers as values"));
    }
    replace(operator, subscription).await
}

/// `DELETE /v1/client-metrics/subscription?name=NAME`
pub(crate) async fn delete_subscription(
    operator: Operator<'_>,
    request: &Request,
) -> Result<Response, Response> {
    replace(
        operator,
        Subscription { name: request.query.required("name")?.to_owned(), configs: BTreeMap::new() },
    )
    .await
}

async fn replace(operator: Operator<'_>, subscription: Subscription) -> Result<Response, Response> {
    let change = |name: &str, operation, value| ConfigChange { name: name.to_owned(), operation, value };
    let set = subscription
        .configs
        .iter()
        .map(|(name, value)| change(name, ConfigOperation::Set, config_value(value)));
    let omitted =
        CLIENT_METRICS_CONFIGS.iter().filter(|known| !subscription.configs.contains_key(known.name));
    let changes: Vec<_> =
        set.chain(omitted.map(|known| change(known.name, ConfigOperation::Unset, String::new()))).collect();
    let resource = ConfigResource { kind: ResourceKind::ClientMetrics, name: subscription.name.clone() };
    operator.client().alter_configs(&resource, &changes, false).await?;
    Ok(Response::json(&subscription))
}

/// `GET /v1/client-metrics/instances`: `search` (in client ids, instance ids and principals), `from`, `limit`
pub(crate) async fn list_instances(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let (page_request, search) = (PageRequest::from_query(&request.query)?, request.query.get("search"));
    let (mut instances, unresponsive) = gather(operator, "").await?;
    instances.retain(|InstanceReport { info, .. }| {
        [&info.client_id, &info.id, &info.principal].iter().any(|text| matches(text, search))
    });
    instances.sort_by(|a, b| a.info.client_id.cmp(&b.info.client_id));
    Ok(Response::json(&page_request.page(instances).with_failed_brokers(unresponsive)))
}

/// `GET /v1/client-metrics/instances/ID`
pub(crate) async fn describe_instance(operator: Operator<'_>, id: &str) -> Result<Response, Response> {
    let (instances, unresponsive) = gather(operator, id).await?;
    match instances.iter().find(|instance| instance.info.id == id) {
        Some(instance) => Ok(Response::json(instance)),
        None if unresponsive.is_empty() => {
            Err(Response::error(404, format!("client instance {id:?} has not pushed metrics recently")))
        }
        None => Err(Response::error(
            503,
            format!("the client instance was not found, and brokers {unresponsive:?} did not respond"),
        )),
    }
}

/// The latest report on the instance `id`, or on each instance if that is empty; and the brokers that did not
/// respond.
async fn gather(operator: Operator<'_>, id: &str) -> Result<(Vec<InstanceReport>, Vec<i32>), Response> {
    let brokers = operator.view().await?.active();
    let reports = join_all(brokers.iter().map(|broker| fetch_report(operator, *broker, id.to_owned()))).await;
    let unresponsive = brokers
        .iter()
        .zip(&reports)
        .filter(|(_, report)| report.is_none())
        .map(|(broker, _)| broker.0)
        .collect();
    let mut instances: Vec<InstanceReport> = reports.into_iter().flatten().flatten().collect();
    instances.sort_by(|a, b| (&a.info.id, a.age_ms).cmp(&(&b.info.id, b.age_ms)));
    instances.dedup_by(|a, b| a.info.id == b.info.id);
    Ok((instances, unresponsive))
}

async fn fetch_report(operator: Operator<'_>, broker: BrokerId, id: String) -> Option<Vec<InstanceReport>> {
    if broker == operator.node_id() {
        return serde_json::from_slice(&operator.admin.client_metrics.report(id).await?).ok();
    }
    let response = operator.admin.shards.call(CONTROLLER_SHARD, move |shard| {
        let shard = shard.clone();
        async move { peers::fetch_client_metrics(&shard, broker, &id).await }
    });
    serde_json::from_slice(&timeout(TIMEOUT, response).await.ok()?.ok()?).ok()
}
