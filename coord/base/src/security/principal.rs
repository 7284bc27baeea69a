//! Principals: the identities of clients.

use std::collections::BTreeSet;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, LazyLock};

/// The type of all principals that this broker assigns.
pub const USER: &str = "User";

/// Precedes the name of a group in ACLs and `super.users`.
pub const GROUP_PREFIX: &str = "Group:";

/// The only group of an OAuth user on a node that has no groups claim. No token or ACL can name it.
pub const UNKNOWN_GROUPS: &str = "";

/// A principal as Kafka writes it: `User:alice`.
///
/// JDK versions and earlier releases of this broker spell some certificate subjects differently. Those
/// spellings are the principal's aliases: an ACL, super user or quota that names one of them applies too.
/// Use [`Principal::is`] for comparisons.
///
/// A user with an OAuth token may also be a member of groups. Principals with different groups are unequal,
/// so that they never share a cached decision. Use [`Principal::without_groups`] to identify the user.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Principal {
    text: Arc<str>,
    aliases: Option<Arc<[Principal]>>,
    /// Never empty. Clones compare by pointer, whatever the number of groups.
    groups: Option<Arc<BTreeSet<String>>>,
}

impl Principal {
    pub fn user(name: &str) -> Principal {
        Principal { text: format!("{USER}:{name}").into(), aliases: None, groups: None }
    }

    /// Creates a user from the first name, with the remaining names as aliases. `None` if `names` is empty.
    pub fn user_with_aliases<'n>(names: impl IntoIterator<Item = &'n str>) -> Option<Principal> {
        let mut all = names.into_iter().map(Principal::user);
        let first = all.next()?;
        let aliases: Vec<Principal> = all.collect();
        let aliases = aliases.iter().any(|alias| *alias != first).then(|| aliases.into());
        Some(Principal { aliases, ..first })
    }

    /// The same user as a member of exactly these groups.
    #[must_use]
    pub fn with_groups(self, names: impl IntoIterator<Item = impl Into<String>>) -> Principal {
        let groups: BTreeSet<String> = names.into_iter().map(Into::into).collect();
        Principal { groups: (!groups.is_empty()).then(|| Arc::new(groups)), ..self }
    }

    /// The same user as a member of no group.
    #[must_use]
    pub fn without_groups(&self) -> Principal {
        Principal { text: Arc::clone(&self.text), aliases: self.aliases.clone(), groups: None }
    }

    /// The principal of unauthenticated clients.
    pub fn anonymous() -> Principal {
        static ANONYMOUS: LazyLock<Principal> = LazyLock::new(|| Principal::user("ANONYMOUS"));
        ANONYMOUS.clone()
    }

    /// Parses `TYPE:NAME`. Both parts must be non-empty.
    pub fn parse(text: &str) -> Option<Principal> {
        let (kind, name) = text.split_once(':')?;
        (!kind.is_empty() && !name.is_empty()).then(|| Principal {
            text: text.into(),
            aliases: None,
            groups: None,
        })
    }

    /// The type, nearly always `User`.
    pub fn kind(&self) -> &str {
        self.text.split_once(':').map_or("", |(kind, _)| kind)
    }

    /// The name without the type.
    pub fn name(&self) -> &str {
        self.text.split_once(':').map_or("", |(_, name)| name)
    }

    /// `TYPE:NAME`
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The alternative spellings, in the order given.
    pub fn aliases(&self) -> &[Principal] {
        self.aliases.as_deref().unwrap_or_default()
    }

    /// The principal's name, followed by those of its aliases.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self).chain(self.aliases()).map(Principal::name)
    }

    /// Whether `TYPE:NAME` names this principal or one of its aliases.
    pub fn is(&self, text: &str) -> bool {
        self.as_str() == text || self.aliases().iter().any(|alias| alias.as_str() == text)
    }

    /// The names of the user's groups, sorted.
    pub fn groups(&self) -> impl Iterator<Item = &str> {
        self.groups.iter().flat_map(|groups| groups.iter().map(String::as_str))
    }

    pub fn has_groups(&self) -> bool {
        self.groups.is_some()
    }

    pub fn is_member_of(&self, group: &str) -> bool {
        self.groups.as_ref().is_some_and(|groups| groups.contains(group))
    }
}

/// Omits the groups, of which there may be hundreds.
impl Hash for Principal {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.text.hash(state);
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_have_colons_and_a_principal_has_a_type() {
        let principal = Principal::parse("User:CN=a:b,O=c").unwrap();
        assert_eq!((principal.kind(), principal.name()), ("User", "CN=a:b,O=c"));
        assert_eq!(Principal::user("alice"), Principal::parse("User:alice").unwrap());
        for invalid in ["alice", ":alice", "User:", ""] {
            assert_eq!(Principal::parse(invalid), None, "{invalid}");
        }
    }
}
