//! ApiVersions (key 18): the supported APIs and features.
//!
//! This is the only request that gets a response even in an unsupported version: a v0 response with
//! UNSUPPORTED_VERSION and the API list, so that the client can retry (KIP-511). Features are reported with
//! the cluster's finalized levels (KIP-584).

use broker_config::values::{ClusterId, Value};
use coord::metadata::MetadataImage;
use coord::metadata::decide::{FEATURES, finalized_levels};
use protocol::ErrorCode;
use protocol::messages::api_versions::{
    ApiVersion, ApiVersionsRequest, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey,
};

use crate::api::call::{ApiSpec, Call, HandlerResult, is_served_here};
use crate::api::table;
use crate::net::connection::ClientSoftware;
use crate::shard::Shard;

/// The highest version of ApiVersions itself.
const MAX_VERSION: i16 = 5;
/// The client's software name and version are truncated to this length.
const SOFTWARE_CHARS_MAX: usize = 128;

pub(crate) async fn handle(call: Call) -> HandlerResult {
    if !(0..=MAX_VERSION).contains(&call.version) {
        let response = node_response(&call, ErrorCode::UNSUPPORTED_VERSION, 0);
        return call.respond_in_version(&response, 0);
    }
    let request: ApiVersionsRequest<'_> = call.decode()?;
    if call.version >= 3 {
        let (name, version) = (&request.client_software_name, &request.client_software_version);
        if let Err(error) = check(&call.shard, &request) {
            return call.respond(&ApiVersionsResponse { error_code: error.code(), ..Default::default() });
        }
        // A second ApiVersions on one connection changes nothing.
        if let Some(connection) = &call.connection {
            let truncate = |text: &str| text.chars().take(SOFTWARE_CHARS_MAX).collect();
            let software = ClientSoftware { name: truncate(name), version: truncate(version) };
            let _ = connection.software.set(software);
        }
    }
    call.respond(&node_response(&call, ErrorCode::NONE, call.version))
}

/// Validates the client's software name and version, and that it has reached the intended node (KIP-1242).
fn check(shard: &Shard, request: &ApiVersionsRequest<'_>) -> Result<(), ErrorCode> {
    if !is_valid_software_name(&request.client_software_name)
        || !is_valid_software_name(&request.client_software_version)
    {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    match (request.cluster_id.as_deref(), request.node_id) {
        (None, -1) => Ok(()),
        (None, _) | (_, -1) => Err(ErrorCode::INVALID_REQUEST),
        (Some(cluster_id), node_id) => {
            // Compare the UUIDs, because nodes of one cluster may format its id differently.
            let is_same_cluster = ClusterId::read(cluster_id)
                .is_ok_and(|requested| requested.uuid == shard.image().cluster_id());
            (is_same_cluster && node_id == shard.broker_id().0)
                .then_some(())
                .ok_or(ErrorCode::REBOOTSTRAP_REQUIRED)
        }
    }
}

/// Builds the response with the APIs that this node currently serves.
fn node_response(call: &Call, error: ErrorCode, version: i16) -> ApiVersionsResponse<'static> {
    // Advertise telemetry only if there is a subscription: otherwise librdkafka logs a line, and all clients
    // poll needlessly.
    let has_subscriptions = call.shard.image().subscriptions().next().is_some();
    let is_served = |api: &ApiSpec| {
        is_served_here(&call.shard, api)
            && api.is_advertised(call.shard.config())
            && (has_subscriptions || !api.is_telemetry())
    };
    response(error, &call.shard.image(), version, is_served)
}

/// The first version that lists features whose minimum level is 0. Older clients fail on them (KAFKA-17011).
const FIRST_VERSION_WITH_LEVEL_0: i16 = 4;

fn response(
    error: ErrorCode,
    image: &MetadataImage,
    version: i16,
    is_served: impl Fn(&ApiSpec) -> bool,
) -> ApiVersionsResponse<'static> {
    let api_keys = table::SUPPORTED_APIS
        .iter()
        .filter(|api| is_served(api))
        .map(|api| ApiVersion {
            api_key: api.key as i16,
            min_version: api.min_version,
            max_version: api.max_version,
            ..Default::default()
        })
        .collect();
    let supported = FEATURES
        .iter()
        .filter(|feature| feature.min_level > 0 || version >= FIRST_VERSION_WITH_LEVEL_0)
        .map(|feature| SupportedFeatureKey {
            name: feature.name.into(),
            min_version: feature.min_level,
            max_version: feature.max_level,
            ..Default::default()
        });
    let finalized = finalized_levels(image).into_iter().map(|(name, level)| FinalizedFeatureKey {
        name: name.to_owned().into(),
        max_version_level: level,
        min_version_level: level,
        ..Default::default()
    });
    ApiVersionsResponse {
        error_code: error.code(),
        api_keys,
        supported_features: supported.collect(),
        finalized_features_epoch: image.next_offset() - 1,
        finalized_features: finalized.collect(),
        ..Default::default()
    }
}

/// Letters, digits, dots and dashes, with a letter or digit at both ends.
fn is_valid_software_name(text: &str) -> bool {
    let bytes = text.as_bytes();
    let is_inner = |b: &u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-');
    match (bytes.first(), bytes.last()) {
        (Some(first), Some(last)) => {
            first.is_ascii_alphanumeric() && last.is_ascii_alphanumeric() && bytes.iter().all(is_inner)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn software_names_follow_kip_511() {
        for good in ["apache-kafka-java", "4.1.0", "a", "v2.3.0-RC1"] {
            assert!(is_valid_software_name(good), "{good}");
        }
        for bad in ["", "-a", "a-", "a b", "ü", "a_b"] {
            assert!(!is_valid_software_name(bad), "{bad}");
        }
    }

    #[test]
    fn api_keys_are_listed_with_and_without_an_error() {
        for error in [ErrorCode::NONE, ErrorCode::UNSUPPORTED_VERSION] {
            let response = response(error, &MetadataImage::new(), 0, |_| true);
            assert_eq!(response.error_code, error.code());
            assert!(response.api_keys.iter().any(|key| key.api_key == 18 && key.max_version == MAX_VERSION));
        }
    }
}
