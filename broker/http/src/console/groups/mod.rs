//! Consumer groups. An id may be any text, so it stands in the query and not in the path.
//!
//! - [`coordinator`]: what their coordinators know;
//! - [`lag`]: how far they are behind, now and in the last minutes;
//! - [`offsets`]: where they go on, and how that is changed.

mod coordinator;
pub(crate) mod lag;
pub(crate) mod offsets;

use futures::future::join_all;
use protocol::messages::delete_groups::DeleteGroupsRequest;
use serde_json::{Value, json};

use super::list::{Listed, Window, coordinated};
use crate::ask::{Operator, check};
use crate::http::{Request, Response};
use coordinator::Member;
use lag::Lags;

/// `GET /v1/groups`: `search`, `state`, `from`, `limit`
pub async fn list(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let view = operator.view().await?;
    let groups = coordinated(&view.active(), &request.query, |broker| operator.groups_of(broker)).await?;
    // The lag is worked out for those that are shown.
    let by_coordinator = groups.by_coordinator();
    let committed =
        join_all(by_coordinator.iter().map(|(coordinator, ids)| operator.committed(*coordinator, ids)));
    let committed = committed.await.into_iter().flatten().flatten().collect();
    let lags = Lags::of(operator, &view, committed).await;
    Ok(Response::json(&groups.listed(|group| {
        json!({
            "id": group.id,
            "state": group.state,
            "type": group.details.kind,
            "protocol_type": group.details.protocol_type,
            "coordinator": group.coordinator.0,
            "lag": lags.total(&group.id),
        })
    })))
}

/// `GET /v1/group?id=…`: members, offsets and lag; of the offsets a part by `from` and `limit`
pub async fn describe(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let id = request.query.needed("id")?;
    let window = Window::of(&request.query)?;
    let coordinator = operator.coordinator_of_group(id).await?;
    let ids = [id];
    let (group, committed) =
        futures::join!(operator.describe_group(coordinator, id), operator.committed(coordinator, &ids));
    let (group, committed) = (group?, committed?);
    let view = operator.view().await?;
    let lags = Lags::of(operator, &view, committed.into_iter().collect()).await;
    operator.admin.watched.look(id, lags.total(id));
    let (shown, total) = window.cut(lags.partitions(id));
    let offsets = shown.into_iter().map(|row| {
        let member = group.members.iter().find(|member| member.has(&row.place));
        json!({
            "topic": *row.place.0,
            "partition": row.place.1,
            "committed": row.committed,
            "metadata": row.metadata,
            "start_offset": row.start,
            "end_offset": row.end,
            "lag": row.lag(),
            "client_id": member.map(|member| &member.client_id),
            "host": member.map(|member| &member.host),
        })
    });
    let items: Vec<Value> = offsets.collect();
    Ok(Response::json(&json!({
        "id": id,
        "state": group.state,
        "type": group.kind,
        "assignor": group.assignor,
        "epoch": group.epoch,
        "coordinator": coordinator.0,
        "lag": lags.total(id),
        "members": group.members.iter().map(Member::json).collect::<Vec<_>>(),
        "offsets": Listed { total, from: window.from, items, silent_brokers: lags.silent() },
        "history": operator.admin.watched.history(id),
    })))
}

/// `DELETE /v1/group?id=…`
pub async fn delete(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let id = request.query.needed("id")?;
    let coordinator = operator.coordinator_of_group(id).await?;
    let change = DeleteGroupsRequest { groups_names: vec![id.into()], ..Default::default() };
    let deleted = operator.ask(coordinator, &change, 2, |response| {
        response.results.iter().try_for_each(|row| check(row.error_code, None))
    });
    deleted.await??;
    Ok(Response::json(&json!({ "id": id })))
}
