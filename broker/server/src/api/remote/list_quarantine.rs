//! ListQuarantine (key 20039): the objects in the bucket that the cluster does not reference.

use broker_engine::remote::backup::BackupError;
use broker_engine::remote::quarantine;
use coord::security::Operation;
use protocol::messages::list_quarantine::{ListQuarantineRequest, ListQuarantineResponse, QuarantinedObject};

use crate::api::call::{Call, HandlerResult};

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: ListQuarantineRequest<'_> = call.decode()?;
    call.respond(&execute(&call, &request).await.unwrap_or_else(|BackupError(code, message)| {
        ListQuarantineResponse {
            error_code: code.0,
            error_message: Some(message.into()),
            ..Default::default()
        }
    }))
}

async fn execute(
    call: &Call,
    _: &ListQuarantineRequest<'_>,
) -> Result<ListQuarantineResponse<'static>, BackupError> {
    call.authorize_cluster(Operation::Describe).map_err(super::denied)?;
    let objects = quarantine::list(&*call.shard).await?.into_iter().map(|object| QuarantinedObject {
        name: object.name.into(),
        partition: object.partition.map(Into::into),
        since_ms: object.since_ms.unwrap_or(-1),
        deleted_after_ms: object.deleted_after_ms.unwrap_or(-1),
        ..Default::default()
    });
    Ok(ListQuarantineResponse { objects: objects.collect(), ..Default::default() })
}
