//! The context in which Kafka requests are made on behalf of a caller.

use coord::types::BrokerId;

use crate::access::Caller;
use crate::state::Admin;

/// An admitted caller on this node. Kafka requests are made with its permissions.
#[derive(Clone, Copy)]
pub struct Operator<'a> {
    /// The state of this node.
    pub admin: &'a Admin,
    /// The caller whose permissions apply.
    pub caller: &'a Caller,
}

impl<'a> Operator<'a> {
    /// Acts with the node's full permissions. Results must be filtered to those that the real caller may see.
    pub fn node(admin: &'a Admin) -> Operator<'a> {
        Operator { admin, caller: &admin.node }
    }

    pub fn node_id(&self) -> BrokerId {
        BrokerId(self.admin.broker.config.node_id)
    }
}
