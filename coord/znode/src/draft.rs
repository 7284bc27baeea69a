//! The staged changes of a transaction, as an overlay on the tree. Its records are appended only if all
//! operations succeed.

use std::collections::BTreeMap;
use std::rc::Rc;

use protocol::zookeeper::Stat;

use super::access::entry_bytes;
use super::node::{Family, NodeState};
use super::path;
use super::record::ZnodeRecord;
use super::tree::Tree;

/// The changes of one transaction.
#[derive(Debug)]
pub struct Draft<'t> {
    tree: &'t Tree,
    /// The transaction's zxid.
    pub zxid: i64,
    /// The timestamp of the changes, in milliseconds since the Unix epoch.
    pub now_ms: i64,
    nodes: BTreeMap<Rc<str>, Option<NodeState>>,
    families: BTreeMap<Rc<str>, (Family, usize)>,
    /// The resulting records, in operation order.
    pub records: Vec<ZnodeRecord>,
    /// The total size of the ACLs in `records`.
    pub acl_bytes: usize,
}

impl<'t> Draft<'t> {
    pub fn new(tree: &'t Tree, zxid: i64, now_ms: i64) -> Self {
        Draft {
            tree,
            zxid,
            now_ms,
            nodes: BTreeMap::new(),
            families: BTreeMap::new(),
            records: Vec::new(),
            acl_bytes: 0,
        }
    }

    /// Returns a node, including the changes staged so far.
    pub fn node(&self, path: &str) -> Option<NodeState<&[u8]>> {
        match self.nodes.get(path) {
            Some(changed) => changed.as_ref().map(NodeState::borrowed),
            None => Some(self.tree.get(path)?.state),
        }
    }

    /// Returns a node's `ChildStats` and its number of children.
    pub fn family(&self, path: &str) -> (Family, usize) {
        let of_tree = || self.tree.get(path).map(|node| (node.family(), node.child_count()));
        self.families.get(path).copied().or_else(of_tree).unwrap_or_default()
    }

    pub fn stat(&self, path: &str) -> Option<Stat> {
        let (family, children) = self.family(path);
        self.node(path).map(|node| node.stat(family, children))
    }

    /// Creates a node under an existing parent.
    pub fn create(&mut self, path: &str, state: NodeState) {
        self.create_counting(path, state, 1);
    }

    /// Creates a node, and advances its parent's sequence counter by `creations`.
    pub fn create_counting(&mut self, path: &str, state: NodeState, creations: i32) {
        let path: Rc<str> = path.into();
        self.families.insert(Rc::clone(&path), Default::default());
        self.change(Rc::clone(&path), Some(state));
        self.change_parent(&path, 1, creations);
    }

    /// Advances a node's sequence counter to `creations`. It never goes back, or sequential names would
    /// repeat.
    pub fn raise_creations(&mut self, path: &str, creations: i32) {
        let (family, children) = self.family(path);
        if creations.cast_unsigned() > family.creations.cast_unsigned() {
            let (path, family): (Rc<str>, _) = (path.into(), Family { creations, ..family });
            self.families.insert(Rc::clone(&path), (family, children));
            self.records.push(ZnodeRecord::Family(path, Some(family)));
        }
    }

    pub fn set(&mut self, path: &str, state: NodeState) {
        self.change(path.into(), Some(state));
    }

    /// Deletes a node that has no children.
    pub fn delete(&mut self, path: &str) {
        let path: Rc<str> = path.into();
        let (family, _) = self.family(&path);
        self.change(Rc::clone(&path), None);
        if family != Family::default() {
            self.records.push(ZnodeRecord::Family(Rc::clone(&path), None));
        }
        self.families.insert(Rc::clone(&path), Default::default());
        self.change_parent(&path, -1, 0);
    }

    fn change(&mut self, path: Rc<str>, state: Option<NodeState>) {
        let entries = state.iter().flat_map(|state| state.acl.iter());
        self.acl_bytes += entries.map(|entry| entry_bytes(&entry.id)).sum::<usize>();
        self.nodes.insert(Rc::clone(&path), state.clone());
        self.records.push(ZnodeRecord::Node(path, state));
    }

    fn change_parent(&mut self, path: &str, more_children: isize, creations: i32) {
        let (parent, _) = path::split(path).expect("the root is neither created nor deleted");
        let (family, children) = self.family(parent);
        let children = children.saturating_add_signed(more_children);
        let family = Family { changed: self.zxid, creations: family.creations.wrapping_add(creations) };
        let parent: Rc<str> = parent.into();
        self.families.insert(Rc::clone(&parent), (family, children));
        self.records.push(ZnodeRecord::Family(parent, Some(family)));
    }
}
