//! ShareGroupDescribe (key 77): share groups with their members and assignments.

use std::collections::BTreeSet;

use coord::group::GroupCoordinator;
use coord::group::consumer::error::GroupError;
use coord::security::{Operation, ResourceType};
use protocol::ErrorCode;
use protocol::messages::share_group_describe::{
    DescribedGroup, ShareGroupDescribeRequest, ShareGroupDescribeResponse,
};

use super::access;
use crate::api::call::{Call, HandlerResult};
use crate::api::coordinate;

/// Describes each group once.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: ShareGroupDescribeRequest<'_> = call.decode()?;
    let (mut groups, mut seen) = (Vec::new(), BTreeSet::new());
    for name in request.group_ids.iter().filter(|name| seen.insert(*name)) {
        groups.push(match describe(&call, name).await {
            Ok(group) if request.include_authorized_operations => DescribedGroup {
                authorized_operations: call.authorized_operations(ResourceType::Group, name),
                ..group
            },
            Ok(group) => group,
            Err(GroupError { code, message }) => DescribedGroup {
                group_id: name.clone(),
                error_code: code.0,
                error_message: Some(message.into()),
                ..Default::default()
            },
        });
        broker_runtime::yield_now().await;
    }
    call.respond(&ShareGroupDescribeResponse { groups, ..Default::default() })
}

async fn describe(call: &Call, name: &str) -> Result<DescribedGroup<'static>, GroupError> {
    access::check_named_group(call, Operation::Describe, name)?;
    let group = coordinate::read(call, name, GroupCoordinator::describe_share_group).await??;
    let topics: BTreeSet<_> =
        group.members.iter().flat_map(|member| &member.subscribed_topic_names).collect();
    if !topics.into_iter().all(|topic| call.is_authorized(Operation::Describe, ResourceType::Topic, topic)) {
        return Err(GroupError::new(
            ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            "The group has topics that the client is not authorized to describe.",
        ));
    }
    Ok(group)
}
