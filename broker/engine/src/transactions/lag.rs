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
const PATIENCE: Duration = Duration::from_secs(3);
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const VERSION: i16 = 7;

/// Lags in records, by group and topic.
pub type Lags = BTreeMap<(String, String), u64>;

/// An offset for each partition whose lookup succeeded.
type Ends = HashMap<TopicIdPartition, i64, ahash::RandomState>;

/// Returns the lags of all groups coordinated on this shard. Omits topics without any known end offset.
pub async fn of_shard<H: TransactionHost>(host: &Rc<H>) -> Lags {
    let committed = committed(host).await;
    let partitions: BTreeSet<TopicIdPartition> =
        committed.iter().map(|(_, partition, _)| *partition).collect();
    let ends = ends(host, partitions).await;
    let mut lags = Lags::new();
    for (place, partition, offset) in committed {
        if let Some(end) = ends.get(&partition) {
            *lags.entry(place).or_default() += u64::try_from(end - offset).unwrap_or(0);
        }
    }
    lags
}

/// Returns each committed offset with its group, topic and partition. Yields between coordinators, so that
/// the shard's other tasks can run.
async fn committed<H: TransactionHost>(host: &Rc<H>) -> Vec<((String, String), TopicIdPartition, i64)> {
    let mut all = Vec::new();
    let coordinators = <H as CoordinatorHost<GroupCoordinator>>::coordinators(host);
    for partition in coordinators.partitions() {
        let is_busy = partition.look(|coordinator| {
            let image = host.image();
            for (group, topics) in coordinator.offsets().groups() {
                for (name, partitions) in topics {
                    let Some(topic) = image.topic(name) else { continue };
                    let of_topic =
                        partitions.iter().filter(|(_, offset)| !offset.is_of_another_topic(topic.id));
                    all.extend(of_topic.map(|(index, offset)| {
                        let place = (group.to_string(), name.to_string());
                        (place, TopicIdPartition::new(topic.id, PartitionId(*index)), offset.offset)
                    }));
                }
            }
            let shares = coordinator.share_states();
            for group in shares.groups() {
                all.extend(shares.of_group(group).filter_map(|(id, state)| {
                    let topic = image.topic_by_id(id.topic_id)?.name.to_string();
                    Some(((group.to_owned(), topic), id, state.records.finished_count()))
                }));
            }
            coordinator.group_count() > 0
        });
        if is_busy == Some(true) {
            runtime::yield_now().await;
        }
    }
    all
}

/// Returns the high watermarks of partitions anywhere in the cluster.
pub async fn ends<H: TransactionHost>(host: &Rc<H>, partitions: BTreeSet<TopicIdPartition>) -> Ends {
    bounds(host, partitions, LATEST).await
}

/// Counts the unfinished records of this shard's share groups that are below the log start offset. A group
/// skips them only when it fetches.
pub async fn deleted_unfinished<H: TransactionHost>(host: &Rc<H>) -> Lags {
    let each_state = |visit: &mut dyn FnMut(&str, TopicIdPartition, &ShareState)| {
        for partition in <H as CoordinatorHost<GroupCoordinator>>::coordinators(host).partitions() {
            partition.look(|coordinator| {
                let shares = coordinator.share_states();
                for group in shares.groups() {
                    shares.of_group(group).for_each(|(id, state)| visit(group, id, state));
                }
            });
        }
    };
    let (mut partitions, mut deleted) = (BTreeSet::new(), Lags::new());
    each_state(&mut |_, id, _| partitions.extend([id]));
    let starts = bounds(host, partitions, EARLIEST).await;
    each_state(&mut |group, id, state| {
        if let Some(count @ 1..) = starts.get(&id).map(|start| state.records.unfinished_below(*start))
            && let Some(topic) = host.image().topic_by_id(id.topic_id)
        {
            *deleted.entry((group.to_owned(), topic.name.to_string())).or_default() += count as u64;
        }
    });
    deleted
}

/// Returns the offsets at `timestamp`, which is [`LATEST`] or [`EARLIEST`].
async fn bounds<H: TransactionHost>(
    host: &Rc<H>,
    partitions: BTreeSet<TopicIdPartition>,
    timestamp: i64,
) -> Ends {
    let mut here = Vec::new();
    let mut elsewhere: BTreeMap<BrokerId, Vec<TopicIdPartition>> = BTreeMap::new();
    let (image, me) = (host.image(), host.broker_id());
    for id in partitions {
        let topic = image.topic_by_id(id.topic_id);
        let Some(partition) = topic.and_then(|topic| topic.partition(id.partition)) else { continue };
        match partition.leader == me || partition.in_sync_replicas.contains(&me) {
            true => here.push(id),
            false => elsewhere.entry(partition.leader).or_default().push(id),
        }
    }
    drop(image);
    let asked = elsewhere.into_iter().map(|(leader, partitions)| async move {
        runtime::timeout(PATIENCE, ask(host, leader, &partitions, timestamp)).await.unwrap_or_default()
    });
    let (mut ends, of_others) = join(bounds_here(host, here, timestamp), join_all(asked)).await;
    ends.extend(of_others.into_iter().flatten());
    ends
}

/// Like `list_offsets`, for this broker's replicas.
async fn bounds_here<H: TransactionHost>(
    host: &Rc<H>,
    partitions: Vec<TopicIdPartition>,
    timestamp: i64,
) -> Ends {
    let mut by_owner: BTreeMap<ShardId, Vec<TopicIdPartition>> = BTreeMap::new();
    for id in partitions {
        by_owner.entry(host.owner_of(&id)).or_default().push(id);
    }
    let calls = by_owner.into_iter().map(|(owner, partitions)| {
        host.call(owner, move |host| {
            let store = host.store();
            let end = |id: TopicIdPartition| {
                let offsets = store.partition(&id)?.offsets();
                Some((
                    id,
                    if timestamp == EARLIEST { offsets.log_start_offset.0 } else { offsets.high_watermark.0 },
                ))
            };
            std::future::ready(partitions.into_iter().filter_map(end).collect::<Vec<_>>())
        })
    });
    join_all(calls).await.into_iter().flatten().collect()
}

async fn ask<H: TransactionHost>(
    host: &Rc<H>,
    leader: BrokerId,
    partitions: &[TopicIdPartition],
    timestamp: i64,
) -> Ends {
    let image = host.image();
    let mut ids = HashMap::new();
    let of_topic = |of_topic: &[TopicIdPartition]| {
        let partition = |id: &TopicIdPartition| ListOffsetsPartition {
            partition_index: id.partition.0,
            timestamp,
            ..Default::default()
        };
        let topic = image.topic_by_id(of_topic[0].topic_id)?;
        let name = topic.name.to_string();
        ids.insert(name.clone(), topic.id);
        Some(ListOffsetsTopic {
            name: name.into(),
            partitions: of_topic.iter().map(partition).collect(),
            ..Default::default()
        })
    };
    let topics = partitions.chunk_by(|one, other| one.topic_id == other.topic_id).filter_map(of_topic);
    let request = ListOffsetsRequest { replica_id: -1, topics: topics.collect(), ..Default::default() };
    drop(image);
    let answer =
        peers::ask(host, leader, &request, VERSION, |response: ListOffsetsResponse<'_>| {
            let mut ends = Ends::default();
            for topic in &response.topics {
                let Some(topic_id) = ids.get(&*topic.name) else { continue };
                let answered = topic.partitions.iter().filter(|row| row.error_code == ErrorCode::NONE.0);
                ends.extend(answered.map(|row| {
                    (TopicIdPartition::new(*topic_id, PartitionId(row.partition_index)), row.offset)
                }));
            }
            ends
        });
    // The node may be unreachable or run an older release.
    answer.await.unwrap_or_default()
}

/// Handles a ListOffsets request from another node's coordinator, for the partitions that this broker leads.
pub async fn answer<'q, H: TransactionHost>(
    host: &Rc<H>,
    request: &ListOffsetsRequest<'q>,
) -> ListOffsetsResponse<'q> {
    let ids: Vec<Option<TopicIdPartition>> = {
        let image = host.image();
        let id_of = |topic: &str, index: i32| {
            let topic = image.topic(topic)?;
            let is_led = topic.partition(PartitionId(index))?.leader == host.broker_id();
            is_led.then(|| TopicIdPartition::new(topic.id, PartitionId(index)))
        };
        let of_topic = |topic: &ListOffsetsTopic<'_>| {
            let ids = topic.partitions.iter().map(|partition| id_of(&topic.name, partition.partition_index));
            ids.collect::<Vec<_>>()
        };
        request.topics.iter().flat_map(of_topic).collect()
    };
    let first = request.topics.iter().flat_map(|topic| &topic.partitions).next();
    let timestamp = first.map_or(LATEST, |partition| partition.timestamp);
    let ends = bounds_here(host, ids.iter().flatten().copied().collect(), timestamp).await;
    let mut ends = ids.into_iter().map(|id| ends.get(&id?).copied());
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(&mut ends).map(|(partition, end)| {
            let error = if end.is_some() { ErrorCode::NONE } else { ErrorCode::NOT_LEADER_OR_FOLLOWER };
            ListOffsetsPartitionResponse {
                partition_index: partition.partition_index,
                error_code: error.0,
                offset: end.unwrap_or(-1),
                ..Default::default()
            }
        });
        let partitions = partitions.collect();
        ListOffsetsTopicResponse { name: topic.name.clone(), partitions, ..Default::default() }
    });
    ListOffsetsResponse { topics: topics.collect(), ..Default::default() }
}

/// Adds the `max_series` largest lags to `samples`.
pub fn collect(lags: Lags, most: usize, samples: &mut Samples) {
    let left_out = lags.len().saturating_sub(most);
    let mut lags: Vec<_> = lags.into_iter().collect();
    lags.sort_by_key(|(_, lag)| std::cmp::Reverse(*lag));
    for ((group, topic), lag) in lags.into_iter().take(most) {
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
        left_out as f64,
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_lags_are_told() {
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
