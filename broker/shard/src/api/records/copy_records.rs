//! CopyRecords (key 20000): appends record batches from another cluster at their original offsets. This
//! extension is used by `brokerctl migrate`, and Kafka does not have it.
//!
//! While a topic's `migration.source` config is set, it accepts copies from that source and rejects
//! producers. See [`broker_engine::data::copy`].

use std::time::Duration;

use broker_engine::data::copy::{self, CopyOutcome, PartitionCopy};
use broker_engine::data::partitions::{self, LedPartition, TopicName};
use broker_engine::rejections::AppendFailure;
use broker_runtime::join_all;
use coord::config::MIGRATION_SOURCE;
use coord::security::Operation;
use coord::security::quotas::QuotaKey;
use futures::future::{Either, ready};
use protocol::ErrorCode;
use protocol::messages::copy_records::{
    CopyPartition, CopyPartitionResult, CopyRecordsRequest, CopyRecordsResponse, CopyTopicResult,
};
use protocol::wire::Records;

use crate::api::call::{Answer, Call};

/// Responds once all in-sync replicas have the batches.
pub async fn handle(call: Call) -> Answer {
    let request: CopyRecordsRequest<'_> = call.decode()?;
    let allowed = call.check_cluster(Operation::ClusterAction);
    let timeout = Duration::from_millis(request.timeout_ms.max(0).unsigned_abs().into());
    let mut copying = Vec::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let led = allowed
                .map_err(AppendFailure::new)
                .and_then(|()| find(&call, &topic.name, &topic.source, partition.index));
            copying.push(match led {
                Ok(led) => {
                    let copy = partition_copy(&call, led, partition, timeout);
                    Either::Left(call.shard.mesh.call(led.owner, move |shard| {
                        copy::copy(shard, copy, broker_engine::remote::delete_records)
                    }))
                }
                Err(failure) => Either::Right(ready(CopyOutcome::refused(failure))),
            });
        }
    }
    let throttle_time_ms = call.charge(QuotaKey::ProducerByteRate, call.frame_bytes() as f64);
    let mut outcomes = join_all(copying).await.into_iter();
    let topics = request.topics.iter().map(|topic| CopyTopicResult {
        name: topic.name.clone(),
        partitions: topic
            .partitions
            .iter()
            .map(|partition| row(partition.index, outcomes.next().expect("one outcome per partition")))
            .collect(),
        ..Default::default()
    });
    call.respond(&CopyRecordsResponse { throttle_time_ms, topics: topics.collect(), ..Default::default() })
}

fn find(call: &Call, name: &str, source: &str, partition: i32) -> Result<LedPartition, AppendFailure> {
    let image = call.shard.image();
    let topic = partitions::find_topic(&image, TopicName::Name(name)).map_err(AppendFailure::new)?;
    // Coordinators trust the contents of their logs, so only they may write to them.
    if topic.is_internal() {
        let message = format!("Cannot copy records into internal topic {name}.");
        return Err(AppendFailure::explained(ErrorCode::INVALID_TOPIC_EXCEPTION, message));
    }
    match topic.configs.get(MIGRATION_SOURCE).map(String::as_str).unwrap_or_default() {
        "" => return Err(copy::no_mirror()),
        known if known != source => {
            let message = format!("The topic is a mirror of '{known}', not of '{source}'.");
            return Err(AppendFailure::explained(ErrorCode::POLICY_VIOLATION, message));
        }
        _ => {}
    }
    partitions::find_led(&call.shard, topic, partition).map_err(AppendFailure::new)
}

fn partition_copy(
    call: &Call,
    led: LedPartition,
    partition: &CopyPartition<'_>,
    timeout: Duration,
) -> PartitionCopy {
    let records = match &partition.records {
        Some(Records::Borrowed(bytes)) if !bytes.is_empty() => call.share(bytes),
        _ => bytes::Bytes::new(),
    };
    let (id, leader_epoch) = (led.id, led.leader_epoch);
    PartitionCopy { id, leader_epoch, records, log_start_offset: partition.log_start_offset, timeout }
}

fn row(index: i32, outcome: CopyOutcome) -> CopyPartitionResult<'static> {
    let (error_code, error_message) = match outcome.failure {
        Some(failure) => (failure.code.code(), failure.message),
        None => (ErrorCode::NONE.code(), None),
    };
    CopyPartitionResult {
        index,
        error_code,
        error_message: error_message.map(Into::into),
        log_end_offset: outcome.log_end_offset,
        ..Default::default()
    }
}
