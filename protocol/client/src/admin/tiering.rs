//! This broker's extensions for tiered storage: restore points, restores of clusters, clones and remote
//! sizes.

use std::collections::BTreeMap;

use protocol::messages::{
    CloneTopicRequest, DescribeTieredLogsRequest, ListRestorePointsRequest, RestoreClusterRequest,
};
use uuid::Uuid;

use crate::{Client, ClientError, TopicPartition, Transport, check};

/// A restore point, and the cluster that wrote it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PointOrigin {
    /// The id of its backup.
    pub backup: u64,
    /// The id under which the cluster owns the backup, not its Kafka cluster id; 0 from brokers before
    /// release 0.4.0.
    pub owner: u64,
    /// The cluster's name; empty if unknown.
    pub name: String,
    /// The host name of one of the cluster's nodes; empty if unknown.
    pub host: String,
    /// The time at which the point captured the logs.
    pub time_ms: i64,
}

/// The [`PointOrigin`] in a response.
macro_rules! origin {
    ($fields:expr) => {
        $crate::PointOrigin {
            backup: $fields.backup as u64,
            owner: $fields.owner as u64,
            name: $fields.cluster_name.to_string(),
            host: $fields.cluster_host.to_string(),
            time_ms: $fields.time_ms,
        }
    };
}
pub(super) use origin;

/// A point in time to which a cluster can be restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestorePoint {
    pub origin: PointOrigin,
    /// Whether the responding cluster wrote this point under its current owner id.
    pub is_own: bool,
    /// Whether all logs were saved.
    pub is_complete: bool,
}

/// The contents of the restore point that a restore uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestorePlan {
    pub origin: PointOrigin,
    /// The number of topics in the point, excluding internal ones.
    pub topics: usize,
    /// Topics whose records were not uploaded.
    pub uncovered_topics: Vec<String>,
    /// Topics that an incomplete point did not fully capture.
    pub partial_topics: Vec<String>,
    /// Whether a dry run found all chunks within its time limit.
    pub has_all_chunks: bool,
}

/// The progress of a cluster restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreProgress {
    /// The bytes that the brokers have written so far.
    pub done_bytes: u64,
    /// The total bytes to write, as far as known.
    pub total_bytes: u64,
    /// The error that the restore is currently retrying after, if any.
    pub blocking_error: Option<String>,
}

/// The remote part of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TieredLog {
    pub remote_bytes: u64,
    /// The first offset on the leader's disk.
    pub local_start: i64,
    /// The offset after the last one in the bucket.
    pub tiered_end: i64,
}

impl<T: Transport> Client<T> {
    /// The points in the cluster's bucket, by backup and owner, oldest first.
    pub async fn restore_points(&self) -> Result<Vec<RestorePoint>, ClientError> {
        let mut connection = self.controller().await?;
        let response = connection.call(&ListRestorePointsRequest::default()).await?;
        check(
            || "listing restore points".to_owned(),
            response.error_code,
            response.error_message.as_deref(),
        )?;
        Ok(response
            .points
            .iter()
            .map(|point| RestorePoint {
                origin: origin!(point),
                is_own: point.is_own,
                is_complete: point.is_complete,
            })
            .collect())
    }

    /// Begins a restore, or describes the one in progress.
    pub async fn restore_cluster(
        &self,
        request: &RestoreClusterRequest<'_>,
    ) -> Result<RestorePlan, ClientError> {
        let mut connection = self.controller().await?;
        let response = connection.call(request).await?;
        check(|| "restoring the cluster".to_owned(), response.error_code, response.error_message.as_deref())?;
        let [uncovered_topics, partial_topics] = [&response.uncovered_topics, &response.partial_topics]
            .map(|names| names.iter().map(ToString::to_string).collect());
        Ok(RestorePlan {
            origin: origin!(response),
            topics: response.topics as usize,
            has_all_chunks: response.has_all_chunks,
            uncovered_topics,
            partial_topics,
        })
    }

    /// `None` if no restore is in progress.
    pub async fn restore_progress(&self) -> Result<Option<RestoreProgress>, ClientError> {
        let mut connection = self.controller().await?;
        let response = connection.call(&RestoreClusterRequest::default()).await?;
        check(
            || "checking the progress of the restore".to_owned(),
            response.error_code,
            response.error_message.as_deref(),
        )?;
        let blocking_error = response.obstacle.as_deref().map(str::to_owned);
        Ok(response.is_restoring.then_some(RestoreProgress {
            done_bytes: response.done_bytes as u64,
            total_bytes: response.total_bytes as u64,
            blocking_error,
        }))
    }

    /// Clones the topic `source` as `name`, and returns the clone's topic id.
    pub async fn clone_topic(&self, source: &str, name: &str) -> Result<Uuid, ClientError> {
        let mut connection = self.controller().await?;
        let response = connection
            .call(&CloneTopicRequest { source: source.into(), name: name.into(), ..Default::default() })
            .await?;
        check(|| format!("cloning topic {source}"), response.error_code, response.error_message.as_deref())
            .map(|()| response.topic_id)
    }

    /// The tiered partitions that `brokers` lead. Brokers whose request fails or is denied are skipped.
    pub async fn tiered_logs(
        &self,
        brokers: &std::collections::BTreeSet<i32>,
    ) -> BTreeMap<TopicPartition, TieredLog> {
        let describe = async |broker: &i32| {
            let mut connection = self.broker(*broker).await.ok()?;
            let response = connection.call(&DescribeTieredLogsRequest::default()).await.ok()?;
            let logs = response.logs.iter().map(|log| {
                (
                    TopicPartition::new(log.topic.as_ref(), log.partition),
                    TieredLog {
                        remote_bytes: log.remote_bytes as u64,
                        local_start: log.local_start_offset,
                        tiered_end: log.tiered_end_offset,
                    },
                )
            });
            Some(logs.collect::<Vec<_>>())
        };
        futures::future::join_all(brokers.iter().map(describe))
            .await
            .into_iter()
            .flatten()
            .flatten()
            .collect()
    }
}
