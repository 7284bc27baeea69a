//! The offsets of the source's partitions: OffsetForLeaderEpoch and ListOffsets.

use std::collections::BTreeMap;

use broker_engine::mirror::source::{PerPartition, SourceRange};
use futures::future::join_all;
use kafka_client::ClientError;
use protocol::ErrorCode;
use protocol::client::isolation::{READ_COMMITTED, READ_UNCOMMITTED};
use protocol::client::{EARLIEST_TIMESTAMP, LATEST_TIMESTAMP, list_offsets};
use protocol::messages::offset_for_leader_epoch::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use protocol::messages::{ListOffsetsRequest, OffsetForLeaderEpochRequest};
use storage::{LeaderEpoch, Offset, TopicIdPartition};

use crate::error::checked;
use crate::topics::Topics;
use crate::transport::Client;

/// The replica id of a consumer, which only leaders respond to.
const CONSUMER: i32 = -1;

/// Results by topic name and partition index.
type ByName<T> = BTreeMap<(String, i32), Result<T, ErrorCode>>;

pub(crate) async fn epoch_ends(
    topics: &Topics,
    client: &Client,
    leader: i32,
    epochs: &[(TopicIdPartition, LeaderEpoch)],
) -> Result<PerPartition<Option<(LeaderEpoch, Offset)>>, ClientError> {
    let mut connection = client.connect(&topics.locate(client, leader).await?).await?;
    let names = topics.names(&mut connection, &epochs.iter().map(|(id, _)| id.topic_id).collect()).await?;
    let mut wanted: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for (id, epoch) in epochs {
        let Some(name) = names.get(&id.topic_id) else { continue };
        let row = OffsetForLeaderPartition {
            partition: id.partition.0,
            leader_epoch: epoch.0,
            ..Default::default()
        };
        wanted.entry(name).or_default().push(row);
    }
    let topic = |(name, partitions): (&str, _)| OffsetForLeaderTopic {
        topic: name.to_owned().into(),
        partitions,
        ..Default::default()
    };
    let request = OffsetForLeaderEpochRequest {
        replica_id: CONSUMER,
        topics: wanted.into_iter().map(topic).collect(),
        ..Default::default()
    };
    let mut ends = ByName::new();
    for topic in &connection.call(&request).await?.topics {
        for row in &topic.partitions {
            let end = (row.leader_epoch >= 0 && row.end_offset >= 0)
                .then_some((LeaderEpoch(row.leader_epoch), Offset(row.end_offset)));
            ends.insert((topic.topic.to_string(), row.partition), checked(row.error_code).map(|()| end));
        }
    }
    let current = topics.current_ids(&mut connection, names.values().cloned().collect()).await?;
    let result = |id: &TopicIdPartition| {
        let name = names.get(&id.topic_id).filter(|_| current.contains(&id.topic_id));
        let key = (name.ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?.clone(), id.partition.0);
        *ends.get(&key).ok_or(ErrorCode::UNKNOWN_SERVER_ERROR)?
    };
    Ok(epochs.iter().map(|(id, _)| result(id)).collect())
}

/// Fails only if no leader responds.
pub(crate) async fn log_ranges(
    topics: &Topics,
    client: &Client,
    partitions: &[TopicIdPartition],
) -> Result<PerPartition<SourceRange>, ClientError> {
    let ids = partitions.iter().map(|id| id.topic_id).collect();
    let cluster = topics.find(&mut *client.any().await?, &ids).await?;
    let by_id: BTreeMap<_, _> = cluster.topics.iter().map(|topic| (topic.id, topic)).collect();
    let route = |id: &TopicIdPartition| {
        let topic = by_id.get(&id.topic_id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        let found =
            topic.leaders.get(id.partition.0 as usize).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        Ok::<_, ErrorCode>((found.0.ok_or(ErrorCode::LEADER_NOT_AVAILABLE)?, topic.name.as_str()))
    };
    let mut by_leader: BTreeMap<i32, BTreeMap<&str, Vec<i32>>> = BTreeMap::new();
    for id in partitions {
        let Ok((leader, name)) = route(id) else { continue };
        by_leader.entry(leader).or_default().entry(name).or_default().push(id.partition.0);
    }
    let requests = by_leader.iter().map(|(leader, wanted)| ranges_on(topics, client, *leader, wanted));
    let (mut ranges, mut last_error) = (ByName::new(), None);
    for response in join_all(requests).await {
        match response {
            Ok(found) => ranges.extend(found),
            Err(error) => last_error = Some(error),
        }
    }
    if let Some(error) = last_error.filter(|_| ranges.is_empty()) {
        return Err(error);
    }
    let names = ids.iter().filter_map(|id| Some(by_id.get(id)?.name.clone())).collect();
    let current = topics.current_ids(&mut *client.any().await?, names).await?;
    let result = |id: &TopicIdPartition| {
        let (_, name) = route(id)?;
        current.get(&id.topic_id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        *ranges.get(&(name.to_owned(), id.partition.0)).ok_or(ErrorCode::NETWORK_EXCEPTION)?
    };
    Ok(partitions.iter().map(result).collect())
}

/// Reads the three offsets in ascending order, so that concurrent appends cannot invert them.
async fn ranges_on(
    topics: &Topics,
    client: &Client,
    leader: i32,
    wanted: &BTreeMap<&str, Vec<i32>>,
) -> Result<ByName<SourceRange>, ClientError> {
    let mut connection = client.connect(&topics.address(leader)?).await?;
    let mut offsets: BTreeMap<(String, i32), Vec<Result<Offset, ErrorCode>>> = BTreeMap::new();
    for (timestamp, isolation_level) in [
        (EARLIEST_TIMESTAMP, READ_UNCOMMITTED),
        (LATEST_TIMESTAMP, READ_COMMITTED),
        (LATEST_TIMESTAMP, READ_UNCOMMITTED),
    ] {
        let wanted = wanted.iter().map(|(name, indexes)| (*name, indexes.clone()));
        let request = ListOffsetsRequest { isolation_level, ..list_offsets(wanted, timestamp) };
        for topic in &connection.call(&request).await?.topics {
            for row in &topic.partitions {
                let offset = (row.offset >= 0).then_some(Offset(row.offset));
                let offset = checked(row.error_code).and(offset.ok_or(ErrorCode::OFFSET_NOT_AVAILABLE));
                offsets.entry((topic.name.to_string(), row.partition_index)).or_default().push(offset);
            }
        }
    }
    let range = |offsets: &[Result<Offset, ErrorCode>]| match *offsets {
        [start, stable, end] => {
            Ok(SourceRange { log_start_offset: start?, last_stable_offset: stable?, high_watermark: end? })
        }
        _ => Err(ErrorCode::UNKNOWN_SERVER_ERROR),
    };
    Ok(offsets.into_iter().map(|(key, offsets)| (key, range(&offsets))).collect())
}
