//! The entries of access control lists. The numbers are those of Kafka's `org.apache.kafka.common.acl` and
//! `.resource`.

use std::fmt;

/// The name of the cluster resource.
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// As a literal resource name, matches every resource of the type. As a principal name or host, matches every
/// principal or host.
pub const WILDCARD: &str = "*";

/// Defines an enum with Kafka's wire codes and the names that Kafka's tools use.
macro_rules! wire_enum {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $number:literal $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name { $($(#[$variant_doc])* $variant,)* }

        impl $name {
            pub const ALL: &[$name] = &[$($name::$variant,)*];

            /// Kafka's wire code.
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

            /// Parses a name, ignoring case, underscores and hyphens.
            pub fn from_name(name: &str) -> Option<$name> {
                let normalize = |name: &str| name.replace(['_', '-'], "").to_ascii_lowercase();
                Self::ALL.iter().copied().find(|known| normalize(known.name()) == normalize(name))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

wire_enum! {
    /// The kind of resource that an entry applies to.
    ResourceType {
        Topic = 2 "TOPIC",
        /// A group of any type.
        Group = 3 "GROUP",
        /// The cluster as a whole.
        Cluster = 4 "CLUSTER",
        TransactionalId = 5 "TRANSACTIONAL_ID",
        DelegationToken = 6 "DELEGATION_TOKEN",
        /// A user on whose behalf another principal creates delegation tokens.
        User = 7 "USER",
    }
}

wire_enum! {
    /// How an entry's name matches resources.
    PatternType {
        /// The resource of exactly this name; `*` is every resource.
        Literal = 3 "LITERAL",
        /// Every resource whose name has this prefix.
        Prefixed = 4 "PREFIXED",
    }
}

wire_enum! {
    /// An operation that an ACL allows or denies.
    Operation {
        /// All operations.
        All = 2 "ALL",
        /// Fetch, or join a group.
        Read = 3 "READ",
        /// Produce.
        Write = 4 "WRITE",
        /// Create topics.
        Create = 5 "CREATE",
        /// Delete topics, records, groups.
        Delete = 6 "DELETE",
        /// Change partitions, ACLs, users.
        Alter = 7 "ALTER",
        /// View a resource's existence and metadata.
        Describe = 8 "DESCRIBE",
        /// Send inter-broker requests.
        ClusterAction = 9 "CLUSTER_ACTION",
        /// View configs.
        DescribeConfigs = 10 "DESCRIBE_CONFIGS",
        /// Change configs.
        AlterConfigs = 11 "ALTER_CONFIGS",
        /// Produce with a producer id.
        IdempotentWrite = 12 "IDEMPOTENT_WRITE",
        /// Create delegation tokens for a user.
        CreateTokens = 13 "CREATE_TOKENS",
        /// View a user's delegation tokens.
        DescribeTokens = 14 "DESCRIBE_TOKENS",
        /// Participate in a two-phase commit.
        TwoPhaseCommit = 15 "TWO_PHASE_COMMIT",
    }
}

wire_enum! {
    /// Whether an entry allows or denies an operation.
    Permission {
        /// Takes precedence over `Allow`.
        Deny = 2 "DENY",
        Allow = 3 "ALLOW",
    }
}

impl ResourceType {
    /// The operations that apply to this resource type, for reporting authorized operations: Kafka's
    /// `AclEntry.supportedOperations`.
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

/// An ACL entry. It allows or denies a principal an operation on the matching resources from a host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AclBinding {
    pub resource_type: ResourceType,
    /// The resource name or prefix, depending on `pattern_type`.
    pub resource_name: String,
    pub pattern_type: PatternType,
    /// `User:alice`, or `User:*`.
    pub principal: String,
    /// An address, a subnet in CIDR notation, or `*`.
    pub host: String,
    pub operation: Operation,
    pub permission: Permission,
}
