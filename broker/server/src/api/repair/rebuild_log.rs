//! RebuildLog (key 20007): fills the missing offsets of a tiered log from chunks that its manifest does not
//! list.

use std::ops::Range;
use std::rc::Rc;

use broker_engine::data::host::AppendHost;
use broker_engine::mirror::rebuild;
use broker_engine::remote::repair::{RebuildOptions, RebuildPlan};
use protocol::messages::rebuild_log::{RebuildLogRequest, RebuildLogResponse, RebuiltRange};
use storage::Offset;

use super::{authorized_partition, error_fields, from_tiering_error};
use crate::api::call::{Call, HandlerResult};

/// Responds with the result, or after a few seconds with `is_running`.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: RebuildLogRequest<'_> = call.decode()?;
    let rebuilt = async {
        let (id, token) =
            (authorized_partition(&call, &request.topic, request.partition)?, request.token as u64);
        let generations = request.generations.iter().map(|generation| *generation as u64).collect();
        let options = RebuildOptions { id, generations, validate_only: request.validate_only };
        let owner = call.shard.owner_of(&id);
        call.shard
            .mesh
            .call(owner, move |owner| rebuild(Rc::clone(owner), token, options))
            .await
            .map_err(from_tiering_error)
    };
    call.respond(&match rebuilt.await {
        Ok(Some(plan)) => RebuildLogResponse { ranges: ranges(&plan), ..Default::default() },
        Ok(None) => RebuildLogResponse { is_running: true, ..Default::default() },
        Err(error) => {
            let (error_code, error_message) = error_fields(error);
            RebuildLogResponse { error_code, error_message, ..Default::default() }
        }
    })
}

fn ranges(plan: &RebuildPlan) -> Vec<RebuiltRange<'static>> {
    let range = |generation: u64, offsets: &Range<Offset>| RebuiltRange {
        generation: generation as i64,
        is_chosen: plan.chosen.contains(&generation),
        start_offset: offsets.start.0,
        end_offset: offsets.end.0,
        ..Default::default()
    };
    let available = plan.available.iter().flat_map(|(generation, offset_ranges)| {
        offset_ranges.iter().map(|offsets| range(*generation, offsets))
    });
    available.chain(plan.missing.iter().map(|offsets| range(0, offsets))).collect()
}
