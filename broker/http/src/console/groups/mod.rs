//! Consumer groups. A group id can contain any character, so it is a query parameter.
//!
//! - `lag`: computes and samples their lag;
//! - `offsets`: offset resets.

pub(crate) mod lag;
pub(crate) mod offsets;

use std::collections::BTreeMap;

use futures::future::join_all;
use kafka_client::{CommittedOffsets, GroupMember};
use serde_json::{Value, json};

use crate::console::list::{Window, by_coordinator, matches_id_and_state};
use crate::console::operator::Operator;
use crate::http::{Request, Response};

/// `GET /v1/groups`: `search`, `state`, `from`, `limit`
pub async fn list(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let window = Window::of(&request.query)?;
    let view = operator.view().await?;
    let client = operator.client();
    let groups = client.list_groups_on(&view.active_ids(), &[], &[]).await;
    let page = window.page(
        groups.found.iter().filter(|group| matches_id_and_state(&request.query, &group.id, &group.state)),
    );
    // Lag is computed only for the groups on this page.
    let ids = by_coordinator(page.items.iter().map(|group| (group.coordinator, group.id.as_str())));
    let responses =
        join_all(ids.iter().map(|(coordinator, ids)| client.committed_on(*coordinator, ids))).await;
    let committed: BTreeMap<String, CommittedOffsets> = responses
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|(id, result)| Some((id, result.ok()?)))
        .collect();
    let logs = lag::log_ranges(&client, &view, committed.values()).await;
    Ok(Response::json(&page.missing(groups.failed_brokers()).map(|group| {
        json!({
            "id": group.id,
            "state": group.state,
            "type": group.kind,
            "protocol_type": group.protocol_type,
            "coordinator": group.coordinator,
            "lag": committed.get(&group.id).map(|offsets| lag::total(offsets, &logs.found)),
        })
    })))
}

/// `GET /v1/group?id=…`: members, committed offsets and lag; `from` and `limit` select the offsets
pub async fn describe(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let id = request.query.needed("id")?;
    let window = Window::of(&request.query)?;
    let client = operator.client();
    let group = client.describe_group(id).await?;
    let committed = client.committed(id).await?;
    let logs = lag::log_ranges(&client, &operator.view().await?, [&committed]).await;
    let total_lag = lag::total(&committed, &logs.found);
    operator.admin.lag_history.watch(id, total_lag);
    let offsets = window.page(&committed).missing(logs.failed_brokers()).map(|(partition, committed)| {
        let (log, owner) = (logs.found.get(partition), group.owner(partition));
        json!({
            "topic": partition.topic,
            "partition": partition.partition,
            "committed": committed.offset,
            "metadata": committed.metadata,
            "start_offset": log.map(|log| log.start),
            "end_offset": log.map(|log| log.end),
            "lag": log.map(|log| log.lag(committed.offset)),
            "client_id": owner.map(|member| &member.client_id),
            "host": owner.map(|member| &member.client_host),
        })
    });
    Ok(Response::json(&json!({
        "id": id,
        "state": group.state,
        "type": group.kind,
        "assignor": group.assignor,
        "epoch": group.epochs.map(|(group_epoch, _)| group_epoch),
        "coordinator": group.coordinator,
        "lag": total_lag,
        "members": group.members.iter().map(member_json).collect::<Vec<_>>(),
        "offsets": offsets,
        "history": operator.admin.lag_history.points(id),
    })))
}

fn member_json(member: &GroupMember) -> Value {
    json!({
        "id": member.id,
        "instance_id": member.instance_id,
        "client_id": member.client_id,
        "host": member.client_host,
        "has": member.assignment,
        "will_have": member.pending_assignment(),
        "standby": member.standby,
    })
}

/// `DELETE /v1/group?id=…`
pub async fn delete(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let id = request.query.needed("id")?;
    operator.client().delete_group(id).await?;
    Ok(Response::json(&json!({ "id": id })))
}
