//! Changes of ACLs, quotas, users and delegation tokens. Salts, salted passwords and HMACs are never read
//! into a record.

use std::collections::BTreeMap;

use coord::metadata::MetadataImage;
use coord::security::quotas::{QuotaEntity, QuotaKey};
use coord::security::{Operation, PatternType, Permission, ResourceType};
use protocol::messages;
use protocol::sasl::scram::Mechanism;
use serde_json::{Map, Value, json};

use super::{Described, ResponseReader, describe};
use crate::access::tokens;
use crate::api::call::Call;
use crate::audit::{Change, clip};

const ACL: &str = "acl";
const TOKEN: &str = "delegation-token";

/// A binding or a filter. A field that a filter leaves open is null.
fn acl(
    [resource_type, pattern_type, operation, permission]: [i8; 4],
    [name, principal, host]: [Option<&str>; 3],
) -> Value {
    json!({
        "resource_type": ResourceType::from_wire(resource_type).map(|known| known.to_string()),
        "resource_name": name.map(clip),
        "pattern_type": PatternType::from_wire(pattern_type).map(|known| known.to_string()),
        "principal": principal.map(clip),
        "host": host.map(clip),
        "operation": Operation::from_wire(operation).map(|known| known.to_string()),
        "permission": Permission::from_wire(permission).map(|known| known.to_string()),
    })
}

pub(super) fn create_acls(call: &Call, _: &MetadataImage) -> Described {
    let request: messages::CreateAclsRequest<'_> = call.decode()?;
    let changes = request.creations.iter().map(|row| {
        let new = acl(
            [row.resource_type, row.resource_pattern_type, row.operation, row.permission_type],
            [&*row.resource_name, &*row.principal, &*row.host].map(Some),
        );
        Change::new(ACL, &row.resource_name, &Value::Null, &new)
    });
    let read = reader!(CreateAclsResponse, |response, results| {
        results.by_position = response.results.iter().map(|row| row.error_code).collect();
    });
    describe(changes, read)
}

/// Records each deleted binding, or the filter if it has deleted none.
pub(super) fn delete_acls(call: &Call, _: &MetadataImage) -> Described {
    let request: messages::DeleteAclsRequest<'_> = call.decode()?;
    let changes = request.filters.iter().map(|row| {
        let name = row.resource_name_filter.as_deref();
        let filter = acl(
            [row.resource_type_filter, row.pattern_type_filter, row.operation, row.permission_type],
            [name, row.principal_filter.as_deref(), row.host_filter.as_deref()],
        );
        Change::new(ACL, name.unwrap_or_default(), &json!({ "filter": filter }), &Value::Null)
    });
    let read = reader!(DeleteAclsResponse, |response, results| {
        for (position, filter) in response.filter_results.iter().enumerate() {
            results.by_position.push(filter.error_code);
            for row in &filter.matching_acls {
                let old = acl(
                    [row.resource_type, row.pattern_type, row.operation, row.permission_type],
                    [&*row.resource_name, &*row.principal, &*row.host].map(Some),
                );
                let change = Change::new(ACL, &row.resource_name, &old, &Value::Null);
                results.matches.entry(position).or_default().push((change, row.error_code));
            }
        }
    });
    describe(changes, read)
}

pub(super) fn alter_quotas(call: &Call, image: &MetadataImage) -> Described {
    let request: messages::AlterClientQuotasRequest<'_> = call.decode()?;
    if request.validate_only {
        return Ok(None);
    }
    let changes = request.entries.iter().map(|entry| {
        let parts = entry.entity.iter().map(|part| (&*part.entity_type, part.entity_name.as_deref()));
        let names: Vec<String> =
            parts.clone().map(|(kind, name)| format!("{kind}={}", name.unwrap_or("<default>"))).collect();
        let entity = QuotaEntity::from_parts(parts).ok();
        let current = |key: &str| image.security().quotas.get(entity.as_ref()?, QuotaKey::from_name(key)?);
        let old = entry.ops.iter().map(|op| (clip(&op.key), current(&op.key))).collect();
        let new = entry.ops.iter().map(|op| (clip(&op.key), (!op.remove).then_some(op.value))).collect();
        Change::new("quota", &names.join(","), &old, &new)
    });
    let read = reader!(AlterClientQuotasResponse, |response, results| {
        results.by_position = response.entries.iter().map(|row| row.error_code).collect();
    });
    describe(changes, read)
}

/// The values are the iteration counts by mechanism.
pub(super) fn alter_credentials(call: &Call, image: &MetadataImage) -> Described {
    let request: messages::AlterUserScramCredentialsRequest<'_> = call.decode()?;
    let deletions = request.deletions.iter().map(|row| (&*row.name, row.mechanism, None));
    let upsertions = request.upsertions.iter().map(|row| (&*row.name, row.mechanism, Some(row.iterations)));
    let mut users: BTreeMap<&str, Vec<(i8, Option<i32>)>> = BTreeMap::new();
    for (user, mechanism, iterations) in deletions.chain(upsertions) {
        users.entry(user).or_default().push((mechanism, iterations));
    }
    let changes = users.into_iter().map(|(user, edits)| {
        let (mut old, mut new) = (Map::new(), Map::new());
        for (mechanism, iterations) in edits {
            let mechanism = Mechanism::from_wire(mechanism);
            let name = mechanism.map_or("UNKNOWN", Mechanism::name);
            let current = mechanism.and_then(|mechanism| image.security().credentials.get(user, mechanism));
            old.insert(
                name.to_owned(),
                current.map(|current| json!({ "iterations": current.iterations })).into(),
            );
            new.insert(name.to_owned(), iterations.map(|count| json!({ "iterations": count })).into());
        }
        Change::new("user", user, &old.into(), &new.into())
    });
    let read = reader!(AlterUserScramCredentialsResponse, |response, results| {
        response.results.iter().for_each(|row| results.add("user", &row.user, [row.error_code]));
    });
    describe(changes, read)
}

/// The resource of a token's records is its owner.
pub(super) fn create_token(call: &Call, _: &MetadataImage) -> Described {
    let request: messages::CreateDelegationTokenRequest<'_> = call.decode()?;
    let owner = match request.owner_principal_name.as_deref().filter(|name| !name.is_empty()) {
        Some(name) => format!("{}:{name}", request.owner_principal_type.as_deref().unwrap_or_default()),
        None => call.session.principal.as_str().to_owned(),
    };
    let read = reader!(CreateDelegationTokenResponse, |response, results| {
        results.whole = Some(response.error_code);
        results.new = (response.error_code == 0)
            .then(|| json!({ "token_id": response.token_id, "expires_ms": response.expiry_timestamp_ms }));
    });
    describe([Change::new(TOKEN, &owner, &Value::Null, &Value::Null)], read)
}

/// A change of the expiry time of the token with this HMAC.
fn describe_expiry(call: &Call, image: &MetadataImage, hmac: &[u8], read: ResponseReader) -> Described {
    let key = call.shard.broker.delegation_token_key.as_ref().filter(|_| call.session.may_create_tokens);
    let token = key.and_then(|key| tokens::find(image.security(), key, hmac));
    let old = token.map(|token| json!({ "token_id": token.id, "expires_ms": token.expires_ms }));
    describe(
        [Change::new(TOKEN, token.map_or("", |token| token.owner.as_str()), &old.into(), &Value::Null)],
        read,
    )
}

/// For a response with a token's expiry time.
macro_rules! expiry {
    ($response:ident) => {
        reader!($response, |response, results| {
            results.whole = Some(response.error_code);
            results.new =
                (response.error_code == 0).then(|| json!({ "expires_ms": response.expiry_timestamp_ms }));
        })
    };
}

pub(super) fn renew_token(call: &Call, image: &MetadataImage) -> Described {
    let request: messages::RenewDelegationTokenRequest<'_> = call.decode()?;
    describe_expiry(call, image, &request.hmac, expiry!(RenewDelegationTokenResponse))
}

pub(super) fn expire_token(call: &Call, image: &MetadataImage) -> Described {
    let request: messages::ExpireDelegationTokenRequest<'_> = call.decode()?;
    describe_expiry(call, image, &request.hmac, expiry!(ExpireDelegationTokenResponse))
}
