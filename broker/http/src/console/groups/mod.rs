//! Groups of all types. A group id can contain any character, so it is a query parameter.
//!
//! - `lag`: computes and samples their lag;
//! - `offsets`: offset resets;
//! - `share`: share groups.

pub(crate) mod lag;
pub(crate) mod offsets;
mod share;

use kafka_client::{GroupDescription, GroupMember};
use serde_json::{Value, json};

use crate::console::list::{Window, matches_id_and_state};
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
    let lags = lag::totals(&client, &view, &page.items).await;
    Ok(Response::json(&page.missing(groups.failed_brokers()).map(|group| {
        json!({
            "id": group.id,
            "state": group.state,
            "type": group.kind,
            "protocol_type": group.protocol_type,
            "coordinator": group.coordinator,
            "lag": lags.get(&group.id),
        })
    })))
}

/// `GET /v1/group?id=…`: members, committed offsets and lag; `from` and `limit` select the offsets
pub async fn describe(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let id = request.query.needed("id")?;
    let window = Window::of(&request.query)?;
    let group = operator.client().describe_group(id).await?;
    let (total_lag, mut body) = match group.is_share() {
        true => share::details(operator, &group, window).await?,
        false => consumer_details(operator, &group, window).await?,
    };
    operator.admin.lag_history.watch(id, total_lag);
    body["id"] = json!(id);
    body["state"] = json!(group.state);
    body["type"] = json!(group.kind);
    body["assignor"] = json!(group.assignor);
    body["epoch"] = json!(group.epochs.map(|(group_epoch, _)| group_epoch));
    body["coordinator"] = json!(group.coordinator);
    body["lag"] = json!(total_lag);
    body["members"] = group.members.iter().map(member_json).collect();
    body["history"] = json!(operator.admin.lag_history.points(id));
    Ok(Response::json(&body))
}

/// The total lag, and the fields of a group that commits offsets.
async fn consumer_details(
    operator: Operator<'_>,
    group: &GroupDescription,
    window: Window,
) -> Result<(i64, Value), Response> {
    let client = operator.client();
    let committed = client.committed(&group.id).await?;
    let logs = lag::log_ranges(&client, &operator.view().await?, [&committed]).await;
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
    Ok((lag::total(&committed, &logs.found), json!({ "offsets": offsets })))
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
