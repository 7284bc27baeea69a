//! AddRaftVoter (key 80): promotes an observer of the metadata log to a voter (KIP-853).
//!
//! Source: `KafkaRaftClient.handleAddVoterRequest`. The request's listeners are ignored in favor of the
//! address that the node registered.

use std::rc::Rc;
use std::time::Duration;

use broker_engine::controller::{CONTROLLER_SHARD, ControllerError, voters};
use coord::security::Operation;
use coord::types::BrokerId;
use protocol::ErrorCode;
use protocol::messages::add_raft_voter::{AddRaftVoterRequest, AddRaftVoterResponse};

use crate::api::call::{Call, HandlerResult};
use crate::shard::Shard;

/// Responds when the voter has been added or the change has failed.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: AddRaftVoterRequest<'_> = call.decode()?;
    if let Err(denied) = call.authorize_cluster(Operation::Alter) {
        return call.respond(&AddRaftVoterResponse {
            error_code: denied.code(),
            error_message: Some(denied.message().into()),
            ..Default::default()
        });
    }
    let outcome = match check_cluster_id(&call.shard, request.cluster_id.as_deref()) {
        Ok(()) => {
            let (node, directory) = (BrokerId(request.voter_id), request.voter_directory_id);
            let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
            let ack = if request.ack_when_committed { voters::Ack::Committed } else { voters::Ack::Appended };
            let added = call.shard.mesh.call(CONTROLLER_SHARD, move |shard: &Rc<Shard>| {
                let shard = Rc::clone(shard);
                async move { voters::add(&shard, node, directory, timeout, ack).await }
            });
            error_and_message(added.await)
        }
        Err(mismatch) => mismatch,
    };
    let (error, error_message) = outcome;
    call.respond(&AddRaftVoterResponse {
        error_code: error.code(),
        error_message: error_message.map(Into::into),
        ..Default::default()
    })
}

pub(crate) type ErrorAndMessage = (ErrorCode, Option<String>);

/// Converts the result of a voter change into the error fields of a response.
pub(crate) fn error_and_message(outcome: Result<(), ControllerError>) -> ErrorAndMessage {
    match outcome {
        Ok(()) => (ErrorCode::NONE, None),
        // The quorum did not accept the change in time. Kafka also returns this code for a busy quorum.
        Err(error @ ControllerError::Busy) => (ErrorCode::REQUEST_TIMED_OUT, Some(error.to_string())),
        Err(error) => (error.code(), Some(error.to_string())),
    }
}

/// Validates the optional cluster id of a request.
pub(crate) fn check_cluster_id(shard: &Shard, requested_id: Option<&str>) -> Result<(), ErrorAndMessage> {
    let local_id = protocol::uuid_text(shard.image().cluster_id());
    match requested_id {
        Some(requested_id)
            if protocol::parse_uuid_text(requested_id.trim_end_matches('='))
                != Some(shard.image().cluster_id()) =>
        {
            Err((
                ErrorCode::INCONSISTENT_CLUSTER_ID,
                Some(format!("The request's cluster id does not match this cluster's id {local_id}.")),
            ))
        }
        _ => Ok(()),
    }
}
