//! AlterConfigs (key 33): all configs of a resource are replaced by those of the request.
//!
//! Superseded by IncrementalAlterConfigs. Source: `ConfigurationControlManager.legacyAlterConfigs`.

use coord::metadata::decide::ConfigEdit;
use protocol::messages::alter_configs::{
    AlterConfigsRequest, AlterConfigsResource, AlterConfigsResourceResponse, AlterConfigsResponse,
};

use super::configs::{self, LocalResult, ResourceEdit};
use crate::api::call::{Call, HandlerResult};

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: AlterConfigsRequest<'_> = call.decode()?;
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
    call.respond(&AlterConfigsResponse { responses: responses.collect(), ..Default::default() })
}

fn resource_edit(resource: &AlterConfigsResource<'_>) -> ResourceEdit {
    let entries =
        resource.configs.iter().map(|c| (c.name.to_string(), c.value.as_deref().map(str::to_owned)));
    ResourceEdit {
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.to_string(),
        edit: Ok(ConfigEdit::Replace(entries.collect())),
    }
}

/// Handles and removes denied resources and loggers, before the request is forwarded.
pub(crate) fn take_local(call: &Call, request: &mut AlterConfigsRequest<'_>) -> Vec<LocalResult> {
    configs::take_local(call, &mut request.resources, request.validate_only, resource_edit)
}

/// Adds the local results to the controller's response.
pub(crate) fn amend_response(_: &Call, response: &mut AlterConfigsResponse<'_>, local: Vec<LocalResult>) {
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
