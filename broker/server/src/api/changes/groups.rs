//! Changes of groups and transactional ids. A request has one record per group.

use std::borrow::Cow;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use broker_engine::links::rpc::{client_request_frame, decode_response_frame};
use coord::metadata::MetadataImage;
use protocol::messages::offset_fetch::OffsetFetchRequestTopic;
use protocol::{ApiKey, messages};
use serde_json::{Value, json};

use super::{CHANGES_MAX, Described, Description, describe};
use crate::api::call::{Call, FatalRequestError};
use crate::audit::{Change, clip};

const GROUP: &str = "group";
const OFFSET_FETCH_VERSION: i16 = 7;
/// For further groups, every commit counts as the first.
const GROUPS_PER_CONNECTION_MAX: usize = 256;

/// Admin tools reset offsets, remove members and fence producers with the requests that applications send all
/// the time.
pub(super) fn is_application_request(call: &Call) -> bool {
    match call.key {
        ApiKey::OffsetCommit => group_of_non_member(call)
            .is_none_or(|group| !is_first_commit(call, &group) && !is_from_admin_tool(call)),
        ApiKey::LeaveGroup | ApiKey::InitProducerId => !is_from_admin_tool(call),
        _ => false,
    }
}

/// Java's default client ids for applications contain the group id or the transactional id.
fn is_from_admin_tool(call: &Call) -> bool {
    let client_id = call.client_id();
    !(client_id.starts_with("consumer-") || client_id.starts_with("producer-"))
        && (client_id.contains("admin") || client_id == "brokerctl" || client_id == "console")
}

/// The group of an OffsetCommit request that is not from a member. Decodes only the first two fields.
fn group_of_non_member(call: &Call) -> Option<Cow<'_, str>> {
    let mut body = call.decoder();
    let group = body.string(call.key.is_flexible(call.version)).ok()?;
    (call.version == 0 || body.int32().ok()? < 0).then_some(group)
}

/// Whether this is the connection's first commit for the group without membership.
fn is_first_commit(call: &Call, group: &str) -> bool {
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
    let Some(connection) = &call.connection else { return false };
    let (mut known, hash) = (connection.non_member_groups.borrow_mut(), HASHER.hash_one(group));
    let is_first = !known.contains(&hash);
    if is_first && known.len() < GROUPS_PER_CONNECTION_MAX {
        known.push(hash);
    }
    is_first
}

type Offset<'a> = (&'a str, i32, Option<i64>);

/// Limits the offsets of a request: a record repeats the topic's name for each of them.
fn limited<'a>(offsets: impl Iterator<Item = Offset<'a>>) -> Result<Vec<Offset<'a>>, FatalRequestError> {
    let offsets: Vec<_> = offsets.take(CHANGES_MAX + 1).collect();
    if offsets.len() > CHANGES_MAX {
        return Err(FatalRequestError::new(format!("the request changes more than {CHANGES_MAX} offsets")));
    }
    Ok(offsets)
}

/// An object with the keys `TOPIC-PARTITION`.
fn by_partition<'a>(offsets: impl Iterator<Item = Offset<'a>>) -> Value {
    offsets.map(|(topic, partition, offset)| (format!("{topic:.249}-{partition}"), offset)).collect()
}

/// The offsets in the response to [`Description::offset_query`].
pub(super) fn committed_offsets(frame: &[u8]) -> Value {
    match decode_response_frame::<messages::OffsetFetchResponse<'_>>(frame, OFFSET_FETCH_VERSION) {
        Ok(response) if response.error_code == 0 => by_partition(response.topics.iter().flat_map(|topic| {
            let rows = topic.partitions.iter();
            rows.map(|row| {
                (&*topic.name, row.partition_index, Some(row.committed_offset).filter(|offset| *offset >= 0))
            })
        })),
        _ => Value::Null,
    }
}

fn describe_offsets(group: &str, offsets: &[Offset<'_>], read: super::ResponseReader) -> Described {
    let topics = offsets.chunk_by(|a, b| a.0 == b.0).map(|rows| OffsetFetchRequestTopic {
        name: rows[0].0.into(),
        partition_indexes: rows.iter().map(|row| row.1).collect(),
        ..Default::default()
    });
    let query = messages::OffsetFetchRequest {
        group_id: group.into(),
        topics: Some(topics.collect()),
        ..Default::default()
    };
    Ok(Some(Description {
        changes: vec![Change::new(GROUP, group, &Value::Null, &by_partition(offsets.iter().copied()))],
        read,
        offset_query: client_request_frame(0, Some("broker"), &query, OFFSET_FETCH_VERSION).ok(),
    }))
}

pub(super) fn reset_offsets(call: &Call, image: &MetadataImage) -> Described {
    let request: messages::OffsetCommitRequest<'_> = call.decode()?;
    if request.topics.iter().all(|topic| topic.partitions.is_empty()) {
        return Ok(None);
    }
    let offsets = request.topics.iter().flat_map(|topic| {
        let name = image.topic_by_id(topic.topic_id).map_or(&*topic.name, |known| &*known.name);
        topic.partitions.iter().map(move |row| (name, row.partition_index, Some(row.committed_offset)))
    });
    let read = reader!(OffsetCommitResponse, |response, results| {
        results.only =
            response.topics.iter().flat_map(|topic| &topic.partitions).map(|row| row.error_code).collect();
    });
    describe_offsets(&request.group_id, &limited(offsets)?, read)
}

pub(super) fn delete_offsets(call: &Call, _: &MetadataImage) -> Described {
    let request: messages::OffsetDeleteRequest<'_> = call.decode()?;
    let offsets = request
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|row| (&*topic.name, row.partition_index, None)));
    let read = reader!(OffsetDeleteResponse, |response, results| {
        results.whole = Some(response.error_code);
        results.only =
            response.topics.iter().flat_map(|topic| &topic.partitions).map(|row| row.error_code).collect();
    });
    describe_offsets(&request.group_id, &limited(offsets)?, read)
}

pub(super) fn delete(call: &Call, _: &MetadataImage) -> Described {
    let request: messages::DeleteGroupsRequest<'_> = call.decode()?;
    let changes =
        request.groups_names.iter().map(|name| Change::new(GROUP, name, &Value::Null, &Value::Null));
    let read = reader!(DeleteGroupsResponse, |response, results| {
        response.results.iter().for_each(|row| results.add(GROUP, &row.group_id, [row.error_code]));
    });
    describe(changes, read)
}

pub(super) fn reset_share_offsets(call: &Call, _: &MetadataImage) -> Described {
    let request: messages::AlterShareGroupOffsetsRequest<'_> = call.decode()?;
    let offsets = limited(request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|row| (&*topic.topic_name, row.partition_index, Some(row.start_offset)))
    }))?;
    let new = by_partition(offsets.into_iter());
    let read = reader!(AlterShareGroupOffsetsResponse, |response, results| {
        results.whole = Some(response.error_code);
        results.only =
            response.responses.iter().flat_map(|topic| &topic.partitions).map(|row| row.error_code).collect();
    });
    describe([Change::new(GROUP, &request.group_id, &Value::Null, &new)], read)
}

pub(super) fn delete_share_offsets(call: &Call, _: &MetadataImage) -> Described {
    let request: messages::DeleteShareGroupOffsetsRequest<'_> = call.decode()?;
    let topics: Value = request.topics.iter().map(|topic| clip(&topic.topic_name)).collect();
    let read = reader!(DeleteShareGroupOffsetsResponse, |response, results| {
        results.whole = Some(response.error_code);
        results.only = response.responses.iter().map(|row| row.error_code).collect();
    });
    describe([Change::new(GROUP, &request.group_id, &json!({ "topics": topics }), &Value::Null)], read)
}

pub(super) fn remove_members(call: &Call, _: &MetadataImage) -> Described {
    let request: messages::LeaveGroupRequest<'_> = call.decode()?;
    let members =
        request.members.iter().map(|member| member.group_instance_id.as_deref().unwrap_or(&member.member_id));
    let members: Value = members.chain([&*request.member_id]).filter(|id| !id.is_empty()).map(clip).collect();
    let read = reader!(LeaveGroupResponse, |response, results| {
        results.whole = Some(response.error_code);
        results.only = response.members.iter().map(|row| row.error_code).collect();
    });
    describe([Change::new(GROUP, &request.group_id, &json!({ "members": members }), &Value::Null)], read)
}

pub(super) fn fence_producer(call: &Call, _: &MetadataImage) -> Described {
    let request: messages::InitProducerIdRequest<'_> = call.decode()?;
    let Some(id) = &request.transactional_id else { return Ok(None) };
    let read = reader!(InitProducerIdResponse, |response, results| {
        // With this error, the coordinator may have begun to abort the open transaction.
        results.is_running = response.error_code == protocol::ErrorCode::CONCURRENT_TRANSACTIONS.0;
        results.whole = Some(response.error_code);
        results.new = (response.error_code == 0).then(
            || json!({ "producer_id": response.producer_id, "producer_epoch": response.producer_epoch }),
        );
    });
    describe([Change::new("transactional-id", id, &Value::Null, &Value::Null)], read)
}
