//! Fetching record batches, without fetch sessions.

use std::collections::BTreeMap;

use protocol::messages::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use protocol::wire::Few;

use crate::{Client, ClientError, Topic, TopicPartition, Transport, check};

/// Limits of one fetch. The first batch is returned even if it exceeds them (KIP-74).
#[derive(Debug, Clone, Copy)]
pub struct FetchLimits {
    /// The limit for each partition.
    pub partition_max_bytes: i32,
    /// The limit for the whole response.
    pub max_bytes: i32,
    /// How long the broker waits if there is no data.
    pub max_wait_ms: i32,
}

impl<T: Transport> Client<T> {
    /// Fetches from each of `positions` and passes each partition's response, including its error code, to
    /// `visit`. Returns the throttle time in ms.
    ///
    /// The broker fills the response in the order of `positions`, grouped by topic. `topics` supplies the
    /// topic ids, which Fetch needs from version 13 on. With older versions the ids are verified after the
    /// fetch, so in either case a topic that was recreated yields UNKNOWN_TOPIC_ID instead of the new topic's
    /// records.
    pub async fn fetch(
        &self,
        leader: i32,
        topics: &BTreeMap<String, Topic>,
        positions: &[(TopicPartition, i64)],
        limits: FetchLimits,
        isolation_level: i8,
        mut visit: impl FnMut(&TopicPartition, &PartitionData<'_>),
    ) -> Result<i32, ClientError> {
        let mut partitions: BTreeMap<&str, Few<FetchPartition>> = BTreeMap::new();
        let mut order: Vec<&str> = Vec::new();
        for (partition, fetch_offset) in positions {
            let name = partition.topic.as_str();
            if !partitions.contains_key(name) {
                order.push(name);
            }
            partitions.entry(name).or_default().push(FetchPartition {
                partition: partition.partition,
                fetch_offset: *fetch_offset,
                partition_max_bytes: limits.partition_max_bytes,
                ..Default::default()
            });
        }
        let fetch_topics = order.into_iter().map(|name| FetchTopic {
            topic: name.into(),
            topic_id: topics.get(name).map(|topic| topic.id).unwrap_or_default(),
            partitions: partitions.remove(name).unwrap_or_default(),
            ..Default::default()
        });
        let request = FetchRequest {
            max_wait_ms: limits.max_wait_ms,
            min_bytes: 1,
            max_bytes: limits.max_bytes,
            isolation_level,
            topics: fetch_topics.collect(),
            ..Default::default()
        };
        let mut connection = self.broker(leader).await?;
        let response = connection.call(&request).await?;
        check(|| format!("fetching from broker {leader}"), response.error_code, None)?;
        let by_name = response.responses.iter().filter_map(|result| topics.get(result.topic.as_ref()));
        let stale = self.stale_topics(leader, by_name.collect()).await?;
        for result in &response.responses {
            let name = match result.topic.as_ref() {
                "" => match topics.values().find(|topic| topic.id == result.topic_id) {
                    Some(topic) => topic.name.as_str(),
                    None => continue,
                },
                name => name,
            };
            for data in &result.partitions {
                let partition_index = data.partition_index;
                let partition = TopicPartition::new(name, partition_index);
                match stale.get(name) {
                    Some(code) => visit(
                        &partition,
                        &PartitionData { partition_index, error_code: code.0, ..Default::default() },
                    ),
                    None => visit(&partition, data),
                }
            }
        }
        Ok(response.throttle_time_ms)
    }
}
