//! DescribeTieredLogs (key 20035): the remote counterpart of DescribeLogDirs.

use std::future::ready;

use broker_runtime::placement::ShardId;
use coord::security::Operation;
use protocol::messages::describe_tiered_logs::{
    DescribeTieredLogsRequest, DescribeTieredLogsResponse, TieredLog,
};

use crate::api::call::{Call, HandlerResult};
use crate::shard::Shard;

/// Collects the tiered logs that this broker leads from all shards.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let _: DescribeTieredLogsRequest<'_> = call.decode()?;
    let mut response = DescribeTieredLogsResponse::default();
    if let Err(code) = call.authorize_cluster(Operation::Describe) {
        return call.respond(&DescribeTieredLogsResponse { error_code: code.0, ..response });
    }
    for shard in (0..call.shard.shard_count()).map(ShardId) {
        response.logs.extend(call.shard.mesh.call(shard, |shard| ready(describe(shard))).await);
    }
    call.respond(&response)
}

fn describe(shard: &Shard) -> Vec<TieredLog<'static>> {
    let described = shard.store().tiered_logs().into_iter().filter_map(|log| {
        let manifest = log.leadership_epoch().and(log.manifest())?;
        Some(TieredLog {
            topic: log.topic().to_string().into(),
            partition: log.id().partition.0,
            remote_bytes: manifest.bytes() as i64,
            local_start_offset: log.local_start_offset().0,
            tiered_end_offset: manifest.end.0,
            ..Default::default()
        })
    });
    described.collect()
}
