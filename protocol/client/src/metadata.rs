//! Brokers, topics and partition leaders.

use std::collections::BTreeMap;

use protocol::client::broker_addresses;
use protocol::error::ErrorCode;
use protocol::messages::MetadataRequest;
use protocol::messages::metadata::{MetadataRequestTopic, MetadataResponseTopic};
use uuid::Uuid;

use crate::{Client, ClientError, Topic, TopicPartition, Transport, nearest};

/// The partitions of `topic` with these indexes, or all of them if `indexes` is empty.
///
/// # Errors
/// [`ClientError::NoSuchPartition`].
pub fn select_partitions(topic: &Topic, indexes: &[i32]) -> Result<Vec<TopicPartition>, ClientError> {
    match indexes.iter().find(|index| topic.partition(**index).is_none()) {
        Some(index) => Err(ClientError::NoSuchPartition {
            topic: topic.name.clone(),
            partition: *index,
            count: topic.partitions.len(),
        }),
        None if indexes.is_empty() => Ok(topic.topic_partitions().collect()),
        None => Ok(indexes.iter().map(|index| TopicPartition::new(&topic.name, *index)).collect()),
    }
}

/// Whether `current` has replaced the topic with the id `id`. Brokers before Kafka 2.8 report no topic ids.
pub fn is_recreated(id: Uuid, current: &Topic) -> bool {
    !id.is_nil() && !current.id.is_nil() && id != current.id
}

impl<T: Transport> Client<T> {
    /// Like [`Client::brokers`], but without fenced brokers, which Metadata may still list. If all are fenced,
    /// it keeps them, so that a query of every broker does not succeed without a response.
    pub async fn live_brokers(&self) -> Result<BTreeMap<i32, String>, ClientError> {
        let listed = self.brokers().await?;
        if listed.len() <= 1 {
            return Ok(listed);
        }
        let mut live = listed.clone();
        // If the cluster cannot be described, all listed brokers count as live.
        let described = self.describe_cluster().await.map(|cluster| cluster.brokers).unwrap_or_default();
        for broker in described.iter().filter(|broker| broker.is_fenced) {
            live.remove(&broker.id);
        }
        Ok(if live.is_empty() { listed } else { live })
    }

    /// Fetches the addresses of the brokers that Metadata lists, by id.
    pub async fn brokers(&self) -> Result<BTreeMap<i32, String>, ClientError> {
        let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
        let brokers = broker_addresses(&self.any().await?.call(&request).await?);
        self.cache().brokers = brokers.clone();
        Ok(brokers)
    }

    /// The cached broker addresses, by id, from metadata and coordinator lookups since the last reset.
    pub fn cached_brokers(&self) -> BTreeMap<i32, String> {
        self.cache().brokers.clone()
    }

    /// All topics, sorted by name.
    pub async fn topics(&self) -> Result<Vec<Topic>, ClientError> {
        Ok(self.metadata(None, false).await?.into_values().filter_map(Result::ok).collect())
    }

    /// One topic. `auto_create` allows the broker to create it.
    ///
    /// # Errors
    /// [`ClientError::NoSuchTopic`], or LEADER_NOT_AVAILABLE while the topic is being created.
    pub async fn topic(&self, name: &str, auto_create: bool) -> Result<Topic, ClientError> {
        match self.metadata(Some(&[name]), auto_create).await?.remove(name) {
            Some(Ok(topic)) => Ok(topic),
            Some(Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)) | None => Err(self.no_such_topic(name).await),
            Some(Err(code)) => {
                Err(ClientError::Rejected { action: format!("topic '{name}'"), code, message: None })
            }
        }
    }

    /// The named topics that exist and that the principal may describe.
    pub async fn topics_named(&self, names: &[&str]) -> Result<BTreeMap<String, Topic>, ClientError> {
        if names.is_empty() {
            return Ok(BTreeMap::new());
        }
        let topics = self.metadata(Some(names), false).await?;
        Ok(topics.into_iter().filter_map(|(name, topic)| Some((name, topic.ok()?))).collect())
    }

    /// Builds [`ClientError::NoSuchTopic`], with a suggestion if those are enabled.
    pub async fn no_such_topic(&self, name: &str) -> ClientError {
        let topics = match self.config().suggest_names {
            true => self.topics().await.unwrap_or_default(),
            false => Vec::new(),
        };
        let nearest = nearest(name, topics.iter().map(|topic| topic.name.as_str()));
        ClientError::NoSuchTopic { name: name.to_owned(), nearest }
    }

    /// The broker id of a partition's leader according to `topic`, or [`ClientError::NoLeader`].
    pub async fn leader(&self, topic: &Topic, partition: i32) -> Result<i32, ClientError> {
        match topic.partition(partition) {
            Some(found) if found.leader >= 0 => Ok(found.leader),
            _ => Err(self.no_leader(topic, partition, &[]).await),
        }
    }

    /// Fails with [`ClientError::NoLeader`] if any of `partitions` is offline according to `topics`.
    pub async fn require_leaders<'a>(
        &self,
        topics: impl IntoIterator<Item = &'a Topic>,
        partitions: &[TopicPartition],
    ) -> Result<(), ClientError> {
        let topics: BTreeMap<&str, &Topic> =
            topics.into_iter().map(|topic| (topic.name.as_str(), topic)).collect();
        let mut offline = partitions.iter().filter_map(|partition| {
            let topic = *topics.get(partition.topic.as_str())?;
            topic
                .partition(partition.partition)
                .is_none_or(|found| found.leader < 0)
                .then_some((topic, partition))
        });
        let Some((topic, first)) = offline.next() else { return Ok(()) };
        let others: Vec<String> = offline.map(|(_, partition)| partition.to_string()).collect();
        Err(self.no_leader(topic, first.partition, &others).await)
    }

    /// The topics that are missing from `broker`'s metadata or have a different id there, each with an error
    /// code. Topics without an id are ignored.
    pub(crate) async fn stale_topics(
        &self,
        broker: i32,
        mut topics: Vec<&Topic>,
    ) -> Result<BTreeMap<String, ErrorCode>, ClientError> {
        topics.retain(|topic| !topic.id.is_nil());
        if topics.is_empty() {
            return Ok(BTreeMap::new());
        }
        let names: Vec<&str> = topics.iter().map(|topic| topic.name.as_str()).collect();
        let current = self.topics_known_to(broker, &names).await?;
        let stale = topics.into_iter().filter_map(|topic| {
            let code = match current.get(&topic.name) {
                Some(Ok(current)) if !is_recreated(topic.id, current) => return None,
                Some(Err(code)) => *code,
                Some(Ok(_)) | None => ErrorCode::UNKNOWN_TOPIC_ID,
            };
            Some((topic.name.clone(), code))
        });
        Ok(stale.collect())
    }

    /// The named topics according to the metadata of one broker.
    pub(crate) async fn topics_known_to(
        &self,
        broker: i32,
        names: &[&str],
    ) -> Result<BTreeMap<String, Result<Topic, ErrorCode>>, ClientError> {
        let mut connection = self.broker(broker).await?;
        let response = connection.call(&metadata_request(Some(names), false)).await?;
        Ok(response.topics.iter().map(topic_result).collect())
    }

    async fn no_leader(&self, topic: &Topic, partition: i32, also_offline: &[String]) -> ClientError {
        let live_brokers = self.live_brokers().await.unwrap_or_default();
        let mut reason = explain_offline(topic, partition, &live_brokers);
        if !also_offline.is_empty() {
            reason.push_str(&format!("; also offline: {}", also_offline.join(", ")));
        }
        ClientError::NoLeader { partition: TopicPartition::new(&topic.name, partition), reason }
    }

    async fn metadata(
        &self,
        names: Option<&[&str]>,
        allow_auto_topic_creation: bool,
    ) -> Result<BTreeMap<String, Result<Topic, ErrorCode>>, ClientError> {
        let request = metadata_request(names, allow_auto_topic_creation);
        let mut connection = self.any().await?;
        let response = connection.call(&request).await?;
        self.cache().brokers = broker_addresses(&response);
        Ok(response.topics.iter().map(topic_result).collect())
    }
}

fn metadata_request<'a>(names: Option<&[&'a str]>, allow_auto_topic_creation: bool) -> MetadataRequest<'a> {
    let topic = |name: &&'a str| MetadataRequestTopic { name: Some((*name).into()), ..Default::default() };
    let topics = names.map(|names| names.iter().map(topic).collect());
    MetadataRequest { topics, allow_auto_topic_creation, ..Default::default() }
}

fn topic_result(response: &MetadataResponseTopic<'_>) -> (String, Result<Topic, ErrorCode>) {
    let topic = Topic::from(response);
    let name = topic.name.clone();
    match ErrorCode(response.error_code) {
        ErrorCode::NONE => (name, Ok(topic)),
        // Some partitions may already have a leader.
        ErrorCode::LEADER_NOT_AVAILABLE if !topic.partitions.is_empty() => (name, Ok(topic)),
        code => (name, Err(code)),
    }
}

/// Describes where the electable replicas are, and which of those brokers are down.
fn explain_offline(topic: &Topic, partition: i32, live_brokers: &BTreeMap<i32, String>) -> String {
    let Some(partition) = topic.partition(partition) else {
        return "it is not in the cluster metadata yet".to_owned();
    };
    let (brokers, kind) = match partition.in_sync_replicas.len() {
        // Some brokers empty the ISR when its last member fails.
        0 => (&partition.replicas, "replica"),
        count if count == partition.replicas.len() => (&partition.in_sync_replicas, "replica"),
        _ => (&partition.in_sync_replicas, "in-sync replica"),
    };
    let down: Vec<i32> = brokers.iter().copied().filter(|id| !live_brokers.contains_key(id)).collect();
    let location = match brokers.len() {
        1 => format!("its {kind} is on broker {}", brokers[0]),
        _ => format!("its {kind}s are on brokers {}", join_ids(brokers)),
    };
    let verb = if down.len() == 1 { "is" } else { "are" };
    match down.len() {
        0 => format!("{location}; a leader election is pending"),
        count if count == brokers.len() => format!("{location}, which {verb} down"),
        _ => format!("{location}, of which {} {verb} down", join_ids(&down)),
    }
}

/// Formats ids as `1, 2 and 3`.
fn join_ids(ids: &[i32]) -> String {
    let ids: Vec<String> = ids.iter().map(i32::to_string).collect();
    match ids.split_last() {
        Some((last, rest)) if !rest.is_empty() => format!("{} and {last}", rest.join(", ")),
        _ => ids.concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Partition;

    #[test]
    fn an_offline_partition_is_explained_by_the_brokers_that_are_down() {
        for (replicas, in_sync, live, expected) in [
            (&[2][..], &[2][..], &[1, 3][..], "its replica is on broker 2, which is down"),
            (&[1, 2, 3], &[1, 2, 3], &[], "its replicas are on brokers 1, 2 and 3, which are down"),
            (&[1, 2], &[2], &[1], "its in-sync replica is on broker 2, which is down"),
            (&[1, 2], &[], &[1], "its replicas are on brokers 1 and 2, of which 2 is down"),
            (&[2], &[2], &[2], "its replica is on broker 2; a leader election is pending"),
        ] {
            let (replicas, in_sync_replicas) = (replicas.to_vec(), in_sync.to_vec());
            let partition = Partition { index: 0, leader: -1, leader_epoch: 3, replicas, in_sync_replicas };
            let topic = Topic { name: "demo".to_owned(), partitions: vec![partition], ..Topic::default() };
            let reason = explain_offline(&topic, 0, &live.iter().map(|id| (*id, String::new())).collect());
            let error = ClientError::NoLeader { partition: TopicPartition::new("demo", 0), reason };
            assert_eq!(error.to_string(), format!("partition 0 of 'demo' has no leader: {expected}"));
        }
    }
}
