//! Consumer group lag: the end offset of each consumed partition minus the committed offset.
//!
//! Committed offsets come from the group coordinators. End offsets come from local in-sync replicas, or else
//! are requested from the leaders over the links of [`crate::transactions::peers`].

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;
use std::time::Duration;

use broker_runtime as runtime;
use broker_runtime::join_all;
use broker_runtime::metrics::Samples;
use broker_runtime::placement::ShardId;
use coord::group::GroupCoordinator;
use coord::group::share::state::ShareState;
use coord::types::BrokerId;
use futures::future::join;
use protocol::ErrorCode;
use protocol::messages::list_offsets::{
    ListOffsetsPartition, ListOffsetsPartitionResponse, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic, ListOffsetsTopicResponse,
};
use storage::{PartitionId, TopicIdPartition};

use crate::coordinators::host::CoordinatorHost;
use crate::transactions::host::TransactionHost;
use crate::transactions::peers;

/// The timeout for requests to other nodes, well below the 10 s timeout of a metrics scrape.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const VERSION: i16 = 7;

/// Lags in records, by group and topic.
pub type Lags = BTreeMap<(String, String), u64>;

/// An offset for each partition whose lookup succeeded.
type PartitionOffsets = HashMap<TopicIdPartition, i64, ahash::RandomState>;

/// Returns the lags of all groups coordinated on this shard. Omits topics without any known end offset.
pub async fn shard_lags<H: TransactionHost>(host: &Rc<H>) -> Lags {
    let committed = committed_offsets(host).await;
    let partitions: BTreeSet<TopicIdPartition> =
        committed.iter().map(|(_, partition, _)| *partition).collect();
    sum_lags(committed, &high_watermarks(host, partitions).await)
}

/// Sums the lags by group and topic. Skips negative committed offsets, which clients treat as no commit.
fn sum_lags(committed: Vec<((String, String), TopicIdPartition, i64)>, ends: &PartitionOffsets) -> Lags {
    let mut lags = Lags::new();
    for (key, partition, offset) in committed {
        if let Some(end) = ends.get(&partition).filter(|_| offset >= 0) {
            *lags.entry(key).or_default() += u64::try_from(end - offset).unwrap_or(0);
        }
    }
    lags
}

/// Returns each committed offset with its group, topic and partition. For a share group, the number of
/// finished offsets takes its place. Yields between coordinators, so that the shard's other tasks can run.
async fn committed_offsets<H: TransactionHost>(
    host: &Rc<H>,
) -> Vec<((String, String), TopicIdPartition, i64)> {
    let mut offsets = Vec::new();
    let coordinators = <H as CoordinatorHost<GroupCoordinator>>::coordinators(host);
    for partition in coordinators.partitions() {
        let has_groups = partition.inspect(|coordinator| {
            let image = host.image();
            for (group, topics) in coordinator.offsets().groups() {
                for (name, partitions) in topics {
                    let Some(topic) = image.topic(name) else { continue };
                    let current =
                        partitions.iter().filter(|(_, offset)| !offset.has_mismatched_topic_id(topic.id));
                    offsets.extend(current.map(|(index, offset)| {
                        let key = (group.to_string(), name.to_string());
                        (key, TopicIdPartition::new(topic.id, PartitionId(*index)), offset.offset)
                    }));
                }
            }
            let shares = coordinator.share_states();
            for group in shares.groups() {
                offsets.extend(shares.for_group(group).filter_map(|(id, state)| {
                    let topic = image.topic_by_id(id.topic_id)?.name.to_string();
                    Some(((group.to_owned(), topic), id, state.records.finished_count()))
                }));
            }
            coordinator.group_count() > 0
        });
        if has_groups == Some(true) {
            runtime::yield_now().await;
        }
    }
    offsets
}

/// Returns the high watermarks of partitions anywhere in the cluster.
pub async fn high_watermarks<H: TransactionHost>(
    host: &Rc<H>,
    partitions: BTreeSet<TopicIdPartition>,
) -> PartitionOffsets {
    list_offsets(host, partitions, LATEST).await
}

/// Counts the records below the log start offset that this shard's share groups have neither acknowledged nor
/// archived. A group skips them only while the share partition is loaded on its leader.
pub async fn deleted_unconsumed<H: TransactionHost>(host: &Rc<H>) -> Lags {
    let for_each_state = |visit: &mut dyn FnMut(&str, TopicIdPartition, &ShareState)| {
        for partition in <H as CoordinatorHost<GroupCoordinator>>::coordinators(host).partitions() {
            partition.inspect(|coordinator| {
                let shares = coordinator.share_states();
                for group in shares.groups() {
                    shares.for_group(group).for_each(|(id, state)| visit(group, id, state));
                }
            });
        }
    };
    let (mut partitions, mut deleted) = (BTreeSet::new(), Lags::new());
    for_each_state(&mut |_, id, _| partitions.extend([id]));
    let starts = list_offsets(host, partitions, EARLIEST).await;
    for_each_state(&mut |group, id, state| {
        if let Some(count @ 1..) = starts.get(&id).map(|start| state.records.unfinished_below(*start))
            && let Some(topic) = host.image().topic_by_id(id.topic_id)
        {
            *deleted.entry((group.to_owned(), topic.name.to_string())).or_default() += count as u64;
        }
    });
    deleted
}

/// Returns the offsets at `timestamp`, which is [`LATEST`] or [`EARLIEST`].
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
        match partition.leader == broker_id || partition.in_sync_replicas.contains(&broker_id) {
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
                    if timestamp == EARLIEST { offsets.log_start_offset.0 } else { offsets.high_watermark.0 },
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
                        partition.offset,
                    )
                }));
            }
            offsets
        });
    // The node may be unreachable or run an older release.
    pending.await.unwrap_or_default()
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
    let timestamp = first.map_or(LATEST, |partition| partition.timestamp);
    let offsets = list_local_offsets(host, ids.iter().flatten().copied().collect(), timestamp).await;
    let mut offsets = ids.into_iter().map(|id| offsets.get(&id?).copied());
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(&mut offsets).map(|(partition, offset)| {
            let error = if offset.is_some() { ErrorCode::NONE } else { ErrorCode::NOT_LEADER_OR_FOLLOWER };
            ListOffsetsPartitionResponse {
                partition_index: partition.partition_index,
                error_code: error.0,
                offset: offset.unwrap_or(-1),
                ..Default::default()
            }
        });
        let partitions = partitions.collect();
        ListOffsetsTopicResponse { name: topic.name.clone(), partitions, ..Default::default() }
    });
    ListOffsetsResponse { topics: topics.collect(), ..Default::default() }
}

/// Adds the `max_series` largest lags to `samples`.
pub fn collect(lags: Lags, max_series: usize, samples: &mut Samples) {
    let omitted = lags.len().saturating_sub(max_series);
    let mut lags: Vec<_> = lags.into_iter().collect();
    lags.sort_by_key(|(_, lag)| std::cmp::Reverse(*lag));
    for ((group, topic), lag) in lags.into_iter().take(max_series) {
        samples.gauge(
            "kafka_consumergroup_lag_sum",
            "Lag of the group on the topic, in records.",
            &[("consumergroup", &group), ("topic", &topic)],
            lag as f64,
        );
    }
    samples.gauge(
        "broker_group_metrics_left_out",
        "Group and topic pairs whose lag is not reported because of group_metrics_max.",
        &[],
        omitted as f64,
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn negative_committed_offsets_add_no_lag() {
        let key = ("g".to_owned(), "t".to_owned());
        let id = |index| TopicIdPartition::new(uuid::Uuid::from_u128(1), PartitionId(index));
        let ends: PartitionOffsets = (0..4).map(|index| (id(index), 10)).collect();
        let committed = (0..4).zip([0, 7, -1, i64::MIN]);
        let committed = committed.map(|(index, offset)| (key.clone(), id(index), offset)).collect();
        assert_eq!(sum_lags(committed, &ends), Lags::from([(key, 13)]));
    }

    #[test]
    fn only_the_largest_lags_are_reported() {
        let lag = |group: &str, lag| ((group.to_owned(), "t".to_owned()), lag);
        let mut samples = Samples::default();
        collect([lag("a", 1), lag("b \"x\"", 3), lag("c", 2)].into(), 2, &mut samples);
        let text = samples.to_text();
        assert!(
            text.contains("kafka_consumergroup_lag_sum{consumergroup=\"b \\\"x\\\"\",topic=\"t\"} 3\n"),
            "{text}"
        );
        assert!(text.contains("{consumergroup=\"c\"") && !text.contains("{consumergroup=\"a\""), "{text}");
        assert!(text.contains("broker_group_metrics_left_out 1\n"), "{text}");
    }
}
