//! A member of a classic group.

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use protocol::messages::join_group::JoinGroupRequestProtocol;

use crate::api::ReplyToken;
use crate::memory;

/// A JoinGroup or SyncGroup request that awaits its response.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Waiter {
    pub(crate) token: ReplyToken,
    pub(crate) api_version: i16,
}

/// A protocol that a member supports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicProtocol {
    /// For consumers, the name of an assignor.
    pub name: Rc<str>,
    /// The member's protocol metadata. For consumers it is the subscription, from which the coordinator reads
    /// the subscribed topics.
    pub metadata: Bytes,
}

/// A member of a classic group.
#[derive(Debug)]
pub struct ClassicMember {
    pub member_id: Rc<str>,
    /// The group instance id (KIP-345), if the member is static.
    pub group_instance_id: Option<Rc<str>>,
    pub client_id: Rc<str>,
    /// Address the client connects from.
    pub client_host: Rc<str>,
    /// How long the member may take to rejoin, in ms.
    pub rebalance_timeout_ms: i32,
    /// How long the member may go without a heartbeat before it is removed.
    pub session_timeout_ms: i32,
    /// The supported protocols in order of preference, without duplicate names.
    pub protocols: Vec<ClassicProtocol>,
    /// The latest assignment from the leader; empty until there is one. During a rebalance, it is that of the
    /// previous generation, unless an aborted sync phase has cleared it.
    pub assignment: Bytes,
    /// Whether the member has not seen a generation yet. Until then, a waiting request does not keep its
    /// session alive.
    pub(crate) is_new: bool,
    /// The member's pending JoinGroup request.
    pub(crate) awaiting_join: Option<Waiter>,
    /// The member's pending SyncGroup request.
    pub(crate) awaiting_sync: Option<Waiter>,
}

impl ClassicMember {
    /// The metadata for a protocol; empty if the member does not support it.
    pub fn metadata(&self, protocol: &str) -> Bytes {
        self.protocols
            .iter()
            .find(|candidate| &*candidate.name == protocol)
            .map_or_else(Bytes::new, |candidate| candidate.metadata.clone())
    }

    /// The estimated memory of the member's protocols.
    pub(crate) fn protocol_bytes(&self) -> usize {
        self.protocols.iter().map(|protocol| memory::protocol_bytes(&protocol.name, &protocol.metadata)).sum()
    }

    /// The estimated memory of the member.
    pub(super) fn bytes(&self) -> usize {
        let instance_id = self.group_instance_id.as_deref().unwrap_or_default();
        let names = [&*self.member_id, instance_id, &*self.client_id, &*self.client_host];
        memory::member_bytes(names) + self.protocol_bytes() + self.assignment.len()
    }

    /// Whether the protocols and their metadata are unchanged since the last JoinGroup.
    pub(super) fn matches(&self, protocols: &[ClassicProtocol]) -> bool {
        self.protocols == protocols
    }

    /// Whether a pending JoinGroup or SyncGroup currently exempts the member from sending heartbeats.
    pub(super) fn has_satisfied_heartbeat(&self) -> bool {
        !self.is_new && (self.awaiting_join.is_some() || self.awaiting_sync.is_some())
    }
}

/// Copies the protocols of a request, keeping only the first of each name.
pub(super) fn protocols_from(request: &[JoinGroupRequestProtocol<'_>]) -> Vec<ClassicProtocol> {
    let mut seen = BTreeSet::new();
    let distinct = request.iter().filter(|protocol| seen.insert(&*protocol.name));
    distinct
        .map(|protocol| ClassicProtocol {
            name: (&*protocol.name).into(),
            metadata: Bytes::copy_from_slice(&protocol.metadata),
        })
        .collect()
}
