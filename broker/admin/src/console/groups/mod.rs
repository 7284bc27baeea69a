//! Groups of all types. A group id can contain any character, so it is a query parameter.
//!
//! - `lag`: computes their lag; `history`: samples it;
//! - `offsets`: offset resets;
//! - `share`: share groups.

pub(crate) mod history;
mod lag;
pub(crate) mod offsets;
mod share;

use std::collections::BTreeMap;

use kafka_client::{GroupDescription, GroupListing, GroupMember};
use serde_json::{Value, json};

use crate::console::list::{PageRequest, matches_id_and_state};
use broker_http::http::{Request, Response};
use broker_http::kafka::Operator;

/// `GET /v1/groups`: `search`, `state`, `from`, `limit`
pub(crate) async fn list(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let page_request = PageRequest::from_query(&request.query)?;
    let view = operator.view().await?;
    let client = operator.client();
    let groups = client.list_groups_on(&view.active_ids(), &[], &[]).await;
    let page = page_request.page(
        groups.found.iter().filter(|group| matches_id_and_state(&request.query, &group.id, &group.state)),
    );
    // Lag is computed only for the groups on this page.
    let mut rows = BTreeMap::new();
    lag::visit_lags(&client, &view, &page.items, &mut |group, lags| {
        rows.insert(&group.id, listing_json(group, Some(&lags)));
    })
    .await;
    Ok(Response::json(
        &page
            .with_failed_brokers(groups.failed_brokers())
            .map(|group| rows.remove(&group.id).unwrap_or_else(|| listing_json(group, None))),
    ))
}

/// `GET /v1/topics/TOPIC/groups`: the groups that read the topic, with their lag in it; `from`, `limit`
pub(crate) async fn list_for_topic(
    operator: Operator<'_>,
    request: &Request,
    name: &str,
) -> Result<Response, Response> {
    let (page_request, client, mut view) =
        (PageRequest::from_query(&request.query)?, operator.client(), operator.view().await?);
    view.topics = [operator.topic(name).await?].into();
    let (groups, mut rows) = (client.list_groups_on(&view.active_ids(), &[], &[]).await, BTreeMap::new());
    lag::visit_lags(&client, &view, &Vec::from_iter(&groups.found), &mut |group, mut lags| {
        lags.retain(|partition, _| partition.topic == name);
        rows.extend((!lags.is_empty()).then(|| (&group.id, listing_json(group, Some(&lags)))));
    })
    .await;
    Ok(Response::json(&page_request.page(rows.into_values()).with_failed_brokers(groups.failed_brokers())))
}

fn listing_json(group: &GroupListing, lags: Option<&lag::Lags>) -> Value {
    json!({
        "id": group.id,
        "state": group.state,
        "type": group.kind,
        "protocol_type": group.protocol_type,
        "coordinator": group.coordinator,
        "lag": lags.map(lag::total),
        "is_lag_complete": lags.is_some_and(lag::is_complete),
    })
}

/// `GET /v1/group?id=…`: members, committed offsets and lag; `from` and `limit` select the offsets
pub(crate) async fn describe(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let id = request.query.required("id")?;
    let page_request = PageRequest::from_query(&request.query)?;
    let (caller, mut group) = (operator.caller, operator.coordinator_client().describe_group(id).await?);
    // The coordinator does not parse the assignments of classic groups, so they are filtered here.
    group
        .members
        .iter_mut()
        .for_each(|member| member.assignment.retain(|topic, _| caller.may_describe_topic(topic)));
    let (total_lag, mut body) = match group.is_share() {
        true => share::details(operator, &group, page_request).await?,
        false => consumer_details(operator, &group, page_request).await?,
    };
    body["history"] = history::view(operator, &group).await;
    body["id"] = json!(id);
    body["state"] = json!(group.state);
    body["type"] = json!(group.kind);
    body["assignor"] = json!(group.assignor);
    body["epoch"] = json!(group.epochs.map(|(group_epoch, _)| group_epoch));
    body["coordinator"] = json!(group.coordinator);
    body["lag"] = json!(total_lag);
    body["members"] = group.members.iter().map(member_json).collect();
    Ok(Response::json(&body))
}

/// The total lag, and the fields of a group that commits offsets.
async fn consumer_details(
    operator: Operator<'_>,
    group: &GroupDescription,
    page_request: PageRequest,
) -> Result<(i64, Value), Response> {
    let client = operator.coordinator_client();
    let committed = client.committed(&group.id).await?;
    let view = operator.view().await?;
    let progress = lag::progress(&view, &group.protocol_type, Some(group), &committed);
    let logs = client.log_ranges(&broker_http::kafka::leaders(&view, progress.keys())).await;
    let lags = lag::lags(progress, &logs.found);
    let offsets =
        page_request.page(&lags).with_failed_brokers(logs.failed_brokers()).map(|(partition, lag)| {
            let (log, owner) = (logs.found.get(partition), group.owner(partition));
            json!({
                "topic": partition.topic,
                "partition": partition.partition,
                "committed": committed.get(partition).map(|commit| commit.offset),
                "metadata": committed.get(partition).map_or("", |commit| &commit.metadata),
                "start_offset": log.map(|log| log.start),
                "end_offset": log.map(|log| log.end),
                "lag": lag,
                "client_id": owner.map(|member| &member.client_id),
                "host": owner.map(|member| &member.client_host),
            })
        });
    Ok((lag::total(&lags), json!({ "offsets": offsets, "is_lag_complete": lag::is_complete(&lags) })))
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
pub(crate) async fn delete(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let id = request.query.required("id")?;
    operator.coordinator_client().delete_group(id).await?;
    Ok(Response::json(&json!({ "id": id })))
}
