//! ListRestorePoints (key 20032): the points in this broker's bucket.

use broker_engine::remote::backup::{Refusal, list_points};
use coord::security::Operation;
use protocol::messages::list_restore_points::{
    ListRestorePointsRequest, ListRestorePointsResponse, ListedPoint,
};

use crate::api::call::{Answer, Call};

/// Lists the bucket.
pub async fn handle(call: Call) -> Answer {
    let _: ListRestorePointsRequest<'_> = call.decode()?;
    call.respond(&match list(&call).await {
        Ok(points) => ListRestorePointsResponse { points, ..Default::default() },
        Err(Refusal(code, message)) => ListRestorePointsResponse {
            error_code: code.0,
            error_message: Some(message.into()),
            ..Default::default()
        },
    })
}

async fn list(call: &Call) -> Result<Vec<ListedPoint<'static>>, Refusal> {
    call.check_cluster(Operation::Describe).map_err(super::denied)?;
    let own = call.shard.image().backup().map(|backup| backup.id);
    let points = list_points(&*call.shard).await?.into_iter().flat_map(|(backup, points)| {
        points.into_iter().map(move |point| ListedPoint {
            backup: backup as i64,
            is_own: own == Some(backup),
            time_ms: point.time_ms,
            is_complete: point.is_complete,
            ..Default::default()
        })
    });
    Ok(points.collect())
}
