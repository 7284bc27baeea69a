//! Authorization by the rules of Kafka's `StandardAuthorizer`:
//!
//! 1. Super users are allowed everything.
//! 2. DENY overrides ALLOW. A DENY entry covers only the operation that it names, unless that is ALL.
//! 3. Allowing READ, WRITE, DELETE or ALTER implies DESCRIBE; allowing ALTER_CONFIGS implies
//!    DESCRIBE_CONFIGS.
//! 4. All other access to a resource that has ACLs is denied.
//! 5. Access to a resource without ACLs depends on `allow.everyone.if.no.acl.found`.
//!
//! Unlike in Kafka, entries and super users can also name the principal's groups.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::acl;
use super::acl::{AclBinding, Operation, PatternType, Permission, ResourceType, WILDCARD};
use super::acls::Acls;
use super::principal::{GROUP_PREFIX, Principal};

/// The authorizer's settings.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AuthorizerConfig {
    /// `super.users`
    pub super_users: BTreeSet<Principal>,
    /// `allow.everyone.if.no.acl.found`
    pub allow_everyone_if_no_acl_found: bool,
}

impl AuthorizerConfig {
    /// Whether `super.users` names the principal, one of its aliases or one of its groups. As in Kafka, it
    /// has no wildcard.
    pub fn is_super_user(&self, principal: &Principal) -> bool {
        if principal.aliases().is_empty() && !principal.has_groups() {
            return self.super_users.contains(principal);
        }
        self.super_users.iter().any(|entry| match entry.as_str().strip_prefix(GROUP_PREFIX) {
            Some(group) => group != WILDCARD && principal.is_member_of(group),
            None => principal.is(entry.as_str()),
        })
    }
}

/// The client that is being authorized.
#[derive(Debug, Clone, Copy)]
pub struct Requester<'a> {
    pub principal: &'a Principal,
    pub host: IpAddr,
}

/// A client's access rights under one snapshot of the ACLs and the settings.
#[derive(Debug, Clone, Copy)]
pub struct AccessRights<'a> {
    pub acls: &'a Acls,
    pub config: &'a AuthorizerConfig,
    pub requester: Requester<'a>,
}

impl AccessRights<'_> {
    /// Whether the operation on the resource is allowed.
    pub fn allows(&self, operation: Operation, resource_type: ResourceType, name: &str) -> bool {
        decide(self.acls, self.config, self.requester, AccessRequest { operation, resource_type, name })
            .is_allowed()
    }

    /// Like `allows`, for a `User` resource, which entries may name by any of the user's aliases.
    pub fn allows_on_user(&self, operation: Operation, user: &Principal) -> bool {
        let request = |name| AccessRequest { operation, resource_type: ResourceType::User, name };
        let verdicts = std::iter::once(user).chain(user.aliases());
        let verdicts =
            verdicts.map(|alias| decide(self.acls, self.config, self.requester, request(alias.as_str())));
        let (by_entry, others): (Vec<_>, Vec<_>) =
            verdicts.partition(|verdict| matches!(verdict, Verdict::Entry(_)));
        let deciding = if by_entry.is_empty() { others } else { by_entry };
        deciding.iter().all(Verdict::is_allowed)
    }
}

/// An operation on a resource that needs authorization.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AccessRequest<'a> {
    pub operation: Operation,
    pub resource_type: ResourceType,
    pub name: &'a str,
}

/// An authorization result and the rule that produced it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict<'a> {
    /// The requester is a super user.
    SuperUser,
    /// This entry allows or denies the request.
    Entry(&'a AclBinding),
    /// The resource has entries, but none matches the requester and the operation.
    NoMatchingEntry,
    /// The resource has no entries.
    NoEntry {
        /// `allow.everyone.if.no.acl.found`
        allow_everyone: bool,
    },
}

impl Verdict<'_> {
    pub fn is_allowed(&self) -> bool {
        match self {
            Verdict::SuperUser => true,
            Verdict::Entry(entry) => entry.permission == Permission::Allow,
            Verdict::NoMatchingEntry => false,
            Verdict::NoEntry { allow_everyone } => *allow_everyone,
        }
    }
}

/// Authorizes one operation.
pub fn decide<'a>(
    acls: &'a Acls,
    config: &AuthorizerConfig,
    requester: Requester<'_>,
    request: AccessRequest<'a>,
) -> Verdict<'a> {
    if config.is_super_user(requester.principal) {
        return Verdict::SuperUser;
    }
    let mut allow_entry = None;
    let mut has_entries = false;
    for entry in acls.for_resource(request.resource_type, request.name) {
        has_entries = true;
        if !acl::matches_principal(entry, requester.principal) || !acl::matches_host(entry, requester.host) {
            continue;
        }
        match entry.permission {
            Permission::Deny if covers_operation(entry.operation, request.operation) => {
                return Verdict::Entry(entry);
            }
            Permission::Allow if allow_covers_operation(entry.operation, request.operation) => {
                allow_entry = allow_entry.or(Some(entry));
            }
            _ => {}
        }
    }
    match (allow_entry, has_entries) {
        (Some(entry), _) => Verdict::Entry(entry),
        (None, true) => Verdict::NoMatchingEntry,
        (None, false) => Verdict::NoEntry { allow_everyone: config.allow_everyone_if_no_acl_found },
    }
}

fn covers_operation(entry: Operation, requested: Operation) -> bool {
    entry == Operation::All || entry == requested
}

fn allow_covers_operation(entry: Operation, requested: Operation) -> bool {
    entry == Operation::All
        || entry == requested
        || match requested {
            Operation::Describe => {
                matches!(entry, Operation::Read | Operation::Write | Operation::Delete | Operation::Alter)
            }
            Operation::DescribeConfigs => entry == Operation::AlterConfigs,
            _ => false,
        }
}

/// Whether the operation is allowed on at least one resource of the type, existing or not, as in Kafka's
/// `Authorizer.authorizeByResourceType`.
pub fn allows_any(
    acls: &Acls,
    config: &AuthorizerConfig,
    requester: Requester<'_>,
    operation: Operation,
    resource_type: ResourceType,
) -> bool {
    // Probing an arbitrary name covers super users and `allow.everyone.if.no.acl.found`.
    let probe = AccessRequest { operation, resource_type, name: "hardcode" };
    if decide(acls, config, requester, probe).is_allowed() {
        return true;
    }
    let matching = |permission| {
        acls.for_type(resource_type).filter(move |entry| {
            entry.permission == permission
                && acl::matches_principal(entry, requester.principal)
                && acl::matches_host(entry, requester.host)
                && covers_operation(entry.operation, operation)
        })
    };
    let is_wildcard =
        |entry: &AclBinding| entry.pattern_type == PatternType::Literal && entry.resource_name == WILDCARD;
    let denied: BTreeSet<(PatternType, &str)> =
        matching(Permission::Deny).map(|entry| (entry.pattern_type, entry.resource_name.as_str())).collect();
    if denied.contains(&(PatternType::Literal, WILDCARD)) {
        return false;
    }
    let is_denied = |entry: &AclBinding| {
        let name = entry.resource_name.as_str();
        let is_prefix_denied = |end: usize| {
            name.get(..end).is_some_and(|prefix| denied.contains(&(PatternType::Prefixed, prefix)))
        };
        (entry.pattern_type == PatternType::Literal && denied.contains(&(PatternType::Literal, name)))
            || (1..=name.len()).any(is_prefix_denied)
    };
    matching(Permission::Allow).any(|entry| is_wildcard(entry) || !is_denied(entry))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::acl::tests::entry;
    use super::*;

    const HOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    fn acls(entries: &[&str]) -> Acls {
        let mut acls = Acls::default();
        entries.iter().for_each(|text| acls.add(entry(text)));
        acls
    }

    fn is_allowed(acls: &Acls, operation: Operation, topic: &str) -> bool {
        let principal = Principal::user("p");
        let request = AccessRequest { operation, resource_type: ResourceType::Topic, name: topic };
        decide(acls, &AuthorizerConfig::default(), Requester { principal: &principal, host: HOST }, request)
            .is_allowed()
    }

    #[test]
    fn deny_overrides_allow() {
        let acls = acls(&["ALLOW ALL TOPIC LITERAL *", "DENY READ TOPIC PREFIXED secret-"]);
        assert!(is_allowed(&acls, Operation::Read, "public"));
        assert!(!is_allowed(&acls, Operation::Read, "secret-1"));
        assert!(is_allowed(&acls, Operation::Describe, "secret-1"), "denying READ does not deny DESCRIBE");
    }

    #[test]
    fn write_implies_describe_and_alter_configs_implies_describe_configs() {
        let acls = acls(&["ALLOW WRITE TOPIC LITERAL t", "ALLOW ALTER_CONFIGS TOPIC LITERAL u"]);
        assert!(is_allowed(&acls, Operation::Describe, "t") && !is_allowed(&acls, Operation::Read, "t"));
        assert!(
            is_allowed(&acls, Operation::DescribeConfigs, "u")
                && !is_allowed(&acls, Operation::Describe, "u")
        );
    }

    #[test]
    fn a_topic_without_acls_is_open_if_so_configured() {
        let acls = acls(&["ALLOW READ TOPIC LITERAL t"]);
        let config = AuthorizerConfig { allow_everyone_if_no_acl_found: true, ..AuthorizerConfig::default() };
        let principal = Principal::user("unknown");
        let requester = Requester { principal: &principal, host: HOST };
        let request =
            |name| AccessRequest { operation: Operation::Read, resource_type: ResourceType::Topic, name };
        assert_eq!(
            decide(&acls, &config, requester, request("u")),
            Verdict::NoEntry { allow_everyone: true }
        );
        assert_eq!(decide(&acls, &config, requester, request("t")), Verdict::NoMatchingEntry);
        let config =
            AuthorizerConfig { super_users: [principal.clone()].into(), ..AuthorizerConfig::default() };
        assert_eq!(decide(&acls, &config, requester, request("t")), Verdict::SuperUser);
    }

    #[test]
    fn allows_any_holds_unless_every_allow_is_covered_by_a_deny() {
        let any = |entries: &[&str]| {
            let principal = Principal::user("p");
            let requester = Requester { principal: &principal, host: HOST };
            allows_any(
                &acls(entries),
                &AuthorizerConfig::default(),
                requester,
                Operation::Write,
                ResourceType::Topic,
            )
        };
        assert!(any(&["ALLOW WRITE TOPIC LITERAL t"]));
        assert!(any(&["ALLOW WRITE TOPIC PREFIXED t", "DENY WRITE TOPIC LITERAL t"]));
        assert!(any(&["ALLOW WRITE TOPIC LITERAL t", "DENY WRITE TOPIC PREFIXED tu"]));
        assert!(!any(&["ALLOW WRITE TOPIC LITERAL t", "DENY WRITE TOPIC LITERAL t"]));
        assert!(!any(&["ALLOW WRITE TOPIC PREFIXED topic", "DENY ALL TOPIC PREFIXED to"]));
        assert!(!any(&["ALLOW WRITE TOPIC LITERAL t", "DENY WRITE TOPIC LITERAL *"]));
        assert!(!any(&["ALLOW READ TOPIC LITERAL *"]) && !any(&[]));
    }

    #[test]
    fn entries_for_a_user_resource_apply_under_each_alias() {
        let user = Principal::user_with_aliases(["new", "old"]).unwrap();
        let is_allowed = |entries: &[&str], allow_everyone_if_no_acl_found| {
            let (acls, principal) = (acls(entries), Principal::user("p"));
            let config = AuthorizerConfig { allow_everyone_if_no_acl_found, ..AuthorizerConfig::default() };
            let rights = AccessRights {
                acls: &acls,
                config: &config,
                requester: Requester { principal: &principal, host: HOST },
            };
            rights.allows_on_user(Operation::DescribeTokens, &user)
        };
        assert!(is_allowed(&["ALLOW ALL USER LITERAL User:old"], false));
        assert!(!is_allowed(&["ALLOW ALL USER LITERAL *", "DENY ALL USER LITERAL User:old"], false));
        assert!(!is_allowed(&["ALLOW CREATE_TOKENS USER LITERAL User:old"], true));
        assert!(is_allowed(&[], true) && !is_allowed(&[], false));
    }

    #[test]
    fn a_deny_for_any_group_overrides_an_allow_for_the_user_or_another_group() {
        let mut acls = acls(&["ALLOW WRITE TOPIC LITERAL t"]);
        for (principal, permission) in [("Group:team", "ALLOW"), ("Group:guests", "DENY")] {
            let entry = entry(&format!("{permission} WRITE TOPIC LITERAL t"));
            acls.add(AclBinding { principal: principal.to_owned(), ..entry });
        }
        for (user, groups, expected) in [
            ("q", &["other", "team"][..], true),
            ("q", &["Team", "*", "p", "User:p"], false),
            ("q", &["team", "guests"], false),
            ("p", &["other"], true),
            ("p", &["guests"], false),
            ("p", &[crate::security::principal::UNKNOWN_GROUPS], false),
            ("team", &[], false),
            ("Group:team", &[], false),
        ] {
            let principal = Principal::user(user).with_groups(groups.iter().copied());
            let (config, requester) =
                (AuthorizerConfig::default(), Requester { principal: &principal, host: HOST });
            let rights = AccessRights { acls: &acls, config: &config, requester };
            assert_eq!(rights.allows(Operation::Write, ResourceType::Topic, "t"), expected, "{principal:?}");
            let any = allows_any(&acls, &config, requester, Operation::Write, ResourceType::Topic);
            assert_eq!(any, expected, "{principal:?}");
        }
    }

    #[test]
    fn super_users_may_name_a_group_but_no_wildcard() {
        let super_users =
            ["User:root", "Group:admins", "Group:*"].map(|text| Principal::parse(text).unwrap());
        let config = AuthorizerConfig { super_users: super_users.into(), ..AuthorizerConfig::default() };
        let is_super_user = |user, group| config.is_super_user(&Principal::user(user).with_groups([group]));
        assert!(is_super_user("p", "admins") && is_super_user("root", "team"));
        assert!(!is_super_user("admins", "root") && !is_super_user("p", "*"));
    }

    /// A reference implementation that scans a list of entries.
    fn naive_authorize(
        entries: &[AclBinding],
        config: &AuthorizerConfig,
        requester: Requester<'_>,
        request: AccessRequest<'_>,
    ) -> bool {
        let for_resource = |entry: &&AclBinding| {
            entry.resource_type == request.resource_type
                && match entry.pattern_type {
                    PatternType::Literal => [request.name, "*"].contains(&entry.resource_name.as_str()),
                    PatternType::Prefixed => request.name.starts_with(&entry.resource_name),
                }
        };
        let matching = |entry: &&AclBinding| {
            let mut groups = requester.principal.groups();
            ([requester.principal.as_str(), "User:*"].contains(&entry.principal.as_str())
                || groups
                    .any(|group| [&format!("Group:{group}"), "Group:*"].contains(&entry.principal.as_str())))
                && (entry.host == "*" || entry.host == requester.host.to_string())
        };
        let for_resource: Vec<_> = entries.iter().filter(for_resource).collect();
        let names_operation =
            |entry: &AclBinding| [Operation::All, request.operation].contains(&entry.operation);
        let implies = |entry: &AclBinding| match request.operation {
            Operation::Describe => [Operation::Read, Operation::Write, Operation::Delete, Operation::Alter]
                .contains(&entry.operation),
            Operation::DescribeConfigs => entry.operation == Operation::AlterConfigs,
            _ => false,
        };
        let mut matching = for_resource.iter().copied().filter(matching);
        let (denies, allows): (Vec<_>, Vec<_>) =
            matching.by_ref().partition(|entry| entry.permission == Permission::Deny);
        config.super_users.contains(&requester.principal.without_groups())
            || (!denies.into_iter().any(names_operation)
                && (allows.into_iter().any(|entry| names_operation(entry) || implies(entry))
                    || (for_resource.is_empty() && config.allow_everyone_if_no_acl_found)))
    }

    fn any_entry() -> impl Strategy<Value = AclBinding> {
        let names = prop::sample::select(vec!["a", "ab", "abc", "b", "*"]);
        let types = prop::sample::select(vec![ResourceType::Topic, ResourceType::Group]);
        let patterns = prop::sample::select(PatternType::ALL.to_vec());
        let principals =
            prop::sample::select(vec!["User:p", "User:q", "User:*", "Group:p", "Group:q", "Group:*"]);
        let hosts = prop::sample::select(vec!["*", "127.0.0.1", "127.0.0.2"]);
        let operations = prop::sample::select(Operation::ALL.to_vec());
        let permissions = prop::sample::select(Permission::ALL.to_vec());
        (types, names, patterns, principals, hosts, operations, permissions).prop_map(
            |(resource_type, name, pattern_type, principal, host, operation, permission)| AclBinding {
                resource_type,
                resource_name: name.to_owned(),
                pattern_type,
                principal: principal.to_owned(),
                host: host.to_owned(),
                operation,
                permission,
            },
        )
    }

    proptest! {
        #[test]
        fn decisions_match_a_linear_scan_of_all_entries(
            entries in prop::collection::vec(any_entry(), 0..12),
            allow_everyone: bool,
            groups in prop::sample::subsequence(vec!["p", "q"], 0..=2),
            super_user in prop::option::of(prop::sample::select(vec!["p", "q"])),
        ) {
            let mut acls = Acls::default();
            entries.iter().cloned().for_each(|entry| acls.add(entry));
            let config = AuthorizerConfig {
                super_users: super_user.map(Principal::user).into_iter().collect(),
                allow_everyone_if_no_acl_found: allow_everyone,
            };
            let principal = Principal::user("p").with_groups(groups);
            let requester = Requester { principal: &principal, host: HOST };
            for name in ["a", "ab", "abcd", "c"] {
                for operation in Operation::ALL {
                    let request = AccessRequest { operation: *operation, resource_type: ResourceType::Topic, name };
                    let actual = decide(&acls, &config, requester, request).is_allowed();
                    prop_assert_eq!(actual, naive_authorize(&entries, &config, requester, request), "{:?}", request);
                }
            }
        }
    }
}
