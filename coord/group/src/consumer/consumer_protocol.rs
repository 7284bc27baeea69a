//! The embedded `ConsumerProtocol`, which encodes the subscriptions and assignments of classic consumers.
//! Each message starts with a 16-bit version. Later versions only append fields, so trailing bytes are
//! ignored.

use protocol::messages::consumer_protocol::{
    AssignedTopicPartition, ConsumerProtocolAssignment, ConsumerProtocolSubscription,
};
use protocol::{DecodeError, Decoder, Encoder, Message};
use storage::types::{PartitionId, TopicIdPartition};

use super::partitions::Partitions;
use super::topics::TopicsView;

/// The `protocol_type` that consumers use.
pub(super) const PROTOCOL_TYPE: &str = "consumer";

/// Returns the version prefix, and the message decoded with the nearest supported version.
fn decode<'a, M: Message<'a>>(bytes: &'a [u8]) -> Result<(i16, M), DecodeError> {
    let mut decoder = Decoder::new(bytes);
    let version = decoder.int16()?;
    let message = M::decode(&mut decoder, version.clamp(*M::VERSIONS.start(), *M::VERSIONS.end()))?;
    Ok((version, message))
}

/// Returns the version and the subscription.
pub(super) fn decode_subscription(
    bytes: &[u8],
) -> Result<(i16, ConsumerProtocolSubscription<'_>), DecodeError> {
    decode(bytes)
}

/// The owned partitions that a subscription lists, excluding those of unknown topics.
pub(super) fn owned_partitions(
    subscription: &ConsumerProtocolSubscription<'_>,
    topics: &TopicsView,
) -> Partitions {
    let owned = subscription.owned_partitions.iter();
    resolve_topic_ids(owned.map(|topic| (topic.topic.as_ref(), topic.partitions.as_slice())), topics)
}

/// Returns the assigned partitions, excluding those of unknown topics, and whether the assignment has user
/// data.
pub(super) fn decode_assignment(
    bytes: &[u8],
    topics: &TopicsView,
) -> Result<(Partitions, bool), DecodeError> {
    if bytes.is_empty() {
        return Ok((Partitions::default(), false));
    }
    let (_, assignment) = decode::<ConsumerProtocolAssignment<'_>>(bytes)?;
    let assigned = assignment.assigned_partitions.iter();
    let partitions =
        resolve_topic_ids(assigned.map(|topic| (topic.topic.as_ref(), topic.partitions.as_slice())), topics);
    Ok((partitions, assignment.user_data.is_some_and(|data| !data.is_empty())))
}

fn resolve_topic_ids<'a>(
    entries: impl Iterator<Item = (&'a str, &'a [i32])>,
    topics: &TopicsView,
) -> Partitions {
    let existing = entries.filter_map(|(name, partitions)| Some((topics.topic(name)?.id, partitions)));
    let expand = |(id, partitions): (uuid::Uuid, &'a [i32])| {
        partitions.iter().map(move |partition| TopicIdPartition::new(id, PartitionId(*partition)))
    };
    existing.flat_map(expand).collect()
}

/// Encodes an assignment with the supported version nearest to `version`.
pub(super) fn encode_assignment(version: i16, partitions: &Partitions, topics: &TopicsView) -> Vec<u8> {
    let supported = ConsumerProtocolAssignment::<'static>::VERSIONS;
    let version = version.clamp(*supported.start(), *supported.end());
    let named = partitions.by_topic().into_iter().filter_map(|(id, partitions)| {
        Some(AssignedTopicPartition { topic: topics.name(id)?.to_string().into(), partitions })
    });
    let assignment = ConsumerProtocolAssignment { assigned_partitions: named.collect(), user_data: None };
    let mut encoder = Encoder::new();
    encoder.int16(version);
    assignment
        .encode(&mut encoder, version)
        .expect("topic names are short, and every version has these fields");
    encoder.finish_contiguous().to_vec()
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::super::topics::TopicView;
    use super::*;

    #[test]
    fn an_assignment_round_trips_in_every_version() {
        let view =
            TopicView { has_configs: true, id: Uuid::from_u128(7), partition_count: 3, racks: Vec::new() };
        let topics = TopicsView::new(1, [("t".into(), view)]);
        let partitions: Partitions = [0, 2]
            .map(|partition| TopicIdPartition::new(Uuid::from_u128(7), PartitionId(partition)))
            .into_iter()
            .collect();
        for version in [0, 1, 2, 3, 99] {
            let bytes = encode_assignment(version, &partitions, &topics);
            assert_eq!(decode_assignment(&bytes, &topics), Ok((partitions.clone(), false)));
        }
        assert_eq!(decode_assignment(&[], &topics), Ok((Partitions::default(), false)));
        assert!(decode_assignment(&[0], &topics).is_err());
    }
}
