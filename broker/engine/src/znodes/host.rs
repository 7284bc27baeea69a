//! The interface between the znode tree and its shard.

use std::rc::Rc;

use coord::znode::words::{ServerInfo, TargetServer};
use coord::znode::{AdminRequest, ConnectionId, Delivery, Requester, ZnodeChange, ZnodeCoordinator};
use futures::future::LocalBoxFuture;

use super::Znodes;
use crate::coordinators::host::CoordinatorHost;

/// A shard that can host the tree.
pub trait ZnodeHost: CoordinatorHost<ZnodeCoordinator> {
    fn znodes(&self) -> &Znodes<Self>;

    /// Sends responses and events to a client.
    fn deliver_to_client(self: &Rc<Self>, connection: ConnectionId, delivery: Delivery);

    /// Returns the server information for a four-letter command.
    fn server_info(&self, target: TargetServer) -> ServerInfo;

    /// Executes a cluster command that a client issued through znodes, and reports the result to
    /// [`super::leader::on_cluster_response`].
    fn submit_cluster_command(
        self: &Rc<Self>,
        connection: ConnectionId,
        requester: Requester,
        command: AdminRequest,
    );

    /// Audits a change. For an accepted one, returns a future that writes its record, to be awaited after the
    /// commit. Dropping it records an unknown outcome.
    fn audit_znode_change(&self, change: &ZnodeChange) -> Option<LocalBoxFuture<'static, ()>>;
}
