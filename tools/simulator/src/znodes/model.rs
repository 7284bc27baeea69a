//! A small reference model of the znode tree, which replays records and executes requests. It shares only
//! record decoding and path splitting with `coord::znode`.

use std::collections::{BTreeMap, BTreeSet};

use coord::coordinator::CoordinatorRecord;
use coord::znode::node::Lifetime;
use coord::znode::{ZnodeRecord, path};
use protocol::records::RecordIter;
use protocol::zookeeper::{CreateMode, ErrorCode, Op, OpResult, Reply, Request, Stat};

use crate::shard::StoredBatch;

/// A znode without its timestamps and ACL.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Node {
    pub data: Vec<u8>,
    pub czxid: i64,
    pub mzxid: i64,
    /// The owning session of an ephemeral znode, or 0.
    pub ephemeral_owner: i64,
    version: i32,
    pzxid: i64,
    creations: i32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Model {
    pub nodes: BTreeMap<String, Node>,
    pub sessions: BTreeSet<i64>,
}

impl Default for Model {
    fn default() -> Self {
        Model { nodes: [("/".to_owned(), Node::default())].into(), sessions: BTreeSet::new() }
    }
}

impl Model {
    /// Applies a batch of `__znodes`.
    pub(crate) fn replay(&mut self, batch: &StoredBatch) {
        let view = batch.view();
        for record in RecordIter::new(&view, view.payload()).flatten() {
            let record = ZnodeRecord::decode(record.key.unwrap_or_default(), record.value);
            match record.expect("the log holds only znode records") {
                ZnodeRecord::Node(path, Some(state)) => {
                    let node = self.nodes.entry(path.to_string()).or_default();
                    node.data = state.data.as_deref().unwrap_or_default().to_vec();
                    (node.czxid, node.mzxid, node.version) = (state.czxid, state.mzxid, state.version);
                    node.ephemeral_owner = if let Lifetime::Ephemeral(id) = state.lifetime { id } else { 0 };
                }
                ZnodeRecord::Node(path, None) => drop(self.nodes.remove(&*path)),
                ZnodeRecord::ChildStats(path, None) if !self.nodes.contains_key(&*path) => {}
                ZnodeRecord::ChildStats(path, child_stats) => {
                    let (node, child_stats) =
                        (self.nodes.entry(path.to_string()).or_default(), child_stats.unwrap_or_default());
                    (node.pzxid, node.creations) = (child_stats.pzxid, child_stats.creations);
                }
                ZnodeRecord::Session(id, Some(_)) => drop(self.sessions.insert(id)),
                ZnodeRecord::Session(id, None) => drop(self.sessions.remove(&id)),
                ZnodeRecord::Tree { .. } | ZnodeRecord::MetadataOffset(_) => {}
            }
        }
    }

    /// Executes a session's request as the transaction `zxid`.
    pub(crate) fn execute(
        &mut self,
        request: &Request<'_>,
        session: i64,
        zxid: i64,
    ) -> Result<Reply<'static>, ErrorCode> {
        Ok(match request {
            Request::Op(op) => match self.apply(op, session, zxid)? {
                OpResult::Create(path) => Reply::Path(path),
                OpResult::SetData(stat) => Reply::Stat(stat),
                _ => Reply::Empty,
            },
            Request::Multi(ops) => Reply::Multi(self.apply_all(ops, session, zxid)),
            Request::Exists { path, .. } => Reply::Stat(self.stat(path)?),
            Request::GetData { path, .. } => {
                Reply::Data(Some(self.node(path)?.data.clone().into()), self.stat(path)?)
            }
            Request::GetChildren { path, .. } => {
                let names = self.children(path).map(|name| name.to_owned().into());
                Reply::Children(names.collect(), self.stat(path)?)
            }
            Request::Sync { path } => Reply::Path((*path).to_owned().into()),
            Request::Close => {
                let ephemerals = self.nodes.iter().filter(|(_, node)| node.ephemeral_owner == session);
                for path in ephemerals.map(|(path, _)| path.clone()).collect::<Vec<_>>() {
                    self.apply(&Op::Delete { path: &path, version: -1 }, session, zxid)?;
                }
                self.sessions.remove(&session);
                Reply::Empty
            }
            _ => Reply::Empty,
        })
    }

    /// Applies the operations atomically.
    fn apply_all(&mut self, ops: &[Op<'_>], session: i64, zxid: i64) -> Vec<OpResult<'static>> {
        let (mut draft, mut results) = (self.clone(), Vec::new());
        for op in ops {
            match draft.apply(op, session, zxid) {
                Ok(result) => results.push(result),
                Err(code) => {
                    results.fill(OpResult::Error(ErrorCode::OK));
                    results.push(OpResult::Error(code));
                    results.resize(ops.len(), OpResult::Error(ErrorCode::RUNTIME_INCONSISTENCY));
                    return results;
                }
            }
        }
        *self = draft;
        results
    }

    fn apply(&mut self, op: &Op<'_>, session: i64, zxid: i64) -> Result<OpResult<'static>, ErrorCode> {
        let (parent, _) = path::split(op.path()).expect("no client changes the root");
        match *op {
            Op::Create { path, data, flags, .. } => {
                let mode = CreateMode::from_flags(flags).expect("clients send valid flags");
                let number = self.node(parent)?.creations;
                let path = if mode.is_sequential() { format!("{path}{number:010}") } else { path.to_owned() };
                if self.nodes.contains_key(&path) {
                    return Err(ErrorCode::NODE_EXISTS);
                }
                let ephemeral_owner = if matches!(mode, CreateMode::Ephemeral { .. }) { session } else { 0 };
                let data = data.unwrap_or_default().to_vec();
                let node = Node { data, czxid: zxid, mzxid: zxid, ephemeral_owner, ..Node::default() };
                self.nodes.insert(path.clone(), node);
                let parent = self.node_with_version(parent, -1)?;
                (parent.pzxid, parent.creations) = (zxid, number + 1);
                Ok(OpResult::Create(path.into()))
            }
            Op::SetData { path, data, version } => {
                let node = self.node_with_version(path, version)?;
                (node.data, node.mzxid) = (data.unwrap_or_default().to_vec(), zxid);
                node.version += 1;
                self.stat(path).map(OpResult::SetData)
            }
            Op::Delete { path, version } => {
                self.node_with_version(path, version)?;
                self.nodes.remove(path);
                self.node_with_version(parent, -1)?.pzxid = zxid;
                Ok(OpResult::Delete)
            }
            _ => unreachable!("no client sends {op:?}"),
        }
    }

    fn node(&self, path: &str) -> Result<&Node, ErrorCode> {
        self.nodes.get(path).ok_or(ErrorCode::NO_NODE)
    }

    /// Returns a znode if it has the expected version. -1 matches any version.
    fn node_with_version(&mut self, path: &str, version: i32) -> Result<&mut Node, ErrorCode> {
        let node = self.nodes.get_mut(path).ok_or(ErrorCode::NO_NODE)?;
        if version == -1 || version == node.version { Ok(node) } else { Err(ErrorCode::BAD_VERSION) }
    }

    fn children<'a>(&'a self, parent_path: &'a str) -> impl Iterator<Item = &'a str> {
        let all = self.nodes.keys().filter_map(|path| path::split(path));
        all.filter(move |(parent, _)| *parent == parent_path).map(|(_, name)| name)
    }

    /// The stat of a znode, without timestamps.
    pub(crate) fn stat(&self, path: &str) -> Result<Stat, ErrorCode> {
        let (node, children) = (self.node(path)?, self.children(path).count() as i32);
        Ok(Stat {
            czxid: node.czxid,
            mzxid: node.mzxid,
            version: node.version,
            cversion: 2 * node.creations - children,
            ephemeral_owner: node.ephemeral_owner,
            data_length: node.data.len() as i32,
            num_children: children,
            pzxid: node.pzxid.max(node.czxid),
            ..Stat::default()
        })
    }
}

/// Clears the timestamps of a reply, for comparison with the model.
pub(crate) fn without_times(mut reply: Reply<'_>) -> Reply<'_> {
    let clear = |stat: &mut Stat| (stat.ctime, stat.mtime) = (0, 0);
    match &mut reply {
        Reply::Stat(stat) | Reply::Data(_, stat) | Reply::Children(_, stat) => clear(stat),
        Reply::Multi(results) => results.iter_mut().for_each(|result| {
            if let OpResult::SetData(stat) = result {
                clear(stat);
            }
        }),
        _ => {}
    }
    reply
}
