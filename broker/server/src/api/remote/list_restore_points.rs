//! ListRestorePoints (key 20032): the restore points in this broker's bucket.

use broker_engine::remote::backup::{BackupError, list_points};
use coord::security::Operation;
use protocol::messages::list_restore_points::{
    ListRestorePointsRequest, ListRestorePointsResponse, ListedPoint,
};

use crate::api::call::{Call, HandlerResult};

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let _: ListRestorePointsRequest<'_> = call.decode()?;
    call.respond(&match list(&call).await {
        Ok(points) => ListRestorePointsResponse { points, ..Default::default() },
        Err(BackupError(code, message)) => ListRestorePointsResponse {
            error_code: code.0,
            error_message: Some(message.into()),
            ..Default::default()
        },
    })
}

async fn list(call: &Call) -> Result<Vec<ListedPoint<'static>>, BackupError> {
    call.authorize_cluster(Operation::Describe).map_err(super::denied)?;
    let points = list_points(&*call.shard).await?.into_iter().map(|(point, is_own)| ListedPoint {
        backup: point.backup as i64,
        owner: point.id.owner as i64,
        cluster_name: point.cluster.name.into(),
        cluster_host: point.cluster.host.into(),
        time_ms: point.id.time_ms,
        is_own,
        is_complete: point.id.is_complete,
        ..Default::default()
    });
    Ok(points.collect())
}
