//! Authorization by the rules of Kafka's `StandardAuthorizer`:
//!
//! 1. Super users are allowed everything.
//! 2. DENY overrides ALLOW. A DENY entry covers only the operation that it names, unless that is ALL.
//! 3. Allowing READ, WRITE, DELETE or ALTER implies DESCRIBE; allowing ALTER_CONFIGS implies
//!    DESCRIBE_CONFIGS.
//! 4. All other access to a resource that has ACLs is denied.
//! 5. Access to a resource without ACLs depends on `allow.everyone.if.no.acl.found`.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::acl;
use super::acl::{AclBinding, Operation, PatternType, Permission, ResourceType, WILDCARD};
use super::acls::Acls;
use super::principal::Principal;

/// The authorizer's settings.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Rules {
    /// `super.users`
    pub super_users: BTreeSet<Principal>,
    /// `allow.everyone.if.no.acl.found`
    pub allow_everyone_if_no_acl_found: bool,
}

impl Rules {
    /// Whether `super.users` names the principal or one of its aliases.
    pub fn is_super_user(&self, principal: &Principal) -> bool {
        match principal.aliases() {
            [] => self.super_users.contains(principal),
            _ => self.super_users.iter().any(|user| principal.is(user.as_str())),
        }
    }
}

/// The client that is being authorized.
#[derive(Debug, Clone, Copy)]
pub struct Asker<'a> {
    pub principal: &'a Principal,
    pub host: IpAddr,
}

/// A client's access rights under one snapshot of the ACLs and the settings.
#[derive(Debug, Clone, Copy)]
pub struct Rights<'a> {
    pub acls: &'a Acls,
    pub rules: &'a Rules,
    pub asker: Asker<'a>,
}

impl Rights<'_> {
    /// Whether the operation on the resource is allowed.
    pub fn include(&self, operation: Operation, resource_type: ResourceType, name: &str) -> bool {
        decide(self.acls, self.rules, self.asker, Question { operation, resource_type, name }).is_allowed()
    }

    /// Like `allows`, for a `User` resource, which entries may name by any of the user's aliases.
    pub fn include_user(&self, operation: Operation, user: &Principal) -> bool {
        let question = |name| Question { operation, resource_type: ResourceType::User, name };
        let verdicts = std::iter::once(user).chain(user.aliases());
        let verdicts = verdicts.map(|one| decide(self.acls, self.rules, self.asker, question(one.as_str())));
        let (by_entry, others): (Vec<_>, Vec<_>) = verdicts.partition(|one| matches!(one, Verdict::Entry(_)));
        let deciding = if by_entry.is_empty() { others } else { by_entry };
        deciding.iter().all(Verdict::is_allowed)
    }
}

/// An operation on a resource that needs authorization.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Question<'a> {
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
    NoEntryForAsker,
    /// The resource has no entries.
    NoEntry {
        /// `allow.everyone.if.no.acl.found`
        is_open: bool,
    },
}

impl Verdict<'_> {
    pub fn is_allowed(&self) -> bool {
        match self {
            Verdict::SuperUser => true,
            Verdict::Entry(entry) => entry.permission == Permission::Allow,
            Verdict::NoEntryForAsker => false,
            Verdict::NoEntry { is_open } => *is_open,
        }
    }
}

/// Authorizes one operation.
pub fn decide<'a>(acls: &'a Acls, rules: &Rules, asker: Asker<'_>, question: Question<'a>) -> Verdict<'a> {
    if rules.is_super_user(asker.principal) {
        return Verdict::SuperUser;
    }
    let mut allowing = None;
    let mut is_known = false;
    for entry in acls.about(question.resource_type, question.name) {
        is_known = true;
        if !acl::is_for(entry, asker.principal) || !acl::is_from(entry, asker.host) {
            continue;
        }
        match entry.permission {
            Permission::Deny if denies(entry.operation, question.operation) => return Verdict::Entry(entry),
            Permission::Allow if allows(entry.operation, question.operation) => {
                allowing = allowing.or(Some(entry));
            }
            _ => {}
        }
    }
    match (allowing, is_known) {
        (Some(entry), _) => Verdict::Entry(entry),
        (None, true) => Verdict::NoEntryForAsker,
        (None, false) => Verdict::NoEntry { is_open: rules.allow_everyone_if_no_acl_found },
    }
}

fn denies(entry: Operation, asked: Operation) -> bool {
    entry == Operation::All || entry == asked
}

fn allows(entry: Operation, asked: Operation) -> bool {
    entry == Operation::All
        || entry == asked
        || match asked {
            Operation::Describe => {
                matches!(entry, Operation::Read | Operation::Write | Operation::Delete | Operation::Alter)
            }
            Operation::DescribeConfigs => entry == Operation::AlterConfigs,
            _ => false,
        }
}

/// Whether the operation is allowed on any resource of the type, existing or not. Source:
/// `Authorizer.authorizeByResourceType`.
pub fn allows_any(
    acls: &Acls,
    rules: &Rules,
    asker: Asker<'_>,
    operation: Operation,
    resource_type: ResourceType,
) -> bool {
    // Probing an arbitrary name covers super users and `allow.everyone.if.no.acl.found`.
    let probe = Question { operation, resource_type, name: "hardcode" };
    if decide(acls, rules, asker, probe).is_allowed() {
        return true;
    }
    let mine = |permission| {
        acls.of_type(resource_type).filter(move |entry| {
            entry.permission == permission
                && acl::is_for(entry, asker.principal)
                && acl::is_from(entry, asker.host)
                && denies(entry.operation, operation)
        })
    };
    let is_everything =
        |entry: &AclBinding| entry.pattern_type == PatternType::Literal && entry.resource_name == WILDCARD;
    let denied: BTreeSet<(PatternType, &str)> =
        mine(Permission::Deny).map(|entry| (entry.pattern_type, entry.resource_name.as_str())).collect();
    if denied.contains(&(PatternType::Literal, WILDCARD)) {
        return false;
    }
    let is_denied = |entry: &AclBinding| {
        let name = entry.resource_name.as_str();
        let is_begun = |end: usize| {
            name.get(..end).is_some_and(|begin| denied.contains(&(PatternType::Prefixed, begin)))
        };
        (entry.pattern_type == PatternType::Literal && denied.contains(&(PatternType::Literal, name)))
            || (1..=name.len()).any(is_begun)
    };
    mine(Permission::Allow).any(|entry| is_everything(entry) || !is_denied(entry))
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
        let question = Question { operation, resource_type: ResourceType::Topic, name: topic };
        decide(acls, &Rules::default(), Asker { principal: &principal, host: HOST }, question).is_allowed()
    }

    #[test]
    fn what_is_forbidden_stays_so_whatever_else_is_allowed() {
        let acls = acls(&["ALLOW ALL TOPIC LITERAL *", "DENY READ TOPIC PREFIXED secret-"]);
        assert!(is_allowed(&acls, Operation::Read, "public"));
        assert!(!is_allowed(&acls, Operation::Read, "secret-1"));
        assert!(is_allowed(&acls, Operation::Describe, "secret-1"), "denying READ does not deny DESCRIBE");
    }

    #[test]
    fn who_may_write_may_see_that_the_topic_is_there() {
        let acls = acls(&["ALLOW WRITE TOPIC LITERAL t", "ALLOW ALTER_CONFIGS TOPIC LITERAL u"]);
        assert!(is_allowed(&acls, Operation::Describe, "t") && !is_allowed(&acls, Operation::Read, "t"));
        assert!(
            is_allowed(&acls, Operation::DescribeConfigs, "u")
                && !is_allowed(&acls, Operation::Describe, "u")
        );
    }

    #[test]
    fn a_topic_that_nobody_has_said_anything_about_is_open_if_the_settings_say_so() {
        let acls = acls(&["ALLOW READ TOPIC LITERAL t"]);
        let rules = Rules { allow_everyone_if_no_acl_found: true, ..Rules::default() };
        let principal = Principal::user("stranger");
        let asker = Asker { principal: &principal, host: HOST };
        let question =
            |name| Question { operation: Operation::Read, resource_type: ResourceType::Topic, name };
        assert_eq!(decide(&acls, &rules, asker, question("u")), Verdict::NoEntry { is_open: true });
        assert_eq!(decide(&acls, &rules, asker, question("t")), Verdict::NoEntryForAsker);
        let rules = Rules { super_users: [principal.clone()].into(), ..Rules::default() };
        assert_eq!(decide(&acls, &rules, asker, question("t")), Verdict::SuperUser);
    }

    #[test]
    fn somebody_may_write_somewhere_unless_it_is_forbidden_everywhere_that_it_is_allowed() {
        let any = |entries: &[&str]| {
            let principal = Principal::user("p");
            let asker = Asker { principal: &principal, host: HOST };
            allows_any(&acls(entries), &Rules::default(), asker, Operation::Write, ResourceType::Topic)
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
    fn entries_about_a_user_apply_under_each_alias() {
        let user = Principal::user_with_aliases(["new", "old"]).unwrap();
        let is_allowed = |entries: &[&str], allow_everyone_if_no_acl_found| {
            let (acls, principal) = (acls(entries), Principal::user("p"));
            let rules = Rules { allow_everyone_if_no_acl_found, ..Rules::default() };
            let rights =
                Rights { acls: &acls, rules: &rules, asker: Asker { principal: &principal, host: HOST } };
            rights.include_user(Operation::DescribeTokens, &user)
        };
        assert!(is_allowed(&["ALLOW ALL USER LITERAL User:old"], false));
        assert!(!is_allowed(&["ALLOW ALL USER LITERAL *", "DENY ALL USER LITERAL User:old"], false));
        assert!(!is_allowed(&["ALLOW CREATE_TOKENS USER LITERAL User:old"], true));
        assert!(is_allowed(&[], true) && !is_allowed(&[], false));
    }

    /// A reference implementation that scans a list of entries.
    fn naive(entries: &[AclBinding], rules: &Rules, asker: Asker<'_>, question: Question<'_>) -> bool {
        let about = |entry: &&AclBinding| {
            entry.resource_type == question.resource_type
                && match entry.pattern_type {
                    PatternType::Literal => [question.name, "*"].contains(&entry.resource_name.as_str()),
                    PatternType::Prefixed => question.name.starts_with(&entry.resource_name),
                }
        };
        let mine = |entry: &&AclBinding| {
            [asker.principal.as_str(), "User:*"].contains(&entry.principal.as_str())
                && (entry.host == "*" || entry.host == asker.host.to_string())
        };
        let about: Vec<_> = entries.iter().filter(about).collect();
        let names = |entry: &AclBinding| [Operation::All, question.operation].contains(&entry.operation);
        let implies = |entry: &AclBinding| match question.operation {
            Operation::Describe => [Operation::Read, Operation::Write, Operation::Delete, Operation::Alter]
                .contains(&entry.operation),
            Operation::DescribeConfigs => entry.operation == Operation::AlterConfigs,
            _ => false,
        };
        let mut mine = about.iter().copied().filter(mine);
        let (denies, allows): (Vec<_>, Vec<_>) =
            mine.by_ref().partition(|entry| entry.permission == Permission::Deny);
        rules.super_users.contains(asker.principal)
            || (!denies.into_iter().any(names)
                && (allows.into_iter().any(|entry| names(entry) || implies(entry))
                    || (about.is_empty() && rules.allow_everyone_if_no_acl_found)))
    }

    fn any_entry() -> impl Strategy<Value = AclBinding> {
        let names = prop::sample::select(vec!["a", "ab", "abc", "b", "*"]);
        let types = prop::sample::select(vec![ResourceType::Topic, ResourceType::Group]);
        let patterns = prop::sample::select(PatternType::ALL.to_vec());
        let principals = prop::sample::select(vec!["User:p", "User:q", "User:*", "Group:p"]);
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
        fn it_decides_as_a_plain_search_through_all_entries(
            entries in prop::collection::vec(any_entry(), 0..12),
            is_open: bool,
            super_user in prop::option::of(prop::sample::select(vec!["p", "q"])),
        ) {
            let mut acls = Acls::default();
            entries.iter().cloned().for_each(|entry| acls.add(entry));
            let rules = Rules {
                super_users: super_user.map(Principal::user).into_iter().collect(),
                allow_everyone_if_no_acl_found: is_open,
            };
            let principal = Principal::user("p");
            let asker = Asker { principal: &principal, host: HOST };
            for name in ["a", "ab", "abcd", "c"] {
                for operation in Operation::ALL {
                    let question = Question { operation: *operation, resource_type: ResourceType::Topic, name };
                    let decided = decide(&acls, &rules, asker, question).is_allowed();
                    prop_assert_eq!(decided, naive(&entries, &rules, asker, question), "{:?}", question);
                }
            }
        }
    }
}
