//! The in-memory znode tree that results from replaying the records.

use std::collections::{BTreeMap, BTreeSet};

use protocol::zookeeper::Stat;

use super::node::{AclList, ChildStats, Lifetime, NodeState};
use super::packed::PackedNode;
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
    child_stats: ChildStats,
    children: BTreeSet<PackedNode>,
    /// The branches of the children. They are boxed, because a `BTreeMap` allocates space for many values on
    /// the first insert.
    branches: BTreeMap<Box<str>, Box<Branch>>,
}

/// A node in the tree.
#[derive(Debug, Clone)]
pub struct Node<'a> {
    pub state: NodeState<&'a [u8]>,
    packed: &'a PackedNode,
    branch: Option<&'a Branch>,
}

/// The previous state of a node that was changed or removed.
#[derive(Debug)]
pub struct PreviousNode {
    pub acl: AclList,
    pub lifetime: Lifetime,
    pub data_bytes: usize,
}

impl<'a> Node<'a> {
    /// The ACL, borrowed from the tree instead of from `self`.
    pub fn acl(&self) -> &'a AclList {
        &self.packed.acl
    }

    pub fn child_stats(&self) -> ChildStats {
        self.branch.map(|branch| branch.child_stats).unwrap_or_default()
    }

    pub fn child_count(&self) -> usize {
        self.branch.map_or(0, |branch| branch.children.len())
    }

    /// The names of the children, sorted.
    pub fn child_names(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        self.branch.into_iter().flat_map(|branch| branch.children.iter().map(PackedNode::name))
    }

    pub fn stat(&self) -> Stat {
        self.state.stat(self.child_stats(), self.child_count())
    }
}

impl Branch {
    fn node<'a>(&'a self, child: &'a PackedNode) -> Node<'a> {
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
        let (mut ancestors, name) = split_last(path);
        let parent = ancestors.try_fold(&self.top, |branch, name| Some(&**branch.branches.get(name)?))?;
        Some(parent.node(parent.children.get(name.as_bytes())?))
    }

    fn branch_mut<'a>(&mut self, mut names: impl Iterator<Item = &'a str>) -> Option<&mut Branch> {
        names.try_fold(&mut self.top, |branch, name| Some(&mut **branch.branches.get_mut(name)?))
    }

    /// Returns the branch at these path components, creating it if necessary.
    fn get_or_create_branch<'a>(&mut self, names: impl Iterator<Item = &'a str>) -> &mut Branch {
        names.fold(&mut self.top, |branch, name| {
            if !branch.branches.contains_key(name) {
                branch.branches.insert(name.into(), Box::default());
                self.bytes += BRANCH_BYTES + name.len();
            }
            branch.branches.get_mut(name).expect("inserted above if missing")
        })
    }

    /// Creates or replaces a node, and returns its previous state.
    pub fn put(&mut self, path: &str, state: &NodeState) -> Option<PreviousNode> {
        let (ancestors, name) = split_last(path);
        let packed = PackedNode::new(name, state, &mut self.scratch);
        self.count += 1;
        self.bytes += packed.bytes();
        self.data_bytes += state.data_bytes();
        let previous = self.get_or_create_branch(ancestors).children.replace(packed)?;
        Some(self.subtract(&previous))
    }

    /// Removes a node, and returns its previous state. The root cannot be removed.
    pub fn remove(&mut self, path: &str) -> Option<PreviousNode> {
        path::split(path)?;
        let (ancestors, name) = split_last(path);
        let parent = self.branch_mut(ancestors)?;
        let previous = parent.children.take(name.as_bytes());
        // Keep a branch that is not empty: in a partly compacted log, the children may be removed later.
        if parent.branches.get(name).is_some_and(|branch| branch.is_empty()) {
            parent.branches.remove(name);
            self.bytes -= BRANCH_BYTES + name.len();
        }
        Some(self.subtract(&previous?))
    }

    fn subtract(&mut self, previous: &PackedNode) -> PreviousNode {
        let state = previous.state();
        self.count -= 1;
        self.bytes -= previous.bytes();
        self.data_bytes -= state.data_bytes();
        PreviousNode { data_bytes: state.data_bytes(), acl: state.acl, lifetime: state.lifetime }
    }

    /// Sets a node's `ChildStats`. `None` resets them after the node's deletion.
    pub fn set_child_stats(&mut self, path: &str, child_stats: Option<ChildStats>) {
        match child_stats {
            Some(child_stats) => self.get_or_create_branch(names(path)).child_stats = child_stats,
            None => self
                .branch_mut(names(path))
                .into_iter()
                .for_each(|branch| branch.child_stats = ChildStats::default()),
        }
    }

    /// Drops empty branches without a node, which the replay of a compacted log may leave behind.
    pub fn prune_orphans(&mut self) {
        fn prune(parent: &mut Branch, bytes: &mut usize) {
            parent.branches.retain(|name, branch| {
                prune(branch, bytes);
                let keep = parent.children.contains(name.as_bytes()) || !branch.is_empty();
                *bytes -= if keep { 0 } else { BRANCH_BYTES + name.len() };
                keep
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
                assert!(parent.children.contains(name.as_bytes()), "branch {name:?} has no node");
                sums.1 += BRANCH_BYTES + name.len();
                add_up(branch, sums);
            }
        }
        let mut sums = (0, 0, 0);
        add_up(&self.top, &mut sums);
        assert_eq!(
            (self.count, self.bytes, self.data_bytes),
            sums,
            "(count, bytes, data_bytes) differ from the tree"
        );
    }

    /// Calls `visitor` for each node of the subtree at `path`, parents first and siblings in name order.
    pub fn walk(&self, path: &str, visitor: &mut dyn FnMut(&str, &Node<'_>)) {
        fn visit(path: &mut String, node: &Node<'_>, visitor: &mut dyn FnMut(&str, &Node<'_>)) {
            visitor(if path.is_empty() { "/" } else { path }, node);
            let Some(branch) = node.branch else { return };
            for child in &branch.children {
                let length = path.len();
                path.push('/');
                path.push_str(child.name());
                visit(path, &branch.node(child), visitor);
                path.truncate(length);
            }
        }
        if let Some(node) = self.get(path) {
            visit(&mut path.trim_end_matches('/').to_owned(), &node, visitor);
        }
    }
}

/// The components of a path, starting with the root's empty name.
fn names(path: &str) -> impl DoubleEndedIterator<Item = &str> {
    path.trim_end_matches('/').split('/')
}

/// Splits a path into the components of its parent and its own name.
fn split_last(path: &str) -> (impl Iterator<Item = &str>, &str) {
    let mut names = names(path);
    let name = names.next_back().unwrap_or_default();
    (names, name)
}
