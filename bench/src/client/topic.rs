//! Creating a run's topic, and looking up its leaders and offsets.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_client::{ClientError, NewTopic, OffsetSpec, PartitionsByBroker, Topic};
use protocol::error::ErrorCode;

use super::{Brokers, Client, ConnectionSettings};

/// How long a new topic may take to elect all its leaders.
const CREATION_TIMEOUT: Duration = Duration::from_secs(60);

/// Creates the topic if it does not exist, and waits until every partition has a leader. Also returns the
/// connection settings.
pub(crate) async fn ensure_topic(
    brokers: Brokers,
    name: String,
    partitions: u32,
) -> Result<(Topic, ConnectionSettings), ClientError> {
    let name = name.as_str();
    let client = brokers.client_with_retry_timeout(CREATION_TIMEOUT);
    match client.topic(name, false).await {
        Err(ClientError::NoSuchTopic { .. }) => create_topic(&client, name, partitions).await?,
        Err(error) if !error.is_leaderless() => return Err(error),
        Ok(topic) if topic.partitions.iter().all(|partition| partition.leader >= 0) => {}
        _ => eprintln!(
            "bench: waiting up to {} s for every partition of '{name}' to have a leader",
            CREATION_TIMEOUT.as_secs()
        ),
    }
    let topic = client.await_leaders(name).await?;
    Ok((topic, brokers.settings(&client).await?))
}

async fn create_topic(client: &Client, name: &str, partitions: u32) -> Result<(), ClientError> {
    let topic =
        NewTopic { name: name.to_owned(), partitions: Some(partitions as i32), ..NewTopic::default() };
    match client.create_topic(&topic, false).await {
        Err(error) if error.code() != Some(ErrorCode::TOPIC_ALREADY_EXISTS) => Err(error),
        _ => Ok(()),
    }
}

/// The leaders' broker ids by partition index; -1 for an offline partition.
pub(crate) fn leaders(topic: &Topic) -> BTreeMap<i32, i32> {
    topic.partitions.iter().map(|partition| (partition.index, partition.leader)).collect()
}

/// An offset of each of `partitions`, by partition index. Fails if one is offline.
pub(crate) async fn list_offsets(
    client: &Client,
    topic: &Topic,
    partitions: &[i32],
    spec: OffsetSpec,
) -> Result<BTreeMap<i32, i64>, ClientError> {
    let leaders = leaders(topic);
    let mut by_leader = PartitionsByBroker::default();
    for &index in partitions {
        let leader = match leaders.get(&index) {
            Some(&leader) if leader >= 0 => leader,
            // Fails, with the reason why the partition is offline.
            _ => client.leader(topic, index).await?,
        };
        by_leader.add(leader, &topic.name, index);
    }
    let offsets = client
        .on_leaders(by_leader, async |leaders| client.list_offsets(leaders, spec).await.complete())
        .await?;
    Ok(offsets.into_iter().map(|(partition, offset)| (partition.partition, offset)).collect())
}
