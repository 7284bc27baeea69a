//! The assignments that the leader of a classic group sends, which are opaque to the coordinator.
//!
//! Each contains its generation and leader, so that a member can detect a wrong assignment.

use bytes::Bytes;
use storage::{PartitionId, TopicIdPartition};
use uuid::Uuid;

use super::membership::OwnedPartitions;
use crate::message::{ClusterMetadata, Generation};

/// The assignment of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Assignment {
    pub generation: i32,
    pub leader: String,
    pub partitions: OwnedPartitions,
}

/// Assigns all data partitions round-robin. The first member rotates with the generation.
pub(super) fn assign(generation: &Generation, metadata: &ClusterMetadata) -> Vec<(String, Bytes)> {
    let mut partitions = vec![OwnedPartitions::new(); generation.members.len()];
    let count = partitions.len().max(1);
    let first = usize::try_from(generation.id).unwrap_or(0);
    for (index, partition) in metadata.data_partitions().enumerate() {
        if let Some(member_partitions) = partitions.get_mut((first + index) % count) {
            member_partitions.insert(partition.id);
        }
    }
    let by_member = generation.members.iter().zip(partitions);
    by_member
        .map(|(member, partitions)| {
            let leader = generation.leader.clone();
            (member.clone(), Assignment { generation: generation.id, leader, partitions }.encode())
        })
        .collect()
}

impl Assignment {
    fn encode(&self) -> Bytes {
        let mut bytes = self.generation.to_be_bytes().to_vec();
        bytes.extend((self.leader.len() as u32).to_be_bytes());
        bytes.extend(self.leader.as_bytes());
        for id in &self.partitions {
            bytes.extend(id.topic_id.as_bytes());
            bytes.extend(id.partition.0.to_be_bytes());
        }
        bytes.into()
    }

    /// Returns `None` if the bytes are malformed.
    pub(super) fn decode(bytes: &[u8]) -> Option<Assignment> {
        let (generation, rest) = bytes.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let (leader, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        let decode_partition = |bytes: &[u8]| {
            let (topic_id, rest) = bytes.split_first_chunk()?;
            let partition = i32::from_be_bytes(rest.try_into().ok()?);
            Some(TopicIdPartition::new(Uuid::from_bytes(*topic_id), PartitionId(partition)))
        };
        Some(Assignment {
            generation: i32::from_be_bytes(*generation),
            leader: String::from_utf8(leader.to_vec()).ok()?,
            partitions: rest.chunks(20).map(decode_partition).collect::<Option<_>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use coord::types::{BrokerId, LeaderEpoch};

    use super::*;
    use crate::message::{OFFSETS_TOPIC, PartitionMetadata};

    fn partition(topic: &str, index: i32) -> PartitionMetadata {
        PartitionMetadata {
            topic: topic.to_owned(),
            id: TopicIdPartition::new(Uuid::from_u128(topic.len() as u128), PartitionId(index)),
            leader: BrokerId(0),
            leader_epoch: LeaderEpoch(0),
            replicas: Vec::new(),
        }
    }

    #[test]
    fn assignments_cover_all_data_partitions_and_round_trip() {
        let partitions = vec![partition(OFFSETS_TOPIC, 0), partition("t0", 0), partition("t0", 1)];
        let metadata = ClusterMetadata { controller: BrokerId(0), partitions };
        let members = ["a", "b", "c"].map(str::to_owned).to_vec();
        let generation = Generation { id: 7, member_id: "b".into(), leader: "b".into(), members };
        let assigned: Vec<(String, Assignment)> = assign(&generation, &metadata)
            .into_iter()
            .map(|(member, bytes)| (member, Assignment::decode(&bytes).unwrap()))
            .collect();
        assert_eq!(assigned.len(), 3);
        assert!(
            assigned.iter().all(|(_, assignment)| (assignment.generation, &*assignment.leader) == (7, "b"))
        );
        let owned: Vec<_> =
            assigned.iter().flat_map(|(_, assignment)| &assignment.partitions).copied().collect();
        assert_eq!(owned.len(), 2);
        assert_eq!(
            owned.into_iter().collect::<OwnedPartitions>(),
            metadata.data_partitions().map(|p| p.id).collect()
        );
        assert_eq!(Assignment::decode(b""), None);
        assert_eq!(Assignment::decode(&assign(&generation, &metadata)[1].1[..28]), None);
    }
}
