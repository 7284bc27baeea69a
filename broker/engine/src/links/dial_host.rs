//! Links as seen by code that also runs in the simulator, where they are not sockets.

use std::rc::Rc;
use std::time::Duration;

use broker_transport::cluster::{Backoff, Link, LinkError, PeerInfo, Purpose};
use coord::types::BrokerId;

use super::dial::address_of;
use super::{ClusterHost, dial};
use crate::replication::{Host, ReplicaLink};

/// A link to another node, for any purpose.
pub trait NodeLink: ReplicaLink {
    fn is_closed(&self) -> bool;
}

/// A shard that opens links to other nodes.
pub trait DialHost: Host {
    type PeerLink: NodeLink;

    /// Makes one attempt to open a link. An I/O error of the kind `ConnectionRefused` means that the node's
    /// process is gone.
    fn dial(
        self: &Rc<Self>,
        node: BrokerId,
        purpose: Purpose,
    ) -> impl Future<Output = Result<Rc<Self::PeerLink>, LinkError>>;

    /// Makes one attempt at a handshake with a node, to learn its cluster id and format version.
    fn fetch_peer_info(self: &Rc<Self>, node: BrokerId) -> impl Future<Output = Result<PeerInfo, LinkError>>;

    /// Records a failed attempt and returns the delay before the next one.
    fn redial_delay(&self, backoff: &mut Backoff) -> Duration;
}

impl NodeLink for Link {
    fn is_closed(&self) -> bool {
        Link::is_closed(self)
    }
}

impl<H: ClusterHost> DialHost for H {
    type PeerLink = Link;

    async fn dial(self: &Rc<Self>, node: BrokerId, purpose: Purpose) -> Result<Rc<Link>, LinkError> {
        dial(self, node, purpose).await
    }

    async fn fetch_peer_info(self: &Rc<Self>, node: BrokerId) -> Result<PeerInfo, LinkError> {
        let address = address_of(&**self, node).ok_or(LinkError::UnknownNode(node))?;
        self.cluster().fetch_peer_info(node, &address).await
    }

    fn redial_delay(&self, backoff: &mut Backoff) -> Duration {
        backoff.next_delay()
    }
}
