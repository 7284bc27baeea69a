//! AcceptLogLoss (key 20003): accepts the loss of records that no replica has.

use std::rc::Rc;

use broker_engine::data::host::AppendHost;
use broker_engine::repair::{LossRequest, accept_loss};
use broker_engine::{mirror, remote};
use protocol::messages::accept_log_loss::{AcceptLogLossRequest, AcceptLogLossResponse};
use storage::Offset;

use super::{RepairRequestError, authorized_partition, error_fields, from_tiering_error};
use crate::api::call::{Call, HandlerResult};
use crate::shard::Shard;

/// Responds when the decision is durable on the leader.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: AcceptLogLossRequest<'_> = call.decode()?;
    let accepted = async {
        let id = authorized_partition(&call, &request.topic, request.partition)?;
        let (start, end) = (Offset(request.start_offset), Offset(request.end_offset));
        let loss = LossRequest { id, start, end, force: request.force, validate_only: request.validate_only };
        call.shard.mesh.call(call.shard.owner_of(&id), move |owner| accept(Rc::clone(owner), loss)).await
    };
    let (error_code, error_message) = accepted.await.err().map(error_fields).unwrap_or_default();
    call.respond(&AcceptLogLossResponse { error_code, error_message, ..Default::default() })
}

async fn accept(shard: Rc<Shard>, loss: LossRequest) -> Result<(), RepairRequestError> {
    mirror::accept_loss(&shard, loss, async |loss| accept_in_tier(Rc::clone(&shard), loss).await).await
}

async fn accept_in_tier(shard: Rc<Shard>, loss: LossRequest) -> Result<(), RepairRequestError> {
    if let Some(log) = shard.store().partition(&loss.id) {
        if remote::repair::is_tiered_loss(&*shard, &log, &loss) {
            return remote::repair::accept_loss(shard, loss).await.map_err(from_tiering_error);
        }
        remote::repair::check_not_in_bucket(&*shard, &log, &loss).map_err(from_tiering_error)?;
    }
    accept_loss(shard, loss).await
}
