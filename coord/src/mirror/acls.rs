//! Creates the source cluster's ACLs in the target cluster, such that a rejected ACL never widens access.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::security::acl::{AclBinding, Operation, PatternType, Permission, ResourceType, WILDCARD};
use crate::security::acls::Acls as AclIndex;
use crate::security::principal::GROUP_PREFIX;

/// `allow.everyone.if.no.acl.found` opens a resource without ACLs. A DENY for this unused principal closes
/// it, as its rejected ACLs would have.
pub const PLACEHOLDER: &str = "User:brokerctl-migrate-placeholder";
const WILDCARD_PRINCIPAL: &str = "User:*";
const ACLS_PER_REQUEST: usize = 1_000;

pub type Acls = BTreeSet<AclBinding>;
/// Creates ACLs in the target cluster. Returns the reason if it rejects one of them, and fails on an error
/// that is not specific to one ACL. In both cases, any of them may exist.
pub type Create<'c, E> = dyn FnMut(&[AclBinding]) -> Result<Option<String>, E> + 'c;

/// Indexes ACLs by their resources.
pub(super) fn index(acls: &Acls) -> AclIndex {
    let mut index = AclIndex::default();
    acls.iter().for_each(|acl| index.add(acl.clone()));
    index
}

/// The placeholder for a resource pattern.
pub(super) fn placeholder(resource_type: ResourceType, pattern_type: PatternType, name: &str) -> AclBinding {
    AclBinding {
        resource_type,
        pattern_type,
        resource_name: name.to_owned(),
        principal: PLACEHOLDER.to_owned(),
        host: WILDCARD.to_owned(),
        operation: Operation::All,
        permission: Permission::Deny,
    }
}

/// The ACLs that apply to `topics`, as literal ACLs: a prefix or a wildcard would also apply to the target's
/// other topics.
pub fn narrowed(source: &Acls, topics: &[&str]) -> Acls {
    let source = index(source);
    let for_topic = |topic: &str| {
        let literal = |acl: &AclBinding| AclBinding {
            resource_name: topic.to_owned(),
            pattern_type: PatternType::Literal,
            ..acl.clone()
        };
        source.for_resource(ResourceType::Topic, topic).map(literal).collect::<Vec<_>>()
    };
    topics.iter().copied().flat_map(for_topic).collect()
}

/// The state of one ACL transfer.
#[derive(Default)]
pub struct Transfer {
    /// The ACLs that the target cluster should have.
    pub desired: Acls,
    /// The ACLs that the target cluster is known to have.
    pub target: Acls,
    /// The desired ACLs that were rejected or withheld, with the reason.
    pub omitted: BTreeMap<AclBinding, String>,
}

impl Transfer {
    /// Creates the missing ACLs. Fails on any error that is not specific to one ACL.
    pub fn run<E>(&mut self, create: &mut Create<'_, E>) -> Result<(), E> {
        let (denials, grants): (Vec<_>, Vec<_>) = self
            .desired
            .difference(&self.target)
            .cloned()
            .partition(|acl| acl.permission == Permission::Deny);
        // First, so that an interrupted copy does not allow what the source denies.
        self.add(&denials, create)?;
        self.omitted.retain(|denial, _| !is_denied_from_all_hosts(denial, &self.target));
        let (rejected, mut safe) = (self.omitted.keys().cloned().collect::<Vec<_>>(), Vec::new());
        for grant in grants {
            match rejected.iter().find(|denial| restricts(denial, &grant)) {
                Some(denial) => {
                    self.omitted.insert(grant, format!("it is restricted by {}", text(denial)));
                }
                None => safe.push(grant),
            }
        }
        self.add(&safe, create)?;
        self.add(&self.placeholders(), create)
    }

    /// Whether the target cluster may allow something on this topic that the source's ACLs forbid.
    pub fn exposes(&self, topic: &str) -> bool {
        let on_topic = |acl: &&AclBinding| covers_topic(acl, topic);
        let mut missing = self.desired.iter().filter(on_topic).filter(|acl| !self.target.contains(acl));
        missing.any(|acl| {
            let mut present = self.target.iter().filter(on_topic).peekable();
            present.peek().is_none()
                || present.any(|grant| restricts(acl, grant)) && !is_denied_from_all_hosts(acl, &self.target)
        })
    }

    fn add<E>(&mut self, acls: &[AclBinding], create: &mut Create<'_, E>) -> Result<(), E> {
        for batch in acls.chunks(ACLS_PER_REQUEST) {
            match (create(batch)?, batch) {
                (None, _) => self.target.extend(batch.iter().cloned()),
                (Some(reason), [acl]) => {
                    self.omitted.insert(acl.clone(), reason);
                }
                // The reason does not identify the ACL, so bisect. Creating an ACL twice is harmless.
                (Some(_), _) => {
                    let (first, second) = batch.split_at(batch.len() / 2);
                    self.add(first, create)?;
                    self.add(second, create)?;
                }
            }
        }
        Ok(())
    }

    /// Returns a placeholder ACL for each resource pattern whose ACLs were all omitted.
    fn placeholders(&self) -> Vec<AclBinding> {
        let placeholder =
            |acl: &AclBinding| placeholder(acl.resource_type, acl.pattern_type, &acl.resource_name);
        let [needed, closed]: [Acls; 2] =
            [self.omitted.keys().map(placeholder).collect(), self.target.iter().map(placeholder).collect()];
        needed.difference(&closed).cloned().collect()
    }
}

/// `DENY READ on TOPIC 'logs*' for User:c from host *`
pub fn text(acl: &AclBinding) -> String {
    let AclBinding { permission, operation, resource_type, resource_name, principal, host, .. } = acl;
    let suffix = if acl.pattern_type == PatternType::Prefixed { "*" } else { "" };
    format!(
        "{permission} {operation} on {resource_type} '{resource_name}{suffix}' for {principal} from host {host}"
    )
}

pub fn covers_topic(acl: &AclBinding, topic: &str) -> bool {
    acl.resource_type == ResourceType::Topic && covers(acl, topic)
}

fn covers(acl: &AclBinding, name: &str) -> bool {
    match acl.pattern_type {
        PatternType::Prefixed => name.starts_with(&acl.resource_name),
        PatternType::Literal => acl.resource_name == name || acl.resource_name == WILDCARD,
    }
}

fn is_denied_from_all_hosts(denial: &AclBinding, acls: &Acls) -> bool {
    acls.contains(&AclBinding { host: WILDCARD.to_owned(), ..denial.clone() })
}

/// Whether `denial` may forbid a request that `grant` allows.
fn restricts(denial: &AclBinding, grant: &AclBinding) -> bool {
    use Operation::{All, Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
    let shares_operation = match (denial.operation, grant.operation) {
        (All, _) | (_, All) => true,
        (Describe, Read | Write | Delete | Alter) | (DescribeConfigs, AlterConfigs) => true,
        (denied, granted) => denied == granted,
    };
    let may_match_any_user =
        |acl: &AclBinding| acl.principal == WILDCARD_PRINCIPAL || acl.principal.starts_with(GROUP_PREFIX);
    let address = |acl: &AclBinding| acl.host.parse::<IpAddr>().ok().map(|address| address.to_canonical());
    (denial.permission, grant.permission) == (Permission::Deny, Permission::Allow)
        && denial.resource_type == grant.resource_type
        && (covers(denial, &grant.resource_name) || covers(grant, &denial.resource_name))
        && (denial.principal == grant.principal || may_match_any_user(denial) || may_match_any_user(grant))
        && address(denial).zip(address(grant)).is_none_or(|(denied, granted)| denied == granted)
        && shares_operation
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// `PERMISSION OPERATION TOPIC USER HOST`. A topic that ends with `-` is a prefix.
    fn acl(line: &str) -> AclBinding {
        let words: Vec<&str> = line.split(' ').collect();
        AclBinding {
            permission: Permission::from_name(words[0]).unwrap(),
            operation: Operation::from_name(words[1]).unwrap(),
            resource_type: ResourceType::Topic,
            resource_name: words[2].to_owned(),
            pattern_type: if words[2].ends_with('-') { PatternType::Prefixed } else { PatternType::Literal },
            principal: format!("User:{}", words[3]),
            host: words[4].to_owned(),
        }
    }

    pub(crate) fn acls(lines: &[&str]) -> Acls {
        lines.iter().copied().map(acl).collect()
    }

    /// A copy to a cluster that rejects subnets.
    fn transfer(desired: &[&str], target: &[&str]) -> Transfer {
        let mut transfer = Transfer { desired: acls(desired), target: acls(target), ..Transfer::default() };
        let mut create = |batch: &[AclBinding]| {
            Ok::<_, ()>(batch.iter().any(|acl| acl.host.contains('/')).then(|| "Invalid host".to_owned()))
        };
        transfer.run(&mut create).unwrap();
        transfer
    }

    #[test]
    fn a_rejected_acl_does_not_stop_the_others() {
        let valid = ["DENY READ a eve *", "DENY READ z eve *", "ALLOW READ a ann *", "ALLOW READ z ann *"];
        let invalid = ["DENY READ a bob 10.0.0.0/8", "ALLOW READ z bob 10.0.0.0/8"];
        let result = transfer(&[&valid[..], &invalid].concat(), &[]);
        assert_eq!(result.target, acls(&valid));
        assert_eq!(result.omitted.keys().cloned().collect::<Acls>(), acls(&invalid));
        assert!(!result.exposes("a") && !result.exposes("z"));
    }

    #[test]
    fn a_grant_is_withheld_if_a_rejected_denial_restricts_it() {
        for (denial, grant, is_withheld) in [
            ("READ logs c", "READ logs c", true),
            ("READ logs c", "ALL * *", true),
            ("ALL * *", "WRITE logs c", true),
            ("READ a-b c", "READ a- c", true),
            ("READ a- c", "READ a-b- c", true),
            ("DESCRIBE logs c", "WRITE logs c", true),
            ("DESCRIBE_CONFIGS logs c", "ALTER_CONFIGS logs c", true),
            ("READ logs c", "DESCRIBE logs c", false),
            ("READ logs c", "READ logs ann", false),
            ("READ logs c", "READ logs- c", false),
        ] {
            let (denial, grant) = (format!("DENY {denial} 10.0.0.0/8"), format!("ALLOW {grant} *"));
            let result = transfer(&[&denial, &grant], &[]);
            assert_eq!(result.omitted.contains_key(&acl(&grant)), is_withheld, "{denial}, {grant}");
            assert_eq!(result.target.contains(&acl(&grant)), !is_withheld, "{denial}, {grant}");
        }
    }

    #[test]
    fn any_user_may_be_a_member_of_a_group() {
        let for_group = |line| AclBinding { principal: "Group:team".to_owned(), ..acl(line) };
        let (denial, grant) = ("DENY READ logs c *", "ALLOW READ logs ann *");
        assert!(restricts(&for_group(denial), &acl(grant)) && restricts(&acl(denial), &for_group(grant)));
    }

    #[test]
    fn a_resource_without_any_of_its_acls_gets_a_placeholder() {
        let result = transfer(&["ALLOW READ logs ann 10.0.0.0/8", "DENY WRITE logs c 10.0.0.0/8"], &[]);
        assert_eq!(result.target, acls(&["DENY ALL logs brokerctl-migrate-placeholder *"]));
        assert!(!result.exposes("logs"));
    }

    #[test]
    fn an_existing_grant_exposes_a_topic_until_its_denial_exists_for_all_hosts() {
        let source = ["DENY READ logs c 10.0.0.0/8", "ALLOW READ * * *"];
        let result = transfer(&source, &["ALLOW READ * * *"]);
        assert!(result.exposes("logs") && !result.exposes("orders"));
        let result = transfer(&source, &["DENY READ logs c *"]);
        assert!(
            !result.exposes("logs") && result.omitted.is_empty() && result.target.contains(&acl(source[1]))
        );
    }

    #[test]
    fn a_general_error_ends_the_copy_and_leaves_topics_with_acls_exposed() {
        let desired = acls(&["DENY READ a eve *", "DENY READ b eve *", "ALLOW READ a * *"]);
        let (mut transfer, mut requests) = (Transfer { desired, ..Transfer::default() }, 0);
        let outcome = transfer.run(&mut |_| {
            requests += 1;
            Err(())
        });
        assert!(outcome.is_err() && requests == 1);
        assert!(transfer.exposes("a") && !transfer.exposes("c"));
    }

    #[test]
    fn prefixes_and_wildcards_are_narrowed_to_the_topics() {
        let mut source = acls(&["ALLOW READ o- ann *", "DENY ALL * eve *", "ALLOW READ o-2 bob *"]);
        source.insert(AclBinding { resource_type: ResourceType::Group, ..acl("ALLOW READ o-1 bob *") });
        let expected = acls(&["ALLOW READ o-1 ann *", "DENY ALL o-1 eve *", "DENY ALL p eve *"]);
        assert_eq!(narrowed(&source, &["o-1", "p"]), expected);
    }
}
