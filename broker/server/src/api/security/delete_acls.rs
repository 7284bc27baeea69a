//! DeleteAcls (key 31): removes the ACL bindings that match the filters.
//!
//! Source: `AclApis.handleDeleteAcls`, `AclControlManager.deleteAcls`.

use broker_engine::controller;
use coord::security::{AclBinding, Operation};
use protocol::ErrorCode;
use protocol::messages::delete_acls::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest, DeleteAclsResponse,
};

use super::acls::{self, WireFilter};
use crate::api::call::{Call, HandlerResult};

/// Each filter succeeds or fails independently.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: DeleteAclsRequest<'_> = call.decode()?;
    let error_result = |error: ErrorCode, message: String| DeleteAclsFilterResult {
        error_code: error.code(),
        error_message: Some(message.into()),
        ..Default::default()
    };
    if let Err((error, message)) = acls::check(&call, Operation::Alter) {
        let rows = request.filters.iter().map(|_| error_result(error, message.to_owned()));
        return call.respond(&DeleteAclsResponse { filter_results: rows.collect(), ..Default::default() });
    }
    let filters: Vec<_> = request
        .filters
        .iter()
        .map(|filter| {
            let filter = WireFilter {
                resource_type: filter.resource_type_filter,
                resource_name: &filter.resource_name_filter,
                pattern_type: filter.pattern_type_filter,
                principal: &filter.principal_filter,
                host: &filter.host_filter,
                operation: filter.operation,
                permission: filter.permission_type,
            };
            filter.parse()
        })
        .collect();
    let valid_filters = filters.iter().filter_map(|filter| filter.as_ref().ok().cloned()).collect();
    let (mut deleted, error) = match controller::commands::delete_acls(&call.shard, valid_filters).await {
        Ok(deleted) => (deleted.into_iter(), None),
        Err(error) => (Vec::new().into_iter(), Some(error)),
    };
    let filter_results = filters.into_iter().map(|filter| match (filter, &error) {
        (Err(error), _) => error_result(error.code(), error.to_string()),
        (_, Some(error)) => error_result(error.code(), error.to_string()),
        (Ok(_), None) => DeleteAclsFilterResult {
            error_message: None,
            matching_acls: deleted.next().into_iter().flatten().map(matching_acl).collect(),
            ..Default::default()
        },
    });
    call.respond(&DeleteAclsResponse { filter_results: filter_results.collect(), ..Default::default() })
}

fn matching_acl(entry: AclBinding) -> DeleteAclsMatchingAcl<'static> {
    DeleteAclsMatchingAcl {
        error_message: None,
        resource_type: entry.resource_type.wire(),
        resource_name: entry.resource_name.into(),
        pattern_type: entry.pattern_type.wire(),
        principal: entry.principal.into(),
        host: entry.host.into(),
        operation: entry.operation.wire(),
        permission_type: entry.permission.wire(),
        ..Default::default()
    }
}
