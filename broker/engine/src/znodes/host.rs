//! What a shard is to the tree of znodes.

use std::rc::Rc;

use coord::znode::words::{Addressee, Facts};
use coord::znode::{Asked, ConnectionId, Delivery, ZnodeCoordinator};

use super::Znodes;
use crate::coordinators::host::CoordinatorHost;

/// A shard that may have the tree.
pub trait ZnodeHost: CoordinatorHost<ZnodeCoordinator> {
    /// What it has of it.
    fn znodes(&self) -> &Znodes<Self>;

    /// Gives a client what it is told.
    fn hand_out(self: &Rc<Self>, connection: ConnectionId, delivery: Delivery);

    /// What there is to say of this server, which is `mode`.
    fn facts(&self, asked: Addressee) -> Facts;

    /// Has the cluster do what a client has asked for through znodes, and brings the answer back with [`super::home::answered`].
    fn ask_cluster(self: &Rc<Self>, connection: ConnectionId, asked: Asked);
}
