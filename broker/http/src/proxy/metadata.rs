//! The metadata routes that producers of Confluent's APIs use.

use coord::metadata::TopicImage;
use coord::security::{Operation, ResourceType};
use serde_json::{Value, json};

use super::context::Context;
use super::producer::check_partition;
use crate::http::Response;
use crate::kafka;

pub(crate) fn not_found() -> Response {
    Response::error(404, "no route for this method and path; see docs/http-records.md")
}

pub(crate) fn partition_number(text: &str) -> Result<i32, Response> {
    text.parse().map_err(|_| Response::confluent_error(40402, "a partition must be an integer"))
}

/// Handles a GET request. The cluster id in `path` has already been checked.
pub(crate) async fn describe(context: &Context, path: &[&str]) -> Result<Value, Response> {
    let cluster = |id: &str| json!({ "kind": "KafkaCluster", "cluster_id": id });
    let topics = async || {
        Ok::<Vec<_>, Response>(
            context
                .operator()
                .view()
                .await?
                .topics
                .iter()
                .filter(|image| !image.is_internal())
                .cloned()
                .collect(),
        )
    };
    Ok(match path {
        [] => json!({}),
        ["brokers"] => json!({ "brokers": context.operator().view().await?.active_ids() }),
        ["topics"] => topics().await?.iter().map(|topic| &*topic.name).collect(),
        ["topics", name, rest @ ..] => {
            topic_v2(context, &*context.topic(Operation::Describe, name).await?, rest).await?
        }
        ["v3", "clusters"] => {
            json!({ "kind": "KafkaClusterList", "data": [cluster(&context.proxy.admin.cluster_id().await)] })
        }
        ["v3", "clusters", id] => cluster(id),
        ["v3", "clusters", id, "topics"] => {
            json!({ "kind": "KafkaTopicList", "data": topics().await?.iter().map(|topic| topic_v3(id, topic)).collect::<Value>() })
        }
        ["v3", "clusters", id, "topics", name] => {
            topic_v3(id, &*context.topic(Operation::Describe, name).await?)
        }
        _ => return Err(not_found()),
    })
}

async fn topic_v2(context: &Context, topic: &TopicImage, path: &[&str]) -> Result<Value, Response> {
    let partition = |index: i32| {
        let state = &topic.partitions[index as usize];
        let replicas = state.replicas.iter().map(|id| json!({ "broker": id.0, "leader": *id == state.leader, "in_sync": state.in_sync_replicas.contains(id) }));
        json!({ "partition": index, "leader": state.leader.0, "replicas": replicas.collect::<Value>() })
    };
    let (all, index) = (
        || kafka::partition_indexes(topic).map(partition).collect::<Value>(),
        |text| check_partition(topic, partition_number(text)?),
    );
    Ok(match path {
        [] => {
            let shows_configs =
                context.caller.may(Operation::DescribeConfigs, ResourceType::Topic, &topic.name);
            let configs = topic
                .configs
                .iter()
                .filter(|(name, _)| shows_configs && coord::config::topic_config(name).is_some());
            json!({ "name": *topic.name, "partitions": all(), "configs": configs.map(|(name, value)| (name, value.as_str())).collect::<Value>() })
        }
        ["partitions"] => all(),
        ["partitions", text] => partition(index(text)?),
        ["partitions", text, "offsets"] => {
            let mut ranges =
                context.client().log_ranges(&kafka::leaders_in(topic, [index(text)?])).await.complete()?;
            let (_, range) =
                ranges.pop_first().ok_or_else(|| Response::error(503, "the partition has no leader"))?;
            json!({ "beginning_offset": range.start, "end_offset": range.end })
        }
        _ => return Err(not_found()),
    })
}

fn topic_v3(cluster_id: &str, topic: &TopicImage) -> Value {
    json!({
        "kind": "KafkaTopic",
        "cluster_id": cluster_id,
        "topic_name": *topic.name,
        "is_internal": topic.is_internal(),
        "partitions_count": topic.partitions.len(),
        "replication_factor": topic.partitions.first().map_or(0, |partition| partition.replication_factor()),
    })
}
