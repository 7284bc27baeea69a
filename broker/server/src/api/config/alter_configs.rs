//! AlterConfigs (key 33): all configs of a resource are replaced by those of the request.
//!
//! Superseded by IncrementalAlterConfigs. Source: `ConfigurationControlManager.legacyAlterConfigs`.

use coord::metadata::decide::ConfigEdit;
use protocol::messages::alter_configs::{
    AlterConfigsRequest, AlterConfigsResourceResponse, AlterConfigsResponse,
};

use super::configs::{self, DeniedResource, ResourceEdit};
use crate::api::call::{Call, HandlerResult};

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: AlterConfigsRequest<'_> = call.decode()?;
    let resources = request.resources.iter().map(|resource| {
        let configs = resource.configs.iter();
        let entries = configs.map(|c| (c.name.to_string(), c.value.as_deref().map(str::to_owned))).collect();
        ResourceEdit {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.to_string(),
            edit: Ok(ConfigEdit::Replace(entries)),
        }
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
    call.respond(&AlterConfigsResponse { responses: responses.collect(), ..Default::default() })
}

/// Removes the resources that the client may not alter, before the request is forwarded.
pub(crate) fn take_denied(call: &Call, request: &mut AlterConfigsRequest<'_>) -> Vec<DeniedResource> {
    configs::take_denied(call, &mut request.resources, |resource| {
        (resource.resource_type, &*resource.resource_name)
    })
}

/// Adds the errors of the denied resources to the controller's response.
pub(crate) fn amend_response(_: &Call, response: &mut AlterConfigsResponse<'_>, denied: Vec<DeniedResource>) {
    configs::add_denied(&mut response.responses, denied, |resource| AlterConfigsResourceResponse {
        error_code: resource.error.code(),
        error_message: Some(resource.error.message().into()),
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.into(),
        ..Default::default()
    });
}
