//! All ACL entries, indexed by resource pattern.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use super::acl::{AclBinding, AclFilter, PatternType, ResourceType, WILDCARD};
use super::principal::GROUP_PREFIX;

/// The entries of one type of resource.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct PatternIndex {
    /// Keyed by exact name, including `*`.
    literal: BTreeMap<String, BTreeSet<AclBinding>>,
    /// Keyed by name prefix.
    prefixed: BTreeMap<String, BTreeSet<AclBinding>>,
}

/// The cluster's ACL entries.
#[derive(Debug, Clone, Default)]
pub struct Acls {
    by_type: BTreeMap<ResourceType, PatternIndex>,
    count: usize,
    /// The number of entries with a `Group:` principal.
    group_count: usize,
    revision: Revision,
}

/// Ignores the revision.
impl PartialEq for Acls {
    fn eq(&self, other: &Acls) -> bool {
        self.by_type == other.by_type
    }
}

impl Eq for Acls {}

/// Identifies one state of the ACLs within this process. Equal revisions imply equal entries, so a decision
/// remains valid for as long as the revision is the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Revision(u64);

impl Revision {
    fn next() -> Revision {
        static LAST: AtomicU64 = AtomicU64::new(0);
        Revision(LAST.fetch_add(1, Ordering::Relaxed) + 1)
    }
}

impl Acls {
    /// Adds an entry unless it already exists.
    pub fn add(&mut self, entry: AclBinding) {
        let index = self.by_type.entry(entry.resource_type).or_default();
        let patterns = match entry.pattern_type {
            PatternType::Literal => &mut index.literal,
            PatternType::Prefixed => &mut index.prefixed,
        };
        let names_group = entry.principal.starts_with(GROUP_PREFIX);
        let is_new = patterns.entry(entry.resource_name.clone()).or_default().insert(entry);
        self.count += usize::from(is_new);
        self.group_count += usize::from(is_new && names_group);
        self.revision = Revision::next();
    }

    /// Removes an entry and returns whether it existed.
    pub fn remove(&mut self, entry: &AclBinding) -> bool {
        let Some(index) = self.by_type.get_mut(&entry.resource_type) else { return false };
        let patterns = match entry.pattern_type {
            PatternType::Literal => &mut index.literal,
            PatternType::Prefixed => &mut index.prefixed,
        };
        let Some(entries) = patterns.get_mut(&entry.resource_name) else { return false };
        let existed = entries.remove(entry);
        if entries.is_empty() {
            patterns.remove(&entry.resource_name);
        }
        if index.literal.is_empty() && index.prefixed.is_empty() {
            self.by_type.remove(&entry.resource_type);
        }
        self.count -= usize::from(existed);
        self.group_count -= usize::from(existed && entry.principal.starts_with(GROUP_PREFIX));
        self.revision = Revision::next();
        existed
    }

    pub fn revision(&self) -> Revision {
        self.revision
    }

    pub fn contains(&self, entry: &AclBinding) -> bool {
        self.for_pattern(entry.resource_type, entry.pattern_type, &entry.resource_name)
            .is_some_and(|entries| entries.contains(entry))
    }

    /// Whether an entry has a `Group:` principal.
    pub fn has_group_principal(&self) -> bool {
        self.group_count > 0
    }

    pub fn len(&self) -> usize {
        self.count
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// All entries, grouped by resource pattern.
    pub fn iter(&self) -> impl Iterator<Item = &AclBinding> {
        let all =
            self.by_type.values().flat_map(|index| index.literal.values().chain(index.prefixed.values()));
        all.flatten()
    }

    /// The entries that match a filter.
    pub fn find<'a>(&'a self, filter: &'a AclFilter) -> impl Iterator<Item = &'a AclBinding> {
        self.iter().filter(|entry| filter.matches(entry))
    }

    /// All entries for a resource type.
    pub fn for_type(&self, resource_type: ResourceType) -> impl Iterator<Item = &AclBinding> {
        let index = self.by_type.get(&resource_type).into_iter();
        index.flat_map(|index| index.literal.values().chain(index.prefixed.values())).flatten()
    }

    /// The entries that apply to a resource: by literal name, by wildcard or by prefix.
    pub fn for_resource<'a>(
        &'a self,
        resource_type: ResourceType,
        name: &str,
    ) -> impl Iterator<Item = &'a AclBinding> {
        let literal = [Some(name), Some(WILDCARD).filter(|_| name != WILDCARD)].into_iter().flatten();
        let literal =
            literal.filter_map(move |name| self.for_pattern(resource_type, PatternType::Literal, name));
        let prefixed = self.by_type.get(&resource_type).map(|index| &index.prefixed);
        let prefixed =
            prefixed.filter(|prefixed| !prefixed.is_empty()).into_iter().flat_map(move |prefixed| {
                let ends = (1..=name.len()).filter(|end| name.is_char_boundary(*end));
                ends.filter_map(|end| prefixed.get(&name[..end]))
            });
        literal.chain(prefixed).flatten()
    }

    fn for_pattern(
        &self,
        resource_type: ResourceType,
        pattern_type: PatternType,
        name: &str,
    ) -> Option<&BTreeSet<AclBinding>> {
        let index = self.by_type.get(&resource_type)?;
        match pattern_type {
            PatternType::Literal => index.literal.get(name),
            PatternType::Prefixed => index.prefixed.get(name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::acl::tests::entry;
    use super::*;

    #[test]
    fn adding_and_removing_an_entry_is_idempotent() {
        let mut acls = Acls::default();
        let entries = ["ALLOW READ TOPIC LITERAL t", "ALLOW READ TOPIC PREFIXED t"].map(entry);
        for entry in entries.iter().chain(&entries) {
            acls.add(entry.clone());
        }
        assert_eq!((acls.len(), acls.iter().count()), (2, 2));
        assert!(acls.remove(&entries[0]) && !acls.remove(&entries[0]));
        assert!(acls.contains(&entries[1]) && !acls.contains(&entries[0]));
        assert!(acls.remove(&entries[1]));
        assert_eq!(acls, Acls::default());
    }

    #[test]
    fn group_principals_are_tracked_through_repeated_changes() {
        let mut acls = Acls::default();
        let user = entry("ALLOW READ TOPIC LITERAL t");
        let [a, b] = ["Group:a", "Group:b"].map(|name| AclBinding { principal: name.into(), ..user.clone() });
        acls.add(user);
        assert!(!acls.has_group_principal());
        [&a, &a, &b].into_iter().for_each(|entry| acls.add(entry.clone()));
        assert!(acls.remove(&a) && !acls.remove(&a) && acls.has_group_principal());
        assert!(acls.remove(&b) && !acls.has_group_principal());
    }

    #[test]
    fn literal_wildcard_and_prefixed_patterns_apply_to_a_resource() {
        let mut acls = Acls::default();
        for pattern in [
            "LITERAL straße",
            "LITERAL *",
            "PREFIXED str",
            "PREFIXED straß",
            "PREFIXED straßen",
            "PREFIXED *",
        ] {
            acls.add(entry(&format!("ALLOW READ TOPIC {pattern}")));
        }
        let match_count = |name: &str| acls.for_resource(ResourceType::Topic, name).count();
        assert_eq!(
            [match_count("straße"), match_count("s"), match_count("*x"), match_count("*")],
            [4, 1, 2, 2]
        );
        assert_eq!(acls.for_resource(ResourceType::Group, "straße").count(), 0);
    }
}
