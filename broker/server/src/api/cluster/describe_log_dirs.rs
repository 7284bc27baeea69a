//! DescribeLogDirs (key 35): the folder for data, its file system, and the size of each partition (KIP-113, KIP-827).

use std::borrow::Cow;
use std::collections::{BTreeMap, HashSet};
use std::path::Path;
use std::sync::Arc;

use broker_engine::replication::metrics::behind;
use coord::security::Operation;
use protocol::ErrorCode;
use protocol::messages::describe_log_dirs::{
    DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeLogDirsResult,
    DescribeLogDirsTopic,
};
use storage::disk::file_system_space;
use storage::{PartitionId, TopicIdPartition};

use crate::api::call::{Answer, Call};
use crate::shard::Shard;

const LOGGER: &str = "broker::api::describe_log_dirs";

/// Partitions that are asked for; none: all.
type Selection = Option<Arc<HashSet<(String, i32)>>>;

/// Asks all shards for the sizes of their partitions.
pub async fn handle(call: Call) -> Answer {
    let request: DescribeLogDirsRequest<'_> = call.decode()?;
    if let Err(refused) = call.check_cluster(Operation::Describe) {
        return call.respond(&DescribeLogDirsResponse { error_code: refused.code(), ..Default::default() });
    }
    let selection: Selection = request.topics.as_ref().map(|topics| {
        let of_topic = topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|partition| (topic.topic.to_string(), *partition)));
        Arc::new(of_topic.collect())
    });
    let ask = move |shard: &std::rc::Rc<Shard>| std::future::ready(sizes(shard, &selection));
    let mut by_topic: BTreeMap<String, Vec<DescribeLogDirsPartition<'static>>> = BTreeMap::new();
    for (topic, partition_index, partition_size, offset_lag) in
        call.shard.mesh.call_all(ask).await.into_iter().flatten()
    {
        by_topic.entry(topic).or_default().push(DescribeLogDirsPartition {
            partition_index,
            partition_size,
            offset_lag,
            ..Default::default()
        });
    }
    let topics = by_topic.into_iter().map(|(name, mut partitions)| {
        partitions.sort_unstable_by_key(|partition| partition.partition_index);
        DescribeLogDirsTopic { name: Cow::Owned(name), partitions, ..Default::default() }
    });
    let result = describe(call.shard.broker.data_dir(), topics.collect());
    call.respond(&DescribeLogDirsResponse { results: vec![result], ..Default::default() })
}

/// (topic, partition, bytes, lag) of this shard's partitions. The lag is what a follower lacks of all that its leader has said to be committed.
fn sizes(shard: &Shard, selection: &Selection) -> Vec<(String, i32, i64, i64)> {
    let (store, image) = (shard.store(), shard.image());
    let chosen = selection.as_ref().map(|wanted| {
        let id = |(topic, partition): &(String, i32)| {
            Some(TopicIdPartition { topic_id: image.topic(topic)?.id, partition: PartitionId(*partition) })
        };
        wanted.iter().filter_map(id).collect()
    });
    let rows = chosen.unwrap_or_else(|| store.partitions()).into_iter().filter_map(|id| {
        let log = store.partition(&id)?;
        let bytes = i64::try_from(log.size_bytes()).unwrap_or(i64::MAX);
        let leader = shard.replication.replicas.get(&id).and_then(|hosted| hosted.leader_positions());
        let end = log.offsets().log_end_offset;
        let lag = leader.map_or(0, |leader| behind(leader.high_watermark, end));
        Some((log.topic().to_string(), id.partition.0, bytes, lag))
    });
    rows.collect()
}

fn describe(data_dir: &Path, topics: Vec<DescribeLogDirsTopic<'static>>) -> DescribeLogDirsResult<'static> {
    let absolute = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    let log_dir = Cow::Owned(absolute.display().to_string());
    let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    match file_system_space(data_dir) {
        Ok(space) => DescribeLogDirsResult {
            log_dir,
            topics,
            total_bytes: bytes(space.total_bytes),
            usable_bytes: bytes(space.available_bytes),
            ..Default::default()
        },
        Err(error) => {
            broker_log::warn!(data_dir = %data_dir.display(), %error, "cannot read file system statistics");
            DescribeLogDirsResult {
                error_code: ErrorCode::KAFKA_STORAGE_ERROR.code(),
                log_dir,
                ..Default::default()
            }
        }
    }
}
