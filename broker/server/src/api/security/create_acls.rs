//! CreateAcls (key 30): adds ACL bindings. Adding an existing one succeeds.
//!
//! Source: `AclApis.handleCreateAcls`, `AclControlManager.createAcls`.

use broker_engine::controller;
use coord::CoordError;
use coord::security::{AclBinding, Operation, PatternType, Permission, ResourceType};
use protocol::ErrorCode;
use protocol::messages::create_acls::{
    AclCreation, AclCreationResult, CreateAclsRequest, CreateAclsResponse,
};

use super::acls;
use crate::api::call::{Call, HandlerResult};

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: CreateAclsRequest<'_> = call.decode()?;
    let error_response = |error: ErrorCode, message: &str| {
        let rows = request.creations.iter().map(|_| row(error, Some(message.to_owned())));
        CreateAclsResponse { results: rows.collect(), ..Default::default() }
    };
    if let Err((error, message)) = acls::check(&call, Operation::Alter) {
        return call.respond(&error_response(error, message));
    }
    let entries = request.creations.iter().map(binding).collect();
    match controller::commands::create_acls(&call.shard, entries).await {
        Ok(outcomes) => {
            let rows = outcomes.into_iter().map(|outcome| match outcome {
                Ok(()) => row(ErrorCode::NONE, None),
                Err(error) => row(error.code(), Some(error.to_string())),
            });
            call.respond(&CreateAclsResponse { results: rows.collect(), ..Default::default() })
        }
        Err(error) => call.respond(&error_response(error.code(), &error.to_string())),
    }
}

fn row(error: ErrorCode, message: Option<String>) -> AclCreationResult<'static> {
    AclCreationResult {
        error_code: error.code(),
        error_message: message.map(Into::into),
        ..Default::default()
    }
}

fn binding(creation: &AclCreation<'_>) -> Result<AclBinding, CoordError> {
    let invalid = |field: &str, number: i8| CoordError::InvalidRequest(format!("Invalid {field} {number}"));
    let AclCreation { resource_type, resource_pattern_type, operation, permission_type, .. } = creation;
    Ok(AclBinding {
        resource_type: ResourceType::from_wire(*resource_type)
            .ok_or_else(|| invalid("resourceType", *resource_type))?,
        resource_name: creation.resource_name.to_string(),
        pattern_type: PatternType::from_wire(*resource_pattern_type)
            .ok_or_else(|| invalid("patternType", *resource_pattern_type))?,
        principal: creation.principal.to_string(),
        host: creation.host.to_string(),
        operation: Operation::from_wire(*operation).ok_or_else(|| invalid("operation", *operation))?,
        permission: Permission::from_wire(*permission_type)
            .ok_or_else(|| invalid("permissionType", *permission_type))?,
    })
}
