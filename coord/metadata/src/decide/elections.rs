//! Leader elections requested by an administrator (KIP-460).

use std::collections::HashSet;

use coord_base::error::CoordError;
use coord_base::types::PartitionId;
use storage::TopicIdPartition;

use super::{ClusterView, Decision, elect_partition_leader};
use crate::image::{MetadataImage, TopicImage};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ElectionType {
    /// Elects the first replica.
    Preferred,
    /// Elects any live replica of a leaderless partition, at the risk of data loss.
    Unclean,
}

impl ElectionType {
    pub fn from_wire(number: i8) -> Option<Self> {
        match number {
            0 => Some(ElectionType::Preferred),
            1 => Some(ElectionType::Unclean),
            _ => None,
        }
    }
}

/// Elects leaders for partitions given by topic name, and replies with the outcomes in request order.
pub fn elect_leaders(
    view: ClusterView<'_>,
    partitions: &[(String, PartitionId)],
    election: ElectionType,
) -> Decision<Vec<Result<(), CoordError>>> {
    let mut records = Vec::new();
    let mut elected = HashSet::new();
    let mut elect = |topic: &str, partition: PartitionId| {
        match precheck_election(view.image, topic, partition, election) {
            // An election is needed, and its outcome depends on the candidates.
            Err(CoordError::PreferredLeaderNotAvailable | CoordError::EligibleLeadersNotAvailable) => {}
            outcome => return outcome,
        }
        let topic_id = view.image.topic(topic).ok_or(CoordError::UnknownTopicOrPartition)?.id;
        let id = TopicIdPartition { topic_id, partition };
        let decision = elect_partition_leader(view, id, election)?;
        if !elected.insert(id) {
            return Err(CoordError::ElectionNotNeeded);
        }
        records.extend(decision.records);
        Ok(())
    };
    let reply = partitions.iter().map(|(topic, partition)| elect(topic, *partition)).collect();
    Decision { records, reply }
}

/// Returns the error that the partition gets if no leader is elected. Never returns `Ok`.
fn precheck_election(
    image: &MetadataImage,
    topic: &str,
    partition: PartitionId,
    election: ElectionType,
) -> Result<(), CoordError> {
    let missing = |text: String| CoordError::NoSuchTopicOrPartition(text);
    let topic_image: &TopicImage =
        image.topic(topic).ok_or_else(|| missing(format!("No such topic as {topic}")))?;
    let state = topic_image
        .partition(partition)
        .ok_or_else(|| missing(format!("No such partition as {topic}-{}", partition.0)))?;
    match election {
        _ if state.leader.is_some() && state.replicas.len() == 1 => Err(CoordError::ElectionNotNeeded),
        ElectionType::Preferred if state.replicas.first() == Some(&state.leader) => {
            Err(CoordError::ElectionNotNeeded)
        }
        ElectionType::Preferred => Err(CoordError::PreferredLeaderNotAvailable),
        ElectionType::Unclean if state.leader.is_some() => Err(CoordError::ElectionNotNeeded),
        ElectionType::Unclean => Err(CoordError::EligibleLeadersNotAvailable),
    }
}
