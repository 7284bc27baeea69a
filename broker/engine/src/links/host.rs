//! The interface that a shard provides for opening links to other nodes.

use std::rc::Rc;

use broker_transport::cluster::Cluster;

use crate::data::host::DataHost;

/// A shard that opens links to other nodes.
pub trait ClusterHost: DataHost {
    /// The transport for links between nodes.
    fn cluster(&self) -> &Rc<Cluster>;
}
