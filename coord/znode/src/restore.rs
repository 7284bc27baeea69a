//! RestoreNode: creates or replaces a node with the versions, timestamps, lifetime and sequence counter that
//! it has on another server.
//!
//! | to | a client needs |
//! |---|---|
//! | create a node | CREATE on the parent |
//! | replace a node | WRITE and ADMIN on it; DELETE on the parent as well if its lifetime changes |
//!
//! No permission is needed on a parent that the same connection has just restored: the client chose its ACL,
//! and could have granted itself anything. Children can thus be restored under a read-only parent without
//! ever making it writable.

use std::rc::Rc;

use protocol::zookeeper::{ErrorCode, NodeCopy, NodeKind, permission};

use super::draft::Draft;
use super::node::{Lifetime, NodeState};
use super::path;
use super::write::{Context, TIME_TO_LIVE_MAX_MS, check_permission, find, store_shared};

/// The node that a connection restored last, and at most one earlier node for each smaller depth. In a
/// depth-first import, those are its ancestors.
#[derive(Debug, Default)]
pub(super) struct RestoredNodes {
    /// The depth, restore zxid and ACL version of each, from the root down. The zxid identifies a node until
    /// the node is modified again.
    nodes: Vec<(usize, i64, i32)>,
}

impl RestoredNodes {
    pub(super) fn record(&mut self, copy: &NodeCopy<'_>, zxid: i64) {
        let depth = path::ancestors(copy.path).count();
        self.nodes.retain(|(node_depth, ..)| *node_depth < depth);
        self.nodes.push((depth, zxid, copy.acl_version));
    }

    /// The zxids at which the nodes were restored.
    pub(super) fn zxids(&self) -> impl Iterator<Item = i64> {
        self.nodes.iter().map(|(_, zxid, _)| *zxid)
    }

    fn includes(&self, node: &NodeState<&[u8]>) -> bool {
        self.nodes.iter().any(|(_, zxid, aversion)| (*zxid, *aversion) == (node.mzxid, node.aversion))
    }
}

/// Restores one node.
pub(super) fn restore(
    draft: &mut Draft<'_>,
    context: Context<'_>,
    copy: &NodeCopy<'_>,
) -> Result<(), ErrorCode> {
    let lifetime = match copy.kind {
        NodeKind::Persistent => Lifetime::Persistent,
        NodeKind::Container => Lifetime::Container,
        NodeKind::TimeToLive(ms @ 1..=TIME_TO_LIVE_MAX_MS) => Lifetime::TimeToLive(ms),
        NodeKind::TimeToLive(_) | NodeKind::Ephemeral | NodeKind::Generated => {
            return Err(ErrorCode::BAD_ARGUMENTS);
        }
    };
    // Version -1 is reserved: in requests it matches any version.
    if !path::is_valid(copy.path)
        || copy.version == -1
        || copy.acl_version == -1
        || (path::is_built_in(copy.path) && lifetime != Lifetime::Persistent)
    {
        return Err(ErrorCode::BAD_ARGUMENTS);
    }
    let acl = context.identities.resolve(&copy.acl)?;
    path::split(copy.path).map_or(Ok(()), |(parent, _)| store_shared(draft, context, parent))?;
    let check_parent = |permission| {
        let (parent, _) = path::split(copy.path).ok_or(ErrorCode::BAD_ARGUMENTS)?;
        let parent = find(draft, parent)?;
        if !context.restored.includes(&parent) {
            check_permission(context, &parent, permission)?;
        }
        match parent.lifetime {
            Lifetime::Ephemeral(_) => Err(ErrorCode::NO_CHILDREN_FOR_EPHEMERALS),
            _ => Ok(()),
        }
    };
    let existing = draft.node(copy.path);
    match &existing {
        None => check_parent(permission::CREATE)?,
        Some(existing) => {
            check_permission(context, existing, permission::WRITE)?;
            check_permission(context, existing, permission::ADMIN)?;
            if matches!(existing.lifetime, Lifetime::Ephemeral(_)) {
                return Err(ErrorCode::NODE_EXISTS);
            }
            if existing.lifetime != lifetime {
                check_parent(permission::DELETE)?;
            }
        }
    }
    if context.is_full(draft) {
        return Err(ErrorCode::QUOTA_EXCEEDED);
    }
    let (existing_bytes, existing_czxid) =
        (existing.as_ref().map(NodeState::data_bytes), existing.map(|node| node.czxid));
    let added_bytes = copy.data.map_or(0, <[u8]>::len) as i64 - existing_bytes.unwrap_or(0) as i64;
    context.quotas.charge(&mut draft.usage, copy.path, i64::from(existing_czxid.is_none()), added_bytes)?;
    let state = NodeState {
        data: copy.data.map(Rc::from),
        acl: Rc::new(acl),
        czxid: existing_czxid.unwrap_or(draft.zxid),
        mzxid: draft.zxid,
        ctime: copy.created_ms,
        mtime: copy.modified_ms,
        version: copy.version,
        aversion: copy.acl_version,
        lifetime,
    };
    match existing_czxid {
        Some(_) => draft.set(copy.path, state),
        None => draft.create_with_sequence_step(copy.path, state, i32::from(!copy.is_counted)),
    }
    draft.advance_sequence_to(copy.path, copy.creations);
    Ok(())
}
