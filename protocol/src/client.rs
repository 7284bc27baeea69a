//! Types and helpers that clients share: topics and brokers from Metadata responses, ListOffsets requests,
//! and acks.
//!
//! - `address`: parsing and formatting broker addresses;
//! - [`connections`]: the sort orders and the limit of a list of connections;
//! - [`isolation`]: filtering aborted transactions;
//! - [`lag`]: the definition of a group's lag;
//! - [`text`]: decoding text files, and escaping names for display.

mod address;
pub mod connections;
pub mod isolation;
pub mod lag;
pub mod text;

use std::collections::BTreeMap;
use std::fmt;

use uuid::Uuid;

use crate::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use crate::messages::metadata::MetadataResponseTopic;
use crate::messages::{ListOffsetsRequest, MetadataResponse};

pub use address::{AddressError, address_text, parse_address};

/// The ListOffsets timestamp that requests the end offset of a partition.
pub const LATEST_TIMESTAMP: i64 = -1;
/// The ListOffsets timestamp that requests the log start offset.
pub const EARLIEST_TIMESTAMP: i64 = -2;

/// A pseudo-config with the reason that this broker rejects produce requests. It is returned only when
/// requested by name. Other implementations omit it.
pub const PRODUCE_REJECTION_CONFIG: &str = "broker.produce.refusal";

/// Like [`PRODUCE_REJECTION_CONFIG`], for the reason that tiered storage is failing on a broker.
pub const TIERING_FAILURE_CONFIG: &str = "broker.tiering.failure";

/// Like [`PRODUCE_REJECTION_CONFIG`], for the number of stray partition directories that a broker has
/// quarantined.
pub const STRAY_PARTITIONS_CONFIG: &str = "broker.stray.partitions";

/// Like [`PRODUCE_REJECTION_CONFIG`], for the number of tiered replicas on a broker's disks, including those
/// in `reassigned/`.
pub const TIERED_REPLICAS_CONFIG: &str = "broker.tiered.replicas";

/// Like [`PRODUCE_REJECTION_CONFIG`], for the reason that share partitions on a broker cannot write their
/// dead letters. A group resource has it too, for that group's partitions on the responding broker.
pub const BLOCKED_QUEUE_CONFIG: &str = "broker.blocked.queue";

/// One partition of one topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    pub topic: String,
    pub partition: i32,
}

impl TopicPartition {
    pub fn new(topic: impl Into<String>, partition: i32) -> TopicPartition {
        TopicPartition { topic: topic.into(), partition }
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", text::printable(&self.topic), self.partition)
    }
}

/// A partition in a Metadata response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Partition {
    pub index: i32,
    /// Broker id of its leader, or -1.
    pub leader: i32,
    /// Epoch of the leader, or -1.
    pub leader_epoch: i32,
    /// Broker ids of all replicas, preferred leader first.
    pub replicas: Vec<i32>,
    /// Broker ids of the ISR.
    pub in_sync_replicas: Vec<i32>,
}

/// A topic in a Metadata response.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Topic {
    pub name: String,
    /// The topic id; nil from brokers older than Kafka 2.8.
    pub id: Uuid,
    /// Whether this is an internal topic, such as `__consumer_offsets`.
    pub is_internal: bool,
    /// Sorted by index.
    pub partitions: Vec<Partition>,
}

impl Topic {
    pub fn partition(&self, index: i32) -> Option<&Partition> {
        self.partitions.iter().find(|partition| partition.index == index)
    }

    pub fn topic_partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.partitions.iter().map(|partition| TopicPartition::new(&self.name, partition.index))
    }
}

impl From<&MetadataResponseTopic<'_>> for Topic {
    fn from(topic: &MetadataResponseTopic<'_>) -> Topic {
        let mut partitions: Vec<Partition> = topic
            .partitions
            .iter()
            .map(|partition| Partition {
                index: partition.partition_index,
                leader: partition.leader_id,
                leader_epoch: partition.leader_epoch,
                replicas: partition.replica_nodes.clone(),
                in_sync_replicas: partition.isr_nodes.clone(),
            })
            .collect();
        partitions.sort_unstable_by_key(|partition| partition.index);
        Topic {
            name: topic.name.as_deref().unwrap_or_default().to_owned(),
            id: topic.topic_id,
            is_internal: topic.is_internal,
            partitions,
        }
    }
}

/// The `host:port` of each broker in a Metadata response, by id.
pub fn broker_addresses(response: &MetadataResponse<'_>) -> BTreeMap<i32, String> {
    response.brokers.iter().map(|broker| (broker.node_id, address_text(&broker.host, broker.port))).collect()
}

/// Builds a request for the first offset at or after `timestamp` (ms since the epoch, or a special value) in
/// each of the given partitions.
pub fn list_offsets<'a>(
    topics: impl IntoIterator<Item = (&'a str, Vec<i32>)>,
    timestamp: i64,
) -> ListOffsetsRequest<'a> {
    let partition =
        |partition_index| ListOffsetsPartition { partition_index, timestamp, ..Default::default() };
    let topic = |(name, partitions): (&'a str, Vec<i32>)| ListOffsetsTopic {
        name: name.into(),
        partitions: partitions.into_iter().map(partition).collect(),
        ..Default::default()
    };
    ListOffsetsRequest {
        replica_id: -1,
        topics: topics.into_iter().map(topic).collect(),
        ..Default::default()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected 0, 1 or all")]
pub struct InvalidAcks;

/// Parses a command-line `acks` value.
pub fn parse_acks(text: &str) -> Result<i16, InvalidAcks> {
    match text {
        "0" => Ok(0),
        "1" => Ok(1),
        "all" | "-1" => Ok(-1),
        _ => Err(InvalidAcks),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::metadata::{MetadataResponseBroker, MetadataResponsePartition};

    #[test]
    fn a_topic_has_its_partitions_in_order() {
        let partition = |partition_index| MetadataResponsePartition {
            partition_index,
            leader_id: 10 + partition_index,
            ..Default::default()
        };
        let response = MetadataResponseTopic {
            name: Some("t".into()),
            partitions: vec![partition(2), partition(0)],
            ..Default::default()
        };
        let topic = Topic::from(&response);
        assert_eq!(topic.topic_partitions().map(|p| p.to_string()).collect::<Vec<_>>(), ["t-0", "t-2"]);
        assert_eq!(topic.partition(2).map(|partition| partition.leader), Some(12));
        assert_eq!(topic.partition(1), None);
    }

    #[test]
    fn brokers_are_found_by_id() {
        let broker =
            MetadataResponseBroker { node_id: 3, host: "h".into(), port: 9092, ..Default::default() };
        let response = MetadataResponse { brokers: vec![broker], ..Default::default() };
        assert_eq!(broker_addresses(&response), BTreeMap::from([(3, "h:9092".to_owned())]));
    }
}
