//! The client on whose behalf a share group's dead letters are written.
//!
//! Dead letters copy records from whatever topics the group consumes, now or later. The client that names the
//! dead-letter topic is therefore stored with the group's configs, and every copy is authorized as that
//! client. A client with ALTER on the cluster is unrestricted, and is not stored.
//!
//! ```text
//! owner := address | for the principal's name and each alias: " " | length in bytes | ":" | name
//!          | for each group: " g" | length in bytes | ":" | name
//! ```

use std::fmt;
use std::net::IpAddr;

use crate::security::acl::CLUSTER_NAME;
use crate::security::{
    AccessRights, Acls, AuthorizerConfig, Operation, Principal, Requester, ResourceType, name_list,
};

/// The group config that stores the owner, from format version 3. Clients can neither see nor set it. If it
/// is absent, dead letters are written without authorization.
pub const DEAD_LETTER_OWNER: &str = "errors.deadletterqueue.owner";

/// The client identity that ACLs are evaluated against.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetterOwner {
    /// Has the groups that the client had when it set the topic.
    pub principal: Principal,
    /// The client's address.
    pub host: IpAddr,
}

impl fmt::Display for DeadLetterOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = name_list::encode(" ", self.principal.names());
        write!(f, "{}{names}{}", self.host, name_list::encode(" g", self.principal.groups()))
    }
}

impl DeadLetterOwner {
    /// Parses the value of [`DEAD_LETTER_OWNER`].
    pub fn parse(text: &str) -> Option<DeadLetterOwner> {
        let (host, mut rest) = text.split_at(text.find(' ')?);
        let user = Principal::user_with_aliases(name_list::take(" ", &mut rest))?;
        let principal = user.with_groups(name_list::take(" g", &mut rest));
        rest.is_empty().then_some(DeadLetterOwner { principal, host: host.parse().ok()? })
    }

    /// Returns the first permission, with its topic, that the owner lacks to copy records from `source` to
    /// `target`.
    pub fn missing_permission<'t>(
        &self,
        acls: &Acls,
        config: &AuthorizerConfig,
        source: &'t str,
        target: &'t str,
        target_exists: bool,
    ) -> Option<(Operation, &'t str)> {
        let rights = AccessRights {
            acls,
            config,
            requester: Requester { principal: &self.principal, host: self.host },
        };
        let needs_create =
            !target_exists && !rights.allows(Operation::Create, ResourceType::Cluster, CLUSTER_NAME);
        [(Operation::Read, source), (Operation::Write, target)]
            .into_iter()
            .chain(needs_create.then_some((Operation::Create, target)))
            .find(|(operation, topic)| !rights.allows(*operation, ResourceType::Topic, topic))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::{AclBinding, PatternType, Permission};

    fn owner(names: &[&str]) -> DeadLetterOwner {
        let principal = Principal::user_with_aliases(names.iter().copied()).unwrap();
        DeadLetterOwner { principal, host: "::1".parse().unwrap() }
    }

    #[test]
    fn principal_names_round_trip_unambiguously() {
        for names in [&["ann"][..], &["ann 5:admin"], &[" é\n "], &["CN=a\\=b", "CN=a=b"]] {
            assert_eq!(DeadLetterOwner::parse(&owner(names).to_string()), Some(owner(names)));
        }
        let ann = owner(&["ann g1:a"]);
        let member = DeadLetterOwner { principal: ann.principal.with_groups(["b g1:c", "é"]), ..ann };
        assert_eq!(DeadLetterOwner::parse(&member.to_string()), Some(member));
        for invalid in
            ["", "::1", "::1 g1:a", "::1 3:ann g2:a", "::1 4:ann", "::1 2:ann", "::1 1:é", "host 3:ann"]
        {
            assert_eq!(DeadLetterOwner::parse(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn a_copy_needs_the_permissions_of_a_consumer_and_a_producer() {
        let (mut acls, config, ann) = (Acls::default(), AuthorizerConfig::default(), owner(&["ann"]));
        for (operation, topic) in
            [(Operation::Read, "t"), (Operation::Write, "dlq"), (Operation::Create, "dlq")]
        {
            let missing = |target_exists| ann.missing_permission(&acls, &config, "t", "dlq", target_exists);
            assert_eq!(missing(false), Some((operation, topic)));
            assert_eq!(missing(true).is_none(), operation == Operation::Create);
            acls.add(AclBinding {
                resource_type: ResourceType::Topic,
                resource_name: topic.to_owned(),
                pattern_type: PatternType::Literal,
                principal: "User:ann".to_owned(),
                host: "::1".to_owned(),
                operation,
                permission: Permission::Allow,
            });
        }
        assert_eq!(ann.missing_permission(&acls, &config, "t", "dlq", false), None);
    }
}
