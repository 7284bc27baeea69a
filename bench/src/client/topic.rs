//! Creating a run's topic, and looking up its leaders and offsets.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_client::{ClientError, NewTopic, OffsetSpec, PartitionsByBroker, Topic};
use protocol::error::ErrorCode;

use super::{Brokers, Client, Reached};

/// How long a new topic may take to elect all its leaders.
const CREATION_TIMEOUT: Duration = Duration::from_secs(60);

/// Creates the topic if it does not exist, and waits until every partition has a leader. Also returns the connection settings.
pub async fn ensure_topic(
    brokers: &Brokers,
    name: &str,
    partitions: u32,
) -> Result<(Topic, Reached), ClientError> {
    let client = brokers.client_with_retry_timeout(CREATION_TIMEOUT);
    let is_missing = |error: &ClientError| matches!(error, ClientError::NoSuchTopic { .. });
    match client.topic(name, false).await {
        Err(error) if is_missing(&error) => create_topic(&client, name, partitions).await?,
        Err(error) if !is_leaderless(&error) => return Err(error),
        _ => {}
    }
    let attempt = async || topic_with_leaders(&client, name).await;
    let topic = client.retry(attempt, |error| is_missing(error) || is_leaderless(error)).await?;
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

/// Fails unless the topic has partitions, and each has a live leader.
async fn topic_with_leaders(client: &Client, name: &str) -> Result<Topic, ClientError> {
    let topic = client.topic(name, false).await?;
    let live = client.cached_brokers();
    let offline = topic.partitions.iter().find(|partition| !live.contains_key(&partition.leader));
    match offline.map(|partition| partition.index).or(topic.partitions.is_empty().then_some(0)) {
        Some(index) => Err(ClientError::UnknownBroker { id: client.leader(&topic, index).await? }),
        None => Ok(topic),
    }
}

/// Whether a partition has no leader, or its leader does not know of it yet. Both are normal just after a topic was created.
pub fn is_leaderless(error: &ClientError) -> bool {
    matches!(error, ClientError::NoLeader { .. } | ClientError::UnknownBroker { .. })
        || matches!(error.code(), Some(ErrorCode::LEADER_NOT_AVAILABLE | ErrorCode::NOT_LEADER_OR_FOLLOWER))
}

/// The leaders' broker ids by partition index; -1 for an offline partition.
pub fn leaders(topic: &Topic) -> BTreeMap<i32, i32> {
    topic.partitions.iter().map(|partition| (partition.index, partition.leader)).collect()
}

/// An offset of each of `partitions`, by partition index. Fails if one is offline.
pub async fn list_offsets(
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
    let offsets = client.list_offsets(&by_leader, spec).await.complete()?;
    Ok(offsets.into_iter().map(|(partition, offset)| (partition.partition, offset)).collect())
}
