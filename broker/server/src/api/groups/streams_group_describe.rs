//! StreamsGroupDescribe (key 89): the topology, members and tasks of streams groups.
//!
//! Source: KIP-1071, KIP-1331, `KafkaApis.handleStreamsGroupDescribe`.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

use coord::group::GroupCoordinator;
use coord::group::consumer::error::GroupError;
use coord::security::{Operation, ResourceType};
use protocol::ErrorCode;
use protocol::messages::streams_group_describe::{
    DescribedGroup, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
};

use super::streams_group_heartbeat::check_enabled;
use crate::api::call::{Call, HandlerResult};
use crate::api::coordinate;

/// The topology description status of a broker that stores none.
const NOT_STORED: i8 = 1;

/// Describes each group once, even if the request repeats it.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: StreamsGroupDescribeRequest<'_> = call.decode()?;
    let (mut groups, mut allowed, mut seen) = (Vec::new(), Vec::new(), BTreeSet::new());
    for group_id in request.group_ids.iter().filter(|group_id| seen.insert(*group_id)) {
        match check(&call, group_id) {
            Ok(()) => allowed.push(Cow::Owned(group_id.to_string())),
            Err(rejection) => groups.push(error_result(group_id, rejection)),
        }
    }
    let allowed: Arc<[Cow<'static, str>]> = allowed.into();
    let group_ids = Arc::clone(&allowed);
    let describe = move |coordinator: &GroupCoordinator, indexes: &[usize]| {
        indexes.iter().map(|index| coordinator.streams_group_describe(&group_ids[*index])).collect()
    };
    let found = coordinate::read_keys::<GroupCoordinator, _, _>(&call, &allowed, describe).await;
    groups.extend(allowed.iter().zip(found).map(|(group_id, found)| match found {
        Ok(group) => finish_description(&call, &request, group),
        Err(error) => error_result(group_id, error.into()),
    }));
    call.respond(&StreamsGroupDescribeResponse { groups, ..Default::default() })
}

fn check(call: &Call, group_id: &str) -> Result<(), GroupError> {
    check_enabled(&call.shard)?;
    call.authorize(Operation::Describe, ResourceType::Group, group_id)?;
    if group_id.is_empty() { Err(ErrorCode::INVALID_GROUP_ID.into()) } else { Ok(()) }
}

/// Adds the optional fields, or hides a group with topics that the client may not describe.
fn finish_description(
    call: &Call,
    request: &StreamsGroupDescribeRequest<'_>,
    mut group: DescribedGroup<'static>,
) -> DescribedGroup<'static> {
    let Some(topology) = &group.topology else { return group };
    let may_describe_topics = topology.subtopologies.iter().flatten().all(|subtopology| {
        let internal =
            subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics);
        let mut topics = internal
            .map(|topic| &topic.name)
            .chain(&subtopology.source_topics)
            .chain(&subtopology.repartition_sink_topics);
        topics.all(|topic| call.is_authorized(Operation::Describe, ResourceType::Topic, topic))
    });
    if !may_describe_topics {
        let message = "The group has topics that the client is not authorized to describe.";
        return error_result(
            &group.group_id,
            GroupError::new(ErrorCode::TOPIC_AUTHORIZATION_FAILED, message),
        );
    }
    if request.include_authorized_operations {
        group.authorized_operations = call.authorized_operations(ResourceType::Group, &group.group_id);
    }
    if request.include_topology_description {
        group.topology_description_status = NOT_STORED;
    }
    group
}

fn error_result(group_id: &str, rejection: GroupError) -> DescribedGroup<'static> {
    DescribedGroup {
        group_id: group_id.to_owned().into(),
        error_code: rejection.code.code(),
        error_message: Some(rejection.message.into()),
        ..Default::default()
    }
}
