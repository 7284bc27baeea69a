//! DescribeTopicPartitions (key 75): paginated topic metadata (KIP-966).
//!
//! Source: `DescribeTopicPartitionsRequestHandler`, `KRaftMetadataCache.describeTopicResponse`.

use std::borrow::Cow;
use std::collections::BTreeSet;

use coord::metadata::{MetadataImage, TopicImage};
use coord::names;
use coord::security::{Operation, ResourceType};
use coord::types::BrokerId;
use protocol::ErrorCode;
use protocol::messages::describe_topic_partitions::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic, NextCursor,
};

use super::metadata::{OPERATIONS_NOT_ASKED, offline_replicas};
use crate::api::call::{Answer, Call};

/// The limit on partitions per response (Kafka's `max.request.partition.size.limit`).
const MAX_PARTITIONS: i32 = 2000;

/// Responds from this shard's image.
pub async fn handle(call: Call) -> Answer {
    let request: DescribeTopicPartitionsRequest<'_> = call.decode()?;
    call.respond(&response(&call, &call.shard.image(), &request))
}

fn response<'a>(
    call: &'a Call,
    image: &'a MetadataImage,
    request: &'a DescribeTopicPartitionsRequest<'_>,
) -> DescribeTopicPartitionsResponse<'a> {
    let (start, first_partition) = match &request.cursor {
        Some(cursor) => (cursor.topic_name.as_ref(), cursor.partition_index),
        None => ("", 0),
    };
    let asked: BTreeSet<&str> =
        request.topics.iter().map(|topic| topic.name.as_ref()).filter(|name| *name >= start).collect();
    let cursor_is_missing = request.cursor.is_some() && !request.topics.is_empty() && !asked.contains(start);
    if first_partition < 0 || cursor_is_missing {
        return invalid(request);
    }
    let mut page = Page {
        call,
        image,
        response: DescribeTopicPartitionsResponse::default(),
        room: request.response_partition_limit.clamp(1, MAX_PARTITIONS) as usize,
    };
    let first = |name: &str| if name == start { first_partition as usize } else { 0 };
    if request.topics.is_empty() {
        for topic in image.topics_from(start) {
            if page.shows(&topic.name) && !page.add(topic, first(&topic.name)) {
                break;
            }
        }
    } else {
        for name in asked {
            let goes_on = match image.topic(name) {
                _ if !page.shows(name) => page.add_refused(name, ErrorCode::TOPIC_AUTHORIZATION_FAILED),
                Some(topic) => page.add(topic, first(name)),
                None => page.add_refused(name, unknown(name)),
            };
            if !goes_on {
                break;
            }
        }
    }
    page.response
}

/// Builds a response up to the partition limit.
struct Page<'a> {
    call: &'a Call,
    image: &'a MetadataImage,
    response: DescribeTopicPartitionsResponse<'a>,
    room: usize,
}

impl<'a> Page<'a> {
    fn shows(&self, topic: &str) -> bool {
        self.call.shows(Operation::Describe, ResourceType::Topic, topic)
    }

    /// Adds a topic's partitions, starting at index `first`. Returns false if the page is full.
    fn add(&mut self, topic: &'a TopicImage, first: usize) -> bool {
        if self.room == 0 {
            return self.end(&topic.name, 0);
        }
        let partitions: Vec<_> = topic
            .indexed_partitions()
            .skip(first)
            .take(self.room)
            .map(|(index, partition)| DescribeTopicPartitionsResponsePartition {
                error_code: match self.image.is_active(partition.leader) {
                    true => ErrorCode::NONE.code(),
                    false => ErrorCode::LEADER_NOT_AVAILABLE.code(),
                },
                partition_index: index.0,
                leader_id: partition.leader.0,
                leader_epoch: partition.leader_epoch.0,
                replica_nodes: ids(&partition.replicas),
                isr_nodes: ids(&partition.in_sync_replicas),
                eligible_leader_replicas: Some(ids(&partition.eligible_leader_replicas)),
                last_known_elr: Some(ids(&partition.last_known_eligible_leader_replicas)),
                offline_replicas: offline_replicas(self.image, partition),
                ..Default::default()
            })
            .collect();
        self.room -= partitions.len();
        let next = first + partitions.len();
        self.response.topics.push(DescribeTopicPartitionsResponseTopic {
            name: Some(Cow::Borrowed(&topic.name)),
            topic_id: topic.id,
            is_internal: topic.is_internal(),
            partitions,
            topic_authorized_operations: self.call.operations(ResourceType::Topic, &topic.name),
            ..Default::default()
        });
        if next < topic.partitions.len() { self.end(&topic.name, next as i32) } else { true }
    }

    fn add_refused(&mut self, name: &'a str, error: ErrorCode) -> bool {
        if self.room == 0 {
            return self.end(name, 0);
        }
        self.response.topics.push(DescribeTopicPartitionsResponseTopic {
            error_code: error.code(),
            name: Some(Cow::Borrowed(name)),
            is_internal: names::is_internal(name),
            topic_authorized_operations: match error {
                ErrorCode::TOPIC_AUTHORIZATION_FAILED => OPERATIONS_NOT_ASKED,
                _ => self.call.operations(ResourceType::Topic, name),
            },
            ..Default::default()
        });
        true
    }

    fn end(&mut self, topic: &'a str, partition_index: i32) -> bool {
        let topic_name = Cow::Borrowed(topic);
        self.response.next_cursor = Some(NextCursor { topic_name, partition_index, ..Default::default() });
        false
    }
}

/// The error for a topic that does not exist.
fn unknown(name: &str) -> ErrorCode {
    names::validate(name).map_or_else(|error| error.code(), |()| ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}

fn ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|id| id.0).collect()
}

fn invalid<'a>(request: &'a DescribeTopicPartitionsRequest<'_>) -> DescribeTopicPartitionsResponse<'a> {
    let topics = request
        .topics
        .iter()
        .map(|topic| DescribeTopicPartitionsResponseTopic {
            error_code: ErrorCode::INVALID_REQUEST.code(),
            name: Some(Cow::Borrowed(&topic.name)),
            topic_authorized_operations: OPERATIONS_NOT_ASKED,
            ..Default::default()
        })
        .collect();
    DescribeTopicPartitionsResponse { topics, ..Default::default() }
}
