//! DescribeLogDirs (key 35): the data directories, their file systems, and the size of each partition
//! (KIP-113, KIP-827).

use std::borrow::Cow;
use std::collections::{BTreeMap, HashSet};
use std::path::Path;
use std::sync::Arc;

use broker_config::directories::path_text;
use broker_engine::data::host::AppendHost;
use broker_engine::replication::metrics::offset_lag;
use coord::security::Operation;
use protocol::ErrorCode;
use protocol::messages::describe_log_dirs::{
    DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeLogDirsResult,
    DescribeLogDirsTopic,
};
use storage::disk::file_system_space;
use storage::{PartitionId, TopicIdPartition};

use crate::api::call::{Call, HandlerResult};
use crate::shard::Shard;

const LOGGER: &str = "broker::api::describe_log_dirs";

/// The requested partitions; `None` selects all.
type Selection = Option<Arc<HashSet<(String, i32)>>>;

/// Collects the partition sizes from all shards.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: DescribeLogDirsRequest<'_> = call.decode()?;
    if let Err(denied) = call.authorize_cluster(Operation::Describe) {
        return call.respond(&DescribeLogDirsResponse { error_code: denied.code(), ..Default::default() });
    }
    let selection: Selection = request.topics.as_ref().map(|topics| {
        let requested = topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|partition| (topic.topic.to_string(), *partition)));
        Arc::new(requested.collect())
    });
    let collect_sizes = move |shard: &std::rc::Rc<Shard>| std::future::ready(sizes(shard, &selection));
    let dirs = &call.shard.broker.data_dirs;
    let mut by_directory = vec![BTreeMap::<String, Vec<_>>::new(); dirs.ids.count()];
    for (directory_index, topic, partition) in
        call.shard.mesh.call_all(collect_sizes).await.into_iter().flatten()
    {
        by_directory[directory_index].entry(topic).or_default().push(partition);
    }
    let online = dirs.paths().zip(by_directory).enumerate().map(|(directory_index, (path, by_topic))| {
        let topics = by_topic.into_iter().map(|(name, mut partitions)| {
            partitions.sort_unstable_by_key(|partition| partition.partition_index);
            DescribeLogDirsTopic { name: Cow::Owned(name), partitions, ..Default::default() }
        });
        let is_cordoned = call.shard.image().is_directory_cordoned(call.shard.broker_id(), directory_index);
        DescribeLogDirsResult { is_cordoned, ..describe(path, topics.collect()) }
    });
    let results = online.chain(dirs.offline.iter().map(|path| offline(path))).collect();
    call.respond(&DescribeLogDirsResponse { results, ..Default::default() })
}

/// Lists this shard's replicas and the future replicas of its moves, as (directory index, topic, result). A
/// follower's lag is measured from the high watermark that its leader reported.
fn sizes(shard: &Shard, selection: &Selection) -> Vec<(usize, String, DescribeLogDirsPartition<'static>)> {
    let (store, image) = (shard.store(), shard.image());
    let selected_ids = selection.as_ref().map(|requested| {
        let id = |(topic, partition): &(String, i32)| {
            Some(TopicIdPartition { topic_id: image.topic(topic)?.id, partition: PartitionId(*partition) })
        };
        requested.iter().filter_map(id).collect()
    });
    let mut rows = Vec::new();
    for log in selected_ids.unwrap_or_else(|| store.partitions()).iter().filter_map(|id| store.partition(id))
    {
        let (id, bytes, offsets) = (log.id(), log.size_bytes(), log.offsets());
        let mut add = |directory_index, bytes: u64, offset_lag, is_future_key| {
            let (partition_index, partition_size) =
                (id.partition.0, i64::try_from(bytes).unwrap_or(i64::MAX));
            let row = DescribeLogDirsPartition {
                partition_index,
                partition_size,
                offset_lag,
                is_future_key,
                ..Default::default()
            };
            rows.push((directory_index, log.topic().to_string(), row));
        };
        let leader = shard.replication.replicas.get(&id).and_then(|replica| replica.leader_positions());
        let lag = leader.map_or(0, |leader| offset_lag(leader.high_watermark, offsets.log_end_offset));
        add(shard.directory(), bytes, lag, false);
        if let Some((target, copied)) = shard.moves.progress(&id) {
            // Files are copied, not records, so the lag of a copy is an estimate.
            let uncopied_ratio = bytes.saturating_sub(copied) as f64 / bytes.max(1) as f64;
            add(
                target,
                copied,
                (offset_lag(offsets.log_end_offset, offsets.log_start_offset) as f64 * uncopied_ratio) as i64,
                true,
            );
        }
    }
    rows
}

fn log_dir(path: &Path) -> Cow<'static, str> {
    Cow::Owned(path_text(path))
}

fn offline(path: &Path) -> DescribeLogDirsResult<'static> {
    DescribeLogDirsResult {
        error_code: ErrorCode::KAFKA_STORAGE_ERROR.code(),
        log_dir: log_dir(path),
        ..Default::default()
    }
}

fn describe(data_dir: &Path, topics: Vec<DescribeLogDirsTopic<'static>>) -> DescribeLogDirsResult<'static> {
    let bytes = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    match file_system_space(data_dir) {
        Ok(space) => DescribeLogDirsResult {
            log_dir: log_dir(data_dir),
            topics,
            total_bytes: bytes(space.total_bytes),
            usable_bytes: bytes(space.available_bytes),
            ..Default::default()
        },
        Err(error) => {
            broker_log::warn!(data_dir = %data_dir.display(), %error, "cannot read file system statistics");
            offline(data_dir)
        }
    }
}
