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

use crate::api::call::{Answer, Call};

const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const SPECIFIED: i8 = 2;

/// A filter on one component of a quota entity.
#[derive(Debug, PartialEq, Eq)]
enum Wanted<'a> {
    /// Matches this name, or the default entity if `None`.
    Exactly(Option<&'a str>),
    /// Matches any entity that has the component.
    There,
}

/// Responds from this shard's image.
pub async fn handle(call: Call) -> Answer {
    let request: DescribeClientQuotasRequest<'_> = call.decode()?;
    let allowed = call.check_cluster(Operation::DescribeConfigs);
    let filter = allowed.map_err(|refused| (refused, refused.message().to_owned()));
    let filter = filter.and_then(|()| filter_of(&request).map_err(|error| (error.code(), error.to_string())));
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

fn filter_of<'a>(
    request: &'a DescribeClientQuotasRequest<'_>,
) -> Result<BTreeMap<&'a str, Wanted<'a>>, CoordError> {
    let invalid = |text: String| Err(CoordError::InvalidRequest(text));
    let mut filter = BTreeMap::new();
    for component in &request.components {
        let kind = component.entity_type.as_ref();
        if ![USER, CLIENT_ID, IP].contains(&kind) {
            return invalid(format!("Custom entity type '{kind}' not supported"));
        }
        let wanted = match (component.match_type, component.r#match.as_deref()) {
            (EXACT, Some(name)) => Wanted::Exactly(Some(name)),
            (DEFAULT, None) => Wanted::Exactly(None),
            (SPECIFIED, None) => Wanted::There,
            (EXACT | DEFAULT | SPECIFIED, _) => {
                return invalid(format!(
                    "Invalid filter for {kind}: an exact match requires a name, and other match types must not have one."
                ));
            }
            (other, _) => return invalid(format!("Unknown match type {other}")),
        };
        if filter.insert(kind, wanted).is_some() {
            return invalid(format!("Entity type {kind} cannot appear more than once in the filter."));
        }
    }
    if filter.contains_key(IP) && filter.len() > 1 {
        let text = "Invalid entity filter component combination, IP filter component should not be used with user or clientId filter component.";
        return invalid(text.to_owned());
    }
    Ok(filter)
}

fn matches(filter: &BTreeMap<&str, Wanted<'_>>, entity: &QuotaEntity, strict: bool) -> bool {
    let parts: BTreeMap<&str, Option<&str>> = entity.parts().collect();
    let is_there = |(kind, wanted): (&&str, &Wanted<'_>)| match (parts.get(kind), wanted) {
        (Some(name), Wanted::Exactly(wanted)) => name == wanted,
        (found, Wanted::There) => found.is_some(),
        (None, _) => false,
    };
    (!strict || parts.len() == filter.len()) && filter.iter().all(is_there)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_names_parts_and_a_strict_one_names_all() {
        let both = QuotaEntity::from_parts([(USER, Some("u")), (CLIENT_ID, None)]).unwrap();
        let found = |filter: &[(&'static str, Wanted<'static>)], strict| {
            let filter = filter.iter().map(|(kind, wanted)| {
                let wanted = match wanted {
                    Wanted::Exactly(name) => Wanted::Exactly(*name),
                    Wanted::There => Wanted::There,
                };
                (*kind, wanted)
            });
            matches(&filter.collect(), &both, strict)
        };
        assert!(found(&[], false) && !found(&[], true));
        assert!(found(&[(USER, Wanted::Exactly(Some("u")))], false));
        assert!(!found(&[(USER, Wanted::Exactly(Some("u")))], true));
        assert!(found(&[(USER, Wanted::There), (CLIENT_ID, Wanted::Exactly(None))], true));
        assert!(!found(&[(CLIENT_ID, Wanted::Exactly(Some("c")))], false));
        assert!(!found(&[(IP, Wanted::There)], false));
    }
}
