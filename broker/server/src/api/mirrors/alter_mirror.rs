//! AlterMirror (key 20060): creates, changes, switches or deletes a mirror.

use broker_engine::mirror::control;
use coord::security::Operation;
use protocol::messages::{AlterMirrorRequest, AlterMirrorResponse};

use crate::api::call::{Call, HandlerResult};

/// A mirror makes the brokers connect to any address with stored credentials, and write records and ACLs. Even a
/// dry run connects, so it needs the same permissions.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: AlterMirrorRequest<'_> = call.decode()?;
    let authorized = super::authorize(&call, &[Operation::Alter, Operation::ClusterAction]);
    call.respond(&match authorized.and_then(|()| super::check_finalized(&call)) {
        Ok(()) => control::alter(&call.shard, &request).await,
        Err((code, message)) => AlterMirrorResponse {
            error_code: code.0,
            error_message: Some(message.into()),
            ..Default::default()
        },
    })
}
