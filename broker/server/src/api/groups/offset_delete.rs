//! OffsetDelete (key 47): deletes a group's committed offsets for topics that it no longer subscribes to.
//!
//! Unknown partitions are rejected individually, before the coordinator is called. Source: KIP-496,
//! `KafkaApis.handleOffsetDeleteRequest`.

use broker_engine::data::partitions;
use coord::group::{GroupCoordinator, GroupReply};
use coord::metadata::MetadataImage;
use coord::security::{Operation, ResourceType};
use protocol::ErrorCode;
use protocol::messages::offset_delete::{
    OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic, OffsetDeleteResponse,
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};

use crate::api::call::{Call, HandlerResult};
use crate::api::coordinate::{self, CoordinatorRequest, ReplyMode};
use crate::api::merge::merge_by_name;

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: OffsetDeleteRequest<'_> = call.decode()?;
    if let Err(denied) = call.authorize(Operation::Delete, ResourceType::Group, &request.group_id) {
        return call.respond(&OffsetDeleteResponse { error_code: denied.code(), ..Default::default() });
    }
    let authorize_read = |topic: &str| call.authorize(Operation::Read, ResourceType::Topic, topic);
    let (accepted, rejected) = split(&call.shard.image(), &request, authorize_read);
    if accepted.topics.is_empty() && !rejected.is_empty() {
        // Unlike Kafka, skip the coordinator if every partition was rejected.
        return call.respond(&OffsetDeleteResponse { topics: rejected, ..Default::default() });
    }
    let delete = coordinate::submit::<GroupCoordinator, _>(
        &call,
        &request.group_id,
        ReplyMode::Immediate,
        CoordinatorRequest::with_body(&call, &accepted)?,
        |coordinator, context, request| coordinator.offset_delete(context, &request.decode()),
    );
    let mut response = match delete.await {
        Ok(GroupReply::OffsetDelete(response)) => response,
        Ok(other) => return Err(coordinate::unexpected_reply(&call, &other)),
        Err(error) => OffsetDeleteResponse { error_code: error.code(), ..Default::default() },
    };
    if response.error_code == 0 {
        merge_by_name(
            &mut response.topics,
            rejected,
            |row| &row.name,
            |existing, row| existing.partitions.extend(row.partitions),
        );
    }
    call.respond(&response)
}

/// Splits a request into its valid part and the error results for unknown or unauthorized partitions.
fn split<'a>(
    image: &MetadataImage,
    request: &OffsetDeleteRequest<'a>,
    authorize_read: impl Fn(&str) -> Result<(), ErrorCode>,
) -> (OffsetDeleteRequest<'a>, Vec<OffsetDeleteResponseTopic<'static>>) {
    let mut accepted = OffsetDeleteRequest { topics: Vec::new(), ..request.clone() };
    let mut rejected = Vec::new();
    for topic in &request.topics {
        let allowed = authorize_read(&topic.name);
        let is_valid = |row: &OffsetDeleteRequestPartition| {
            allowed.is_ok() && partitions::exists(image, &topic.name, row.partition_index)
        };
        let (valid, invalid): (Vec<_>, Vec<_>) = topic.partitions.iter().cloned().partition(is_valid);
        if !valid.is_empty() {
            accepted.topics.push(OffsetDeleteRequestTopic { partitions: valid, ..topic.clone() });
        }
        if !invalid.is_empty() {
            let row = |row: &OffsetDeleteRequestPartition| OffsetDeleteResponsePartition {
                partition_index: row.partition_index,
                error_code: allowed.err().unwrap_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION).code(),
            };
            rejected.push(OffsetDeleteResponseTopic {
                name: topic.name.to_string().into(),
                partitions: invalid.iter().map(row).collect(),
            });
        }
    }
    (accepted, rejected)
}
