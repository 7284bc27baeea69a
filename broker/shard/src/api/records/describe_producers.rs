//! DescribeProducers (key 61): the producer state of partitions (KIP-664).
//!
//! Source: `ReplicaManager.activeProducerState`.

use std::borrow::Cow;

use broker_engine::data::partitions::{self, HeldPartition, TopicName};
use broker_engine::logs::ShardLog;
use broker_runtime::join_all;
use coord::security::{Operation, ResourceType};
use coord::{CoordError, names};
use protocol::ErrorCode;
use protocol::messages::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, ProducerState, TopicResponse,
};

use crate::api::call::{Answer, Call};

/// An error code and its message.
type Refused = (ErrorCode, String);

/// The coordinator epoch before the first marker, or the start offset without an open transaction.
const NONE: i32 = -1;

/// Followers respond too, so that an operator can compare replicas.
pub async fn handle(call: Call) -> Answer {
    let request: DescribeProducersRequest<'_> = call.decode()?;
    let mut answers = Vec::new();
    for topic in &request.topics {
        for partition in &topic.partition_indexes {
            let held = find(&call, &topic.name, *partition);
            let shard = &call.shard;
            answers.push(async move {
                let held = held?;
                let ask = shard.mesh.call(held.owner, move |shard| {
                    std::future::ready(shard.log(&held.id).as_ref().map(producers))
                });
                ask.await.ok_or_else(|| unexplained(ErrorCode::NOT_LEADER_OR_FOLLOWER))
            });
        }
    }
    let mut answers = join_all(answers).await.into_iter();
    let topics = request.topics.iter().map(|topic| TopicResponse {
        name: topic.name.as_ref().into(),
        partitions: topic
            .partition_indexes
            .iter()
            .map(|partition| row(*partition, answers.next().expect("one result per partition")))
            .collect(),
        ..Default::default()
    });
    call.respond(&DescribeProducersResponse { topics: topics.collect(), ..Default::default() })
}

fn find(call: &Call, topic: &str, partition: i32) -> Result<HeldPartition, Refused> {
    call.check(Operation::Read, ResourceType::Topic, topic).map_err(unexplained)?;
    names::validate(topic).map_err(|error| (error.code(), error.to_string()))?;
    let image = call.shard.image();
    let topic = partitions::find_topic(&image, TopicName::Name(topic)).map_err(unexplained)?;
    partitions::find_held(&call.shard, topic, partition).map_err(unexplained)
}

fn unexplained(error: ErrorCode) -> Refused {
    let text = match error {
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => CoordError::UnknownTopicOrPartition.to_string(),
        _ => error.message().to_owned(),
    };
    (error, text)
}

fn producers(log: &ShardLog) -> Vec<ProducerState<'static>> {
    let known = log.producers().into_iter();
    let state = known.map(|producer| ProducerState {
        producer_id: producer.producer_id.0,
        producer_epoch: i32::from(producer.producer_epoch),
        last_sequence: producer.last_sequence,
        last_timestamp: producer.last_timestamp_ms,
        coordinator_epoch: producer.coordinator_epoch.unwrap_or(NONE),
        current_txn_start_offset: producer.transaction_start.map_or(i64::from(NONE), |start| start.0),
        ..Default::default()
    });
    state.collect()
}

fn row(
    partition_index: i32,
    answer: Result<Vec<ProducerState<'static>>, Refused>,
) -> PartitionResponse<'static> {
    match answer {
        Ok(active_producers) => {
            PartitionResponse { partition_index, active_producers, error_message: None, ..Default::default() }
        }
        Err((error, message)) => PartitionResponse {
            partition_index,
            error_code: error.code(),
            error_message: Some(Cow::Owned(message)),
            ..Default::default()
        },
    }
}
