//! The nodes that keep the metadata.

use protocol::messages::describe_quorum::{DescribeQuorumRequest, PartitionQuery, ReplicaState, TopicQuery};
use serde_json::{Value, json};

use crate::ask::{Operator, check};
use crate::http::Response;

/// Kafka's name for the log of the metadata.
const METADATA_TOPIC: &str = "__cluster_metadata";

/// `GET /v1/quorum`
pub async fn describe(operator: Operator<'_>) -> Result<Response, Response> {
    let partitions = vec![PartitionQuery { partition_index: 0, ..Default::default() }];
    let topic = TopicQuery { topic_name: METADATA_TOPIC.into(), partitions, ..Default::default() };
    let request = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
    let described = operator.ask(operator.here(), &request, 2, |response| {
        check(response.error_code, response.error_message.as_deref())?;
        let quorum = response.topics.first().and_then(|topic| topic.partitions.first());
        let quorum =
            quorum.ok_or_else(|| Response::error(500, "The active controller's answer is empty."))?;
        check(quorum.error_code, quorum.error_message.as_deref())?;
        let end = quorum.current_voters.iter().chain(&quorum.observers).map(|node| node.log_end_offset).max();
        let node = |is_voter: bool| {
            move |node: &ReplicaState| {
                json!({
                    "id": node.replica_id,
                    "is_voter": is_voter,
                    "is_leader": node.replica_id == quorum.leader_id,
                    "log_end_offset": node.log_end_offset,
                    "lag": end.map(|end| end - node.log_end_offset),
                    "last_fetch": Some(node.last_fetch_timestamp).filter(|at| *at >= 0),
                    "last_caught_up": Some(node.last_caught_up_timestamp).filter(|at| *at >= 0),
                })
            }
        };
        let voters = quorum.current_voters.iter().map(node(true));
        let nodes: Vec<Value> = voters.chain(quorum.observers.iter().map(node(false))).collect();
        Ok::<_, Response>(json!({
            "leader": quorum.leader_id,
            "epoch": quorum.leader_epoch,
            "high_watermark": quorum.high_watermark,
            "nodes": nodes,
        }))
    });
    described.await?.map(|quorum| Response::json(&quorum))
}
