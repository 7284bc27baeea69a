//! One entry of an access control list, and the filters that find entries. Numbers and rules are those of Kafka's `org.apache.kafka.common.acl` and `.resource`.

use std::fmt;
use std::net::IpAddr;

use crate::error::CoordError;
use crate::security::principal::{Principal, USER};
use crate::security::subnet::Subnet;

/// The one name that the cluster has as a resource.
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// As a literal name: every resource of the type. As a name or a host of an entry: everybody, everywhere.
pub const WILDCARD: &str = "*";

/// An enum whose variants have Kafka's numbers, and names as Kafka's tools write them.
macro_rules! numbered {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $number:literal $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name { $($(#[$variant_doc])* $variant,)* }

        impl $name {
            /// All of them.
            pub const ALL: &[$name] = &[$($name::$variant,)*];

            /// Kafka's number.
            pub fn wire(self) -> i8 {
                match self { $($name::$variant => $number,)* }
            }

            /// What has this number; none for `UNKNOWN`, `ANY` and numbers of the future.
            pub fn from_wire(number: i8) -> Option<$name> {
                match number { $($number => Some($name::$variant),)* _ => None }
            }

            /// The name, as in Kafka's tools.
            pub fn name(self) -> &'static str {
                match self { $($name::$variant => $text,)* }
            }

            /// What has this name, in whatever case, with or without underscores.
            pub fn from_name(name: &str) -> Option<$name> {
                let plain = |name: &str| name.replace(['_', '-'], "").to_ascii_lowercase();
                Self::ALL.iter().copied().find(|known| plain(known.name()) == plain(name))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

numbered! {
    /// What something can be done to.
    ResourceType {
        /// A topic.
        Topic = 2 "TOPIC",
        /// A group of whatever type.
        Group = 3 "GROUP",
        /// The cluster as a whole.
        Cluster = 4 "CLUSTER",
        /// A transactional id.
        TransactionalId = 5 "TRANSACTIONAL_ID",
        /// A delegation token.
        DelegationToken = 6 "DELEGATION_TOKEN",
        /// A user, for whom somebody else makes tokens.
        User = 7 "USER",
    }
}

numbered! {
    /// How an entry names resources.
    PatternType {
        /// The resource of exactly this name; `*` is every resource.
        Literal = 3 "LITERAL",
        /// Every resource whose name begins so.
        Prefixed = 4 "PREFIXED",
    }
}

numbered! {
    /// What can be done.
    Operation {
        /// Everything.
        All = 2 "ALL",
        /// Fetch, take part in a group.
        Read = 3 "READ",
        /// Produce.
        Write = 4 "WRITE",
        /// Create topics.
        Create = 5 "CREATE",
        /// Delete topics, records, groups.
        Delete = 6 "DELETE",
        /// Change partitions, ACLs, users.
        Alter = 7 "ALTER",
        /// Know that it is there.
        Describe = 8 "DESCRIBE",
        /// What brokers do.
        ClusterAction = 9 "CLUSTER_ACTION",
        /// See configs.
        DescribeConfigs = 10 "DESCRIBE_CONFIGS",
        /// Change configs.
        AlterConfigs = 11 "ALTER_CONFIGS",
        /// Produce with a producer id.
        IdempotentWrite = 12 "IDEMPOTENT_WRITE",
        /// Make delegation tokens for a user.
        CreateTokens = 13 "CREATE_TOKENS",
        /// See a user's delegation tokens.
        DescribeTokens = 14 "DESCRIBE_TOKENS",
        /// Take part in a two-phase commit.
        TwoPhaseCommit = 15 "TWO_PHASE_COMMIT",
    }
}

numbered! {
    /// What an entry does.
    Permission {
        /// Forbids, whatever else allows.
        Deny = 2 "DENY",
        /// Allows.
        Allow = 3 "ALLOW",
    }
}

impl ResourceType {
    /// What can be done to a resource of this type, as Kafka's `AclEntry.supportedOperations` tells clients who ask what they may do.
    pub fn operations(self) -> &'static [Operation] {
        use Operation::{
            Alter, AlterConfigs, ClusterAction, Create, CreateTokens, Delete, Describe, DescribeConfigs,
            DescribeTokens, IdempotentWrite, Read, Write,
        };
        match self {
            ResourceType::Topic => {
                &[Read, Write, Create, Describe, Delete, Alter, DescribeConfigs, AlterConfigs]
            }
            ResourceType::Group => &[Read, Describe, Delete, DescribeConfigs, AlterConfigs],
            ResourceType::Cluster => {
                &[Create, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite, Alter, Describe]
            }
            ResourceType::TransactionalId => &[Describe, Write],
            ResourceType::DelegationToken => &[Describe],
            ResourceType::User => &[CreateTokens, DescribeTokens],
        }
    }
}

/// One entry: who may, or may not, do what to which resources, from where.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AclBinding {
    /// The resources' type.
    pub resource_type: ResourceType,
    /// Their name, or how their names begin.
    pub resource_name: String,
    /// Which of these.
    pub pattern_type: PatternType,
    /// `User:alice`, or `User:*`.
    pub principal: String,
    /// An address, a subnet in CIDR notation, or `*`.
    pub host: String,
    /// What is done.
    pub operation: Operation,
    /// Whether it is allowed or forbidden.
    pub permission: Permission,
}

impl AclBinding {
    /// Refuses what can never match anything, in Kafka's words.
    ///
    /// # Errors
    /// INVALID_REQUEST.
    pub fn check(&self) -> Result<(), CoordError> {
        let invalid = |text: String| Err(CoordError::InvalidRequest(text));
        if self.resource_name.is_empty() {
            return invalid("Invalid empty resource name".to_owned());
        }
        if self.resource_type == ResourceType::Cluster && self.resource_name != CLUSTER_NAME {
            return invalid(format!("The only valid name for the CLUSTER resource is {CLUSTER_NAME}"));
        }
        if Principal::parse(&self.principal).is_none() {
            return invalid(format!(
                "Could not parse principal from `{}` (expected TYPE:NAME, such as User:alice)",
                self.principal
            ));
        }
        if self.host != WILDCARD && Subnet::parse(&self.host).is_none() {
            // Kafka takes it and never matches it.
            return invalid(format!(
                "Invalid host `{}`: expected an IP address, a subnet such as 10.0.0.0/8, or * for all hosts",
                self.host
            ));
        }
        Ok(())
    }

    /// Whether the entry is about this principal.
    pub fn is_for(&self, principal: &Principal) -> bool {
        principal.is(&self.principal) || self.principal.strip_prefix(USER).is_some_and(|rest| rest == ":*")
    }

    /// Whether the entry is about clients at this address. Addresses are compared, not their texts.
    pub fn is_from(&self, host: IpAddr) -> bool {
        self.host == WILDCARD || Subnet::parse(&self.host).is_some_and(|subnet| subnet.contains(host))
    }
}

/// How a filter looks at patterns.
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
    /// Kafka's number.
    pub fn from_wire(number: i8) -> Option<PatternFilter> {
        match number {
            1 => Some(PatternFilter::Any),
            2 => Some(PatternFilter::Match),
            other => PatternType::from_wire(other).map(PatternFilter::Only),
        }
    }
}

/// Finds entries; what is none matches everything.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AclFilter {
    /// The type of the resources.
    pub resource_type: Option<ResourceType>,
    /// The name, in the sense of `pattern`.
    pub resource_name: Option<String>,
    /// How the name is looked at.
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
    /// A filter that finds all entries.
    pub const ALL: AclFilter = AclFilter {
        resource_type: None,
        resource_name: None,
        pattern: PatternFilter::Any,
        principal: None,
        host: None,
        operation: None,
        permission: None,
    };

    /// Whether it finds the entry. Source: `ResourcePatternFilter.matches`, `AccessControlEntryFilter.matches`.
    pub fn matches(&self, entry: &AclBinding) -> bool {
        fn is<T: PartialEq>(wanted: &Option<T>, value: &T) -> bool {
            wanted.as_ref().is_none_or(|wanted| wanted == value)
        }
        is(&self.resource_type, &entry.resource_type)
            && self.matches_name(entry)
            && is(&self.principal, &entry.principal)
            && is(&self.host, &entry.host)
            && is(&self.operation, &entry.operation)
            && is(&self.permission, &entry.permission)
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

    /// An entry about `User:p` and any host: `PERMISSION OPERATION TYPE PATTERN NAME`, such as `ALLOW READ TOPIC LITERAL t`.
    pub fn entry(text: &str) -> AclBinding {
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
    fn entries_that_could_never_match_are_refused() {
        let sound = entry("ALLOW READ TOPIC LITERAL t");
        assert_eq!(sound.check(), Ok(()));
        let host = |host: &str| AclBinding { host: host.into(), ..sound.clone() };
        assert!(host("10.0.0.1").check().is_ok() && host("::1").check().is_ok());
        for wrong in [
            host("localhost"),
            AclBinding { resource_name: String::new(), ..sound.clone() },
            AclBinding { resource_type: ResourceType::Cluster, ..sound.clone() },
            AclBinding { principal: "alice".into(), ..sound.clone() },
        ] {
            assert!(matches!(wrong.check(), Err(CoordError::InvalidRequest(_))), "{wrong:?}");
        }
    }

    #[test]
    fn a_filter_finds_patterns_by_their_own_names_or_by_what_they_match() {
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
        assert!(!all.matches(&entries[0]), "it asks for entries that say ALL");
    }

    #[test]
    fn addresses_are_compared_and_not_their_texts() {
        let from = |host: &str| AclBinding { host: host.into(), ..entry("ALLOW READ TOPIC LITERAL t") };
        let client = |text: &str| text.parse::<IpAddr>().unwrap();
        assert!(from("0:0:0:0:0:0:0:1").is_from(client("::1")));
        assert!(from("10.0.0.1").is_from(client("::ffff:10.0.0.1")));
        assert!(!from("10.0.0.1").is_from(client("10.0.0.10")));
    }
}
