//! The subject list of the schemas page. All other schema routes are the registry's own API, under
//! `/v1/registry/`.

use schemas::registry::Compatibility;
use serde_json::json;

use super::list::{PageRequest, matches};
use broker_http::http::{Request, Response};
use broker_http::kafka::Operator;
use broker_http::schema_store::Freshness;

/// `GET /v1/subjects`: `search`, `from`, `limit`
pub(crate) async fn list(
    Operator { admin, caller }: Operator<'_>,
    request: &Request,
) -> Result<Response, Response> {
    let (page_request, search) = (PageRequest::from_query(&request.query)?, request.query.get("search"));
    admin.schemas.sync(Freshness::Current).await?;
    Ok(admin.schemas.read(|state| {
        let live: Vec<_> = state.with_prefix("").filter(|version| !version.is_deleted).collect();
        let latest = live.chunk_by(|a, b| a.subject == b.subject).filter_map(<[_]>::last);
        let page = page_request.page(latest.filter(|version| {
            matches(&version.subject, search) && caller.may_describe_subject(&version.subject)
        }));
        Response::json(&page.map(|version| {
            json!({
                "subject": *version.subject,
                "version": version.number,
                "id": version.id,
                "type": version.schema.format.name(),
                "compatibility": state.config(&version.subject)[Compatibility::KEY],
            })
        }))
    }))
}
