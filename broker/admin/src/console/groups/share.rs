//! The parts of a group description that are specific to share groups.

use std::collections::BTreeSet;

use broker_runtime::join_all;
use coord::security::{Operation, ResourceType};
use kafka_client::GroupDescription;
use serde_json::{Value, json};

use crate::console::list::PageRequest;
use broker_http::http::Response;
use broker_http::kafka;
use broker_http::kafka::Operator;

/// The total lag, and the fields that `GET /v1/group` has for a share group.
pub(crate) async fn details(
    operator: Operator<'_>,
    group: &GroupDescription,
    page_request: PageRequest,
) -> Result<(i64, Value), Response> {
    let client = operator.coordinator_client();
    let offsets = client.share_offsets(&group.id).await?;
    // Any caller that may describe the group sees its queue state, so the configs are read with the node's
    // permissions.
    let configs = Operator::node(operator.admin).client().share_configs(&group.id).await?;
    let partitions: BTreeSet<_> = offsets.0.keys().cloned().chain(group.assigned()).collect();
    let view = operator.view().await?;
    let may_see_causes = configs.dead_letter_topic().is_some()
        && operator.caller.may(Operation::DescribeConfigs, ResourceType::Group, &group.id);
    let causes = kafka::leaders(&view, &partitions)
        .brokers()
        .into_iter()
        .filter(|_| may_see_causes)
        .map(|leader| client.blocked_queue(leader, Some(&group.id)));
    let blocked: Vec<String> = join_all(causes).await.into_iter().flatten().flatten().collect();
    let page = page_request.page(&partitions);
    let logs = client.log_ranges(&kafka::leaders(&view, page.items.iter().copied())).await;
    let page = page.with_failed_brokers(logs.failed_brokers()).map(|partition| {
        let (log, offset) = (logs.found.get(partition), offsets.get(partition));
        json!({
            "topic": partition.topic,
            "partition": partition.partition,
            "committed": offset.start_offset,
            "metadata": "",
            "start_offset": log.map(|log| log.start),
            "end_offset": log.map(|log| log.end),
            "lag": offset.lag,
            "client_id": null,
            "host": null,
            "member_count": group.assignees(partition).count(),
        })
    });
    let (is_paused, topic) = (
        configs.is_paused(),
        configs.dead_letter_topic().filter(|name| operator.caller.may_describe_topic(name)),
    );
    let fields = json!({
        "offsets": page,
        "is_lag_complete": offsets.0.values().all(|offset| offset.lag.is_some()),
        "is_paused": is_paused,
        "dead_letter_topic": topic,
        "blocked": blocked,
    });
    Ok((offsets.total_lag(), fields))
}
