//! Quotas of users, client ids and addresses.

use std::collections::BTreeMap;

use protocol::messages::alter_client_quotas::{self, AlterClientQuotasRequest, OpData};
use protocol::messages::describe_client_quotas::DescribeClientQuotasRequest;
use serde::{Deserialize, Serialize};

use super::list::{Listed, Window, matches};
use crate::ask::{Operator, check};
use crate::http::{Request, Response};

/// Whom quotas are for, and what they are, with Kafka's words.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    /// By kind: `user`, `client-id` (or both), or `ip`; without a name it is everybody of this kind who has no quota of his own.
    entity: BTreeMap<String, Option<String>>,
    /// What is limited to how much; in a change none takes the quota away.
    quotas: BTreeMap<String, Option<f64>>,
}

/// `GET /v1/quotas`: `search` in names, `from`, `limit`
pub async fn list(operator: Operator<'_>, request: &Request) -> Result<Response, Response> {
    let window = Window::of(&request.query)?;
    let everything = DescribeClientQuotasRequest::default();
    let described = operator.ask(operator.some_broker().await?, &everything, 1, |response| {
        check(response.error_code, response.error_message.as_deref())?;
        let entries = response.entries.iter().flatten().map(|entry| Entry {
            entity: entry
                .entity
                .iter()
                .map(|part| (part.entity_type.to_string(), part.entity_name.as_deref().map(str::to_owned)))
                .collect(),
            quotas: entry.values.iter().map(|value| (value.key.to_string(), Some(value.value))).collect(),
        });
        Ok::<Vec<Entry>, Response>(entries.collect())
    });
    let search = request.query.get("search");
    let mut entries = described.await??;
    entries.retain(|entry| {
        search.is_none() || entry.entity.values().flatten().any(|name| matches(name, search))
    });
    let (items, total) = window.cut(entries);
    Ok(Response::json(&Listed { total, from: window.from, items, silent_brokers: Vec::new() }))
}

/// `POST /v1/quotas`: an entry as the list has them; what it does not name stays as it is
pub async fn alter(operator: Operator<'_>, request: &mut Request) -> Result<Response, Response> {
    let change: Entry = request.json().await?;
    if change.quotas.is_empty() {
        return Err(Response::error(400, "There are no quotas to change."));
    }
    let entity = change.entity.iter().map(|(kind, name)| alter_client_quotas::EntityData {
        entity_type: kind.into(),
        entity_name: name.as_deref().map(Into::into),
        ..Default::default()
    });
    let ops = change.quotas.iter().map(|(key, value)| OpData {
        key: key.into(),
        value: value.unwrap_or_default(),
        remove: value.is_none(),
        ..Default::default()
    });
    let entry =
        alter_client_quotas::EntryData { entity: entity.collect(), ops: ops.collect(), ..Default::default() };
    let alteration = AlterClientQuotasRequest { entries: vec![entry], ..Default::default() };
    let altered = operator.ask(operator.here(), &alteration, 1, |response| {
        response.entries.iter().try_for_each(|row| check(row.error_code, row.error_message.as_deref()))
    });
    altered.await??;
    Ok(Response::json(&change))
}
