//! DescribeClientQuotas (key 48): the quotas of the users, client ids and IP addresses that match a filter
//! (KIP-546).
//!
//! Source: `ClientQuotasImage.describe`.

use std::collections::BTreeMap;

use coord::CoordError;
use coord::security::Operation;
use coord::security::quotas::{CLIENT_ID, IP, QuotaEntity, USER};
use protocol::messages::describe_client_quotas::{
    DescribeClientQuotasRequest, DescribeClientQuotasResponse, EntityData, EntryData, ValueData,
};

use crate::api::call::{Call, HandlerResult};

const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const SPECIFIED: i8 = 2;

/// A filter on one component of a quota entity.
#[derive(Debug, PartialEq, Eq)]
enum ComponentMatch<'a> {
    /// Matches this name, or the default entity if `None`.
    Exact(Option<&'a str>),
    /// Matches any entity that has the component.
    Any,
}

/// Responds from this shard's image.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: DescribeClientQuotasRequest<'_> = call.decode()?;
    let allowed = call.authorize_cluster(Operation::DescribeConfigs);
    let filter = allowed.map_err(|denied| (denied, denied.message().to_owned()));
    let filter =
        filter.and_then(|()| parse_filter(&request).map_err(|error| (error.code(), error.to_string())));
    let filter = match filter {
        Ok(filter) => filter,
        Err((error, message)) => {
            return call.respond(&DescribeClientQuotasResponse {
                error_code: error.code(),
                error_message: Some(message.into()),
                entries: None,
                ..Default::default()
            });
        }
    };
    let image = call.shard.image();
    let found = image.security().quotas.iter().filter(|(entity, _)| matches(&filter, entity, request.strict));
    let entries = found.map(|(entity, quotas)| EntryData {
        entity: entity
            .parts()
            .map(|(kind, name)| EntityData {
                entity_type: kind.into(),
                entity_name: name.map(Into::into),
                ..Default::default()
            })
            .collect(),
        values: quotas
            .iter()
            .map(|(key, value)| ValueData { key: key.name().into(), value: value.0, ..Default::default() })
            .collect(),
        ..Default::default()
    });
    call.respond(&DescribeClientQuotasResponse {
        error_message: None,
        entries: Some(entries.collect()),
        ..Default::default()
    })
}

fn parse_filter<'a>(
    request: &'a DescribeClientQuotasRequest<'_>,
) -> Result<BTreeMap<&'a str, ComponentMatch<'a>>, CoordError> {
    let invalid = |text: String| Err(CoordError::InvalidRequest(text));
    let mut filter = BTreeMap::new();
    for component in &request.components {
        let kind = component.entity_type.as_ref();
        if ![USER, CLIENT_ID, IP].contains(&kind) {
            return invalid(format!("Custom entity type '{kind}' not supported"));
        }
        let expected = match (component.match_type, component.r#match.as_deref()) {
            (EXACT, Some(name)) => ComponentMatch::Exact(Some(name)),
            (DEFAULT, None) => ComponentMatch::Exact(None),
            (SPECIFIED, None) => ComponentMatch::Any,
            (EXACT | DEFAULT | SPECIFIED, _) => {
                return invalid(format!(
                    "Invalid filter for {kind}: an exact match requires a name, and other match types must not have one."
                ));
            }
            (other, _) => return invalid(format!("Unknown match type {other}")),
        };
        if filter.insert(kind, expected).is_some() {
            return invalid(format!("Entity type {kind} cannot appear more than once in the filter."));
        }
    }
    if filter.contains_key(IP) && filter.len() > 1 {
        let text = "Invalid entity filter component combination, IP filter component should not be used with user or clientId filter component.";
        return invalid(text.to_owned());
    }
    Ok(filter)
}

fn matches(filter: &BTreeMap<&str, ComponentMatch<'_>>, entity: &QuotaEntity, strict: bool) -> bool {
    let parts: BTreeMap<&str, Option<&str>> = entity.parts().collect();
    let is_match = |(kind, expected): (&&str, &ComponentMatch<'_>)| match (parts.get(kind), expected) {
        (Some(name), ComponentMatch::Exact(expected)) => name == expected,
        (found, ComponentMatch::Any) => found.is_some(),
        (None, _) => false,
    };
    (!strict || parts.len() == filter.len()) && filter.iter().all(is_match)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_strict_filter_must_match_every_component() {
        let entity = QuotaEntity::from_parts([(USER, Some("u")), (CLIENT_ID, None)]).unwrap();
        let is_match = |filter: &[(&'static str, ComponentMatch<'static>)], strict| {
            let filter = filter.iter().map(|(kind, expected)| {
                let expected = match expected {
                    ComponentMatch::Exact(name) => ComponentMatch::Exact(*name),
                    ComponentMatch::Any => ComponentMatch::Any,
                };
                (*kind, expected)
            });
            matches(&filter.collect(), &entity, strict)
        };
        assert!(is_match(&[], false) && !is_match(&[], true));
        assert!(is_match(&[(USER, ComponentMatch::Exact(Some("u")))], false));
        assert!(!is_match(&[(USER, ComponentMatch::Exact(Some("u")))], true));
        assert!(is_match(&[(USER, ComponentMatch::Any), (CLIENT_ID, ComponentMatch::Exact(None))], true));
        assert!(!is_match(&[(CLIENT_ID, ComponentMatch::Exact(Some("c")))], false));
        assert!(!is_match(&[(IP, ComponentMatch::Any)], false));
    }
}
