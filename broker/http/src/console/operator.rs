//! The caller of a console request.

use std::net::IpAddr;

use coord::types::BrokerId;

use crate::state::Admin;

/// A caller that has passed the access checks. Kafka requests are made on its behalf.
#[derive(Clone, Copy)]
pub struct Operator<'a> {
    /// The state of this node.
    pub admin: &'a Admin,
    /// The caller's IP address.
    pub address: IpAddr,
}

impl Operator<'_> {
    /// The id of this node.
    pub fn node_id(&self) -> BrokerId {
        BrokerId(self.admin.broker.config.node_id)
    }
}
