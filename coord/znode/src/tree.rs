//! The tree of nodes, as the records have made it.

use std::collections::{BTreeMap, BTreeSet};

use protocol::zookeeper::Stat;

use super::node::{AclList, Family, Lifetime, NodeState};
use super::packed::Packed;
use super::path;

/// What a node that has children, or had some, takes in memory beside its name, about. Bytes.
const BRANCH_BYTES: usize = 400;

/// All nodes.
#[derive(Debug, Clone)]
pub struct Tree {
    /// The root is its only child, with the empty name.
    top: Branch,
    count: usize,
    bytes: usize,
    data_bytes: usize,
    scratch: Vec<u8>,
}

/// What is below a node. Most nodes never have children, and so no branch. While a compacted log is read, a branch may come before its node.
#[derive(Debug, Clone, Default)]
struct Branch {
    family: Family,
    children: BTreeSet<Packed>,
    /// Those of the children. (Boxes, because a map has room for many values from the first on.)
    branches: BTreeMap<Box<str>, Box<Branch>>,
}

/// A node in the tree.
#[derive(Debug, Clone)]
pub struct Node<'a> {
    /// What its record says.
    pub state: NodeState<&'a [u8]>,
    packed: &'a Packed,
    branch: Option<&'a Branch>,
}

/// What there is to know of a node that was changed or removed.
#[derive(Debug)]
pub struct Former {
    /// Who might do what.
    pub acl: AclList,
    /// How long it was to live.
    pub lifetime: Lifetime,
    /// The length of its data.
    pub data_bytes: usize,
}

impl<'a> Node<'a> {
    /// Who may do what, for as long as the tree is as it is.
    pub fn acl(&self) -> &'a AclList {
        &self.packed.acl
    }

    /// The changes of its children.
    pub fn family(&self) -> Family {
        self.branch.map(|branch| branch.family).unwrap_or_default()
    }

    /// How many children it has.
    pub fn child_count(&self) -> usize {
        self.branch.map_or(0, |branch| branch.children.len())
    }

    /// Their names, in order.
    pub fn child_names(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        self.branch.into_iter().flat_map(|branch| branch.children.iter().map(Packed::name))
    }

    /// What a client is told of it.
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
    /// A tree that has nothing but its root.
    pub fn new(root: &NodeState) -> Self {
        let mut tree =
            Tree { top: Branch::default(), count: 0, bytes: 0, data_bytes: 0, scratch: Vec::new() };
        tree.put("/", root);
        tree
    }

    /// How many nodes there are.
    pub fn count(&self) -> usize {
        self.count
    }

    /// What they take in memory, about.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Bytes of all data.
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

    /// The branch that the names lead to, which is made if there is none.
    fn make<'a>(&mut self, names: impl Iterator<Item = &'a str>) -> &mut Branch {
        names.fold(&mut self.top, |branch, name| {
            if !branch.branches.contains_key(name) {
                branch.branches.insert(name.into(), Box::default());
                self.bytes += BRANCH_BYTES + name.len();
            }
            branch.branches.get_mut(name).expect("it was just looked for")
        })
    }

    /// Creates a node, or changes it; what it was before.
    pub fn put(&mut self, path: &str, state: &NodeState) -> Option<Former> {
        let (above, name) = place(path);
        let packed = Packed::new(name, state, &mut self.scratch);
        self.count += 1;
        self.bytes += packed.bytes();
        self.data_bytes += state.data_bytes();
        let former = self.make(above).children.replace(packed)?;
        Some(self.subtract(&former))
    }

    /// Removes a node; what it was. The root stays.
    pub fn remove(&mut self, path: &str) -> Option<Former> {
        path::split(path)?;
        let (above, name) = place(path);
        let parent = self.branch_mut(above)?;
        let former = parent.children.take(name.as_bytes());
        // A log that is partly compacted may have its children removed later.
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

    /// Notes the changes of a node's children. None: the node is gone, and they with it.
    pub fn set_family(&mut self, path: &str, family: Option<Family>) {
        match family {
            Some(family) => self.make(names(path)).family = family,
            None => self.branch_mut(names(path)).into_iter().for_each(|of| of.family = Family::default()),
        }
    }

    /// Drops branches whose nodes no record has named, as a compacted log may leave them behind.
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

    /// Calls `look` with the path of each node from `path` on, in order, parents first.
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

/// The names on the way to a node, from the root's on.
fn names(path: &str) -> impl DoubleEndedIterator<Item = &str> {
    path.trim_end_matches('/').split('/')
}

/// Those of the nodes above it, and its own.
fn place(path: &str) -> (impl Iterator<Item = &str>, &str) {
    let mut names = names(path);
    let own = names.next_back().unwrap_or_default();
    (names, own)
}
