//! Reads znodes with their metadata from this broker, an earlier release of it, or a ZooKeeper server.

use std::borrow::Cow;

use coord::znode::{kafka, path};
use protocol::zookeeper::{Acl, ErrorCode, NodeKind, Reply, Request, Stat};

use crate::ctl::CtlError;
use crate::zookeeper::{Zookeeper, ZookeeperError};

/// A znode that exists on every server that exposes cluster metadata.
const PROBE_PATH: &str = "/controller_epoch";

/// A znode with all the state that can be copied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Node {
    pub data: Option<Vec<u8>>,
    pub acl: Vec<Acl<'static>>,
    /// `None` means persistent, container or TTL, which ZooKeeper clients cannot distinguish.
    pub kind: Option<NodeKind>,
    /// The session that owns an ephemeral node, or 0.
    pub session: i64,
    /// None in dumps of earlier releases.
    pub history: Option<History>,
}

/// Versions, sequence counter and timestamps of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct History {
    pub version: i32,
    pub acl_version: i32,
    /// The number of the next sequential child.
    pub sequence: i32,
    pub created_ms: i64,
    pub modified_ms: i64,
}

/// A path with its node, or with the reason why that could not be read.
pub(super) type Entry = (String, Result<Node, String>);

impl Node {
    /// Whether the ACL's digests are masked. Servers return them only to clients with ADMIN permission.
    pub(super) fn has_masked_acl(&self) -> bool {
        self.acl.iter().any(|entry| entry.scheme == "digest" && entry.id.ends_with(":x"))
    }
}

/// A session, and the capabilities of its server.
pub(super) struct Server {
    pub client: Zookeeper,
    /// Whether the server supports DescribeNode and RestoreNode.
    pub has_extensions: bool,
    /// Whether `/admin`, `/config` and so on are a cluster's metadata, where a write is a command.
    exposes_metadata: bool,
}

impl Server {
    /// Opens a session with `connect`, and probes the server's capabilities.
    pub(super) fn open(connect: impl Fn() -> Result<Zookeeper, CtlError>) -> Result<Server, CtlError> {
        let mut client = connect()?;
        let is_generated = |reply: Reply<'_>| matches!(reply, Reply::Description(NodeKind::Generated, _));
        match client.call(&Request::DescribeNode { path: PROBE_PATH }, is_generated) {
            Ok(exposes_metadata) => return Ok(Server { client, has_extensions: true, exposes_metadata }),
            Err(ZookeeperError::Rejected { code: ErrorCode::NO_NODE | ErrorCode::NO_AUTH, .. }) => {
                return Ok(Server { client, has_extensions: true, exposes_metadata: false });
            }
            // ZooKeeper closes the connection after an unknown request. The session then times out.
            Err(_) => drop(client.close()),
        }
        let mut client = connect()?;
        // Generated nodes have no creation time.
        let has_no_time = |reply: Reply<'_>| matches!(reply, Reply::Stat(stat) if stat.ctime == 0);
        let exposes_metadata =
            match client.call(&Request::Exists { path: PROBE_PATH, watch: false }, has_no_time) {
                Err(ZookeeperError::Rejected { code: ErrorCode::NO_NODE | ErrorCode::NO_AUTH, .. }) => false,
                result => result?,
            };
        Ok(Server { client, has_extensions: false, exposes_metadata })
    }

    /// Whether a path belongs to the cluster's metadata on this server.
    pub(super) fn is_reserved(&self, path: &str) -> bool {
        self.exposes_metadata
            && if self.has_extensions { kafka::is_virtual(path) } else { kafka::is_in_kafka_namespace(path) }
    }

    /// Reads a node and the sorted names of its children.
    pub(super) fn read(&mut self, path: &str) -> Result<(Node, Vec<String>), ZookeeperError> {
        let (data, acl, stat) = read_node(&mut self.client, path)?;
        let listing = Request::GetChildren { path, watch: false, with_stat: true };
        let (mut names, listed): (Vec<String>, Stat) = self.client.call(&listing, |reply| match reply {
            Reply::Children(names, stat) => (names.into_iter().map(Cow::into_owned).collect(), stat),
            _ => Default::default(),
        })?;
        names.sort();
        let (kind, sequence) = if self.is_reserved(path) {
            (Some(NodeKind::Generated), 0)
        } else if self.has_extensions {
            self.client.call(&Request::DescribeNode { path }, |reply| match reply {
                Reply::Description(kind, sequence) => (Some(kind), sequence),
                _ => (None, 0),
            })?
        } else {
            // cversion counts creations and deletions.
            let stored = names.iter().filter(|name| !self.is_reserved(&path::child(path, name))).count();
            let sequence = listed.cversion.cast_unsigned().wrapping_add(stored as u32) / 2;
            ((stat.ephemeral_owner != 0).then_some(NodeKind::Ephemeral), sequence.cast_signed())
        };
        let history = History {
            version: stat.version,
            acl_version: stat.aversion,
            sequence,
            created_ms: stat.ctime,
            modified_ms: stat.mtime,
        };
        Ok((Node { data, acl, kind, session: stat.ephemeral_owner, history: Some(history) }, names))
    }

    /// Calls `visit` for each node in the subtree at `root`, parents first.
    pub(super) fn walk(
        &mut self,
        root: &str,
        visit: &mut dyn FnMut(Entry) -> Result<(), CtlError>,
    ) -> Result<(), CtlError> {
        let mut pending = vec![root.to_owned()];
        while let Some(path) = pending.pop() {
            match self.read(&path) {
                Ok((node, names)) => {
                    pending.extend(names.iter().rev().map(|name| path::child(&path, name)));
                    visit((path, Ok(node)))?;
                }
                // The znode was deleted after its parent was listed.
                Err(ZookeeperError::Rejected { code: ErrorCode::NO_NODE, .. }) if path != root => {}
                Err(ZookeeperError::Rejected { code: ErrorCode::NO_AUTH, .. }) => {
                    visit((path, Err("no READ permission (see --auth)".to_owned())))?;
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}

/// A node's data, ACL and stat.
pub(super) type RawNode = (Option<Vec<u8>>, Vec<Acl<'static>>, Stat);

/// Reads a node using only standard ZooKeeper requests.
pub(super) fn read_node(client: &mut Zookeeper, path: &str) -> Result<RawNode, ZookeeperError> {
    let (data, stat) = client.call(&Request::GetData { path, watch: false }, |reply| match reply {
        Reply::Data(data, stat) => (data.map(Cow::into_owned), stat),
        _ => Default::default(),
    })?;
    let (acl, aversion) = client.call(&Request::GetAcl { path }, |reply| match reply {
        Reply::Acl(acl, stat) => (acl.into_iter().map(Acl::into_owned).collect(), stat.aversion),
        _ => Default::default(),
    })?;
    Ok((data, acl, Stat { aversion, ..stat }))
}
