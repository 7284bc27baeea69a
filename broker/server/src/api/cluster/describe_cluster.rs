//! DescribeCluster (key 60): cluster id, controller, brokers (KIP-700, KIP-919, KIP-1073).

use std::borrow::Cow;

use coord::metadata::MetadataImage;
use protocol::ErrorCode;
use protocol::messages::describe_cluster::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse,
};

use crate::api::call::{Call, HandlerResult};
use crate::api::topics::metadata::cluster_operations;

const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

/// Responds from this shard's image. A controller-only node lists only itself.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: DescribeClusterRequest<'_> = call.decode()?;
    let image = call.shard.image();
    let is_broker = call.shard.config().process_roles.broker();
    let local_type = if is_broker { BROKERS } else { CONTROLLERS };
    if let Some(response) = endpoint_mismatch(local_type, request.endpoint_type) {
        return call.respond(&response);
    }
    let (brokers, controller_id) = match is_broker {
        true => {
            let brokers = brokers(&image, call.listener(), request.include_fenced_brokers);
            (brokers, call.shard.metadata.controller_id(&image))
        }
        false => (vec![this_controller(&call)], call.shard.broker_id().0),
    };
    call.respond(&DescribeClusterResponse {
        endpoint_type: local_type,
        cluster_id: Cow::Owned(call.shard.broker.cluster_id_text(image.cluster_id())),
        controller_id,
        brokers,
        cluster_authorized_operations: cluster_operations(
            &call,
            request.include_cluster_authorized_operations,
        ),
        ..Default::default()
    })
}

/// Returns the error response if the requested endpoint type is not this node's.
fn endpoint_mismatch(local_type: i8, requested_type: i8) -> Option<DescribeClusterResponse<'static>> {
    let (error, text) = match requested_type {
        _ if requested_type == local_type => return None,
        BROKERS | CONTROLLERS => {
            let name = |endpoint_type| if endpoint_type == BROKERS { "BROKER" } else { "CONTROLLER" };
            let (local_type, requested_type) = (name(local_type), name(requested_type));
            let text = format!(
                "The request was sent to an endpoint of type {local_type}, but we wanted an endpoint of type {requested_type}"
            );
            (ErrorCode::MISMATCHED_ENDPOINT_TYPE, text)
        }
        other => (ErrorCode::UNSUPPORTED_ENDPOINT_TYPE, format!("Unsupported endpoint type {other}")),
    };
    Some(DescribeClusterResponse {
        error_code: error.code(),
        error_message: Some(Cow::Owned(text)),
        endpoint_type: requested_type,
        ..Default::default()
    })
}

fn brokers<'i>(
    image: &'i MetadataImage,
    listener: &str,
    include_fenced: bool,
) -> Vec<DescribeClusterBroker<'i>> {
    let visible = image.brokers().filter(|broker| !broker.fenced || include_fenced);
    visible
        .filter_map(|broker| {
            let endpoint = broker.endpoint(listener)?;
            Some(DescribeClusterBroker {
                broker_id: broker.id.0,
                host: Cow::Borrowed(&endpoint.host),
                port: i32::from(endpoint.port),
                rack: broker.rack.as_deref().map(Cow::Borrowed),
                is_fenced: broker.fenced,
                ..Default::default()
            })
        })
        .collect()
}

/// Describes this controller. Clients need only one, because requests are forwarded to the active controller.
/// The client endpoints of the other controllers are not in the metadata.
fn this_controller(call: &Call) -> DescribeClusterBroker<'_> {
    let advertised = &call.local_listener().advertised;
    DescribeClusterBroker {
        broker_id: call.shard.broker_id().0,
        host: Cow::Borrowed(&advertised.host),
        port: i32::from(advertised.port),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mismatched_endpoint_type_is_rejected() {
        let error = |local_type, requested_type| {
            endpoint_mismatch(local_type, requested_type).map(|response| ErrorCode(response.error_code))
        };
        assert_eq!(error(BROKERS, BROKERS), None);
        assert_eq!(error(CONTROLLERS, CONTROLLERS), None);
        assert_eq!(error(BROKERS, CONTROLLERS), Some(ErrorCode::MISMATCHED_ENDPOINT_TYPE));
        assert_eq!(error(CONTROLLERS, BROKERS), Some(ErrorCode::MISMATCHED_ENDPOINT_TYPE));
        assert_eq!(error(CONTROLLERS, 3), Some(ErrorCode::UNSUPPORTED_ENDPOINT_TYPE));
        let text = endpoint_mismatch(CONTROLLERS, BROKERS).and_then(|response| response.error_message);
        let expected = "The request was sent to an endpoint of type CONTROLLER, but we wanted an endpoint of type BROKER";
        assert_eq!(text.as_deref(), Some(expected));
    }
}
