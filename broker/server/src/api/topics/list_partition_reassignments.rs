//! ListPartitionReassignments (key 46): the reassignments in progress (KIP-455).

use std::borrow::Cow;

use coord::metadata::MetadataImage;
use coord::metadata::decide::reassignments;
use coord::security::Operation;
use coord::types::BrokerId;
use protocol::messages::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, OngoingPartitionReassignment,
    OngoingTopicReassignment,
};

use crate::api::call::{Call, HandlerResult};

/// Responds from this shard's image.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: ListPartitionReassignmentsRequest<'_> = call.decode()?;
    if let Err(denied) = call.authorize_cluster(Operation::Describe) {
        return call.respond(&ListPartitionReassignmentsResponse {
            error_code: denied.code(),
            error_message: Some(denied.message().into()),
            ..Default::default()
        });
    }
    let image = call.shard.image();
    call.respond(&ListPartitionReassignmentsResponse {
        error_message: None,
        topics: ongoing_reassignments(&image, &request),
        ..Default::default()
    })
}

fn ongoing_reassignments<'a>(
    image: &'a MetadataImage,
    request: &ListPartitionReassignmentsRequest<'_>,
) -> Vec<OngoingTopicReassignment<'a>> {
    let is_requested = |topic: &str, partition: i32| match &request.topics {
        None => true,
        Some(topics) => topics
            .iter()
            .any(|requested| requested.name == topic && requested.partition_indexes.contains(&partition)),
    };
    let ids = |brokers: &[BrokerId]| brokers.iter().map(|id| id.0).collect();
    let mut topics: Vec<OngoingTopicReassignment<'a>> = Vec::new();
    for (topic, partition, state) in reassignments(image) {
        if !is_requested(&topic.name, partition.0) {
            continue;
        }
        let row = OngoingPartitionReassignment {
            partition_index: partition.0,
            replicas: ids(&state.replicas),
            adding_replicas: ids(&state.adding_replicas),
            removing_replicas: ids(&state.removing_replicas),
            ..Default::default()
        };
        // The reassignments are ordered by topic.
        match topics.last_mut().filter(|last| last.name == *topic.name) {
            Some(last) => last.partitions.push(row),
            None => topics.push(OngoingTopicReassignment {
                name: Cow::Borrowed(&topic.name),
                partitions: vec![row],
                ..Default::default()
            }),
        }
    }
    topics
}
