//! Topics and their partitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use coord::metadata::TopicImage;
use coord::metadata::names::ZNODES_TOPIC;
use coord::types::BrokerId;
use protocol::messages::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use protocol::messages::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use serde::Deserialize;
use serde_json::{Value, json};

use super::configs::text;
use super::list::{Listed, Window, matches};
use super::places::{EARLIEST, LATEST, Led};
use crate::ask::{Operator, check};
use crate::http::{Request, Response};

/// How long the brokers may take for a change.
const TIMEOUT_MS: i32 = 10_000;

/// `GET /v1/topics`: `search`, `internal`, `problems` (only those that have some), `sort` (`name`, `partitions`), `from`, `limit`
pub async fn list(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let query = &request.query;
    let window = Window::of(query)?;
    let view = operator.view().await?;
    let (with_internal, with_problems) = (query.flag("internal"), query.flag("problems"));
    let mut topics: Vec<&Arc<TopicImage>> = view
        .topics
        .iter()
        .filter(|topic| with_internal || !topic.is_internal())
        .filter(|topic| matches(&topic.name, query.get("search")))
        .filter(|topic| !with_problems || view.problems(topic).is_any())
        .collect();
    match query.get("sort") {
        None | Some("name") => {}
        Some("partitions") => topics.sort_by_key(|topic| std::cmp::Reverse(topic.partitions.len())),
        Some(other) => {
            return Err(Response::error(400, format!("sort={other} is not known: name or partitions.")));
        }
    }
    let (shown, total) = window.cut(topics);
    let shown: Vec<Arc<TopicImage>> = shown.into_iter().cloned().collect();
    let sizes = operator.sizes(&view.active(), &shown).await;
    let items = shown.iter().map(|topic| {
        let problems = view.problems(topic);
        let of_topic = sizes.found.range((Arc::clone(&topic.name), 0)..=(Arc::clone(&topic.name), i32::MAX));
        json!({
            "name": *topic.name,
            "partitions": topic.partitions.len(),
            "replicas": topic.partitions.first().map_or(0, |partition| partition.replicas.len()),
            "is_internal": topic.is_internal(),
            "bytes": of_topic.map(|(_, bytes)| bytes).sum::<i64>(),
            "offline": problems.offline,
            "under_replicated": problems.under_replicated,
            "under_min_isr": problems.under_min_isr,
        })
    });
    let items: Vec<Value> = items.collect();
    let silent_brokers = sizes.silent.into_iter().collect();
    Ok(Response::json(&Listed { total, from: window.from, items, silent_brokers }))
}

/// `GET /v1/topics/TOPIC`: with a part of its partitions, by `from` and `limit`
pub async fn describe(operator: Operator<'_>, request: &Request, name: &str) -> Result<Response, Response> {
    let window = Window::of(&request.query)?;
    let topic = operator.topic(name).await?;
    let (shown, total) = window.cut(topic.indexed_partitions());
    let mut led = Led::default();
    led.add(&topic, shown.iter().map(|(index, _)| index.0));
    // Sizes are cheap to ask for as a whole.
    let mut holders: Vec<BrokerId> =
        topic.partitions.iter().flat_map(|one| one.replicas.iter().copied()).collect();
    holders.sort();
    holders.dedup();
    let topics = [Arc::clone(&topic)];
    let (start, end, sizes) = futures::join!(
        operator.offsets(&led, EARLIEST),
        operator.offsets(&led, LATEST),
        operator.sizes(&holders, &topics)
    );
    let ids = |brokers: &[BrokerId]| brokers.iter().map(|broker| broker.0).collect::<Vec<_>>();
    let partitions = shown.iter().map(|(index, partition)| {
        let place = (Arc::clone(&topic.name), index.0);
        json!({
            "partition": index.0,
            "leader": Some(partition.leader.0).filter(|_| partition.leader.is_some()),
            "leader_epoch": partition.leader_epoch.0,
            "replicas": ids(&partition.replicas),
            "in_sync_replicas": ids(&partition.in_sync_replicas),
            "adding_replicas": ids(&partition.adding_replicas),
            "removing_replicas": ids(&partition.removing_replicas),
            "start_offset": start.found.get(&place),
            "end_offset": end.found.get(&place),
            "bytes": sizes.found.get(&place),
        })
    });
    let partitions: Vec<Value> = partitions.collect();
    let silent: Vec<i32> = end.silent.union(&sizes.silent).copied().collect();
    Ok(Response::json(&json!({
        "name": *topic.name,
        "id": protocol::uuid_text(topic.id),
        "is_internal": topic.is_internal(),
        "bytes": sizes.found.values().sum::<i64>(),
        "partitions": Listed { total, from: window.from, items: partitions, silent_brokers: silent },
    })))
}

/// What a new topic is to have.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct NewTopic {
    name: String,
    partitions: Option<i32>,
    replicas: Option<i16>,
    #[serde(default)]
    configs: BTreeMap<String, Value>,
}

/// `POST /v1/topics`: `{"name": …, "partitions": …, "replicas": …, "configs": {…}}`
pub async fn create(operator: Operator<'_>, request: &mut Request) -> Result<Response, Response> {
    let new: NewTopic = request.json().await?;
    // The console's requests count as a node's, and nodes do create this topic.
    if new.name == ZNODES_TOPIC {
        let text =
            format!("{ZNODES_TOPIC} is reserved: the broker creates it for the first ZooKeeper client.");
        return Err(Response::error(409, text));
    }
    let configs = new.configs.iter().map(|(name, value)| CreatableTopicConfig {
        name: name.into(),
        value: Some(text(value).into()),
        ..Default::default()
    });
    let topic = CreatableTopic {
        name: (&new.name).into(),
        num_partitions: new.partitions.unwrap_or(-1),
        replication_factor: new.replicas.unwrap_or(-1),
        configs: configs.collect(),
        ..Default::default()
    };
    let change = CreateTopicsRequest { topics: vec![topic], timeout_ms: TIMEOUT_MS, ..Default::default() };
    let created = operator.ask(operator.here(), &change, 7, |response| {
        response.topics.iter().try_for_each(|row| check(row.error_code, row.error_message.as_deref()))
    });
    created.await??;
    Ok(Response { status: 201, ..Response::json(&json!({ "name": new.name })) })
}

/// `DELETE /v1/topics/TOPIC`
pub async fn delete(operator: Operator<'_>, name: &str) -> Result<Response, Response> {
    let topic = DeleteTopicState { name: Some(name.into()), ..Default::default() };
    let change = DeleteTopicsRequest { topics: vec![topic], timeout_ms: TIMEOUT_MS, ..Default::default() };
    let deleted = operator.ask(operator.here(), &change, 6, |response| {
        response.responses.iter().try_for_each(|row| check(row.error_code, row.error_message.as_deref()))
    });
    deleted.await??;
    Ok(Response::json(&json!({ "name": name })))
}

/// How many partitions a topic is to have in all.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct NewCount {
    count: i32,
}

/// `POST /v1/topics/TOPIC/partitions`: `{"count": …}`, which is how many there will be
pub async fn add_partitions(
    operator: Operator<'_>,
    request: &mut Request,
    name: &str,
) -> Result<Response, Response> {
    let NewCount { count } = request.json().await?;
    let topic = CreatePartitionsTopic { name: name.into(), count, assignments: None, ..Default::default() };
    let change =
        CreatePartitionsRequest { topics: vec![topic], timeout_ms: TIMEOUT_MS, ..Default::default() };
    let grown = operator.ask(operator.here(), &change, 3, |response| {
        response.results.iter().try_for_each(|row| check(row.error_code, row.error_message.as_deref()))
    });
    grown.await??;
    Ok(Response::json(&json!({ "name": name, "partitions": count })))
}
