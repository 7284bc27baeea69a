//! The validation, matching and filtering of ACL entries.

use std::net::IpAddr;

pub use protocol::acl::{
    AclBinding, CLUSTER_NAME, Operation, PatternType, Permission, ResourceType, WILDCARD,
};

use crate::error::CoordError;
use crate::security::principal::{GROUP_PREFIX, Principal, UNKNOWN_GROUPS, USER};
use crate::security::subnet::Subnet;

/// Rejects an entry that could never match.
///
/// # Errors
/// INVALID_REQUEST.
pub fn check(entry: &AclBinding) -> Result<(), CoordError> {
    let invalid = |text: String| Err(CoordError::InvalidRequest(text));
    if entry.resource_name.is_empty() {
        return invalid("Invalid empty resource name".to_owned());
    }
    if entry.resource_type == ResourceType::Cluster && entry.resource_name != CLUSTER_NAME {
        return invalid(format!("The only valid name for the CLUSTER resource is {CLUSTER_NAME}"));
    }
    if Principal::parse(&entry.principal).is_none() {
        return invalid(format!(
            "Could not parse principal from `{}` (expected TYPE:NAME, such as User:alice)",
            entry.principal
        ));
    }
    if entry.host != WILDCARD && Subnet::parse(&entry.host).is_none() {
        // Kafka accepts such a host but never matches it.
        return invalid(format!(
            "Invalid host `{}`: expected an IP address, a subnet such as 10.0.0.0/8, or * for all hosts",
            entry.host
        ));
    }
    Ok(())
}

/// Whether the entry applies to this principal. `Group:*` applies to the members of any group. A user whose
/// groups are unknown matches every group's DENY, and no group's ALLOW.
pub fn matches_principal(entry: &AclBinding, principal: &Principal) -> bool {
    match entry.principal.strip_prefix(GROUP_PREFIX) {
        Some(_) if principal.is_member_of(UNKNOWN_GROUPS) => entry.permission == Permission::Deny,
        Some(WILDCARD) => principal.has_groups(),
        Some(group) => principal.is_member_of(group),
        None => principal.is(&entry.principal) || entry.principal.strip_prefix(USER) == Some(":*"),
    }
}

/// Whether the entry applies to clients at this address. Compares parsed addresses, not strings.
pub fn matches_host(entry: &AclBinding, host: IpAddr) -> bool {
    entry.host == WILDCARD || Subnet::parse(&entry.host).is_some_and(|subnet| subnet.contains(host))
}

/// The way a filter matches resource patterns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PatternFilter {
    /// Patterns of any type with exactly this name.
    Any,
    /// Patterns that match a resource of this name.
    Match,
    /// Patterns of one type with exactly this name.
    Only(PatternType),
}

impl PatternFilter {
    /// Converts from Kafka's pattern type id.
    pub fn from_wire(number: i8) -> Option<PatternFilter> {
        match number {
            1 => Some(PatternFilter::Any),
            2 => Some(PatternFilter::Match),
            other => PatternType::from_wire(other).map(PatternFilter::Only),
        }
    }
}

/// A filter for ACL entries. A field that is `None` matches everything.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AclFilter {
    pub resource_type: Option<ResourceType>,
    /// The resource name, matched according to `pattern`.
    pub resource_name: Option<String>,
    pub pattern: PatternFilter,
    /// Exactly this principal.
    pub principal: Option<String>,
    /// Exactly this host.
    pub host: Option<String>,
    /// Exactly this operation.
    pub operation: Option<Operation>,
    /// Exactly this permission.
    pub permission: Option<Permission>,
}

impl AclFilter {
    /// A filter that matches all entries.
    pub const ALL: AclFilter = AclFilter {
        resource_type: None,
        resource_name: None,
        pattern: PatternFilter::Any,
        principal: None,
        host: None,
        operation: None,
        permission: None,
    };

    /// Whether the filter selects the entry, as in Kafka's `ResourcePatternFilter.matches` and
    /// `AccessControlEntryFilter.matches`.
    pub fn matches(&self, entry: &AclBinding) -> bool {
        fn field_matches<T: PartialEq>(filter: &Option<T>, value: &T) -> bool {
            filter.as_ref().is_none_or(|filter| filter == value)
        }
        field_matches(&self.resource_type, &entry.resource_type)
            && self.matches_name(entry)
            && field_matches(&self.principal, &entry.principal)
            && field_matches(&self.host, &entry.host)
            && field_matches(&self.operation, &entry.operation)
            && field_matches(&self.permission, &entry.permission)
    }

    fn matches_name(&self, entry: &AclBinding) -> bool {
        if let PatternFilter::Only(only) = self.pattern
            && only != entry.pattern_type
        {
            return false;
        }
        let Some(name) = &self.resource_name else { return true };
        let pattern = &entry.resource_name;
        match (self.pattern, entry.pattern_type) {
            (PatternFilter::Match, PatternType::Literal) => pattern == name || pattern == WILDCARD,
            (PatternFilter::Match, PatternType::Prefixed) => name.starts_with(pattern.as_str()),
            _ => pattern == name,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Parses an entry for `User:p` and any host from `PERMISSION OPERATION TYPE PATTERN NAME`, such as
    /// `ALLOW READ TOPIC LITERAL t`.
    pub(crate) fn entry(text: &str) -> AclBinding {
        let words: Vec<&str> = text.split(' ').collect();
        AclBinding {
            permission: Permission::from_name(words[0]).unwrap(),
            operation: Operation::from_name(words[1]).unwrap(),
            resource_type: ResourceType::from_name(words[2]).unwrap(),
            pattern_type: PatternType::from_name(words[3]).unwrap(),
            resource_name: words[4].to_owned(),
            principal: "User:p".to_owned(),
            host: WILDCARD.to_owned(),
        }
    }

    #[test]
    fn entries_that_could_never_match_are_rejected() {
        let valid = entry("ALLOW READ TOPIC LITERAL t");
        assert_eq!(check(&valid), Ok(()));
        let host = |host: &str| AclBinding { host: host.into(), ..valid.clone() };
        assert!(check(&host("10.0.0.1")).is_ok() && check(&host("::1")).is_ok());
        for invalid_entry in [
            host("localhost"),
            AclBinding { resource_name: String::new(), ..valid.clone() },
            AclBinding { resource_type: ResourceType::Cluster, ..valid.clone() },
            AclBinding { principal: "alice".into(), ..valid.clone() },
        ] {
            assert!(matches!(check(&invalid_entry), Err(CoordError::InvalidRequest(_))), "{invalid_entry:?}");
        }
    }

    #[test]
    fn a_filter_selects_patterns_by_exact_name_or_by_matched_resource() {
        let entries = ["LITERAL ab", "PREFIXED a", "LITERAL *", "PREFIXED ab"]
            .map(|pattern| entry(&format!("ALLOW READ TOPIC {pattern}")));
        let found = |pattern, name: &str| {
            let filter = AclFilter { pattern, resource_name: Some(name.into()), ..AclFilter::ALL };
            entries.iter().map(|entry| filter.matches(entry)).collect::<Vec<_>>()
        };
        assert_eq!(found(PatternFilter::Any, "ab"), [true, false, false, true]);
        assert_eq!(found(PatternFilter::Match, "ab"), [true, true, true, true]);
        assert_eq!(found(PatternFilter::Match, "b"), [false, false, true, false]);
        assert_eq!(found(PatternFilter::Only(PatternType::Literal), "ab"), [true, false, false, false]);
        let all = AclFilter { operation: Some(Operation::All), ..AclFilter::ALL };
        assert!(!all.matches(&entries[0]), "the filter matches only entries whose operation is ALL");
    }

    #[test]
    fn hosts_are_compared_as_addresses_not_strings() {
        let from = |host: &str| AclBinding { host: host.into(), ..entry("ALLOW READ TOPIC LITERAL t") };
        let client = |text: &str| text.parse::<IpAddr>().unwrap();
        assert!(matches_host(&from("0:0:0:0:0:0:0:1"), client("::1")));
        assert!(matches_host(&from("10.0.0.1"), client("::ffff:10.0.0.1")));
        assert!(!matches_host(&from("10.0.0.1"), client("10.0.0.10")));
    }
}
