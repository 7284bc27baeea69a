//! DeleteGroups (key 42): deletes empty groups and their offsets.
//!
//! Source: KIP-229, `GroupCoordinatorService.deleteGroups`.

use std::collections::BTreeSet;

use broker_runtime::join_all;
use coord::group::{GroupCoordinator, GroupReply};
use coord::security::{Operation, ResourceType};
use protocol::ErrorCode;
use protocol::messages::delete_groups::{DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse};

use crate::api::call::{Call, HandlerResult};
use crate::api::coordinate::{self, CoordinatorRequest, ReplyMode};

/// Submits one deletion per distinct group to its coordinator.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: DeleteGroupsRequest<'_> = call.decode()?;
    let mut seen = BTreeSet::new();
    let names = request.groups_names.iter().filter(|name| seen.insert(*name));
    let deletions = names.map(|name| {
        let call = &call;
        async move {
            let error_result = |error: ErrorCode| DeletableGroupResult {
                group_id: name.to_string().into(),
                error_code: error.code(),
                ..Default::default()
            };
            if let Err(denied) = call.authorize(Operation::Delete, ResourceType::Group, name) {
                return Ok(vec![error_result(denied)]);
            }
            let group_id = name.to_string();
            let delete = coordinate::submit::<GroupCoordinator, _>(
                call,
                name,
                ReplyMode::Immediate,
                CoordinatorRequest::from_call(call),
                move |coordinator, context, _| coordinator.delete_groups(context, &[group_id.into()]),
            );
            match delete.await {
                Ok(GroupReply::DeleteGroups(response)) => Ok(response.results),
                Ok(other) => Err(coordinate::unexpected_reply(call, &other)),
                Err(error) => Ok(vec![error_result(error)]),
            }
        }
    });
    let mut results = Vec::with_capacity(request.groups_names.len());
    for rows in join_all(deletions.collect::<Vec<_>>()).await {
        results.extend(rows?);
    }
    for result in results.iter_mut().filter(|result| result.error_code != 0) {
        result.error_message = Some(ErrorCode(result.error_code).message().into());
    }
    call.respond(&DeleteGroupsResponse { results, ..Default::default() })
}
