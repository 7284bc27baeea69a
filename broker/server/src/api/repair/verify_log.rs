//! VerifyLog (key 20002): reads one segment of this broker's replica, and marks it for repair if it is
//! corrupt. After the segments, the leader of a tiered log reads its chunks.

use std::rc::Rc;

use broker_engine::data::host::AppendHost;
use protocol::ErrorCode;
use protocol::messages::verify_log::{VerifyLogRequest, VerifyLogResponse};
use storage::{Offset, TopicIdPartition};

use super::{RepairRequestError, authorized_partition, error_fields};
use crate::api::call::{Call, HandlerResult};
use crate::shard::Shard;

/// The value added to chunk offsets in `from_offset` and `next_offset`, so that chunks follow all segments.
const CHUNK_OFFSET_BASE: i64 = 1 << 62;

/// Responds when the segment or chunk is verified.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: VerifyLogRequest<'_> = call.decode()?;
    let verified = async {
        let (id, from) =
            (authorized_partition(&call, &request.topic, request.partition)?, Offset(request.from_offset));
        call.shard.mesh.call(call.shard.owner_of(&id), move |owner| verify(Rc::clone(owner), id, from)).await
    };
    call.respond(&verified.await.unwrap_or_else(|error| {
        let (error_code, error_message) = error_fields(error);
        VerifyLogResponse { error_code, error_message, ..Default::default() }
    }))
}

async fn verify(
    shard: Rc<Shard>,
    id: TopicIdPartition,
    from: Offset,
) -> Result<VerifyLogResponse<'static>, RepairRequestError> {
    let absent =
        || (ErrorCode::NOT_LEADER_OR_FOLLOWER, "This broker has no replica of the partition.".to_owned());
    let log = shard.store().partition(&id).ok_or_else(absent)?;
    let (next_offset, has_damaged_chunk) = if from.0 >= CHUNK_OFFSET_BASE {
        let (next, is_damaged) =
            broker_engine::remote::verify_from(&shard, &log, Offset(from.0 - CHUNK_OFFSET_BASE))
                .await
                .map_err(super::from_tiering_error)?;
        (next.map_or(-1, |next| next.0.saturating_add(CHUNK_OFFSET_BASE)), is_damaged)
    } else {
        let next = log
            .verify_segment(from, async |_| ())
            .await
            .map_err(|error| (error.code(), error.to_string()))?;
        let is_leader = shard.partition_state(&id).is_some_and(|state| state.leader == shard.broker_id());
        let has_chunks = is_leader && log.config().tiering.is_some();
        (next.map_or(if has_chunks { CHUNK_OFFSET_BASE } else { -1 }, |next| next.0), false)
    };
    Ok(VerifyLogResponse {
        next_offset,
        is_damaged: has_damaged_chunk || log.is_damaged(),
        ..Default::default()
    })
}
