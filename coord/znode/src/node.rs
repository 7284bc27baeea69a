//! One node: what a record says of it, and what follows from its place in the tree.

use std::rc::Rc;

use protocol::zookeeper::{Acl, Stat};

/// How long a node lives.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Lifetime {
    /// Until it is deleted.
    #[default]
    Persistent,
    /// As long as this session.
    Session(i64),
    /// Until it has had children and has none any more.
    Container,
    /// Until it was not changed for so many ms, and has no children.
    TimeToLive(i64),
}

/// Who may do what with a node. Nodes with the same list share it.
pub type AclList = Rc<Vec<Acl<'static>>>;

/// A node without its children: what its record says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeState<Data = Rc<[u8]>> {
    /// Its data; absent and empty differ.
    pub data: Option<Data>,
    /// Who may do what.
    pub acl: AclList,
    /// The zxid that created it.
    pub created: i64,
    /// The zxid that changed its data last.
    pub modified: i64,
    /// When it was created, ms since 1970.
    pub created_ms: i64,
    /// When its data were changed last, ms since 1970.
    pub modified_ms: i64,
    /// How often its data were changed.
    pub version: i32,
    /// How often its ACL was changed.
    pub acl_version: i32,
    /// How long it lives.
    pub lifetime: Lifetime,
}

/// What a record says of the changes of a node's children.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Family {
    /// The zxid that created or deleted a child last.
    pub changed: i64,
    /// How many children were ever created: sequential names take their numbers from it.
    pub creations: i32,
}

impl<Data: AsRef<[u8]>> NodeState<Data> {
    /// The same with other data.
    pub fn with_data<Other>(&self, data: Option<Other>) -> NodeState<Other> {
        let NodeState { created, modified, created_ms, modified_ms, version, acl_version, lifetime, .. } =
            *self;
        let acl = Rc::clone(&self.acl);
        NodeState { data, acl, created, modified, created_ms, modified_ms, version, acl_version, lifetime }
    }

    /// The same with data that it does not own.
    pub fn borrowed(&self) -> NodeState<&[u8]> {
        self.with_data(self.data.as_ref().map(Data::as_ref))
    }

    /// What a client is told, for a node with such children.
    pub fn stat(&self, family: Family, children: usize) -> Stat {
        let children = i32::try_from(children).unwrap_or(i32::MAX);
        Stat {
            czxid: self.created,
            mzxid: self.modified,
            ctime: self.created_ms,
            mtime: self.modified_ms,
            version: self.version,
            // Deletions count, too: as ZooKeeper works it out from the creations.
            cversion: family.creations.wrapping_mul(2).wrapping_sub(children),
            aversion: self.acl_version,
            ephemeral_owner: match self.lifetime {
                Lifetime::Session(id) => id,
                Lifetime::Persistent | Lifetime::Container | Lifetime::TimeToLive(_) => 0,
            },
            data_length: i32::try_from(self.data_bytes()).unwrap_or(i32::MAX),
            num_children: children,
            pzxid: family.changed.max(self.created),
        }
    }

    /// The length of its data.
    pub fn data_bytes(&self) -> usize {
        self.data.as_ref().map_or(0, |data| data.as_ref().len())
    }
}
