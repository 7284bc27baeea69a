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

use crate::api::call::{Answer, Call};
use crate::api::coordinate::{self, CoordinatorRequest, Patience};
use crate::api::merge::merge_by_name;

pub async fn handle(call: Call) -> Answer {
    let request: OffsetDeleteRequest<'_> = call.decode()?;
    if let Err(refused) = call.check(Operation::Delete, ResourceType::Group, &request.group_id) {
        return call.respond(&OffsetDeleteResponse { error_code: refused.code(), ..Default::default() });
    }
    let may_read = |topic: &str| call.check(Operation::Read, ResourceType::Topic, topic);
    let (known, refused) = split(&call.shard.image(), &request, may_read);
    if known.topics.is_empty() && !refused.is_empty() {
        // As in Kafka, the coordinator is not called in this case.
        return call.respond(&OffsetDeleteResponse { topics: refused, ..Default::default() });
    }
    let delete = coordinate::submit::<GroupCoordinator, _>(
        &call,
        &request.group_id,
        Patience::None,
        CoordinatorRequest::changed(&call, &known)?,
        |coordinator, context, request| coordinator.offset_delete(context, &request.decode()),
    );
    let mut response = match delete.await {
        Ok(GroupReply::OffsetDelete(response)) => response,
        Ok(other) => return Err(coordinate::mismatch(&call, &other)),
        Err(error) => OffsetDeleteResponse { error_code: error.code(), ..Default::default() },
    };
    if response.error_code == 0 {
        merge_by_name(
            &mut response.topics,
            refused,
            |row| &row.name,
            |known, row| known.partitions.extend(row.partitions),
        );
    }
    call.respond(&response)
}

/// Splits a request into its valid part and the error results for unknown or unauthorized partitions.
fn split<'a>(
    image: &MetadataImage,
    request: &OffsetDeleteRequest<'a>,
    may_read: impl Fn(&str) -> Result<(), ErrorCode>,
) -> (OffsetDeleteRequest<'a>, Vec<OffsetDeleteResponseTopic<'static>>) {
    let mut known = OffsetDeleteRequest { topics: Vec::new(), ..request.clone() };
    let mut refused = Vec::new();
    for topic in &request.topics {
        let allowed = may_read(&topic.name);
        let exists = |row: &OffsetDeleteRequestPartition| {
            allowed.is_ok() && partitions::exists(image, &topic.name, row.partition_index)
        };
        let (have, have_not): (Vec<_>, Vec<_>) = topic.partitions.iter().cloned().partition(exists);
        if !have.is_empty() {
            known.topics.push(OffsetDeleteRequestTopic { partitions: have, ..topic.clone() });
        }
        if !have_not.is_empty() {
            let row = |row: &OffsetDeleteRequestPartition| OffsetDeleteResponsePartition {
                partition_index: row.partition_index,
                error_code: allowed.err().unwrap_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION).code(),
            };
            refused.push(OffsetDeleteResponseTopic {
                name: topic.name.to_string().into(),
                partitions: have_not.iter().map(row).collect(),
            });
        }
    }
    (known, refused)
}
