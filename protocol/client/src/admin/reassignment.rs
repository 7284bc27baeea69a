//! Partition reassignments and leader elections.

use std::collections::BTreeMap;

use protocol::error::ErrorCode;
use protocol::messages::alter_partition_reassignments::{ReassignablePartition, ReassignableTopic};
use protocol::messages::elect_leaders::TopicPartitions;
use protocol::messages::{
    AlterPartitionReassignmentsRequest, ElectLeadersRequest, ListPartitionReassignmentsRequest,
};

use crate::fan_out::by_topic;
use crate::{Client, ClientError, TopicPartition, Transport, check};

/// A reassignment in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reassignment {
    /// The partition.
    pub partition: TopicPartition,
    /// All current replicas.
    pub replicas: Vec<i32>,
    /// The replicas being added.
    pub adding: Vec<i32>,
    /// The replicas being removed.
    pub removing: Vec<i32>,
}

/// The result of a leader election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Election {
    /// The partition.
    pub partition: TopicPartition,
    /// NONE if a leader was elected, ELECTION_NOT_NEEDED if no election was necessary.
    pub code: ErrorCode,
    /// The broker's error message.
    pub message: Option<String>,
}

impl<T: Transport> Client<T> {
    /// The reassignments in progress, sorted by partition.
    pub async fn reassignments(&self) -> Result<Vec<Reassignment>, ClientError> {
        let timeout_ms = self.timeout_ms();
        let request = ListPartitionReassignmentsRequest { timeout_ms, ..Default::default() };
        let mut connection = self.controller().await?;
        let response = connection.call(&request).await?;
        let what = || "listing reassignments".to_owned();
        check(what, response.error_code, response.error_message.as_deref())?;
        let mut found = Vec::new();
        for topic in &response.topics {
            for partition in &topic.partitions {
                found.push(Reassignment {
                    partition: TopicPartition::new(topic.name.as_ref(), partition.partition_index),
                    replicas: partition.replicas.clone(),
                    adding: partition.adding_replicas.clone(),
                    removing: partition.removing_replicas.clone(),
                });
            }
        }
        found.sort_by(|a, b| a.partition.cmp(&b.partition));
        Ok(found)
    }

    /// Like [`Client::reassignments`], but empty if the broker does not support the request.
    pub async fn reassignments_if_supported(&self) -> Result<Vec<Reassignment>, ClientError> {
        match self.reassignments().await {
            Err(ClientError::Unsupported { .. }) => Ok(Vec::new()),
            result => result,
        }
    }

    /// Starts reassignments, preferred leader first; `None` cancels one. Returns a result for each partition.
    pub async fn reassign(
        &self,
        moves: &BTreeMap<TopicPartition, Option<Vec<i32>>>,
    ) -> Result<BTreeMap<TopicPartition, Result<(), ClientError>>, ClientError> {
        let mut topics: BTreeMap<&str, Vec<ReassignablePartition>> = BTreeMap::new();
        for (partition, replicas) in moves {
            topics.entry(&partition.topic).or_default().push(ReassignablePartition {
                partition_index: partition.partition,
                replicas: replicas.clone(),
                ..Default::default()
            });
        }
        let topics = topics.into_iter().map(|(name, partitions)| ReassignableTopic {
            name: name.into(),
            partitions,
            ..Default::default()
        });
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: self.timeout_ms(),
            topics: topics.collect(),
            ..Default::default()
        };
        let mut connection = self.controller().await?;
        let response = connection.call(&request).await?;
        check(
            || "reassigning partitions".to_owned(),
            response.error_code,
            response.error_message.as_deref(),
        )?;
        let mut results = BTreeMap::new();
        for topic in &response.responses {
            for row in &topic.partitions {
                let partition = TopicPartition::new(topic.name.as_ref(), row.partition_index);
                let what = || format!("reassigning {partition}");
                let result = check(what, row.error_code, row.error_message.as_deref());
                results.insert(partition, result);
            }
        }
        Ok(results)
    }

    /// Triggers preferred or unclean leader elections, in all partitions if `partitions` is `None`.
    pub async fn elect(
        &self,
        partitions: Option<&[TopicPartition]>,
        unclean: bool,
    ) -> Result<Vec<Election>, ClientError> {
        let topic_partitions = partitions.map(|partitions| {
            let topic = |(topic, partitions): (&'_ str, Vec<i32>)| TopicPartitions {
                topic: topic.to_owned().into(),
                partitions,
                ..Default::default()
            };
            by_topic(partitions).into_iter().map(topic).collect()
        });
        let request = ElectLeadersRequest {
            election_type: i8::from(unclean),
            topic_partitions,
            timeout_ms: self.timeout_ms(),
            ..Default::default()
        };
        let mut connection = self.controller().await?;
        let response = connection.call(&request).await?;
        check(|| "electing leaders".to_owned(), response.error_code, None)?;
        let mut elections = Vec::new();
        for topic in &response.replica_election_results {
            for row in &topic.partition_result {
                elections.push(Election {
                    partition: TopicPartition::new(topic.topic.as_ref(), row.partition_id),
                    code: ErrorCode(row.error_code),
                    message: row.error_message.as_deref().map(str::to_owned),
                });
            }
        }
        elections.sort_by(|a, b| a.partition.cmp(&b.partition));
        Ok(elections)
    }
}
