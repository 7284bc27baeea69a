//! UnregisterController (key 94): removes the registration of a controller that is no longer a voter.

use std::rc::Rc;

use broker_engine::controller::{CONTROLLER_SHARD, voters};
use coord::security::Operation;
use coord::types::BrokerId;
use protocol::messages::{UnregisterControllerRequest, UnregisterControllerResponse};

use super::add_raft_voter::error_and_message;
use crate::api::call::{Call, HandlerResult};
use crate::shard::Shard;

/// Responds when the removal is committed.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: UnregisterControllerRequest<'_> = call.decode()?;
    let node = BrokerId(request.controller_id);
    let (error, message) = match call.authorize_cluster(Operation::Alter) {
        Ok(()) => {
            let unregistered = call.shard.mesh.call(CONTROLLER_SHARD, move |shard: &Rc<Shard>| {
                let shard = Rc::clone(shard);
                async move { voters::unregister(&shard, node).await }
            });
            error_and_message(unregistered.await)
        }
        Err(denied) => (denied, Some(denied.message().to_owned())),
    };
    call.respond(&UnregisterControllerResponse {
        error_code: error.code(),
        error_message: message.map(Into::into),
        ..Default::default()
    })
}
