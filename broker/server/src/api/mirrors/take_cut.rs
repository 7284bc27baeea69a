//! TakeCut (key 20062): a consistent state of this cluster, for another cluster's mirror.

use broker_engine::mirror::cuts;
use broker_engine::mirror::source::TooManyOffsets;
use coord::metadata::mirror::{Cut, GroupOffsets};
use coord::security::{Operation, ResourceType};
use protocol::ErrorCode;
use protocol::messages::{TakeCutRequest, TakeCutResponse};
use storage::remote::codec::Document;

use super::Rejection;
use crate::api::call::{Call, HandlerResult};

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: TakeCutRequest<'_> = call.decode()?;
    call.respond(&match take(&call, usize::try_from(request.offset_bytes_max).unwrap_or(usize::MAX)).await {
        Ok(cut) => TakeCutResponse { cut: Vec::from(cut.to_bytes()).into(), ..Default::default() },
        Err((code, message)) => {
            TakeCutResponse { error_code: code.0, error_message: Some(message.into()), ..Default::default() }
        }
    })
}

/// The cut has only the topics that the client may read, and the groups that it may describe.
async fn take(call: &Call, max_bytes: usize) -> Result<Cut, Rejection> {
    super::authorize(call, &[Operation::Describe])?;
    super::check_finalized(call)?;
    let mut cut = cuts::take(&call.shard).await?;
    let image = call.shard.image();
    cut.ends.retain(|id, _| {
        let topic = image.topic_by_id(*id);
        topic.is_some_and(|topic| call.is_authorized(Operation::Read, ResourceType::Topic, &topic.name))
    });
    cut.groups.retain(|group| call.is_authorized(Operation::Describe, ResourceType::Group, &group.group));
    for group in &mut cut.groups {
        group.offsets.retain(|offset| cut.ends.contains_key(&offset.id.topic_id));
    }
    TooManyOffsets::check(GroupOffsets::total_bytes(&cut.groups), max_bytes)
        .map_err(|error| (ErrorCode::OFFSET_METADATA_TOO_LARGE, error.to_string()))?;
    Ok(cut)
}
