//! The pseudo-config that reports this broker's share partitions whose dead letters keep failing.

use std::future::ready;
use std::rc::Rc;

use broker_engine::share::{BlockedPartition, ShareHost};
use coord::config::ConfigResourceType;
use coord::security::acl::CLUSTER_NAME;
use coord::security::{Operation, ResourceType};
use protocol::client::BLOCKED_QUEUE_CONFIG;
use protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResourceResult, DescribeConfigsResponse,
};

use crate::api::call::Call;
use crate::shard::Shard;

/// Returns the blocked partitions in order, or none unless the request names the pseudo-config for a resource
/// whose configs the client may describe.
pub(super) async fn collect(call: &Call, request: &DescribeConfigsRequest<'_>) -> Vec<BlockedPartition> {
    let mut requested = request.resources.iter().filter(|resource| {
        resource.configuration_keys.iter().flatten().any(|name| name == BLOCKED_QUEUE_CONFIG)
    });
    if !requested.any(|resource| match resource.resource_type == ConfigResourceType::Group.wire() {
        true => call.is_authorized(Operation::DescribeConfigs, ResourceType::Group, &resource.resource_name),
        false => call.is_authorized(Operation::DescribeConfigs, ResourceType::Cluster, CLUSTER_NAME),
    }) {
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
        // The cause names the dead-letter topic and its owner, which are configs of the group.
        let cause = match call.is_authorized(Operation::DescribeConfigs, ResourceType::Group, group) {
            true => cause.as_str(),
            false => "the cause needs DescribeConfigs on the group",
        };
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
