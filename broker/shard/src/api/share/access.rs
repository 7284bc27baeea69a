//! The feature and permission checks of share group requests.

use std::borrow::Cow;

use broker_engine::data::partitions::{self, LeaderPartition, TopicNameOrId};
use coord::security::{Operation, ResourceType};
use coord::share::SHARE_VERSION;
use protocol::ErrorCode;
use storage::TopicIdPartition;

use crate::api::call::Call;
use crate::net::activity::TopicUse;

/// Checks that share groups are enabled, and that the client has the permission on the group.
pub fn check_group(call: &Call, operation: Operation, group_id: &str) -> Result<(), ErrorCode> {
    if call.shard.image().features().get(SHARE_VERSION).is_none_or(|level| *level < 1) {
        return Err(ErrorCode::UNSUPPORTED_VERSION);
    }
    call.authorize(operation, ResourceType::Group, group_id)
}

/// Like `check_group`, for admin requests, which reject an empty id with INVALID_GROUP_ID.
pub fn check_named_group(call: &Call, operation: Operation, group_id: &str) -> Result<(), ErrorCode> {
    check_group(call, operation, group_id)?;
    if group_id.is_empty() { Err(ErrorCode::INVALID_GROUP_ID) } else { Ok(()) }
}

/// A partition that the client may read and this broker leads.
pub(super) fn find_leader_partition(call: &Call, id: TopicIdPartition) -> Result<LeaderPartition, ErrorCode> {
    let image = call.shard.image();
    let topic = call.find_readable_topic(&image, TopicNameOrId::Id(id.topic_id))?;
    call.record_topic(topic.id, TopicUse::Consume);
    partitions::find_leader_partition(&call.shard, topic, id.partition.0)
}

/// The error code and message of a response.
pub fn error_fields(error: Option<ErrorCode>) -> (i16, Option<Cow<'static, str>>) {
    (error.map_or(0, ErrorCode::code), error.map(|code| code.message().into()))
}
