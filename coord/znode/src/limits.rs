//! Bounds on what clients can make the tree's shard hold, in memory and on a nearly full disk. docs/coordination.md lists them.

use super::coordinator::ZnodeCoordinator;
use super::record::ZnodeRecord;
use super::watches::ConnectionId;

/// `zookeeper_memory` allows one session per this many bytes.
const SESSION_BYTES: usize = 1 << 10;
/// Sessions that are allowed however little memory there is.
const SESSIONS_MIN: usize = 1_000;
/// Identities that a connection may always add, whatever the others hold. Bytes.
const OWN_IDENTITY_BYTES: usize = 1 << 10;
/// Configs that all sessions together may hold for topics that they have not created yet. Bytes.
pub(super) const STAGED_BYTES_MAX: usize = 16 << 20;
/// Responses and events that may be queued in total however little memory there is. Bytes.
const QUEUED_BYTES_MIN: usize = 64 << 20;
/// Responses and events that may always be queued for one connection. Bytes.
const OWN_QUEUED_BYTES: usize = 64 << 10;
/// Largest write that is accepted while disk space is low. Bytes.
const RESERVE_WRITE_BYTES_MAX: usize = 4 << 10;
/// What a record takes in the log besides path, data and ACL, with its share of the batch header. Bytes.
const RECORD_OVERHEAD_BYTES: usize = 128;

/// The share of the disk's reserve that clients' writes may take. It keeps locks and leader elections working while space is low.
#[derive(Debug, Default)]
pub(super) struct Reserve {
    /// Bytes that are left; none while there is enough space.
    left_bytes: Option<usize>,
}

impl Reserve {
    /// Charges a transaction; false if it is refused. Deletions are free.
    pub(super) fn admit(&mut self, records: &[ZnodeRecord]) -> bool {
        let Some(left_bytes) = &mut self.left_bytes else { return true };
        let written = |record: &ZnodeRecord| match record {
            ZnodeRecord::Node(path, Some(state)) => {
                // A creation also writes the parent's record.
                2 * (RECORD_OVERHEAD_BYTES + path.len())
                    + state.data_bytes()
                    + super::access::list_bytes(&state.acl)
            }
            _ => 0,
        };
        let bytes: usize = records.iter().map(written).sum();
        let is_admitted = bytes <= RESERVE_WRITE_BYTES_MAX.min(*left_bytes);
        if is_admitted {
            *left_bytes -= bytes;
        }
        is_admitted
    }
}

impl ZnodeCoordinator {
    /// To be called before each decision: whether free disk space is below `low_space_bytes`.
    pub fn set_low_on_space(&mut self, is_low: bool) {
        let left_bytes = self.reserve.left_bytes.unwrap_or(self.settings.reserve_bytes);
        self.reserve.left_bytes = is_low.then_some(left_bytes);
    }

    /// Memory of the nodes with their ACLs and indexes, approximately. Bytes.
    pub(super) fn node_bytes(&self) -> usize {
        self.tree.bytes() + self.lists.bytes() + self.indexed_bytes + self.quotas.bytes()
    }

    pub(super) fn has_room_for_session(&self) -> bool {
        self.sessions.len() < SESSIONS_MIN.max(self.settings.memory_bytes / SESSION_BYTES)
    }

    /// Whether a connection may keep identities of this size, which are already counted.
    pub(super) fn has_room_for_identities(&self, own_bytes: usize) -> bool {
        own_bytes <= OWN_IDENTITY_BYTES || self.identity_bytes <= self.settings.memory_bytes
    }

    /// Closes a connection that has more than its share queued while the queues are full. Nothing queued is sent: a later response would hide the lost
    /// events from the client, which otherwise finds them when it sets its watches again.
    pub(super) fn close_if_backlogged(&mut self, connection: ConnectionId) {
        if self.outbox.bytes() > QUEUED_BYTES_MIN.max(self.settings.memory_bytes)
            && self.outbox.bytes_for(connection) > OWN_QUEUED_BYTES
        {
            self.pending.retain(|pending| pending.connection != connection);
            self.outbox.disconnected(connection);
            self.close(connection);
        }
    }
}
