//! DescribeAcls (key 29): the ACL bindings that match a filter, grouped by resource.
//!
//! Source: `AclApis.handleDescribeAcls`.

use coord::security::Operation;
use protocol::messages::describe_acls::{
    AclDescription, DescribeAclsRequest, DescribeAclsResource, DescribeAclsResponse,
};

use super::acls::{self, WireFilter};
use crate::api::call::{Call, HandlerResult};

/// Responds from this shard's image.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: DescribeAclsRequest<'_> = call.decode()?;
    let filter = WireFilter {
        resource_type: request.resource_type_filter,
        resource_name: &request.resource_name_filter,
        pattern_type: request.pattern_type_filter,
        principal: &request.principal_filter,
        host: &request.host_filter,
        operation: request.operation,
        permission: request.permission_type,
    };
    let allowed = acls::check(&call, Operation::Describe).map_err(|(code, text)| (code, text.to_owned()));
    let filter = allowed.and_then(|()| filter.parse().map_err(|error| (error.code(), error.to_string())));
    let filter = match filter {
        Ok(filter) => filter,
        Err((error, message)) => {
            return call.respond(&DescribeAclsResponse {
                error_code: error.code(),
                error_message: Some(message.into()),
                ..Default::default()
            });
        }
    };
    let image = call.shard.image();
    let mut resources: Vec<DescribeAclsResource<'_>> = Vec::new();
    for entry in image.security().acls.find(&filter) {
        let (resource_type, pattern_type) = (entry.resource_type.wire(), entry.pattern_type.wire());
        let is_same = |last: &DescribeAclsResource<'_>| {
            last.resource_type == resource_type
                && last.pattern_type == pattern_type
                && last.resource_name == entry.resource_name.as_str()
        };
        if !resources.last().is_some_and(is_same) {
            resources.push(DescribeAclsResource {
                resource_type,
                resource_name: entry.resource_name.as_str().into(),
                pattern_type,
                ..Default::default()
            });
        }
        resources.last_mut().expect("a resource was pushed above").acls.push(AclDescription {
            principal: entry.principal.as_str().into(),
            host: entry.host.as_str().into(),
            operation: entry.operation.wire(),
            permission_type: entry.permission.wire(),
            ..Default::default()
        });
    }
    call.respond(&DescribeAclsResponse { error_message: None, resources, ..Default::default() })
}
