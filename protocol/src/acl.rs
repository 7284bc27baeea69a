//! The entries of access control lists. The numbers are those of Kafka's `org.apache.kafka.common.acl` and `.resource`.

use std::fmt;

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

            /// The variant with this number; `None` for `UNKNOWN`, `ANY` and unknown numbers.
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
    /// The kind of resource that an entry applies to.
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
