//! Code shared by AlterConfigs and IncrementalAlterConfigs. Each resource succeeds or fails independently.

use std::borrow::Cow;

use broker_engine::controller;
use coord::CoordError;
use coord::config::ConfigResourceType;
use coord::metadata::decide::{AlterConfigs, ConfigEdit};
use coord::security::{Operation, ResourceType};
use protocol::ErrorCode;

use super::{dead_letters, loggers};
use crate::api::call::Call;

/// The error code and message for a resource that was not changed.
pub(crate) type ResourceError = (ErrorCode, String);

/// A resource of the request, with its edit or the reason why the edit is invalid.
pub(crate) struct ResourceEdit {
    pub resource_type: i8,
    pub resource_name: String,
    pub edit: Result<ConfigEdit, CoordError>,
}

/// Alters the configs and returns one result per resource, in request order.
pub(crate) async fn alter(
    call: &Call,
    resources: Vec<ResourceEdit>,
    validate_only: bool,
) -> Vec<Result<(), ResourceError>> {
    let mut outcomes = Vec::with_capacity(resources.len());
    let mut commands = Vec::with_capacity(resources.len());
    for mut resource in resources {
        let operation = Operation::AlterConfigs;
        if let Err(denied) =
            authorize_configs(call, operation, resource.resource_type, &resource.resource_name)
        {
            outcomes.push(Some(Err((denied, denied.message().to_owned()))));
            continue;
        }
        if resource.resource_type == ConfigResourceType::BrokerLogger.wire() {
            let node_id = call.shard.broker_id().0;
            let outcome = loggers::alter(&resource.resource_name, node_id, resource.edit, validate_only);
            outcomes.push(Some(outcome));
            continue;
        }
        if resource.resource_type == ConfigResourceType::Group.wire()
            && let Ok(edit) = &mut resource.edit
            && let Err(denied) = dead_letters::authorize(call, &resource.resource_name, edit)
        {
            outcomes.push(Some(Err(denied)));
            continue;
        }
        match command(call, resource) {
            Ok(command) => {
                // Filled in below from the controller's reply.
                outcomes.push(None);
                commands.push(command);
            }
            Err(error) => outcomes.push(Some(Err((error.code(), error.to_string())))),
        }
    }
    let count = commands.len();
    let command_results = match controller::alter_configs(&call.shard, commands, validate_only).await {
        Ok(reply) => reply
            .into_iter()
            .map(|outcome| outcome.map_err(|error| (error.code(), error.to_string())))
            .collect::<Vec<_>>(),
        Err(error) => vec![Err((error.code(), error.to_string())); count],
    };
    let mut command_results = command_results.into_iter();
    outcomes
        .into_iter()
        .map(|outcome| {
            outcome.unwrap_or_else(|| command_results.next().expect("an outcome for each command"))
        })
        .collect()
}

/// The result of a resource that is not forwarded to the controller.
pub(crate) struct LocalResult {
    /// The resource's index in the request.
    pub index: usize,
    pub resource_type: i8,
    pub resource_name: String,
    pub outcome: Result<(), ResourceError>,
}

/// Removes the resources that this node handles itself: it rejects those that the client may not alter, and
/// alters its own loggers.
pub(crate) fn take_local<R>(
    call: &Call,
    resources: &mut Vec<R>,
    validate_only: bool,
    to_edit: impl Fn(&R) -> ResourceEdit,
) -> Vec<LocalResult> {
    let mut local = Vec::new();
    for (index, resource) in std::mem::take(resources).into_iter().enumerate() {
        let ResourceEdit { resource_type, resource_name, edit } = to_edit(&resource);
        let outcome = match authorize_configs(call, Operation::AlterConfigs, resource_type, &resource_name) {
            Err(denied) => Err((denied, denied.message().to_owned())),
            Ok(()) if resource_type == ConfigResourceType::BrokerLogger.wire() => {
                loggers::alter(&resource_name, call.shard.broker_id().0, edit, validate_only)
            }
            Ok(()) => {
                resources.push(resource);
                continue;
            }
        };
        local.push(LocalResult { index, resource_type, resource_name, outcome });
    }
    local
}

/// Merges the local results into the controller's, in the order of the request.
pub(crate) fn add_local<R>(results: &mut Vec<R>, local: Vec<LocalResult>, result: impl Fn(LocalResult) -> R) {
    let mut forwarded = std::mem::take(results).into_iter();
    for resource in local {
        results.extend(forwarded.by_ref().take(resource.index.saturating_sub(results.len())));
        results.push(result(resource));
    }
    results.extend(forwarded);
}

/// Authorizes describing or altering the configs of a resource. Brokers, loggers and client metrics require
/// the permission on the cluster.
pub(crate) fn authorize_configs(
    call: &Call,
    operation: Operation,
    resource_type: i8,
    name: &str,
) -> Result<(), ErrorCode> {
    match ConfigResourceType::from_wire(resource_type) {
        Some(ConfigResourceType::Topic) => call.authorize(operation, ResourceType::Topic, name),
        Some(ConfigResourceType::Group) => call.authorize(operation, ResourceType::Group, name),
        _ => call.authorize_cluster(operation),
    }
}

/// Converts a result into the error fields of a response.
pub(crate) fn code_and_message(outcome: Result<(), ResourceError>) -> (i16, Option<Cow<'static, str>>) {
    match outcome {
        Ok(()) => (0, None),
        Err((code, message)) => (code.code(), Some(message.into())),
    }
}

fn command(call: &Call, resource: ResourceEdit) -> Result<AlterConfigs, CoordError> {
    let unknown = || CoordError::InvalidRequest(format!("Unknown resource type {}", resource.resource_type));
    let resource_type = ConfigResourceType::from_wire(resource.resource_type).ok_or_else(unknown)?;
    if resource_type == ConfigResourceType::Broker {
        check_broker_id(&resource.resource_name, call.received_by.0)?;
    }
    let edit = resource.edit?;
    Ok(AlterConfigs { resource_type, resource_name: resource.resource_name, edit })
}

/// A broker's configs must be altered through that broker. The empty name is the cluster-wide default.
fn check_broker_id(name: &str, node_id: i32) -> Result<(), CoordError> {
    match name.parse::<i32>() {
        Ok(id) if id != node_id => Err(CoordError::InvalidRequest(format!(
            "Unexpected broker id, expected {node_id}, but received {name}"
        ))),
        _ => Ok(()),
    }
}
