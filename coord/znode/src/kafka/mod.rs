//! The cluster's metadata as the znodes that Kafka's tools and clients with `--zookeeper` expect. These
//! *virtual* nodes are generated on each read and never stored.
//!
//! - [`View`]: which paths are virtual, and when they changed;
//! - `read`: maps a path to its data and children;
//! - `write`: translates a write into an admin request;
//! - `quotas`: the quotas of users, client ids and addresses;
//! - [`json`]: the JSON data of the nodes.

pub mod json;
mod quotas;
mod read;
#[cfg(test)]
mod tests;
mod write;

use std::rc::Rc;

use coord_metadata::MetadataImage;
use protocol::zookeeper::{Acl, EventKind, OpCode, Reply};

use super::access::Identities;
use super::path;
use super::read::NodeData;
use super::record::ZnodeRecord;

pub(super) use write::staged_config_bytes;
pub use write::{AdminRequest, WriteOutcome};

/// Kafka's top-level znodes.
const ROOTS: [&str; 7] =
    ["admin", "brokers", "cluster", "config", "controller", "controller_epoch", "feature"];

/// The security protocol ids of SASL_PLAINTEXT and SASL_SSL.
const SASL_PROTOCOLS: [i16; 2] = [2, 3];

/// The top-level znodes that applications share with Kafka, each with the children reserved for Kafka.
const SHARED_ROOTS: [(&str, &[&str]); 5] = [
    ("admin", &["delete_topics", "preferred_replica_election", "reassign_partitions"]),
    ("brokers", &["ids", "seqid", "topics"]),
    ("cluster", &["id"]),
    ("config", &["brokers", "changes", "clients", "ips", "topics", "users"]),
    ("feature", &[]),
];

/// Whether a path is at or below one of Kafka's top-level znodes. Release 0.2.0 reserves all of these.
pub fn is_in_kafka_namespace(path: &str) -> bool {
    let first = path.strip_prefix('/').and_then(|names| names.split('/').next());
    first.is_some_and(|first| ROOTS.contains(&first))
}

/// Whether a path, without the chroot, is reserved for the cluster's metadata.
pub fn is_virtual(path: &str) -> bool {
    let mut names = path.split('/').skip(1);
    let (first, second) = (names.next(), names.next());
    let shared = SHARED_ROOTS.iter().find(|(root, _)| first == Some(root));
    is_in_kafka_namespace(path)
        && shared.is_none_or(|(_, reserved)| second.is_some_and(|name| reserved.contains(&name)))
}

/// The cluster's topics, configs and brokers as virtual znodes.
#[derive(Debug)]
pub struct View {
    is_enabled: bool,
    /// Empty for the root.
    chroot: String,
    /// This broker requires authentication or enforces ACLs.
    is_protected: bool,
    /// Some broker has a SASL listener.
    has_sasl_listener: bool,
    image: Rc<MetadataImage>,
    controller: i32,
    /// The zxid of the last change, shared by all virtual nodes.
    zxid: i64,
    /// Whether a watch was ever set on the view. Only then do changes get a zxid.
    is_watched: bool,
    /// The sequence number of the next config change notification.
    next_notification: i32,
}

impl View {
    pub fn new(is_enabled: bool, chroot: &str) -> Self {
        View {
            is_enabled,
            chroot: chroot.to_owned(),
            is_protected: false,
            has_sasl_listener: false,
            image: Rc::default(),
            controller: -1,
            zxid: 0,
            is_watched: false,
            next_notification: 0,
        }
    }

    /// Whether a path is served from the view instead of the tree.
    pub fn is_virtual(&self, path: &str) -> bool {
        self.is_enabled && path.strip_prefix(&self.chroot).is_some_and(is_virtual)
    }

    /// Whether Kafka and applications share this node: one of `SHARED_ROOTS`, the chroot, or an ancestor of
    /// the chroot, but never `/`. It always exists, and is stored on the first write to it or below it.
    pub fn is_shared(&self, path: &str) -> bool {
        let root = path.strip_prefix(&self.chroot).and_then(|rest| rest.strip_prefix('/'));
        self.is_enabled
            && path.len() > 1
            && (path::is_within(&self.chroot, path)
                || SHARED_ROOTS.iter().any(|(name, _)| root == Some(name)))
    }

    /// The components of a path after the chroot.
    fn names<'p>(&self, path: &'p str) -> Vec<&'p str> {
        path.strip_prefix(&self.chroot)
            .unwrap_or_default()
            .split('/')
            .filter(|name| !name.is_empty())
            .collect()
    }

    /// Sets whether this broker requires Kafka clients to authenticate, or enforces ACLs.
    pub fn set_protected(&mut self, is_protected: bool) {
        self.is_protected = is_protected;
    }

    /// The ACL that is enforced on all virtual nodes. ZooKeeper clients are not Kafka principals, so only
    /// super users have access if this broker requires authentication or enforces ACLs, or if any broker has
    /// a SASL listener.
    pub fn acl(&self) -> &'static [Acl<'static>] {
        static OPEN: [Acl<'static>; 1] = [Acl::OPEN];
        if self.is_protected || self.has_sasl_listener { &[] } else { &OPEN }
    }

    /// Whether a client may read and write virtual nodes.
    pub fn admits(&self, identities: &Identities) -> bool {
        identities.is_super() || !self.acl().is_empty()
    }

    /// The children that the view adds to `/` or to a shared node for this client.
    pub fn added_children(&self, path: &str, identities: &Identities) -> Vec<String> {
        let has_virtual_children = path == "/" && self.is_enabled || self.is_shared(path);
        if has_virtual_children && self.admits(identities) { self.children(path) } else { Vec::new() }
    }

    /// The zxid of the last change.
    pub fn zxid(&self) -> i64 {
        self.zxid
    }

    pub fn set_zxid(&mut self, zxid: i64) {
        self.zxid = zxid;
    }

    /// Makes future changes get a zxid, because a client watches the view.
    pub fn mark_watched(&mut self) {
        self.is_watched = true;
    }

    /// The no-op record that is appended to give a change of the view a zxid, or to confirm leadership.
    pub fn offset_record(&self) -> ZnodeRecord {
        ZnodeRecord::MetadataOffset(self.image.next_offset())
    }

    /// Whether the image or the controller differs from the view's.
    pub fn is_outdated(&self, image: &Rc<MetadataImage>, controller: i32) -> bool {
        self.is_enabled && (controller != self.controller || image.next_offset() != self.image.next_offset())
    }

    /// Switches to new metadata. Returns whether the change needs a zxid, and the events for the `watched`
    /// paths.
    pub fn update(
        &mut self,
        image: &Rc<MetadataImage>,
        controller: i32,
        watched: &[String],
    ) -> (bool, Vec<(String, EventKind)>) {
        let snapshot = |view: &View, path: &String| {
            (view.find(path).map(|found| found.data.map(std::borrow::Cow::into_owned)), view.children(path))
        };
        let previous: Vec<_> = watched.iter().map(|path| snapshot(self, path)).collect();
        self.image = Rc::clone(image);
        self.controller = controller;
        let mut endpoints = image.brokers().flat_map(|broker| &broker.endpoints);
        self.has_sasl_listener =
            endpoints.any(|endpoint| SASL_PROTOCOLS.contains(&endpoint.security_protocol));
        let mut events = Vec::new();
        for (path, (previous_data, previous_children)) in watched.iter().zip(previous) {
            let (data, children) = snapshot(self, path);
            let mut emit = |kind| events.push((path.clone(), kind));
            match (previous_data, data) {
                (None, None) => {}
                (None, Some(_)) => emit(EventKind::Created),
                (Some(_), None) => emit(EventKind::Deleted),
                (Some(previous), Some(data)) => {
                    if previous != data {
                        emit(EventKind::DataChanged);
                    }
                    if previous_children != children {
                        emit(EventKind::ChildrenChanged);
                    }
                }
            }
        }
        (self.is_watched, events)
    }

    /// The response to a successful write with this opcode.
    pub fn reply(&self, opcode: i32, path: &str) -> Reply<'static> {
        let stat = || self.find(path).map(|found| found.stat).unwrap_or_default();
        match opcode {
            OpCode::CREATE => Reply::Path(path.to_owned().into()),
            OpCode::CREATE2 | OpCode::CREATE_CONTAINER | OpCode::CREATE_TTL => {
                Reply::Created(path.to_owned().into(), stat())
            }
            OpCode::SET_DATA => Reply::Stat(stat()),
            _ => Reply::Empty,
        }
    }

    /// Returns the data and stat of a virtual node.
    pub fn find<'a>(&self, path: &str) -> Option<NodeData<'a>> {
        let node = self.node(path)?;
        let children = i32::try_from(node.children.len()).unwrap_or(i32::MAX);
        let stat = protocol::zookeeper::Stat {
            czxid: self.zxid,
            mzxid: self.zxid,
            pzxid: self.zxid,
            ephemeral_owner: i64::from(node.is_ephemeral),
            data_length: node.data.as_ref().map_or(0, |data| i32::try_from(data.len()).unwrap_or(i32::MAX)),
            num_children: children,
            cversion: children,
            ..Default::default()
        };
        Some(NodeData { data: node.data.map(|data| data.into_bytes().into()), stat })
    }

    /// The names of a node's children, in order.
    pub fn children(&self, path: &str) -> Vec<String> {
        let mut children = self.node(path).map(|node| node.children).unwrap_or_default();
        children.sort();
        children
    }
}
