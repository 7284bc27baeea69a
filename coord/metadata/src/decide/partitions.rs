//! The creation of partitions, for new and existing topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use coord_base::config::{TopicDefaults, replication_config};
use coord_base::error::CoordError;
use coord_base::types::{BrokerId, PartitionId};

use super::topics::decide_each;
use super::{DecideContext, Decision};
use crate::image::{MetadataImage, TopicImage};
use crate::partition::PartitionImage;
use crate::placement;
use crate::record::MetadataRecord;
use crate::slots::SlotAssigner;

/// The maximum number of partitions that one CreateTopics or CreatePartitions request may create (Kafka's
/// `MAX_PARTITIONS_PER_BATCH`).
pub const MAX_PARTITIONS_PER_REQUEST: usize = 10_000;
/// The cluster's partition limit per registered broker. Every node keeps all partitions in memory.
const MAX_PARTITIONS_PER_BROKER: usize = 100_000;
/// The maximum length of a file name on Linux. It limits a topic with the longest name to 100,000 partitions.
const FILE_NAME_BYTES_MAX: usize = 255;

/// Partitions to add to a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreatePartitions {
    pub topic: String,
    /// The new total partition count.
    pub count: i32,
    /// Brokers of each new partition; `None` lets the controller choose.
    pub assignments: Option<Vec<Vec<BrokerId>>>,
}

/// An outcome for each distinct topic of a request.
pub type CreatePartitionsReply = Vec<(String, Result<(), CoordError>)>;

/// Adds partitions to each topic independently. Replies with an outcome for each *distinct* name, in order of
/// first appearance. A duplicate name fails once. All topics fail if the request asks for more than
/// [`MAX_PARTITIONS_PER_REQUEST`] new partitions in total.
pub fn create_partitions(
    image: &MetadataImage,
    commands: &[CreatePartitions],
    validate_only: bool,
    context: &mut DecideContext<'_>,
) -> Decision<CreatePartitionsReply> {
    decide_partitions(image, commands, validate_only, false, context)
}

/// Like [`create_partitions`], for a mirror, which may add partitions to its copies.
pub(super) fn add_partitions(
    image: &MetadataImage,
    commands: &[CreatePartitions],
    validate_only: bool,
    context: &mut DecideContext<'_>,
) -> Decision<CreatePartitionsReply> {
    decide_partitions(image, commands, validate_only, true, context)
}

fn decide_partitions(
    image: &MetadataImage,
    commands: &[CreatePartitions],
    validate_only: bool,
    is_mirror: bool,
    context: &mut DecideContext<'_>,
) -> Decision<CreatePartitionsReply> {
    let requested = commands.iter().map(|command| additional_partitions(image, command)).sum::<usize>();
    let (mut records, mut added) = (Vec::new(), 0);
    let mut slots = SlotAssigner::new(image);
    let reply = decide_each(
        commands,
        |command| &command.topic,
        |command| {
            check_count(requested)?;
            let topic = image.topic(&command.topic).ok_or(CoordError::UnknownTopicOrPartition)?;
            if topic.is_read_only() && !is_mirror {
                return Err(CoordError::PolicyViolation(format!(
                    "Topic {} belongs to a mirror. Add partitions in the cluster that accepts its producers.",
                    topic.name
                )));
            }
            let mut partitions = plan_partitions(image, topic, command, context)?;
            reserve_partitions(image, &mut added, partitions.len())?;
            if !validate_only {
                slots.assign(Some(topic.as_ref()), &mut partitions);
                let first_partition = PartitionId(topic.partitions.len() as i32);
                records.push(MetadataRecord::Partitions { topic_id: topic.id, first_partition, partitions });
            }
            Ok(())
        },
    );
    Decision { records, reply }
}

/// The number of partitions that a command asks to add; 0 for an unknown topic.
fn additional_partitions(image: &MetadataImage, command: &CreatePartitions) -> usize {
    let count = usize::try_from(command.count).unwrap_or(0);
    image.topic(&command.topic).map_or(0, |topic| count.saturating_sub(topic.partitions.len()))
}

/// Validates a command, and returns the topic's new partitions (KIP-195).
fn plan_partitions(
    image: &MetadataImage,
    topic: &TopicImage,
    command: &CreatePartitions,
    context: &mut DecideContext<'_>,
) -> Result<Vec<Arc<PartitionImage>>, CoordError> {
    super::reserved_topics::check_new_partitions(topic)?;
    super::restore::check_not_restoring(image)?;
    if &*topic.name == coord_base::names::REMOTE_LOGS_TOPIC {
        return Err(CoordError::InvalidPartitions(
            "The catalog of tiered storage has a fixed number of partitions.".to_owned(),
        ));
    }
    let current = topic.partitions.len() as i32;
    let requested = command.count;
    if requested == current {
        let message = format!("Topic already has {current} partition(s).");
        return Err(CoordError::InvalidPartitions(message));
    }
    if requested < current {
        let message = format!(
            "The topic {} currently has {current} partition(s); {requested} would not be an increase.",
            command.topic
        );
        return Err(CoordError::InvalidPartitions(message));
    }
    let additional = (requested - current) as usize;
    if format!("{}-{}", topic.name, requested - 1).len() > FILE_NAME_BYTES_MAX {
        let message = format!("The topic's name is too long for the directories of {requested} partitions.");
        return Err(CoordError::InvalidPartitions(message));
    }
    let factor = topic.partitions[0].replication_factor();
    let replica_lists: Vec<Box<[BrokerId]>> = match &command.assignments {
        Some(assignments) => {
            if assignments.len() != additional {
                let message = format!(
                    "Attempted to add {additional} additional partition(s), but only {} assignment(s) were specified.",
                    assignments.len()
                );
                return Err(CoordError::InvalidReplicaAssignment(message));
            }
            for brokers in assignments {
                check_manual_assignment(image, brokers, Some(factor))?;
                check_not_cordoned(image, brokers)?;
            }
            assignments.iter().map(|brokers| brokers.as_slice().into()).collect()
        }
        None => placement::place(image, additional, factor as i16, context.random)?,
    };
    Ok(with_eligible_leaders(new_partitions(image, replica_lists, current)?, &topic.configs))
}

/// Adds `count` to the partitions that a request has `added` so far, unless that exceeds the cluster's limit.
pub(super) fn reserve_partitions(
    image: &MetadataImage,
    added: &mut usize,
    count: usize,
) -> Result<(), CoordError> {
    let current = image.partition_count() + *added;
    if current + count > MAX_PARTITIONS_PER_BROKER * image.brokers().len().max(1) {
        return Err(CoordError::PolicyViolation(format!(
            "The cluster has {current} partitions and cannot add {count}: the limit is {MAX_PARTITIONS_PER_BROKER} per broker."
        )));
    }
    *added += count;
    Ok(())
}

/// Rejects a partition count that exceeds the limit per request.
pub(super) fn check_count(partitions: usize) -> Result<(), CoordError> {
    if partitions > MAX_PARTITIONS_PER_REQUEST {
        let message = "Excessively large number of partitions per request.";
        return Err(CoordError::PolicyViolation(message.to_owned()));
    }
    Ok(())
}

/// Validates the manual replica assignment of one partition.
pub(super) fn check_manual_assignment(
    image: &MetadataImage,
    brokers: &[BrokerId],
    factor: Option<usize>,
) -> Result<(), CoordError> {
    let invalid = |message: String| Err(CoordError::InvalidReplicaAssignment(message));
    if brokers.is_empty() {
        return invalid("The manual partition assignment includes an empty replica list.".to_owned());
    }
    let mut sorted = brokers.to_vec();
    sorted.sort_unstable();
    if let Some(unknown) = sorted.iter().find(|id| image.broker(**id).is_none()) {
        return invalid(format!(
            "The manual partition assignment includes broker {unknown}, but no such broker is registered."
        ));
    }
    if let Some(pair) = sorted.windows(2).find(|pair| pair[0] == pair[1]) {
        return invalid(format!(
            "The manual partition assignment includes the broker {} more than once.",
            pair[0]
        ));
    }
    match factor {
        Some(factor) if factor != brokers.len() => invalid(format!(
            "The manual partition assignment includes a partition with {} replica(s), but this is not consistent with \
             previous partitions, which have {factor} replica(s).",
            brokers.len()
        )),
        _ => Ok(()),
    }
}

/// Checks that each of the brokers has a directory that is not cordoned.
pub(super) fn check_not_cordoned<'a>(
    image: &MetadataImage,
    brokers: impl IntoIterator<Item = &'a BrokerId>,
) -> Result<(), CoordError> {
    match brokers.into_iter().find(|id| image.is_cordoned(**id)) {
        Some(id) => Err(CoordError::InvalidReplicaAssignment(format!(
            "Broker {id} cannot get a new replica, because all its log directories are cordoned."
        ))),
        None => Ok(()),
    }
}

/// The initial states of partitions with these replicas, numbered from `first_index`.
pub(super) fn new_partitions(
    image: &MetadataImage,
    replica_lists: Vec<Box<[BrokerId]>>,
    first_index: i32,
) -> Result<Vec<PartitionImage>, CoordError> {
    (first_index..)
        .zip(replica_lists)
        .map(|(index, replicas)| new_partition(image, replicas, index))
        .collect()
}

/// If a new partition's ISR is below `min.insync.replicas`, nothing can be committed, so this marks the
/// replicas outside the ISR as eligible leaders. Ignoring broker defaults is safe, because it can only
/// underestimate the minimum.
pub(super) fn with_eligible_leaders(
    mut partitions: Vec<PartitionImage>,
    configs: &BTreeMap<String, String>,
) -> Vec<Arc<PartitionImage>> {
    let min_isr = replication_config(configs, &TopicDefaults::default()).min_insync_replicas;
    for state in partitions.iter_mut().filter(|state| state.in_sync_replicas.len() < min_isr) {
        let others = state.replicas.iter().filter(|id| !state.in_sync_replicas.contains(id));
        state.eligible_leader_replicas = others.copied().collect();
    }
    partitions.into_iter().map(Arc::new).collect()
}

/// The initial state of a partition. All active replicas are in sync, since all are empty, and the first of
/// them leads.
pub(super) fn new_partition(
    image: &MetadataImage,
    replicas: Box<[BrokerId]>,
    index: i32,
) -> Result<PartitionImage, CoordError> {
    let in_sync_replicas: Box<[BrokerId]> =
        replicas.iter().copied().filter(|id| image.is_active(*id)).collect();
    let Some(leader) = in_sync_replicas.first().copied() else {
        return Err(CoordError::InvalidReplicaAssignment(format!(
            "All brokers specified in the manual partition assignment for partition {index} are fenced or in \
             controlled shutdown."
        )));
    };
    Ok(PartitionImage::new(leader, replicas, in_sync_replicas))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_outside_a_new_partitions_isr_are_eligible_only_below_the_minimum_isr() {
        let [a, b, c] = [1, 2, 3].map(BrokerId);
        for (minimum, eligible) in [("1", vec![]), ("2", vec![b, c])] {
            let configs = BTreeMap::from([("min.insync.replicas".to_owned(), minimum.to_owned())]);
            let new = PartitionImage::new(a, [a, b, c].into(), [a].into());
            assert_eq!(*with_eligible_leaders(vec![new], &configs)[0].eligible_leader_replicas, *eligible);
        }
    }
}
