//! Authentication, authorization and quotas, without I/O or a clock of their own.
//!
//! - [`principal`]: client identities;
//! - [`acl`]: the validation, matching and filtering of ACL entries;
//! - [`acls`]: all ACL entries, indexed by resource;
//! - [`authorization_cache`]: a per-client cache of allowed operations;
//! - [`authorizer`]: authorization decisions;
//! - [`credentials`]: SCRAM credentials;
//! - [`decoy`]: fake SCRAM parameters for unknown users;
//! - [`mapping`]: the mapping of certificate subjects to user names;
//! - [`name_list`]: the encoding of a principal's aliases and groups;
//! - [`quotas`]: client quotas;
//! - [`rate`]: usage rates and throttle times;
//! - [`sasl`]: the server side of a SCRAM exchange;
//! - `subnet`: CIDR subnets in the host field of ACLs;
//! - [`tokens`]: delegation tokens.

pub mod acl;
pub mod acls;
pub mod authorization_cache;
pub mod authorizer;
pub mod credentials;
pub mod decoy;
pub mod mapping;
pub mod name_list;
pub mod principal;
pub mod quotas;
pub mod rate;
pub mod sasl;
mod subnet;
pub mod tokens;

pub use acl::{AclBinding, AclFilter, Operation, PatternType, Permission, ResourceType};
pub use acls::Acls;
pub use authorization_cache::AuthorizationCache;
pub use authorizer::{AccessRequest, AccessRights, AuthorizerConfig, Requester, Verdict};
pub use credentials::{Credentials, ScramCredential, UserLine};
pub use principal::Principal;
pub use quotas::Quotas;
pub use tokens::{DelegationToken, Tokens};
