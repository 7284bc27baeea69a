//! The stored state of a znode, and the `Stat` derived from it.

use std::rc::Rc;

use protocol::zookeeper::{Acl, Stat};

/// How long a node lives.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Lifetime {
    /// Exists until it is deleted.
    #[default]
    Persistent,
    /// Deleted when the session with this id ends.
    Ephemeral(i64),
    /// Deleted after its last child has been deleted.
    Container,
    /// Deleted when it has no children and has been unmodified for this many milliseconds.
    TimeToLive(i64),
}

/// The ACL of a node. Nodes with equal ACLs share one allocation.
pub type AclList = Rc<Vec<Acl<'static>>>;

/// The state in a node's record, which excludes its children.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeState<Data = Rc<[u8]>> {
    /// ZooKeeper distinguishes null data from empty data.
    pub data: Option<Data>,
    pub acl: AclList,
    /// The zxid of the node's creation.
    pub czxid: i64,
    /// The zxid of the last data change.
    pub mzxid: i64,
    /// The creation time, in milliseconds since the Unix epoch.
    pub ctime: i64,
    /// The time of the last data change, in milliseconds since the Unix epoch.
    pub mtime: i64,
    /// The number of data changes.
    pub version: i32,
    /// The number of ACL changes.
    pub aversion: i32,
    pub lifetime: Lifetime,
}

/// Tracks the changes to a node's children. It is stored in a separate record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ChildStats {
    /// The zxid of the last creation or deletion of a child.
    pub pzxid: i64,
    /// The number of children ever created, which numbers sequential nodes.
    pub creations: i32,
}

impl<Data: AsRef<[u8]>> NodeState<Data> {
    /// Returns a copy with the data replaced.
    pub fn with_data<Other>(&self, data: Option<Other>) -> NodeState<Other> {
        let NodeState { czxid, mzxid, ctime, mtime, version, aversion, lifetime, .. } = *self;
        let acl = Rc::clone(&self.acl);
        NodeState { data, acl, czxid, mzxid, ctime, mtime, version, aversion, lifetime }
    }

    /// Returns a copy that borrows the data.
    pub fn borrowed(&self) -> NodeState<&[u8]> {
        self.with_data(self.data.as_ref().map(Data::as_ref))
    }

    /// Builds the `Stat` of a node with `children` children.
    pub fn stat(&self, child_stats: ChildStats, children: usize) -> Stat {
        let children = i32::try_from(children).unwrap_or(i32::MAX);
        Stat {
            czxid: self.czxid,
            mzxid: self.mzxid,
            ctime: self.ctime,
            mtime: self.mtime,
            version: self.version,
            // Creations plus deletions, derived from the creations as in ZooKeeper.
            cversion: child_stats.creations.wrapping_mul(2).wrapping_sub(children),
            aversion: self.aversion,
            ephemeral_owner: match self.lifetime {
                Lifetime::Ephemeral(id) => id,
                Lifetime::Persistent | Lifetime::Container | Lifetime::TimeToLive(_) => 0,
            },
            data_length: i32::try_from(self.data_bytes()).unwrap_or(i32::MAX),
            num_children: children,
            pzxid: child_stats.pzxid.max(self.czxid),
        }
    }

    pub fn data_bytes(&self) -> usize {
        self.data.as_ref().map_or(0, |data| data.as_ref().len())
    }
}
