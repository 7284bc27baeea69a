//! The start offsets and lag of share groups.

use std::collections::BTreeMap;

use protocol::messages::alter_share_group_offsets::{
    AlterShareGroupOffsetsRequestPartition as AlterPartition,
    AlterShareGroupOffsetsRequestTopic as AlterTopic,
};
use protocol::messages::delete_share_group_offsets::DeleteShareGroupOffsetsRequestTopic as DeleteTopic;
use protocol::messages::describe_share_group_offsets::{
    DescribeShareGroupOffsetsRequestGroup as RequestGroup,
    DescribeShareGroupOffsetsResponseGroup as ResponseGroup,
};
use protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest,
};

use crate::error::missing_result;
use crate::{
    Client, ClientError, CommittedOffset, CommittedOffsets, Connection, CoordinatorType, Stream,
    TopicPartition, Transport, check,
};

/// A share group's progress in one partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ShareOffset {
    /// All records below this offset are acknowledged or archived. Kafka reports no start offset until the
    /// first acknowledgement.
    pub start_offset: Option<i64>,
    /// The number of offsets in the log that are neither acknowledged nor archived, if known.
    pub lag: Option<i64>,
}

/// The partitions of one share group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ShareOffsets(pub BTreeMap<TopicPartition, ShareOffset>);

impl ShareOffsets {
    /// The progress in `partition`, which is unknown if the group has not read it.
    pub fn get(&self, partition: &TopicPartition) -> ShareOffset {
        self.0.get(partition).copied().unwrap_or_default()
    }

    /// The sum of the known lags.
    pub fn total_lag(&self) -> i64 {
        self.0.values().filter_map(|offset| offset.lag).sum()
    }

    /// The start offsets, for code that also handles consumer groups.
    pub fn to_committed(&self) -> CommittedOffsets {
        let known = self.0.iter().filter_map(|(partition, offset)| Some((partition, offset.start_offset?)));
        known
            .map(|(partition, offset)| {
                (partition.clone(), CommittedOffset { offset, metadata: String::new() })
            })
            .collect()
    }
}

impl<T: Transport> Client<T> {
    /// All start offsets of a share group.
    pub async fn share_offsets(&self, group: &str) -> Result<ShareOffsets, ClientError> {
        self.with_coordinator(CoordinatorType::Group, group, async |connection| {
            describe(connection, &[group])
                .await?
                .remove(group)
                .unwrap_or_else(|| Err(missing_result(describe_action(group))))
        })
        .await
    }

    /// The start offsets of several share groups with the same coordinator, by group id. One request, not
    /// retried.
    pub async fn share_offsets_on(
        &self,
        coordinator: i32,
        groups: &[&str],
    ) -> Result<BTreeMap<String, Result<ShareOffsets, ClientError>>, ClientError> {
        describe(&mut *self.broker(coordinator).await?, groups).await
    }

    /// Sets start offsets, and discards the state of all later records. The group is created if necessary,
    /// and must have no members.
    pub async fn alter_share_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<(), ClientError> {
        if offsets.is_empty() {
            return Ok(());
        }
        let mut topics: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for (partition, &start_offset) in offsets {
            let row =
                AlterPartition { partition_index: partition.partition, start_offset, ..Default::default() };
            topics.entry(&partition.topic).or_default().push(row);
        }
        let topics = topics.into_iter().map(|(name, partitions)| AlterTopic {
            topic_name: name.into(),
            partitions,
            ..Default::default()
        });
        let request = AlterShareGroupOffsetsRequest {
            group_id: group.into(),
            topics: topics.collect(),
            ..Default::default()
        };
        self.with_coordinator(CoordinatorType::Group, group, async |connection| {
            let response = connection.call(&request).await?;
            check(
                || format!("setting offsets of share group '{group}'"),
                response.error_code,
                response.error_message.as_deref(),
            )?;
            for topic in &response.responses {
                for result in &topic.partitions {
                    let (topic, index) = (&topic.topic_name, result.partition_index);
                    let action = || format!("setting the offset of {topic}-{index} in share group '{group}'");
                    check(action, result.error_code, result.error_message.as_deref())?;
                }
            }
            Ok(())
        })
        .await
    }

    /// Deletes a share group's state for these topics. The group must have no members.
    pub async fn delete_share_offsets(&self, group: &str, topics: &[&str]) -> Result<(), ClientError> {
        let topics =
            topics.iter().map(|name| DeleteTopic { topic_name: (*name).into(), ..Default::default() });
        let request = DeleteShareGroupOffsetsRequest {
            group_id: group.into(),
            topics: topics.collect(),
            ..Default::default()
        };
        self.with_coordinator(CoordinatorType::Group, group, async |connection| {
            let response = connection.call(&request).await?;
            check(
                || format!("deleting offsets of share group '{group}'"),
                response.error_code,
                response.error_message.as_deref(),
            )?;
            for topic in &response.responses {
                let action =
                    || format!("deleting offsets of '{}' in share group '{group}'", topic.topic_name);
                check(action, topic.error_code, topic.error_message.as_deref())?;
            }
            Ok(())
        })
        .await
    }
}

fn describe_action(group: &str) -> String {
    format!("fetching offsets of share group '{group}'")
}

async fn describe(
    connection: &mut Connection<impl Stream>,
    groups: &[&str],
) -> Result<BTreeMap<String, Result<ShareOffsets, ClientError>>, ClientError> {
    let groups = groups.iter().map(|group| RequestGroup {
        group_id: (*group).into(),
        topics: None,
        ..Default::default()
    });
    let request = DescribeShareGroupOffsetsRequest { groups: groups.collect(), ..Default::default() };
    let response = connection.call(&request).await?;
    Ok(response.groups.iter().map(|group| (group.group_id.to_string(), offsets_of(group))).collect())
}

fn offsets_of(group: &ResponseGroup<'_>) -> Result<ShareOffsets, ClientError> {
    let action = || describe_action(&group.group_id);
    check(action, group.error_code, group.error_message.as_deref())?;
    let mut offsets = BTreeMap::new();
    for topic in &group.topics {
        for row in &topic.partitions {
            check(action, row.error_code, row.error_message.as_deref())?;
            let [start_offset, lag] = [row.start_offset, row.lag].map(|value| (value >= 0).then_some(value));
            offsets.insert(
                TopicPartition::new(&*topic.topic_name, row.partition_index),
                ShareOffset { start_offset, lag },
            );
        }
    }
    Ok(ShareOffsets(offsets))
}
