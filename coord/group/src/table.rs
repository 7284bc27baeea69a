//! The groups of one coordinator by id, with their estimated size.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::rc::Rc;

use super::group::Group;

/// The groups by id. Dereferences to a map for reads; changes go through methods that keep the sizes current.
#[derive(Debug, Default)]
pub(super) struct GroupTable {
    groups: BTreeMap<Rc<str>, Group>,
    group_bytes: usize,
    member_bytes: usize,
}

impl Deref for GroupTable {
    type Target = BTreeMap<Rc<str>, Group>;

    fn deref(&self) -> &Self::Target {
        &self.groups
    }
}

impl GroupTable {
    /// The size of the groups without their members.
    pub(crate) fn group_bytes(&self) -> usize {
        self.group_bytes
    }

    /// The size of all members.
    pub(crate) fn member_bytes(&self) -> usize {
        self.member_bytes
    }

    pub(crate) fn insert(&mut self, group_id: Rc<str>, group: Group) {
        self.remove(&group_id);
        self.group_bytes += group.base_bytes(&group_id);
        self.member_bytes += group.member_bytes(&group_id);
        self.groups.insert(group_id, group);
    }

    pub(crate) fn remove(&mut self, group_id: &str) -> Option<(Rc<str>, Group)> {
        let (group_id, group) = self.groups.remove_entry(group_id)?;
        self.group_bytes -= group.base_bytes(&group_id);
        self.member_bytes -= group.member_bytes(&group_id);
        Some((group_id, group))
    }

    /// Changes a group, if it exists.
    pub(crate) fn update<R>(&mut self, group_id: &str, change: impl FnOnce(&mut Group) -> R) -> Option<R> {
        let group = self.groups.get_mut(group_id)?;
        self.member_bytes -= group.member_bytes(group_id);
        self.group_bytes -= group.base_bytes(group_id);
        let result = change(group);
        self.group_bytes += group.base_bytes(group_id);
        self.member_bytes += group.member_bytes(group_id);
        Some(result)
    }
}
