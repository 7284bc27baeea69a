//! AlterReplicaLogDirs (key 34): starts or cancels moves of replicas between this broker's data directories
//! (KIP-113).

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;

use broker_engine::data::host::AppendHost;
use broker_engine::logs::moves;
use coord::security::Operation;
use protocol::ErrorCode;
use protocol::messages::alter_replica_log_dirs::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
};
use storage::{PartitionId, TopicIdPartition};

use crate::api::call::{Call, HandlerResult};
use crate::shard::Shard;

/// Responds when the moves have started. DescribeLogDirs shows their progress.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: AlterReplicaLogDirsRequest<'_> = call.decode()?;
    let authorized = call.authorize_cluster(Operation::Alter).map_err(|denied| ErrorCode(denied.code()));
    // As in Kafka, the last directory wins for a partition that is listed twice.
    let mut target_dirs: BTreeMap<&str, BTreeMap<i32, &str>> = BTreeMap::new();
    for dir in &request.dirs {
        for topic in &dir.topics {
            target_dirs
                .entry(&topic.name)
                .or_default()
                .extend(topic.partitions.iter().map(|index| (*index, &*dir.path)));
        }
    }
    let mut results = Vec::new();
    for (topic, paths) in target_dirs {
        let mut partitions = Vec::new();
        for (partition_index, path) in paths {
            let outcome = match authorized {
                Ok(()) => start_move(&call.shard, topic, partition_index, Path::new(path)).await,
                denied => denied,
            };
            let error_code = outcome.err().map_or(0, |error| error.code());
            partitions.push(AlterReplicaLogDirPartitionResult {
                partition_index,
                error_code,
                ..Default::default()
            });
        }
        results.push(AlterReplicaLogDirTopicResult {
            topic_name: topic.into(),
            partitions,
            ..Default::default()
        });
    }
    call.respond(&AlterReplicaLogDirsResponse { results, ..Default::default() })
}

async fn start_move(shard: &Rc<Shard>, topic: &str, partition: i32, path: &Path) -> Result<(), ErrorCode> {
    let dirs = &shard.broker.data_dirs;
    let target = dirs.find(path).ok_or(match dirs.offline.iter().any(|offline| offline == path) {
        true => ErrorCode::KAFKA_STORAGE_ERROR,
        false => ErrorCode::LOG_DIR_NOT_FOUND,
    })?;
    let unknown = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
    let id = TopicIdPartition::new(shard.image().topic(topic).ok_or(unknown)?.id, PartitionId(partition));
    let state = shard.partition_state(&id).ok_or(unknown)?;
    if !state.replicas.contains(&shard.broker_id()) {
        // kafka-reassign-partitions retries on this error until a new replica exists.
        return Err(ErrorCode::REPLICA_NOT_AVAILABLE);
    }
    let current = shard.directory_of(&state).ok_or(ErrorCode::KAFKA_STORAGE_ERROR)?;
    if target != current && shard.image().is_directory_cordoned(shard.broker_id(), target) {
        return Err(ErrorCode::INVALID_REPLICA_ASSIGNMENT);
    }
    shard.mesh.call(shard.owner(&id, &state), move |owner| moves::request(Rc::clone(owner), id, target)).await
}
