//! CopyRecords, this broker's extension that appends batches from another cluster at their original offsets.

use std::collections::BTreeMap;

use protocol::error::ErrorCode;
use protocol::messages::copy_records::{CopyPartition, CopyRecordsRequest, CopyTopic};
use protocol::wire::Records;

use crate::{Client, ClientError, LeaderCache, TopicPartition, Transport};

/// Record batches to append to one partition.
#[derive(Debug)]
pub struct CopyBatches {
    /// The destination partition.
    pub partition: TopicPartition,
    /// The destination topic's `migration.source`.
    pub source: String,
    /// The log start offset of the source partition.
    pub log_start_offset: i64,
    /// Concatenated batches. Empty to query the log end offset.
    pub records: Vec<u8>,
}

/// The result for one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyResult {
    /// NONE if all in-sync replicas have the batches.
    pub code: ErrorCode,
    /// The broker's error message.
    pub message: Option<String>,
    /// The log end offset of the destination, if the broker reports it.
    pub log_end_offset: Option<i64>,
}

impl CopyResult {
    /// Whether a retry may succeed, possibly at another leader.
    pub fn is_retriable(&self) -> bool {
        self.code.is_retriable() || self.code == ErrorCode::KAFKA_STORAGE_ERROR
    }
}

impl<T: Transport> Client<T> {
    /// The id and address of a broker that does not support CopyRecords, if there is one. Unreachable brokers
    /// are skipped.
    pub async fn broker_without_copy_support(&self) -> Result<Option<(i32, String)>, ClientError> {
        for (id, address) in self.live_brokers().await? {
            match self.broker(id).await {
                Ok(connection) if connection.version::<CopyRecordsRequest<'_>>().is_none() => {
                    return Ok(Some((id, address)));
                }
                Err(error) if !error.is_retriable() => return Err(error),
                _ => {}
            }
        }
        Ok(None)
    }

    /// Appends batches at their original offsets, with one request to each leader. Passes each partition's
    /// result to `visit`, or `None` if it has no leader. A missing leader, a failed request or a retriable
    /// result marks `leaders` stale.
    pub async fn copy_batches(
        &self,
        leaders: &mut LeaderCache,
        copies: Vec<CopyBatches>,
        mut visit: impl FnMut(&TopicPartition, Option<CopyResult>),
    ) -> Result<(), ClientError> {
        let routed = leaders.route(copies, |copy| &copy.partition);
        routed.offline.iter().for_each(|partition| visit(partition, None));
        for (leader, copies) in routed.by_leader {
            let results = self.copy_batches_to(leader, copies).await.inspect_err(|_| leaders.invalidate())?;
            for (partition, result) in results {
                if result.is_retriable() {
                    leaders.invalidate();
                }
                visit(&partition, Some(result));
            }
        }
        Ok(())
    }

    async fn copy_batches_to(
        &self,
        leader: i32,
        copies: Vec<CopyBatches>,
    ) -> Result<BTreeMap<TopicPartition, CopyResult>, ClientError> {
        let mut topics: BTreeMap<String, CopyTopic<'_>> = BTreeMap::new();
        for copy in copies {
            let topic = topics.entry(copy.partition.topic.clone()).or_insert_with(|| CopyTopic {
                name: copy.partition.topic.into(),
                source: copy.source.into(),
                ..Default::default()
            });
            let records = Some(copy.records).filter(|records| !records.is_empty());
            topic.partitions.push(CopyPartition {
                index: copy.partition.partition,
                log_start_offset: copy.log_start_offset,
                records: records.map(|records| Records::from(bytes::Bytes::from(records))),
                ..Default::default()
            });
        }
        let request = CopyRecordsRequest {
            timeout_ms: self.timeout_ms(),
            topics: topics.into_values().collect(),
            ..Default::default()
        };
        let mut connection = self.broker(leader).await?;
        let response = connection.call(&request).await?;
        let mut results = BTreeMap::new();
        for topic in &response.topics {
            for row in &topic.partitions {
                let result = CopyResult {
                    code: ErrorCode(row.error_code),
                    message: row.error_message.as_deref().map(str::to_owned),
                    log_end_offset: Some(row.log_end_offset).filter(|offset| *offset >= 0),
                };
                results.insert(TopicPartition::new(topic.name.as_ref(), row.index), result);
            }
        }
        Ok(results)
    }
}
