//! DeleteRecords (key 21): advances log start offsets (KIP-107).
//!
//! The response waits until the new offset is durable on the in-sync replicas, except below data format
//! version 2, where followers do not confirm it. The next retention check deletes the segments entirely below
//! it.
//!
//! Source: `KafkaApis.handleDeleteRecordsRequest`, `ReplicaManager.deleteRecordsOnLocalLog`,
//! `Partition.deleteRecordsOnLeader`.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use broker_engine::data::partitions::{self, LeaderPartition, TopicNameOrId};
use broker_engine::replication::{CommitOutcome, Host, log_start};
use broker_runtime::join_all;
use coord::security::Operation;
use protocol::ErrorCode;
use protocol::messages::delete_records::{
    DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse, DeleteRecordsTopicResult,
};
use storage::Offset;
use storage::config::WriteAccess;

use crate::api::call::{Call, HandlerResult};
use crate::shard::Shard;

/// The low watermark that accompanies an error.
const INVALID_LOW_WATERMARK: i64 = -1;

/// If a partition is listed more than once, its last offset applies, as in Kafka.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: DeleteRecordsRequest<'_> = call.decode()?;
    let mut requested: BTreeMap<&str, BTreeMap<i32, i64>> = BTreeMap::new();
    for topic in &request.topics {
        let partitions = requested.entry(topic.name.as_ref()).or_default();
        partitions.extend(topic.partitions.iter().map(|p| (p.partition_index, p.offset)));
    }
    let timeout = Duration::from_millis(request.timeout_ms.max(0).unsigned_abs().into());
    let deletions = requested.iter().flat_map(|(topic, partitions)| {
        partitions.iter().map(|(partition, offset)| {
            let leader = find_partition(&call, topic, *partition);
            let before = Offset(*offset);
            let shard = &call.shard;
            async move {
                let leader = leader?;
                shard
                    .mesh
                    .call(leader.owner, move |shard| delete(Rc::clone(shard), leader, before, timeout))
                    .await
            }
        })
    });
    let mut results = join_all(deletions).await.into_iter();
    let topics = requested.iter().map(|(topic, partitions)| DeleteRecordsTopicResult {
        name: (*topic).into(),
        partitions: partitions
            .keys()
            .map(|partition| partition_result(*partition, results.next().expect("one result per partition")))
            .collect(),
        ..Default::default()
    });
    call.respond(&DeleteRecordsResponse { topics: topics.collect(), ..Default::default() })
}

fn partition_result(
    partition_index: i32,
    result: Result<i64, ErrorCode>,
) -> DeleteRecordsPartitionResult<'static> {
    let (low_watermark, error_code) = match result {
        Ok(log_start) => (log_start, 0),
        Err(error) => (INVALID_LOW_WATERMARK, error.code()),
    };
    DeleteRecordsPartitionResult { partition_index, low_watermark, error_code, ..Default::default() }
}

fn find_partition(call: &Call, topic: &str, partition: i32) -> Result<LeaderPartition, ErrorCode> {
    let image = call.shard.image();
    let topic = call.find_topic(&image, Operation::Delete, TopicNameOrId::Name(topic))?;
    let leader = partitions::find_leader_partition(&call.shard, topic, partition)?;
    if topic.is_internal() { Err(ErrorCode::INVALID_TOPIC_EXCEPTION) } else { Ok(leader) }
}

/// Runs on the owning shard. Returns the new log start offset.
async fn delete(
    shard: Rc<Shard>,
    leader: LeaderPartition,
    before: Offset,
    timeout: Duration,
) -> Result<i64, ErrorCode> {
    let log = shard.log(&leader.id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
    // A mirror follows the log start of its source.
    if !log.config().cleanup_delete || log.config().access == WriteAccess::Copy {
        return Err(ErrorCode::POLICY_VIOLATION);
    }
    let start = broker_engine::remote::delete_records(&shard, &log, before).await?;
    match shard.timeout(timeout, log_start::on_records_deleted(&shard, &leader.id, start)).await {
        Some(CommitOutcome::Committed) => Ok(start.0),
        Some(CommitOutcome::NotLeader) => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        None => Err(ErrorCode::REQUEST_TIMED_OUT),
    }
}
