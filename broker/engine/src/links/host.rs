//! What a shard is to the links of its node.

use std::rc::Rc;

use broker_transport::cluster::Cluster;

use crate::data::host::DataHost;

/// A shard that opens links to other nodes.
pub trait ClusterHost: DataHost {
    /// The links.
    fn cluster(&self) -> &Rc<Cluster>;
}
