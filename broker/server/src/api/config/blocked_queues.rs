//! The pseudo-config that reports this broker's share partitions whose dead letters keep failing.

use std::future::ready;
use std::rc::Rc;

use broker_engine::share::{BlockedPartition, ShareHost};
use coord::config::ConfigResourceType;
use coord::security::{Operation, ResourceType};
use protocol::client::BLOCKED_QUEUE_CONFIG;
use protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResourceResult, DescribeConfigsResponse,
};

use crate::api::call::Call;
use crate::shard::Shard;

/// Returns the blocked partitions in order, or none unless the request names the pseudo-config.
pub(super) async fn collect(call: &Call, request: &DescribeConfigsRequest<'_>) -> Vec<BlockedPartition> {
    let mut names =
        request.resources.iter().filter_map(|resource| resource.configuration_keys.as_ref()).flatten();
    if !names.any(|name| name == BLOCKED_QUEUE_CONFIG) {
        return Vec::new();
    }
    let shards =
        call.shard.mesh.call_all(|shard: &Rc<Shard>| ready(shard.share_partitions().blocked())).await;
    let is_visible = |blocked: &BlockedPartition| {
        call.is_authorized(Operation::Describe, ResourceType::Topic, &blocked.topic)
    };
    let mut blocked: Vec<_> = shards.into_iter().flatten().filter(is_visible).collect();
    blocked.sort_unstable();
    blocked
}

/// Adds the pseudo-config to the results of brokers and groups that the client may describe.
pub(super) fn report(call: &Call, blocked: &[BlockedPartition], response: &mut DescribeConfigsResponse<'_>) {
    for result in response.results.iter_mut().filter(|result| result.error_code == 0) {
        let blocked = match ConfigResourceType::from_wire(result.resource_type) {
            Some(ConfigResourceType::Broker) => blocked,
            Some(ConfigResourceType::Group) => {
                let from =
                    &blocked[blocked.partition_point(|blocked| *blocked.group < *result.resource_name)..];
                &from[..from.partition_point(|blocked| *blocked.group == *result.resource_name)]
            }
            _ => continue,
        };
        let Some(BlockedPartition { group, topic, partition, cause }) = blocked.first() else { continue };
        let may_name = result.resource_type == ConfigResourceType::Group.wire()
            || call.is_authorized(Operation::Describe, ResourceType::Group, group);
        let group = if may_name { format!("group '{group:.300}'") } else { "a group".to_owned() };
        let others = match blocked.len() - 1 {
            0 => String::new(),
            count => format!(" (and {count} more)"),
        };
        let text = format!("{group} cannot write the dead letters of {topic}-{partition}{others}: {cause}");
        result.configs.push(DescribeConfigsResourceResult {
            name: BLOCKED_QUEUE_CONFIG.into(),
            value: Some(text.into()),
            read_only: true,
            ..Default::default()
        });
    }
}
