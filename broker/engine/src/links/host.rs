//! What links to other nodes need from a shard.

use std::rc::Rc;

use broker_transport::cluster::Cluster;

use crate::data::host::DataHost;

/// A shard that opens links to other nodes.
pub trait ClusterHost: DataHost {
    /// The transport for links between nodes.
    fn cluster(&self) -> &Rc<Cluster>;
}
