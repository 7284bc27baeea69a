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

use super::configs::{self, LocalResult, ResourceEdit};
use crate::api::call::{Call, HandlerResult};

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: IncrementalAlterConfigsRequest<'_> = call.decode()?;
    let resources = request.resources.iter().map(resource_edit);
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

fn resource_edit(resource: &AlterConfigsResource<'_>) -> ResourceEdit {
    ResourceEdit {
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.to_string(),
        edit: edit(resource),
    }
}

/// Handles and removes denied resources and loggers, before the request is forwarded.
pub(crate) fn take_local(call: &Call, request: &mut IncrementalAlterConfigsRequest<'_>) -> Vec<LocalResult> {
    configs::take_local(call, &mut request.resources, request.validate_only, resource_edit)
}

/// Adds the local results to the controller's response.
pub(crate) fn amend_response(
    _: &Call,
    response: &mut IncrementalAlterConfigsResponse<'_>,
    local: Vec<LocalResult>,
) {
    configs::add_local(&mut response.responses, local, |resource| {
        let (error_code, error_message) = configs::code_and_message(resource.outcome);
        AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.into(),
            ..Default::default()
        }
    });
}
