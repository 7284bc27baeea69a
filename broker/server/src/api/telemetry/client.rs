//! The sender of a telemetry request.

use std::net::SocketAddr;

use coord::client_metrics::RequestedMetrics;
use coord::config::subscription::ClientInstance;
use uuid::Uuid;

use crate::api::call::Call;
use crate::client_metrics::InstanceInfo;

/// The length to which client ids and principals are truncated in metric labels.
const LABEL_BYTES_MAX: usize = 256;

/// The metrics that the matching subscriptions request from client instance `id`.
pub(super) fn requested_metrics(call: &Call, id: Uuid) -> RequestedMetrics {
    let (software_name, software_version) = software(call);
    let port = call.connection.as_ref().map_or(0, |connection| connection.peer.port());
    let source = SocketAddr::new(call.client_address(), port);
    let client = ClientInstance { id, client_id: &call.client_id(), software_name, software_version, source };
    call.shard.metrics_subscriptions.borrow_mut().for_client(&call.shard.image(), &client)
}

/// The labels that identify client instance `id` to operators.
pub(super) fn info(call: &Call, id: Uuid) -> InstanceInfo {
    let label = |text: &str| text[..text.floor_char_boundary(LABEL_BYTES_MAX)].to_owned();
    let (name, version) = software(call);
    InstanceInfo {
        id: protocol::uuid_text(id),
        client_id: label(&call.client_id()),
        software: format!("{name} {version}"),
        address: call.client_address().to_canonical().to_string(),
        principal: label(call.session.principal.as_str()),
    }
}

fn software(call: &Call) -> (&str, &str) {
    let software = call.connection.as_ref().and_then(|connection| connection.software.get());
    software.map_or(("unknown", "unknown"), |software| (&software.name, &software.version))
}
