//! The log start offsets and high watermarks of partitions anywhere in the cluster.
//!
//! They come from local in-sync replicas, or else are requested from the leaders over the links of
//! [`crate::transactions::peers`].

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;
use std::time::Duration;

use broker_runtime as runtime;
use broker_runtime::join_all;
use broker_runtime::placement::ShardId;
use coord::types::BrokerId;
use futures::future::join;
use protocol::ErrorCode;
use protocol::client::lag::LogRange;
use protocol::client::{EARLIEST_TIMESTAMP, LATEST_TIMESTAMP};
use protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic, ListOffsetsTopicResponse,
};
use storage::data_dir::FormatVersion;
use storage::{PartitionId, TopicIdPartition};

use crate::transactions::host::TransactionHost;
use crate::transactions::peers;

/// The timeout for requests to other nodes, well below the 10 s timeout of a metrics scrape.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const VERSION: i16 = 7;

/// An offset for each partition whose lookup succeeded.
type PartitionOffsets = HashMap<TopicIdPartition, i64, ahash::RandomState>;

/// Returns the range of each partition whose lookup succeeded.
pub async fn log_ranges<H: TransactionHost>(
    host: &Rc<H>,
    partitions: BTreeSet<TopicIdPartition>,
) -> BTreeMap<TopicIdPartition, LogRange> {
    let (starts, ends) = join(
        list_offsets(host, partitions.clone(), EARLIEST_TIMESTAMP),
        list_offsets(host, partitions, LATEST_TIMESTAMP),
    )
    .await;
    ends.into_iter().filter_map(|(id, end)| Some((id, LogRange { start: *starts.get(&id)?, end }))).collect()
}

/// Returns the offsets at `timestamp`, which is [`LATEST_TIMESTAMP`] or [`EARLIEST_TIMESTAMP`].
async fn list_offsets<H: TransactionHost>(
    host: &Rc<H>,
    partitions: BTreeSet<TopicIdPartition>,
    timestamp: i64,
) -> PartitionOffsets {
    let mut local = Vec::new();
    let mut by_leader: BTreeMap<BrokerId, Vec<TopicIdPartition>> = BTreeMap::new();
    let (image, broker_id) = (host.image(), host.broker_id());
    for id in partitions {
        let Some(partition) = image.partition(id) else { continue };
        // A follower knows only the start of the local part of a tiered log.
        let needs_leader = timestamp == EARLIEST_TIMESTAMP
            && image.topic_by_id(id.topic_id).is_some_and(|topic| topic.is_tiered());
        let follower_knows = !needs_leader && partition.in_sync_replicas.contains(&broker_id);
        match partition.leader == broker_id || follower_knows {
            true => local.push(id),
            false => by_leader.entry(partition.leader).or_default().push(id),
        }
    }
    drop(image);
    let requests = by_leader.into_iter().map(|(leader, partitions)| async move {
        runtime::timeout(REQUEST_TIMEOUT, list_remote_offsets(host, leader, &partitions, timestamp))
            .await
            .unwrap_or_default()
    });
    let (mut offsets, remote_offsets) =
        join(list_local_offsets(host, local, timestamp), join_all(requests)).await;
    offsets.extend(remote_offsets.into_iter().flatten());
    offsets
}

/// Like `list_offsets`, for this broker's replicas.
async fn list_local_offsets<H: TransactionHost>(
    host: &Rc<H>,
    partitions: Vec<TopicIdPartition>,
    timestamp: i64,
) -> PartitionOffsets {
    let mut by_owner: BTreeMap<ShardId, Vec<TopicIdPartition>> = BTreeMap::new();
    for id in partitions {
        by_owner.entry(host.owner_of(&id)).or_default().push(id);
    }
    let calls = by_owner.into_iter().map(|(owner, partitions)| {
        host.call(owner, move |host| {
            let store = host.store();
            let offset_of = |id: TopicIdPartition| {
                let offsets = store.partition(&id)?.offsets();
                Some((
                    id,
                    if timestamp == EARLIEST_TIMESTAMP {
                        offsets.log_start_offset.0
                    } else {
                        offsets.high_watermark.0
                    },
                ))
            };
            std::future::ready(partitions.into_iter().filter_map(offset_of).collect::<Vec<_>>())
        })
    });
    join_all(calls).await.into_iter().flatten().collect()
}

async fn list_remote_offsets<H: TransactionHost>(
    host: &Rc<H>,
    leader: BrokerId,
    partitions: &[TopicIdPartition],
    timestamp: i64,
) -> PartitionOffsets {
    let image = host.image();
    let mut ids = HashMap::new();
    let to_request_topic = |topic_partitions: &[TopicIdPartition]| {
        let partition = |id: &TopicIdPartition| ListOffsetsPartition {
            partition_index: id.partition.0,
            timestamp,
            ..Default::default()
        };
        let topic = image.topic_by_id(topic_partitions[0].topic_id)?;
        let name = topic.name.to_string();
        ids.insert(name.clone(), topic.id);
        Some(ListOffsetsTopic {
            name: name.into(),
            partitions: topic_partitions.iter().map(partition).collect(),
            ..Default::default()
        })
    };
    let topics = partitions.chunk_by(|a, b| a.topic_id == b.topic_id).filter_map(to_request_topic);
    let request = ListOffsetsRequest { replica_id: -1, topics: topics.collect(), ..Default::default() };
    let format = image.format_version();
    drop(image);
    let pending =
        peers::send_request(host, leader, &request, VERSION, |response: ListOffsetsResponse<'_>| {
            let mut offsets = PartitionOffsets::default();
            for topic in &response.topics {
                let Some(topic_id) = ids.get(&*topic.name) else { continue };
                let succeeded =
                    topic.partitions.iter().filter(|partition| partition.error_code == ErrorCode::NONE.0);
                offsets.extend(succeeded.map(|partition| {
                    (
                        TopicIdPartition::new(*topic_id, PartitionId(partition.partition_index)),
                        reported_offset(partition, timestamp, format),
                    )
                }));
            }
            offsets
        });
    // The node may be unreachable or run an older release.
    pending.await.unwrap_or_default()
}

/// Release 0.2.0 returns the high watermark for any timestamp, so its logs count as starting at 0. Format
/// version 2 or an echoed timestamp rules that release out.
fn reported_offset(response: &ListOffsetsPartitionResponse, timestamp: i64, format: FormatVersion) -> i64 {
    let is_reliable =
        timestamp != EARLIEST_TIMESTAMP || response.timestamp == timestamp || format >= FormatVersion::V2;
    if is_reliable { response.offset } else { 0 }
}

/// Handles a ListOffsets request from another node's coordinator, for the partitions that this broker leads.
pub async fn handle<'q, H: TransactionHost>(
    host: &Rc<H>,
    request: &ListOffsetsRequest<'q>,
) -> ListOffsetsResponse<'q> {
    let ids: Vec<Option<TopicIdPartition>> = {
        let image = host.image();
        let resolve = |topic: &str, index: i32| {
            let topic = image.topic(topic)?;
            let is_leader = topic.partition(PartitionId(index))?.leader == host.broker_id();
            is_leader.then(|| TopicIdPartition::new(topic.id, PartitionId(index)))
        };
        let resolve_topic = |topic: &ListOffsetsTopic<'_>| {
            let ids =
                topic.partitions.iter().map(|partition| resolve(&topic.name, partition.partition_index));
            ids.collect::<Vec<_>>()
        };
        request.topics.iter().flat_map(resolve_topic).collect()
    };
    let first = request.topics.iter().flat_map(|topic| &topic.partitions).next();
    let timestamp = first.map_or(LATEST_TIMESTAMP, |partition| partition.timestamp);
    let offsets = list_local_offsets(host, ids.iter().flatten().copied().collect(), timestamp).await;
    let mut offsets = ids.into_iter().map(|id| offsets.get(&id?).copied());
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(&mut offsets).map(|(partition, offset)| {
            let error = if offset.is_some() { ErrorCode::NONE } else { ErrorCode::NOT_LEADER_OR_FOLLOWER };
            ListOffsetsPartitionResponse {
                partition_index: partition.partition_index,
                error_code: error.0,
                offset: offset.unwrap_or(-1),
                timestamp,
                ..Default::default()
            }
        });
        let partitions = partitions.collect();
        ListOffsetsTopicResponse { name: topic.name.clone(), partitions, ..Default::default() }
    });
    ListOffsetsResponse { topics: topics.collect(), ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_high_watermark_of_an_older_node_is_not_taken_for_its_log_start_offset() {
        let older = ListOffsetsPartitionResponse { offset: 7, ..Default::default() };
        assert_eq!(
            [EARLIEST_TIMESTAMP, LATEST_TIMESTAMP].map(|timestamp| reported_offset(
                &older,
                timestamp,
                FormatVersion::V1
            )),
            [0, 7]
        );
        assert_eq!(reported_offset(&older, EARLIEST_TIMESTAMP, FormatVersion::V2), 7);
    }
}
