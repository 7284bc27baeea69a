//! Quotas of users, client ids and IP addresses.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::console::list::{PageRequest, matches};
use broker_http::http::{Request, Response};
use broker_http::kafka::Operator;

/// The quotas of one entity, in requests and responses.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct EntityQuotas {
    /// Names by entity type: `user`, `client-id`, both, or `ip`. `None` is the default entity.
    entity: BTreeMap<String, Option<String>>,
    /// Values by quota name. In a request, `None` removes the quota.
    quotas: BTreeMap<String, Option<f64>>,
}

/// `GET /v1/quotas`: `search` (in entity names), `from`, `limit`
pub(crate) async fn list(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let page_request = PageRequest::from_query(&request.query)?;
    let search = request.query.get("search");
    let mut entries = operator.client().quotas().await?;
    entries.retain(|entry| {
        let mut names = entry.entity.iter().filter_map(|(_, name)| name.as_deref());
        search.is_none() || names.any(|name| matches(name, search))
    });
    Ok(Response::json(&page_request.page(entries).map(|entry| EntityQuotas {
        entity: entry.entity.into_iter().collect(),
        quotas: entry.quotas.into_iter().map(|(name, value)| (name, Some(value))).collect(),
    })))
}

/// `POST /v1/quotas`: the body has the format of a list entry; omitted quotas are unchanged
pub(crate) async fn alter(operator: Operator<'_>, request: &mut Request) -> Result<Response, Response> {
    let change: EntityQuotas = request.json().await?;
    request.set_audit_object(&change);
    if change.quotas.is_empty() {
        return Err(Response::error(400, "specify at least one quota"));
    }
    let (entity, quotas) = (Vec::from_iter(change.entity.clone()), Vec::from_iter(change.quotas.clone()));
    operator.client().alter_quotas(&entity, &quotas).await?;
    Ok(Response::json(&change))
}
