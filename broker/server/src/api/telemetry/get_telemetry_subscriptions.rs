//! GetTelemetrySubscriptions (key 71): which metrics a client should push, and how often.

use broker_runtime::random_bits;
use coord::metadata::DecideContext;
use protocol::compression::Compression;
use protocol::messages::{GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse};

use super::client;
use crate::api::call::{Call, HandlerResult};

/// The accepted compression types, in Kafka's order of preference.
const CODECS: [Compression; 4] =
    [Compression::Zstd, Compression::Lz4, Compression::Gzip, Compression::Snappy];

/// Responds from this shard's image, and stores no state for the client.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: GetTelemetrySubscriptionsRequest<'_> = call.decode()?;
    let client_instance_id = match request.client_instance_id {
        id if id.is_nil() => DecideContext { random: &mut random_bits }.new_id(),
        id => id,
    };
    let requested = client::requested_metrics(&call, client_instance_id);
    call.respond(&GetTelemetrySubscriptionsResponse {
        client_instance_id,
        subscription_id: requested.subscription_id,
        accepted_compression_types: CODECS.map(|codec| codec.id().cast_signed()).into(),
        push_interval_ms: requested.interval_ms,
        telemetry_max_bytes: call.shard.config().telemetry_max_bytes,
        // With cumulative values, a dropped push loses nothing.
        delta_temporality: false,
        requested_metrics: requested.prefixes.into_iter().map(Into::into).collect(),
        ..Default::default()
    })
}
