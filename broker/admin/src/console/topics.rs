//! Topics and their partitions.

use std::collections::{BTreeMap, BTreeSet};

use coord::config::{effective_config, topic_config};
use coord::names;
use coord::security::{Operation, ResourceType};
use coord::types::BrokerId;
use kafka_client::{NewTopic, TopicPartition};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::console::configs::config_value;
use crate::console::list::{PageRequest, matches};
use broker_http::http::{Request, Response};
use broker_http::kafka;
use broker_http::kafka::Operator;

/// `GET /v1/topics`: `search`, `internal`, `problems` (only unhealthy topics), `sort` (`name` or
/// `partitions`), `from`, `limit`
pub(crate) async fn list(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let query = &request.query;
    let page_request = PageRequest::from_query(query)?;
    let view = operator.view().await?;
    let (include_internal, only_unhealthy) = (query.flag("internal"), query.flag("problems"));
    let mut topics: Vec<_> = view
        .topics
        .iter()
        .filter(|topic| include_internal || !topic.is_internal())
        .filter(|topic| matches(&topic.name, query.get("search")))
        .filter(|topic| !only_unhealthy || view.problems(topic).has_any())
        .collect();
    match query.get("sort") {
        None | Some("name") => {}
        Some("partitions") => topics.sort_by_key(|topic| std::cmp::Reverse(topic.partitions.len())),
        Some(other) => {
            return Err(Response::error(400, format!("sort must be name or partitions, got {other:?}")));
        }
    }
    let page = page_request.page(topics);
    let active = view.active();
    let replicas = kafka::replicas(page.items.iter().copied(), |broker| active.contains(broker));
    // Only the topics of this page are queried, with a fixed number of requests per broker.
    let leaders =
        kafka::topic_leaders(page.items.iter().copied()).only_on(|id| active.contains(&BrokerId(id)));
    let client = Operator::node(operator.admin).client();
    let (logs, sizes) = futures::join!(client.log_ranges(&leaders), client.partition_sizes(&replicas));
    let mut topic_bytes: BTreeMap<&str, u64> = BTreeMap::new();
    for (partition, bytes) in &sizes.found {
        *topic_bytes.entry(&partition.topic).or_default() += bytes;
    }
    let failed: BTreeSet<i32> = logs.failed_brokers().into_iter().chain(sizes.failed_brokers()).collect();
    Ok(Response::json(&page.with_failed_brokers(failed).map(|topic| {
        let problems = view.problems(topic);
        // The count is unknown, not lower, while a partition is unavailable.
        let records = kafka::partition_indexes(topic).try_fold(0_i64, |sum, index| {
            let log = logs.found.get(&TopicPartition::new(&*topic.name, index))?;
            Some(sum.saturating_add(log.end - log.start))
        });
        let cleanup_policy = topic_config("cleanup.policy")
            .filter(|_| operator.caller.may(Operation::DescribeConfigs, ResourceType::Topic, &topic.name))
            .map(|definition| effective_config(definition, &topic.configs, &view.defaults).value);
        json!({
            "name": *topic.name,
            "partitions": topic.partitions.len(),
            "replicas": topic.partitions.first().map_or(0, |partition| partition.replication_factor()),
            "is_internal": topic.is_internal(),
            "bytes": topic_bytes.get(&*topic.name).unwrap_or(&0),
            "records": records,
            "cleanup_policy": cleanup_policy,
            "offline": problems.offline,
            "under_replicated": problems.under_replicated,
            "under_min_isr": problems.under_min_isr,
        })
    })))
}

/// `GET /v1/topics/TOPIC`: `from` and `limit` select the partitions; `bytes` covers the whole topic
pub(crate) async fn describe(
    operator: Operator<'_>,
    request: &Request,
    name: &str,
) -> Result<Response, Response> {
    let page_request = PageRequest::from_query(&request.query)?;
    let topic = operator.topic(name).await?;
    let page = page_request.page(topic.indexed_partitions());
    let leaders = kafka::leaders_in(&topic, page.items.iter().map(|(index, _)| index.0));
    let replicas = kafka::replicas([&topic], |_| true);
    // Use the node's permissions: DescribeLogDirs needs Describe on the cluster, which the caller may lack.
    let client = Operator::node(operator.admin).client();
    let tiered_leaders = topic
        .partitions
        .iter()
        .map(|partition| partition.leader.0)
        .filter(|leader| *leader >= 0 && topic.is_tiered())
        .collect();
    let (logs, sizes, mut tiered) = futures::join!(
        client.log_ranges(&leaders),
        client.partition_sizes(&replicas),
        client.tiered_logs(&tiered_leaders)
    );
    tiered.retain(|partition, _| partition.topic == name);
    let failed: BTreeSet<i32> = logs.failed_brokers().into_iter().chain(sizes.failed_brokers()).collect();
    let ids = |brokers: &[BrokerId]| brokers.iter().map(|broker| broker.0).collect::<Vec<_>>();
    let partitions = page.with_failed_brokers(failed).map(|(index, partition)| {
        let key = TopicPartition::new(name, index.0);
        let log = logs.found.get(&key);
        json!({
            "partition": index.0,
            "leader": kafka::leader(&topic, index.0),
            "leader_epoch": partition.leader_epoch.0,
            "replicas": ids(&partition.replicas),
            "in_sync_replicas": ids(&partition.in_sync_replicas),
            "adding_replicas": ids(&partition.adding_replicas),
            "removing_replicas": ids(&partition.removing_replicas),
            "start_offset": log.map(|log| log.start),
            "end_offset": log.map(|log| log.end),
            "bytes": sizes.found.get(&key),
            "remote_bytes": tiered.get(&key).map(|log| log.remote_bytes),
        })
    });
    Ok(Response::json(&json!({
        "name": *topic.name,
        "id": protocol::uuid_text(topic.id),
        "is_internal": topic.is_internal(),
        "bytes": sizes.found.values().sum::<u64>(),
        "remote_bytes": tiered.values().map(|log| log.remote_bytes).reduce(|sum, bytes| sum + bytes),
        "partitions": partitions,
    })))
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct CreateTopic {
    name: String,
    partitions: Option<i32>,
    replicas: Option<i16>,
    #[serde(default)]
    configs: BTreeMap<String, Value>,
}

/// `POST /v1/topics`: `{"name": …, "partitions": …, "replicas": …, "configs": {…}}`
pub(crate) async fn create(operator: Operator<'_>, request: &mut Request) -> Result<Response, Response> {
    let CreateTopic { name, partitions, replicas, configs } = request.json().await?;
    request.set_audit_object(&name);
    // The caller may have the permissions of a node, and nodes may create these topics.
    if names::is_reserved(&name) {
        let text = format!("{name} is reserved: the broker creates it when it is needed");
        return Err(Response::error(409, text));
    }
    let configs = configs.into_iter().map(|(name, value)| (name, config_value(&value))).collect();
    let topic = NewTopic { name, partitions, replication_factor: replicas, configs };
    operator.client().create_topic(&topic, false).await?;
    Ok(Response { status: 201, ..Response::json(&json!({ "name": topic.name })) })
}

/// `DELETE /v1/topics/TOPIC`
pub(crate) async fn delete(operator: Operator<'_>, name: &str) -> Result<Response, Response> {
    for (_, result) in operator.client().delete_topics(&[name]).await? {
        result.map_err(|error| kafka::topic_error(name, error))?;
    }
    Ok(Response::json(&json!({ "name": name })))
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct AddPartitions {
    count: i32,
}

/// `POST /v1/topics/TOPIC/partitions`: `{"count": …}`, the new total
pub(crate) async fn add_partitions(
    operator: Operator<'_>,
    request: &mut Request,
    name: &str,
) -> Result<Response, Response> {
    let AddPartitions { count } = request.json().await?;
    request.set_audit_object(&json!({ "count": count }));
    operator
        .client()
        .create_partitions(name, count, false)
        .await
        .map_err(|error| kafka::topic_error(name, error))?;
    Ok(Response::json(&json!({ "name": name, "partitions": count })))
}
