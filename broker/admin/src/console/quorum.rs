//! The metadata quorum.

use serde_json::json;

use broker_http::http::Response;
use broker_http::kafka::Operator;

/// `GET /v1/quorum`
pub(crate) async fn describe(operator: Operator<'_>) -> Result<Response, Response> {
    let quorum = operator.client().quorum().await?;
    let quorum =
        quorum.ok_or_else(|| Response::error(500, "the active controller did not describe the quorum"))?;
    let nodes = quorum.members.iter().map(|member| {
        json!({
            "id": member.id,
            "is_voter": member.is_voter,
            "is_leader": member.id == quorum.leader,
            "log_end_offset": member.log_end_offset,
            "lag": quorum.lag(member),
            "last_fetch": member.last_fetch_ms,
            "last_caught_up": member.caught_up_ms,
        })
    });
    Ok(Response::json(&json!({
        "leader": quorum.leader,
        "epoch": quorum.epoch,
        "high_watermark": quorum.high_watermark,
        "nodes": nodes.collect::<Vec<_>>(),
    })))
}
