//! Offsets of partitions (ListOffsets).

use std::collections::{BTreeMap, BTreeSet};

use protocol::client::isolation::{READ_COMMITTED, READ_UNCOMMITTED};
use protocol::client::lag::LogRange;
use protocol::client::{EARLIEST_TIMESTAMP, LATEST_TIMESTAMP, list_offsets};
use protocol::messages::ListOffsetsRequest;

use crate::error::missing_result;
use crate::fan_out::{BrokerResult, by_topic, fan_out};
use crate::{Client, ClientError, Partial, PartitionsByBroker, Topic, TopicPartition, Transport, check};

/// With this replica id, followers respond to ListOffsets too.
const DEBUGGING_REPLICA_ID: i32 = -2;

/// An offset to look up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The high watermark.
    Latest,
    /// The last stable offset.
    LatestCommitted,
    /// The first record at or after this time, in ms since the epoch. The offset is -1 if there is none.
    Timestamp(i64),
}

impl<T: Transport> Client<T> {
    /// Looks up an offset in each partition, querying the leaders concurrently.
    pub async fn list_offsets(
        &self,
        leaders: &PartitionsByBroker,
        spec: OffsetSpec,
    ) -> Partial<BTreeMap<TopicPartition, i64>> {
        let (timestamp, isolation_level) = match spec {
            OffsetSpec::Earliest => (EARLIEST_TIMESTAMP, READ_UNCOMMITTED),
            OffsetSpec::Latest => (LATEST_TIMESTAMP, READ_UNCOMMITTED),
            OffsetSpec::LatestCommitted => (LATEST_TIMESTAMP, READ_COMMITTED),
            OffsetSpec::Timestamp(timestamp_ms) => (timestamp_ms, READ_UNCOMMITTED),
        };
        let requests = leaders.0.iter().map(|(leader, topics)| {
            let topics = topics.iter().map(|(name, partitions)| (name.as_str(), partitions.clone()));
            let request = ListOffsetsRequest { isolation_level, ..list_offsets(topics, timestamp) };
            (*leader, self.list_offsets_at(*leader, request))
        });
        fan_out(requests).await.map(BTreeMap::from_iter)
    }

    /// Like [`Client::list_offsets`], but retries while a leader has moved, is not ready or has not learned
    /// of a new partition, and fails on any other error. Offline partitions are omitted.
    pub async fn offsets<'a>(
        &self,
        topics: impl IntoIterator<Item = &'a Topic>,
        partitions: &[TopicPartition],
        spec: OffsetSpec,
    ) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
        let leaders = PartitionsByBroker::leaders(topics, partitions);
        self.on_leaders(leaders, async |leaders| self.list_offsets(leaders, spec).await.complete()).await
    }

    /// The log start offset and high watermark of each partition.
    pub async fn log_ranges(
        &self,
        leaders: &PartitionsByBroker,
    ) -> Partial<BTreeMap<TopicPartition, LogRange>> {
        let (mut starts, ends) = futures::join!(
            self.list_offsets(leaders, OffsetSpec::Earliest),
            self.list_offsets(leaders, OffsetSpec::Latest)
        );
        let ends = starts.absorb(ends);
        starts.map(|starts| {
            let ranges = starts.into_iter().filter_map(|(partition, start)| {
                let end = *ends.get(&partition)?;
                // The two lookups race with appends and retention.
                Some((partition, LogRange { start, end: end.max(start) }))
            });
            ranges.collect()
        })
    }

    /// The log end offsets of replicas on `broker`, leaders or not. Partitions with an error are omitted.
    pub async fn replica_ends(
        &self,
        broker: i32,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
        let request = ListOffsetsRequest {
            replica_id: DEBUGGING_REPLICA_ID,
            ..list_offsets(by_topic(partitions), LATEST_TIMESTAMP)
        };
        Ok(self.list_offsets_at(broker, request).await?.into_iter().flatten().collect())
    }

    async fn list_offsets_at(
        &self,
        broker: i32,
        request: ListOffsetsRequest<'_>,
    ) -> BrokerResult<(TopicPartition, i64)> {
        let mut connection = self.broker(broker).await?;
        let response = connection.call(&request).await?;
        let action = |partition: &TopicPartition| format!("listing offsets of {partition}");
        let mut offsets = BTreeMap::new();
        for topic in &response.topics {
            for result in &topic.partitions {
                let partition = TopicPartition::new(topic.name.as_ref(), result.partition_index);
                let checked = check(|| action(&partition), result.error_code, None);
                offsets.insert(partition, checked.map(|()| result.offset));
            }
        }
        // Callers rely on an offset or an error for every requested partition.
        let requested = request.topics.iter().flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|wanted| TopicPartition::new(topic.name.as_ref(), wanted.partition_index))
        });
        let requested: BTreeSet<TopicPartition> = requested.collect();
        let results = requested.into_iter().map(|partition| {
            let offset =
                offsets.remove(&partition).unwrap_or_else(|| Err(missing_result(action(&partition))))?;
            Ok((partition, offset))
        });
        Ok(results.collect())
    }
}
