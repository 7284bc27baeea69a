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
pub(crate) type Refused = (ErrorCode, String);

/// A resource of the request, with its edit or the reason why the edit is invalid.
pub(crate) struct Requested {
    pub resource_type: i8,
    pub resource_name: String,
    pub edit: Result<ConfigEdit, CoordError>,
}

/// Alters the configs and returns one result per resource, in request order.
pub(crate) async fn alter(
    call: &Call,
    resources: Vec<Requested>,
    validate_only: bool,
) -> Vec<Result<(), Refused>> {
    let mut outcomes = Vec::with_capacity(resources.len());
    let mut commands = Vec::with_capacity(resources.len());
    for mut resource in resources {
        let right = Operation::AlterConfigs;
        if let Err(refused) = check_configs(call, right, resource.resource_type, &resource.resource_name) {
            outcomes.push(Some(Err((refused, refused.message().to_owned()))));
            continue;
        }
        if resource.resource_type == ConfigResourceType::BrokerLogger.wire() {
            let node_id = call.received_by.0;
            let outcome = loggers::alter(&resource.resource_name, node_id, resource.edit, validate_only);
            outcomes.push(Some(outcome));
            continue;
        }
        if resource.resource_type == ConfigResourceType::Group.wire()
            && let Ok(edit) = &mut resource.edit
            && let Err(refused) = dead_letters::authorize(call, &resource.resource_name, edit)
        {
            outcomes.push(Some(Err(refused)));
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
    let decided = match controller::alter_configs(&call.shard, commands, validate_only).await {
        Ok(reply) => reply
            .into_iter()
            .map(|outcome| outcome.map_err(|error| (error.code(), error.to_string())))
            .collect::<Vec<_>>(),
        Err(error) => vec![Err((error.code(), error.to_string())); count],
    };
    let mut decided = decided.into_iter();
    outcomes
        .into_iter()
        .map(|outcome| outcome.unwrap_or_else(|| decided.next().expect("an outcome for each command")))
        .collect()
}

/// A resource that the client may not alter.
pub(crate) struct Denied {
    /// The resource's index in the request.
    pub index: usize,
    pub resource_type: i8,
    pub resource_name: String,
    pub error: ErrorCode,
}

/// Removes the resources that the client may not alter. `identify` returns a resource's type and name.
pub(crate) fn take_denied<R>(
    call: &Call,
    resources: &mut Vec<R>,
    identify: impl Fn(&R) -> (i8, &str),
) -> Vec<Denied> {
    let (mut denied, mut index) = (Vec::new(), 0);
    resources.retain(|resource| {
        let (resource_type, name) = identify(resource);
        let checked = check_configs(call, Operation::AlterConfigs, resource_type, name);
        if let Err(error) = checked {
            denied.push(Denied { index, resource_type, resource_name: name.to_owned(), error });
        }
        index += 1;
        checked.is_ok()
    });
    denied
}

/// Adds a result for each denied resource, so that all are in the order of the request.
pub(crate) fn add_denied<R>(results: &mut Vec<R>, denied: Vec<Denied>, result: impl Fn(Denied) -> R) {
    let mut allowed = std::mem::take(results).into_iter();
    for resource in denied {
        results.extend(allowed.by_ref().take(resource.index.saturating_sub(results.len())));
        results.push(result(resource));
    }
    results.extend(allowed);
}

/// Authorizes describing or altering the configs of a resource. Brokers, loggers and client metrics require
/// the permission on the cluster.
pub(crate) fn check_configs(
    call: &Call,
    operation: Operation,
    resource_type: i8,
    name: &str,
) -> Result<(), ErrorCode> {
    match ConfigResourceType::from_wire(resource_type) {
        Some(ConfigResourceType::Topic) => call.check(operation, ResourceType::Topic, name),
        Some(ConfigResourceType::Group) => call.check(operation, ResourceType::Group, name),
        _ => call.check_cluster(operation),
    }
}

/// Converts a result into the error fields of a response.
pub(crate) fn code_and_message(outcome: Result<(), Refused>) -> (i16, Option<Cow<'static, str>>) {
    match outcome {
        Ok(()) => (0, None),
        Err((code, message)) => (code.code(), Some(message.into())),
    }
}

fn command(call: &Call, resource: Requested) -> Result<AlterConfigs, CoordError> {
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
