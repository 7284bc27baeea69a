//! Log directories, partition sizes and record deletion.

use std::collections::BTreeMap;

use protocol::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use protocol::messages::describe_log_dirs::DescribableLogDirTopic;
use protocol::messages::{DeleteRecordsRequest, DescribeLogDirsRequest};

use crate::fan_out::fan_out;
use crate::{Client, ClientError, Partial, PartitionsByBroker, Topic, TopicPartition, Transport, check};

/// A log directory of a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogDir {
    pub broker: i32,
    /// The path on the broker.
    pub path: String,
    /// Whether the directory has failed or is missing. The broker then reports no replicas for it.
    pub is_offline: bool,
    /// Whether the directory is excluded from the placement of new replicas.
    pub is_cordoned: bool,
    /// The size of the volume, if the broker reports it.
    pub total_bytes: Option<u64>,
    /// The free space on the volume, if the broker reports it.
    pub usable_bytes: Option<u64>,
    /// The replicas in the directory.
    pub replicas: Vec<ReplicaSize>,
}

/// The size of one replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaSize {
    pub partition: TopicPartition,
    pub bytes: u64,
}

impl<T: Transport> Client<T> {
    /// The size in bytes of each partition's largest replica among `replicas`.
    pub async fn partition_sizes(
        &self,
        replicas: &PartitionsByBroker,
    ) -> Partial<BTreeMap<TopicPartition, u64>> {
        let requests = replicas.0.iter().map(|(&broker, topics)| {
            let topics = topics.iter().map(|(name, partitions)| DescribableLogDirTopic {
                topic: name.into(),
                partitions: partitions.clone(),
                ..Default::default()
            });
            let request = async move {
                let dirs = self.describe_log_dirs(broker, Some(topics.collect())).await?;
                Ok(dirs.into_iter().flat_map(|dir| dir.replicas).map(Ok).collect())
            };
            (broker, request)
        });
        fan_out(requests).await.map(|replicas: Vec<ReplicaSize>| {
            let mut sizes = BTreeMap::new();
            for replica in replicas {
                let size = sizes.entry(replica.partition).or_insert(0);
                *size = replica.bytes.max(*size);
            }
            sizes
        })
    }

    /// A broker's log directories, with all replicas or only those of `topic`.
    pub async fn log_dirs(&self, broker: i32, topic: Option<&Topic>) -> Result<Vec<LogDir>, ClientError> {
        let topics = topic.map(|topic| {
            vec![DescribableLogDirTopic {
                topic: topic.name.as_str().into(),
                partitions: topic.partitions.iter().map(|partition| partition.index).collect(),
                ..Default::default()
            }]
        });
        self.describe_log_dirs(broker, topics).await
    }

    async fn describe_log_dirs(
        &self,
        broker: i32,
        topics: Option<Vec<DescribableLogDirTopic<'_>>>,
    ) -> Result<Vec<LogDir>, ClientError> {
        let mut connection = self.broker(broker).await?;
        let response = connection.call(&DescribeLogDirsRequest { topics, ..Default::default() }).await?;
        check(|| format!("describing log directories of broker {broker}"), response.error_code, None)?;
        let mut dirs = Vec::new();
        for result in &response.results {
            let is_offline = result.error_code == protocol::ErrorCode::KAFKA_STORAGE_ERROR.code();
            if !is_offline {
                let action = || format!("describing log directory {} of broker {broker}", result.log_dir);
                check(action, result.error_code, None)?;
            }
            let mut replicas = Vec::new();
            for topic in &result.topics {
                for replica in topic.partitions.iter().filter(|replica| !replica.is_future_key) {
                    replicas.push(ReplicaSize {
                        partition: TopicPartition::new(topic.name.as_ref(), replica.partition_index),
                        bytes: u64::try_from(replica.partition_size).unwrap_or_default(),
                    });
                }
            }
            dirs.push(LogDir {
                broker,
                path: result.log_dir.to_string(),
                is_offline,
                is_cordoned: result.is_cordoned,
                total_bytes: u64::try_from(result.total_bytes).ok(),
                usable_bytes: u64::try_from(result.usable_bytes).ok(),
                replicas,
            });
        }
        Ok(dirs)
    }

    /// Whether all online directories of a broker are cordoned.
    pub async fn is_cordoned(&self, broker: i32) -> Result<bool, ClientError> {
        let dirs = self.describe_log_dirs(broker, Some(Vec::new())).await?;
        Ok(!dirs.is_empty() && dirs.iter().all(|dir| dir.is_offline || dir.is_cordoned))
    }

    /// Deletes the records before the given offsets (-1 is the high watermark) and returns the new log start
    /// offsets.
    pub async fn delete_records(
        &self,
        topic: &Topic,
        before: &BTreeMap<TopicPartition, i64>,
    ) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
        let mut by_leader: BTreeMap<i32, Vec<DeleteRecordsPartition>> = BTreeMap::new();
        for (partition, offset) in before {
            let leader = self.leader(topic, partition.partition).await?;
            by_leader.entry(leader).or_default().push(DeleteRecordsPartition {
                partition_index: partition.partition,
                offset: *offset,
                ..Default::default()
            });
        }
        let timeout_ms = self.timeout_ms();
        let mut starts = BTreeMap::new();
        for (leader, partitions) in by_leader {
            let name = topic.name.as_str().into();
            let request = DeleteRecordsRequest {
                topics: vec![DeleteRecordsTopic { name, partitions, ..Default::default() }],
                timeout_ms,
                ..Default::default()
            };
            let mut connection = self.broker(leader).await?;
            let response = connection.call(&request).await?;
            for result in response.topics.iter().flat_map(|topic| &topic.partitions) {
                let partition = TopicPartition::new(&topic.name, result.partition_index);
                check(|| format!("deleting records of {partition}"), result.error_code, None)?;
                starts.insert(partition, result.low_watermark);
            }
        }
        Ok(starts)
    }
}
