//! VerifyLog (key 20002): reads one segment of this broker's replica, and marks it for repair if it is corrupt.

use std::rc::Rc;

use broker_engine::data::host::AppendHost;
use protocol::ErrorCode;
use protocol::messages::verify_log::{VerifyLogRequest, VerifyLogResponse};
use storage::{Offset, TopicIdPartition};

use super::{Refusal, authorized_partition, error_fields};
use crate::api::call::{Answer, Call};
use crate::shard::Shard;

/// Answers when the segment is verified.
pub async fn handle(call: Call) -> Answer {
    let request: VerifyLogRequest<'_> = call.decode()?;
    let verified = async {
        let (id, from) =
            (authorized_partition(&call, &request.topic, request.partition)?, Offset(request.from_offset));
        call.shard.mesh.call(call.shard.owner_of(&id), move |owner| verify(Rc::clone(owner), id, from)).await
    };
    call.respond(&verified.await.unwrap_or_else(|refusal| {
        let (error_code, error_message) = error_fields(refusal);
        VerifyLogResponse { error_code, error_message, ..Default::default() }
    }))
}

async fn verify(
    shard: Rc<Shard>,
    id: TopicIdPartition,
    from: Offset,
) -> Result<VerifyLogResponse<'static>, Refusal> {
    let absent =
        || (ErrorCode::NOT_LEADER_OR_FOLLOWER, "This broker has no replica of the partition.".to_owned());
    let log = shard.store().partition(&id).ok_or_else(absent)?;
    let next =
        log.verify_segment(from, async |_| ()).await.map_err(|error| (error.code(), error.to_string()))?;
    Ok(VerifyLogResponse {
        next_offset: next.map_or(-1, |next| next.0),
        is_damaged: log.is_damaged(),
        ..Default::default()
    })
}
