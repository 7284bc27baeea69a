//! OffsetForLeaderEpoch (key 23): the end offset of a leader epoch, which consumers use to detect truncation
//! (KIP-320).
//!
//! Source: `KafkaApis.handleOffsetForLeaderEpochRequest`, `LeaderEpochFileCache.endOffsetFor`.

use broker_engine::data::partitions::{self, LedPartition, TopicName, check_leader_epoch};
use broker_runtime::join_all;
use coord::security::Operation;
use protocol::ErrorCode;
use protocol::messages::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, OffsetForLeaderPartition,
    OffsetForLeaderTopicResult,
};
use storage::LeaderEpoch;

use crate::api::call::{Answer, Call};

const UNDEFINED_EPOCH: LeaderEpoch = LeaderEpoch(-1);

pub async fn handle(call: Call) -> Answer {
    let request: OffsetForLeaderEpochRequest<'_> = call.decode()?;
    let mut answers = Vec::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let led = find(&call, &topic.topic, partition);
            let epoch = LeaderEpoch(partition.leader_epoch);
            let shard = &call.shard;
            answers.push(async move {
                let led = led?;
                if epoch == UNDEFINED_EPOCH {
                    return Ok(None);
                }
                let ask = shard.mesh.call(led.owner, move |shard| {
                    let led_in = Some(led.leader_epoch);
                    let end = shard.log(&led.id).map(|log| log.end_offset_for_epoch(epoch, led_in));
                    std::future::ready(end.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER))
                });
                ask.await
            });
        }
    }
    let mut answers = join_all(answers).await.into_iter();
    let topics = request.topics.iter().map(|topic| OffsetForLeaderTopicResult {
        topic: topic.topic.as_ref().into(),
        partitions: topic
            .partitions
            .iter()
            .map(|partition| match answers.next().expect("one result per partition") {
                // The epoch is undefined, or newer than the current one.
                Ok(None) => EpochEndOffset { partition: partition.partition, ..Default::default() },
                Ok(Some((epoch, end_offset))) => EpochEndOffset {
                    partition: partition.partition,
                    leader_epoch: epoch.0,
                    end_offset: end_offset.0,
                    ..Default::default()
                },
                Err(error) => EpochEndOffset {
                    partition: partition.partition,
                    error_code: error.code(),
                    ..Default::default()
                },
            })
            .collect(),
        ..Default::default()
    });
    call.respond(&OffsetForLeaderEpochResponse { topics: topics.collect(), ..Default::default() })
}

fn find(
    call: &Call,
    topic: &str,
    partition: &OffsetForLeaderPartition<'_>,
) -> Result<LedPartition, ErrorCode> {
    let image = call.shard.image();
    let topic = call.find_topic(&image, Operation::Describe, TopicName::Name(topic))?;
    // A follower checks the epoch too, because that error shows whether the client's or the broker's metadata
    // is stale.
    let held = partitions::find_held(&call.shard, topic, partition.partition)?;
    check_leader_epoch(partition.current_leader_epoch, held.leader_epoch)?;
    partitions::find_led(&call.shard, topic, partition.partition)
}
