//! Read operations on stored and virtual nodes.

use std::borrow::Cow;

use protocol::zookeeper::{Acl, ErrorCode, NodeKind, Stat, permission};

use super::access::Identities;
use super::kafka::View;
use super::node::Lifetime;
use super::path;
use super::quota::Quotas;
use super::tree::Tree;

/// The state from which one client's reads are served.
#[derive(Debug, Clone, Copy)]
pub struct ReadContext<'a> {
    /// The stored nodes.
    pub tree: &'a Tree,
    /// The virtual nodes.
    pub view: &'a View,
    /// Supplies the data of `zookeeper_stats` nodes.
    pub quotas: &'a Quotas,
    pub identities: &'a Identities,
    /// The zxid of the last ACL change of any node.
    pub acl_zxid: i64,
    /// The zxid of the last change of any kind.
    pub last_zxid: i64,
}

/// The data and stat of a stored or virtual node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeData<'a> {
    pub data: Option<Cow<'a, [u8]>>,
    pub stat: Stat,
}

/// Returns the stat of a stored or virtual node, without checking permissions.
pub fn stat(tree: &Tree, view: &View, path: &str) -> Option<Stat> {
    match view.is_virtual(path) {
        true => view.find(path).map(|found| found.stat),
        false => tree.get(path).map(|node| node.stat()).or(view.is_shared(path).then(Stat::default)),
    }
}

impl<'a> ReadContext<'a> {
    /// The zxid of the last change on which a read of `path` depends. A deletion counts as a change of the
    /// parent. A node does not record when its ACL changed, so every read depends on the last ACL change.
    pub fn last_change_zxid(&self, path: &str) -> i64 {
        self.content_zxid(path).max(self.acl_zxid)
    }

    fn content_zxid(&self, path: &str) -> i64 {
        if self.view.is_virtual(path) {
            return self.view.zxid();
        }
        // The usage of a quota changes with any node of its subtree.
        if Quotas::is_stats_node(path) {
            return self.last_zxid;
        }
        let nearest = path::ancestors(path).find_map(|ancestor| Some((ancestor, self.tree.get(ancestor)?)));
        let Some((ancestor, node)) = nearest else { return 0 };
        let node_zxid = if ancestor == path { node.state.czxid.max(node.state.mzxid) } else { 0 };
        node_zxid.max(node.child_stats().pzxid)
    }

    /// Looks up a node without checking its stored ACL.
    ///
    /// # Errors
    /// The node does not exist, the path is invalid, or the node is virtual and the client has no access to
    /// the view.
    fn find(&self, path: &str) -> Result<NodeData<'a>, ErrorCode> {
        if !path::is_valid(path) {
            return Err(ErrorCode::BAD_ARGUMENTS);
        }
        if self.view.is_virtual(path) {
            if !self.view.admits(self.identities) {
                return Err(ErrorCode::NO_AUTH);
            }
            return self.view.find(path).ok_or(ErrorCode::NO_NODE);
        }
        if self.is_generated(path) {
            let NodeData { data, stat } = self.view.find(path).ok_or(ErrorCode::NO_NODE)?;
            let num_children = self.added_children(path).len() as i32;
            return Ok(NodeData {
                data,
                stat: Stat { data_length: stat.data_length, num_children, ..Stat::default() },
            });
        }
        let node = self.tree.get(path).ok_or(ErrorCode::NO_NODE)?;
        let data = match self.quotas.stats(path) {
            Some(stats) => Some(stats.into_bytes().into()),
            None => node.state.data.map(Cow::Borrowed),
        };
        let mut stat = node.stat();
        stat.num_children += self.added_children(path).len() as i32;
        Ok(NodeData { data, stat })
    }

    /// Whether the node exists only in the view.
    fn is_generated(&self, path: &str) -> bool {
        self.view.is_virtual(path) || self.view.is_shared(path) && self.tree.get(path).is_none()
    }

    /// The children that the view adds to the stored ones.
    fn added_children(&self, parent: &str) -> Vec<String> {
        let mut names = self.view.added_children(parent, self.identities);
        names.retain(|name| self.tree.get(&path::child(parent, name)).is_none());
        names
    }

    /// Looks up a node and checks the READ permission.
    ///
    /// # Errors
    /// There is no such node, or the client may not read it.
    pub fn readable(&self, path: &str) -> Result<NodeData<'a>, ErrorCode> {
        let found = self.find(path)?;
        let acl = self.tree.get(path).map(|node| node.acl());
        match acl {
            Some(acl)
                if !self.view.is_virtual(path) && !self.identities.has_permission(acl, permission::READ) =>
            {
                Err(ErrorCode::NO_AUTH)
            }
            _ => Ok(found),
        }
    }

    /// The names of a node's children, in order.
    pub fn children(&self, path: &str) -> Vec<Cow<'a, str>> {
        if self.view.is_virtual(path) {
            return self.view.children(path).into_iter().map(Cow::Owned).collect();
        }
        let mut names: Vec<Cow<'a, str>> =
            self.tree.get(path).iter().flat_map(|node| node.child_names()).map(Cow::Borrowed).collect();
        let added = self.added_children(path);
        if !added.is_empty() {
            names.extend(added.into_iter().map(Cow::Owned));
            names.sort();
        }
        names
    }

    /// Returns a node's ACL, redacted for the client, and its stat.
    ///
    /// # Errors
    /// There is no such node, or the client has neither the READ nor the ADMIN permission.
    pub fn acl(&self, path: &str) -> Result<(Vec<Acl<'a>>, Stat), ErrorCode> {
        let stat = self.find(path)?.stat;
        if self.is_generated(path) {
            return Ok((vec![Acl::OPEN], stat));
        }
        let acl = self.tree.get(path).ok_or(ErrorCode::NO_NODE)?.acl();
        if !self.identities.has_permission(acl, permission::READ | permission::ADMIN) {
            return Err(ErrorCode::NO_AUTH);
        }
        Ok((self.identities.redact(acl), stat))
    }

    /// Returns a node's kind and sequence counter. Any client may learn that a path is reserved for the
    /// cluster's metadata.
    ///
    /// # Errors
    /// There is no such node, or the client may not read it.
    pub fn describe(&self, path: &str) -> Result<(NodeKind, i32), ErrorCode> {
        if self.is_generated(path) {
            return Ok((NodeKind::Generated, 0));
        }
        self.readable(path)?;
        let node = self.tree.get(path).ok_or(ErrorCode::NO_NODE)?;
        let kind = match node.state.lifetime {
            Lifetime::Persistent => NodeKind::Persistent,
            Lifetime::Ephemeral(_) => NodeKind::Ephemeral,
            Lifetime::Container => NodeKind::Container,
            Lifetime::TimeToLive(ms) => NodeKind::TimeToLive(ms),
        };
        Ok((kind, node.child_stats().creations))
    }

    /// Counts the stored descendants of a node.
    ///
    /// # Errors
    /// There is no such node, or the client may not read it.
    pub fn count_descendants(&self, path: &str) -> Result<i32, ErrorCode> {
        self.readable(path)?;
        let mut count = -1;
        self.tree.walk(path, &mut |_, _| count += 1);
        Ok(count.max(0))
    }
}
