//! RemoveRaftVoter (key 81): removes a voter from the metadata quorum (KIP-853).
//!
//! Source: `KafkaRaftClient.handleRemoveVoterRequest`.

use std::rc::Rc;
use std::time::Duration;

use broker_engine::controller::{CONTROLLER_SHARD, voters};
use coord::security::Operation;
use coord::types::BrokerId;
use protocol::messages::remove_raft_voter::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};

use super::add_raft_voter::{check_cluster_id, error_and_message};
use crate::api::call::{Call, HandlerResult};
use crate::shard::Shard;

/// The timeout of the voter change. The request has no timeout field.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Responds when the voter has been removed or the change has failed.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: RemoveRaftVoterRequest<'_> = call.decode()?;
    if let Err(denied) = call.authorize_cluster(Operation::Alter) {
        return call.respond(&RemoveRaftVoterResponse {
            error_code: denied.code(),
            error_message: Some(denied.message().into()),
            ..Default::default()
        });
    }
    let (error, error_message) = match check_cluster_id(&call.shard, request.cluster_id.as_deref()) {
        Ok(()) => {
            let (node, directory) = (BrokerId(request.voter_id), request.voter_directory_id);
            let removed = call.shard.mesh.call(CONTROLLER_SHARD, move |shard: &Rc<Shard>| {
                let shard = Rc::clone(shard);
                async move { voters::remove(&shard, node, directory, TIMEOUT).await }
            });
            error_and_message(removed.await)
        }
        Err(mismatch) => mismatch,
    };
    call.respond(&RemoveRaftVoterResponse {
        error_code: error.code(),
        error_message: error_message.map(Into::into),
        ..Default::default()
    })
}
