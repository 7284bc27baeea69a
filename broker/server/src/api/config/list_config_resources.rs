//! ListConfigResources (key 74): the resources that have configs (KIP-1142). Version 0 lists only client
//! metrics subscriptions (KIP-714).

use std::borrow::Cow;

use coord::config::ConfigResourceType;
use coord::metadata::MetadataImage;
use coord::security::Operation;
use protocol::ErrorCode;
use protocol::messages::list_config_resources::{
    ConfigResource, ListConfigResourcesRequest, ListConfigResourcesResponse,
};

use crate::api::call::{Call, HandlerResult};

/// Responds from this shard's image.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: ListConfigResourcesRequest<'_> = call.decode()?;
    if let Err(denied) = call.authorize_cluster(Operation::DescribeConfigs) {
        return call
            .respond(&ListConfigResourcesResponse { error_code: denied.code(), ..Default::default() });
    }
    let requested_types = match (call.version, request.resource_types.is_empty()) {
        (0, _) => Some(vec![ConfigResourceType::ClientMetrics]),
        (_, true) => Some(ConfigResourceType::ALL.to_vec()),
        _ => request.resource_types.iter().map(|number| ConfigResourceType::from_wire(*number)).collect(),
    };
    let Some(requested_types) = requested_types else {
        let error_code = ErrorCode::UNSUPPORTED_VERSION.code();
        return call.respond(&ListConfigResourcesResponse { error_code, ..Default::default() });
    };
    let image = call.shard.image();
    let config_resources = requested_types.into_iter().flat_map(|kind| {
        names(&image, kind).into_iter().map(move |resource_name| ConfigResource {
            resource_name,
            resource_type: kind.wire(),
            ..Default::default()
        })
    });
    call.respond(&ListConfigResourcesResponse {
        config_resources: config_resources.collect(),
        ..Default::default()
    })
}

/// The names of all resources of a type. Groups are listed only if they have config overrides.
fn names(image: &MetadataImage, kind: ConfigResourceType) -> Vec<Cow<'_, str>> {
    match kind {
        ConfigResourceType::Topic => image.topics().map(|topic| Cow::Borrowed(&*topic.name)).collect(),
        ConfigResourceType::Broker | ConfigResourceType::BrokerLogger => {
            image.brokers().map(|broker| Cow::Owned(broker.id.to_string())).collect()
        }
        ConfigResourceType::Group => {
            let groups = image.configured_resources().filter(|(resource_type, ..)| *resource_type == kind);
            groups.map(|(_, name, _)| Cow::Borrowed(name)).collect()
        }
        ConfigResourceType::ClientMetrics => image.subscriptions().map(|(name, _)| name.into()).collect(),
    }
}
