//! DescribeGroups (key 15): classic groups with their members.
//!
//! Source: KIP-1043 (errors of version 6), `GroupCoordinatorService.describeGroups`.

use std::borrow::Cow;

use coord::group::GroupCoordinator;
use coord::security::{Operation, ResourceType};
use protocol::messages::describe_groups::{DescribeGroupsRequest, DescribeGroupsResponse, DescribedGroup};

use crate::api::call::{Answer, Call};
use crate::api::coordinate::{self, CoordinatorRequest};

/// Queries each coordinator once, for all its groups.
pub async fn handle(call: Call) -> Answer {
    let request: DescribeGroupsRequest<'_> = call.decode()?;
    let version = call.version;
    let submitted = CoordinatorRequest::of(&call);
    let look = move |coordinator: &GroupCoordinator, places: &[usize]| {
        let request: DescribeGroupsRequest<'_> = submitted.decode();
        let names: Vec<Cow<'_, str>> = places.iter().map(|place| request.groups[*place].clone()).collect();
        coordinator.describe_groups(version, &names)
    };
    let found = coordinate::read_keys::<GroupCoordinator, _, _>(&call, &request.groups, look).await;
    let allowed = |name: &str| call.check(Operation::Describe, ResourceType::Group, name);
    let described = request.groups.iter().zip(found).map(|(name, found)| match allowed(name).and(found) {
        Ok(group) if request.include_authorized_operations && group.error_code == 0 => {
            DescribedGroup { authorized_operations: call.operations(ResourceType::Group, name), ..group }
        }
        Ok(group) => group,
        Err(error) => DescribedGroup {
            group_id: name.to_string().into(),
            error_code: error.code(),
            ..Default::default()
        },
    });
    call.respond(&DescribeGroupsResponse { groups: described.collect(), ..Default::default() })
}
