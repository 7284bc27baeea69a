//! PushTelemetry (key 72): a client sends its metrics.
//!
//! Source: `ClientMetricsManager.processPushTelemetryRequest`.

use coord::client_metrics::Rejection;
use protocol::ErrorCode;
use protocol::compression::Compression;
use protocol::messages::{PushTelemetryRequest, PushTelemetryResponse};

use super::client;
use crate::api::call::{Call, HandlerResult};
use crate::client_metrics::Push;

/// Validates the request, and passes its payload to the console thread for decoding.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: PushTelemetryRequest<'_> = call.decode()?;
    let error = push(&call, &request).await.err().unwrap_or(ErrorCode::NONE);
    call.respond(&PushTelemetryResponse { error_code: error.code(), ..Default::default() })
}

async fn push(call: &Call, request: &PushTelemetryRequest<'_>) -> Result<(), ErrorCode> {
    let id = request.client_instance_id;
    // Kafka reserves the ids 0 and 1.
    if id.as_u128() <= 1 {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    let requested = client::requested_metrics(call, id);
    if request.subscription_id != requested.subscription_id {
        return Err(ErrorCode::UNKNOWN_SUBSCRIPTION_ID);
    }
    let compression = Compression::from_id(request.compression_type.cast_unsigned())
        .ok_or(ErrorCode::UNSUPPORTED_COMPRESSION_TYPE)?;
    if request.metrics.len() > call.shard.config().telemetry_max_bytes.unsigned_abs() as usize {
        return Err(ErrorCode::TELEMETRY_TOO_LARGE);
    }
    // Without a subscription, clients cannot make the broker store anything.
    if requested.prefixes.is_empty() {
        return Ok(());
    }
    let collector = &call.shard.client_metrics;
    match collector.admit(id, &call.session.principal, &requested, request.terminating) {
        Err(Rejection::TooEarly) => Err(ErrorCode::THROTTLING_QUOTA_EXCEEDED),
        Err(Rejection::Terminated | Rejection::OtherPrincipal) => Err(ErrorCode::INVALID_REQUEST),
        Err(Rejection::TooManyInstances) => Ok(()),
        Ok(()) if request.metrics.is_empty() => Ok(()),
        Ok(()) => {
            // A copy, so that the queue does not hold the shard's request memory.
            let payload = request.metrics.to_vec();
            collector.submit(Push { info: client::info(call, id), requested, compression, payload }).await
        }
    }
}
