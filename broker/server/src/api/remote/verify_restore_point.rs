//! VerifyRestorePoint (key 20036): reads the objects of a restore point, and changes nothing.

use std::rc::Rc;

use broker_engine::controller::CONTROLLER_SHARD;
use broker_engine::remote::backup::{BackupError, Selector, Verification, verify_point};
use coord::security::Operation;
use protocol::messages::verify_restore_point::{
    MissingRecords, VerifyRestorePointRequest, VerifyRestorePointResponse,
};

use crate::api::call::{Call, HandlerResult};

/// Responds with the result, or after a few seconds with the progress.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: VerifyRestorePointRequest<'_> = call.decode()?;
    call.respond(&execute(&call, &request).await.unwrap_or_else(|BackupError(code, message)| {
        VerifyRestorePointResponse {
            error_code: code.0,
            error_message: Some(message.into()),
            ..Default::default()
        }
    }))
}

async fn execute(
    call: &Call,
    request: &VerifyRestorePointRequest<'_>,
) -> Result<VerifyRestorePointResponse<'static>, BackupError> {
    call.authorize_cluster(Operation::Alter).map_err(super::denied)?;
    let selector = Selector {
        backup: Some(request.backup as u64).filter(|id| *id != 0),
        cluster: request.cluster.as_deref().map(str::to_owned),
        time_ms: request.time_ms,
        allows_partial: request.allow_partial,
    };
    let (token, reads_contents) = (request.token as u64, request.read_contents);
    let (verification, read_bytes) = call
        .shard
        .mesh
        .call(CONTROLLER_SHARD, move |shard| verify_point(Rc::clone(shard), token, selector, reads_contents))
        .await?;
    let response = VerifyRestorePointResponse { read_bytes: read_bytes as i64, ..Default::default() };
    let Some(Verification { point, findings }) = verification else {
        return Ok(VerifyRestorePointResponse { is_running: true, ..response });
    };
    let missing = findings.iter().map(|finding| {
        let (topic, partition, start_offset, end_offset) = super::finding_range(finding);
        MissingRecords {
            topic,
            partition,
            start_offset,
            end_offset,
            cause: finding.cause.to_string().into(),
            ..Default::default()
        }
    });
    Ok(VerifyRestorePointResponse {
        backup: point.backup as i64,
        owner: point.id.owner as i64,
        cluster_name: point.cluster.name.into(),
        cluster_host: point.cluster.host.into(),
        time_ms: point.id.time_ms,
        missing: missing.collect(),
        ..response
    })
}
