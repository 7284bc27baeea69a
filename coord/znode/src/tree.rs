//! The in-memory znode tree that results from replaying the records.

use std::collections::{BTreeMap, BTreeSet};

use protocol::zookeeper::Stat;

use super::node::{AclList, Family, Lifetime, NodeState};
use super::packed::Packed;
use super::path;

/// The estimated memory of a `Branch`, excluding its name.
const BRANCH_BYTES: usize = 400;

/// All stored nodes.
#[derive(Debug, Clone)]
pub struct Tree {
    /// A sentinel whose only child is the root, which has the empty name.
    top: Branch,
    count: usize,
    bytes: usize,
    data_bytes: usize,
    scratch: Vec<u8>,
}

/// The children of a node. Most nodes never have children, and so have no branch. During the replay of a
/// compacted log, a branch may precede its node.
#[derive(Debug, Clone, Default)]
struct Branch {
    family: Family,
    children: BTreeSet<Packed>,
    /// The branches of the children. They are boxed, because a `BTreeMap` allocates space for many values on
    /// the first insert.
    branches: BTreeMap<Box<str>, Box<Branch>>,
}

/// A node in the tree.
#[derive(Debug, Clone)]
pub struct Node<'a> {
    pub state: NodeState<&'a [u8]>,
    packed: &'a Packed,
    branch: Option<&'a Branch>,
}

/// The previous state of a node that was changed or removed.
#[derive(Debug)]
pub struct Former {
    pub acl: AclList,
    pub lifetime: Lifetime,
    pub data_bytes: usize,
}

impl<'a> Node<'a> {
    /// The ACL, borrowed from the tree instead of from `self`.
    pub fn acl(&self) -> &'a AclList {
        &self.packed.acl
    }

    pub fn family(&self) -> Family {
        self.branch.map(|branch| branch.family).unwrap_or_default()
    }

    pub fn child_count(&self) -> usize {
        self.branch.map_or(0, |branch| branch.children.len())
    }

    /// The names of the children, sorted.
    pub fn child_names(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        self.branch.into_iter().flat_map(|branch| branch.children.iter().map(Packed::name))
    }

    pub fn stat(&self) -> Stat {
        self.state.stat(self.family(), self.child_count())
    }
}

impl Branch {
    fn node<'a>(&'a self, child: &'a Packed) -> Node<'a> {
        Node {
            state: child.state(),
            packed: child,
            branch: self.branches.get(child.name()).map(|branch| &**branch),
        }
    }

    fn is_empty(&self) -> bool {
        self.children.is_empty() && self.branches.is_empty()
    }
}

impl Tree {
    /// Creates a tree with only the root.
    pub fn new(root: &NodeState) -> Self {
        let mut tree =
            Tree { top: Branch::default(), count: 0, bytes: 0, data_bytes: 0, scratch: Vec::new() };
        tree.put("/", root);
        tree
    }

    /// The number of nodes.
    pub fn count(&self) -> usize {
        self.count
    }

    /// The estimated memory usage.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The total size of the nodes' data.
    pub fn data_bytes(&self) -> usize {
        self.data_bytes
    }

    /// The node at a valid path.
    pub fn get(&self, path: &str) -> Option<Node<'_>> {
        let (mut above, name) = place(path);
        let parent = above.try_fold(&self.top, |branch, name| Some(&**branch.branches.get(name)?))?;
        Some(parent.node(parent.children.get(name.as_bytes())?))
    }

    fn branch_mut<'a>(&mut self, mut names: impl Iterator<Item = &'a str>) -> Option<&mut Branch> {
        names.try_fold(&mut self.top, |branch, name| Some(&mut **branch.branches.get_mut(name)?))
    }

    /// Returns the branch at these path components, creating it if necessary.
    fn make<'a>(&mut self, names: impl Iterator<Item = &'a str>) -> &mut Branch {
        names.fold(&mut self.top, |branch, name| {
            if !branch.branches.contains_key(name) {
                branch.branches.insert(name.into(), Box::default());
                self.bytes += BRANCH_BYTES + name.len();
            }
            branch.branches.get_mut(name).expect("inserted above if missing")
        })
    }

    /// Creates or replaces a node, and returns its previous state.
    pub fn put(&mut self, path: &str, state: &NodeState) -> Option<Former> {
        let (above, name) = place(path);
        let packed = Packed::new(name, state, &mut self.scratch);
        self.count += 1;
        self.bytes += packed.bytes();
        self.data_bytes += state.data_bytes();
        let former = self.make(above).children.replace(packed)?;
        Some(self.subtract(&former))
    }

    /// Removes a node, and returns its previous state. The root cannot be removed.
    pub fn remove(&mut self, path: &str) -> Option<Former> {
        path::split(path)?;
        let (above, name) = place(path);
        let parent = self.branch_mut(above)?;
        let former = parent.children.take(name.as_bytes());
        // Keep a branch that is not empty: in a partly compacted log, the children may be removed later.
        if parent.branches.get(name).is_some_and(|branch| branch.is_empty()) {
            parent.branches.remove(name);
            self.bytes -= BRANCH_BYTES + name.len();
        }
        Some(self.subtract(&former?))
    }

    fn subtract(&mut self, former: &Packed) -> Former {
        let state = former.state();
        self.count -= 1;
        self.bytes -= former.bytes();
        self.data_bytes -= state.data_bytes();
        Former { data_bytes: state.data_bytes(), acl: state.acl, lifetime: state.lifetime }
    }

    /// Sets a node's `ChildStats`. `None` resets them after the node's deletion.
    pub fn set_family(&mut self, path: &str, family: Option<Family>) {
        match family {
            Some(family) => self.make(names(path)).family = family,
            None => self.branch_mut(names(path)).into_iter().for_each(|of| of.family = Family::default()),
        }
    }

    /// Drops empty branches without a node, which the replay of a compacted log may leave behind.
    pub fn forget_unknown(&mut self) {
        fn prune(parent: &mut Branch, bytes: &mut usize) {
            parent.branches.retain(|name, branch| {
                prune(branch, bytes);
                let stays = parent.children.contains(name.as_bytes()) || !branch.is_empty();
                *bytes -= if stays { 0 } else { BRANCH_BYTES + name.len() };
                stays
            });
        }
        prune(&mut self.top, &mut self.bytes);
    }

    /// Panics unless every node has a parent and the counters agree with the nodes.
    pub(super) fn check(&self) {
        fn add_up(parent: &Branch, sums: &mut (usize, usize, usize)) {
            for child in &parent.children {
                *sums = (sums.0 + 1, sums.1 + child.bytes(), sums.2 + child.state().data_bytes());
            }
            for (name, branch) in &parent.branches {
                assert!(parent.children.contains(name.as_bytes()), "{name:?} is gone, but not its branch");
                sums.1 += BRANCH_BYTES + name.len();
                add_up(branch, sums);
            }
        }
        let mut sums = (0, 0, 0);
        add_up(&self.top, &mut sums);
        assert_eq!((self.count, self.bytes, self.data_bytes), sums, "nodes, their memory and their data");
    }

    /// Calls `visitor` for each node of the subtree at `path`, parents first and siblings in name order.
    pub fn walk(&self, path: &str, look: &mut dyn FnMut(&str, &Node<'_>)) {
        fn visit(path: &mut String, node: &Node<'_>, look: &mut dyn FnMut(&str, &Node<'_>)) {
            look(if path.is_empty() { "/" } else { path }, node);
            let Some(branch) = node.branch else { return };
            for child in &branch.children {
                let length = path.len();
                path.push('/');
                path.push_str(child.name());
                visit(path, &branch.node(child), look);
                path.truncate(length);
            }
        }
        if let Some(node) = self.get(path) {
            visit(&mut path.trim_end_matches('/').to_owned(), &node, look);
        }
    }
}

/// The components of a path, starting with the root's empty name.
fn names(path: &str) -> impl DoubleEndedIterator<Item = &str> {
    path.trim_end_matches('/').split('/')
}

/// Splits a path into the components of its parent and its own name.
fn place(path: &str) -> (impl Iterator<Item = &str>, &str) {
    let mut names = names(path);
    let own = names.next_back().unwrap_or_default();
    (names, own)
}
