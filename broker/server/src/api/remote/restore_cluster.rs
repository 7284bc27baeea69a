//! RestoreCluster (key 20033): begins a restore, or reports its progress.

use std::future::ready;
use std::rc::Rc;

use broker_engine::controller::CONTROLLER_SHARD;
use broker_engine::remote::backup::{BackupError, RestoreOptions, Selector, progress, restore};
use coord::security::Operation;
use protocol::ErrorCode;
use protocol::messages::{RestoreClusterRequest, RestoreClusterResponse};

use crate::api::call::{Call, HandlerResult};

/// Responds when the restore has started, or with its progress if the request has no `url`.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: RestoreClusterRequest<'_> = call.decode()?;
    call.respond(&execute(&call, &request).await.unwrap_or_else(|BackupError(code, message)| {
        RestoreClusterResponse {
            error_code: code.0,
            error_message: Some(message.into()),
            ..Default::default()
        }
    }))
}

async fn execute(
    call: &Call,
    request: &RestoreClusterRequest<'_>,
) -> Result<RestoreClusterResponse<'static>, BackupError> {
    call.authorize_cluster(Operation::Alter).map_err(super::denied)?;
    let Some(url) = &request.url else {
        let report = call.shard.mesh.call(CONTROLLER_SHARD, |shard| ready(progress(&**shard))).await?;
        return Ok(RestoreClusterResponse {
            is_restoring: report.is_busy,
            done_bytes: report.done_bytes as i64,
            total_bytes: report.total_bytes as i64,
            obstacle: report.error.map(Into::into),
            ..Default::default()
        });
    };
    // A restore does not copy chunks, so the source must be the cluster's own bucket.
    let configured_url = call.shard.config().remote_url.as_deref().unwrap_or("not set");
    if configured_url.trim().trim_end_matches('/') != url.trim().trim_end_matches('/') {
        return Err(BackupError(
            ErrorCode::INVALID_REQUEST,
            format!(
                "The nodes must be started with that remote_url, but it is {}.",
                protocol::redact::value(configured_url)
            ),
        ));
    }
    let options = RestoreOptions {
        selector: Selector {
            backup: Some(request.backup as u64).filter(|id| *id != 0),
            cluster: request.cluster.as_deref().map(str::to_owned),
            time_ms: request.time_ms,
            allows_partial: request.allow_partial,
        },
        is_forced: request.force,
        enforces_acls: call.shard.live_config().authorizer.is_some(),
        requester: (!call.session.is_privileged).then(|| call.session.principal.name().to_owned()),
        validate_only: request.validate_only,
    };
    let plan =
        call.shard.mesh.call(CONTROLLER_SHARD, move |shard| restore(Rc::clone(shard), options)).await?;
    let point = plan.point;
    Ok(RestoreClusterResponse {
        backup: point.backup as i64,
        owner: point.id.owner as i64,
        cluster_name: point.cluster.name.into(),
        cluster_host: point.cluster.host.into(),
        time_ms: point.id.time_ms,
        topics: plan.topic_count as i32,
        uncovered_topics: plan.uncovered_topics.into_iter().map(Into::into).collect(),
        partial_topics: plan.partial_topics.into_iter().map(Into::into).collect(),
        is_restoring: !request.validate_only,
        has_all_chunks: plan.has_all_chunks,
        ..Default::default()
    })
}
