//! Who may do what: users, access control lists and quotas, as functions of the metadata.
//!
//! - [`principal`]: who somebody is;
//! - [`acl`]: one entry of an access control list, and what finds entries;
//! - [`acls`]: all entries, by resource;
//! - [`allowed`]: what a client was allowed before;
//! - [`authorizer`]: decides on a question by the entries and the settings;
//! - [`credentials`]: the users of SCRAM;
//! - [`decoy`]: what is shown for users that do not exist;
//! - [`mapping`]: from certificates to names;
//! - [`quotas`]: how much clients may have;
//! - [`rate`]: how much was used lately;
//! - [`sasl`]: the server's side of a login;
//! - `subnet`: the hosts of ACLs;
//! - [`tokens`]: delegation tokens.

pub mod acl;
pub mod acls;
pub mod allowed;
pub mod authorizer;
pub mod credentials;
pub mod decoy;
pub mod mapping;
pub mod principal;
pub mod quotas;
pub mod rate;
pub mod sasl;
mod subnet;
pub mod tokens;

pub use acl::{AclBinding, AclFilter, Operation, PatternType, Permission, ResourceType};
pub use acls::Acls;
pub use allowed::Allowed;
pub use authorizer::{Asker, Question, Rights, Rules, Verdict};
pub use credentials::{Credentials, ScramCredential, UserLine};
pub use principal::Principal;
pub use quotas::Quotas;
pub use tokens::{DelegationToken, Tokens};
