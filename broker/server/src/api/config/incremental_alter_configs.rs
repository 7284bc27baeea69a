//! IncrementalAlterConfigs (key 44): sets or deletes individual configs, or appends to or subtracts from list
//! values (KIP-339).
//!
//! Rules and messages are those of `coord::metadata::decide`. Source:
//! `ConfigurationControlManager.incrementalAlterConfigs`, `ConfigAdminManager`.

use coord::CoordError;
use coord::metadata::decide::{ConfigChange, ConfigEdit, ConfigOp};
use protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterConfigsResourceResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};

use super::configs::{self, DeniedResource, ResourceEdit};
use crate::api::call::{Call, HandlerResult};

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: IncrementalAlterConfigsRequest<'_> = call.decode()?;
    let resources = request.resources.iter().map(|resource| ResourceEdit {
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.to_string(),
        edit: edit(resource),
    });
    let outcomes = configs::alter(&call, resources.collect(), request.validate_only).await;
    let responses = request.resources.iter().zip(outcomes).map(|(resource, outcome)| {
        let (error_code, error_message) = configs::code_and_message(outcome);
        AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.as_ref().into(),
            ..Default::default()
        }
    });
    call.respond(&IncrementalAlterConfigsResponse { responses: responses.collect(), ..Default::default() })
}

fn edit(resource: &AlterConfigsResource<'_>) -> Result<ConfigEdit, CoordError> {
    let changes = resource.configs.iter().map(|config| {
        let unknown = || {
            let text = format!("Unknown operation {} on config {}", config.config_operation, config.name);
            CoordError::InvalidRequest(text)
        };
        Ok(ConfigChange {
            name: config.name.to_string(),
            op: ConfigOp::from_wire(config.config_operation).ok_or_else(unknown)?,
            value: config.value.as_deref().map(str::to_owned),
        })
    });
    Ok(ConfigEdit::Incremental(changes.collect::<Result<_, _>>()?))
}

/// Removes the resources that the client may not alter, before the request is forwarded.
pub(crate) fn take_denied(
    call: &Call,
    request: &mut IncrementalAlterConfigsRequest<'_>,
) -> Vec<DeniedResource> {
    configs::take_denied(call, &mut request.resources, |resource| {
        (resource.resource_type, &*resource.resource_name)
    })
}

/// Adds the errors of the denied resources to the controller's response.
pub(crate) fn amend_response(
    _: &Call,
    response: &mut IncrementalAlterConfigsResponse<'_>,
    denied: Vec<DeniedResource>,
) {
    configs::add_denied(&mut response.responses, denied, |resource| AlterConfigsResourceResponse {
        error_code: resource.error.code(),
        error_message: Some(resource.error.message().into()),
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.into(),
        ..Default::default()
    });
}
