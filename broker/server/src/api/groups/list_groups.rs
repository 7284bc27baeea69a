//! ListGroups (key 16): all groups, optionally filtered by state (v4+) or type (v5+).
//!
//! Source: KIP-518, KIP-848, `GroupCoordinatorService.listGroups`.

use coord::group::GroupCoordinator;
use coord::security::acl::CLUSTER_NAME;
use coord::security::{Operation, ResourceType};
use protocol::messages::list_groups::{ListGroupsRequest, ListGroupsResponse};

use crate::api::call::{Call, HandlerResult};
use crate::api::coordinate::{self, CoordinatorRequest};

/// Queries all local coordinators. As in Kafka, one that is still loading fails the whole request.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let _: ListGroupsRequest<'_> = call.decode()?;
    let request = CoordinatorRequest::from_call(&call);
    let list = move |coordinator: &GroupCoordinator| {
        let request: ListGroupsRequest<'_> = request.decode();
        let states: Vec<_> = request.states_filter.iter().map(|state| state.trim().into()).collect();
        coordinator.list_groups(&states, &request.types_filter)
    };
    let response = match coordinate::read_all::<GroupCoordinator, _, _>(&call.shard, list).await {
        Ok(found) => {
            let may_describe_cluster =
                call.is_authorized(Operation::Describe, ResourceType::Cluster, CLUSTER_NAME);
            let is_visible = |name: &str| {
                may_describe_cluster || call.is_authorized(Operation::Describe, ResourceType::Group, name)
            };
            let groups = found.into_iter().flatten().filter(|group| is_visible(&group.group_id));
            ListGroupsResponse { groups: groups.collect(), ..Default::default() }
        }
        Err(error) => ListGroupsResponse { error_code: error.code(), ..Default::default() },
    };
    call.respond(&response)
}
