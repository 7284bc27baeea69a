//! Reads a token's groups. A list that is incomplete or too large rejects the token, because a missing group
//! could bypass a DENY entry.

use serde_json::Value;

use crate::bearer::BearerError;

/// The maximum number of groups in a token.
pub const GROUPS_MAX: usize = 1000;
/// The maximum size of all group names together. They accompany each forwarded request.
pub const GROUPS_BYTES_MAX: usize = 16 << 10;

/// The groups in the claim `name`, which is a string or an array of strings. Providers omit the claim for a
/// user without groups.
pub(crate) fn read(claims: &Value, name: &str) -> Result<Vec<String>, BearerError> {
    // Entra ID replaces a long list with a reference (OpenID Connect Core, section 5.6.2), or with a flag.
    if !claims["_claim_names"][name].is_null() || (name == "groups" && !claims["hasgroups"].is_null()) {
        return Err(BearerError::GroupsOverage(name.to_owned()));
    }
    let values = match find(claims, name) {
        None | Some(Value::Null) => &[],
        Some(Value::Array(values)) => values.as_slice(),
        Some(value) => std::slice::from_ref(value),
    };
    let groups: Option<Vec<&str>> = values.iter().map(Value::as_str).collect();
    let groups = groups.ok_or_else(|| BearerError::InvalidGroups(name.to_owned()))?;
    let (count, bytes) = (groups.len(), groups.iter().map(|group| group.len()).sum());
    if count > GROUPS_MAX || bytes > GROUPS_BYTES_MAX {
        return Err(BearerError::TooManyGroups { count, bytes });
    }
    Ok(groups.into_iter().filter(|group| !group.is_empty()).map(str::to_owned).collect())
}

/// The member named `path`, or else a nested one. Names may contain dots, so any dot may be a separator.
fn find<'v>(object: &'v Value, path: &str) -> Option<&'v Value> {
    object.get(path).or_else(|| {
        path.match_indices('.').find_map(|(dot, _)| find(object.get(&path[..dot])?, &path[dot + 1..]))
    })
}
