//! Opens links to nodes by id, with addresses from the settings and the metadata.

use std::rc::Rc;

use broker_config::HostPort;
use broker_runtime as runtime;
use broker_transport::cluster::{Backoff, CLUSTER_LISTENER, Link, LinkError, Purpose};
use coord::types::BrokerId;

use super::ClusterHost;

const LOGGER: &str = "broker::cluster::dial";

/// The address of a node's cluster listener: from the configured voters, else from its broker registration,
/// else from its `NodeDirectory` record.
pub fn address_of(shard: &impl ClusterHost, node: BrokerId) -> Option<HostPort> {
    if let Some(address) = shard.config().controller_quorum_voters.address(node.0) {
        return Some(address.clone());
    }
    let image = shard.image();
    let registered = image.broker(node).and_then(|broker| broker.endpoint(CLUSTER_LISTENER));
    let registered = registered.map(|endpoint| (&endpoint.host, endpoint.port));
    let (host, port) = registered.or_else(|| image.node(node).map(|node| (&node.host, node.port)))?;
    Some(HostPort { host: host.clone(), port })
}

/// Makes one attempt to open a link to a node.
pub async fn dial(
    shard: &Rc<impl ClusterHost>,
    node: BrokerId,
    purpose: Purpose,
) -> Result<Rc<Link>, LinkError> {
    let address = address_of(&**shard, node).ok_or(LinkError::UnknownNode(node))?;
    shard.cluster().dial(node, &address, purpose).await
}

/// Opens a link to a node, retrying indefinitely with backoff. Only the first failure is logged at info
/// level.
pub async fn connect(shard: &Rc<impl ClusterHost>, node: BrokerId, purpose: Purpose) -> Rc<Link> {
    let mut backoff = Backoff::default();
    loop {
        match dial(shard, node, purpose).await {
            Ok(link) => return link,
            Err(error) => {
                let delay = backoff.next_delay();
                if backoff.is_first_failure() {
                    broker_log::info!(node = node.0, ?purpose, %error, "cannot open a link to a node; retrying");
                } else {
                    broker_log::debug!(node = node.0, ?purpose, %error, "cannot open a link to a node");
                }
                runtime::sleep(delay).await;
            }
        }
    }
}
