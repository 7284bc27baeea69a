//! The metrics of ZooKeeper connections and the znode tree.

use broker_runtime::metrics::Samples;
use coord::znode::ZnodeCoordinator;

use super::Znodes;
use crate::coordinators::host::CoordinatorHost;

impl<H: CoordinatorHost<ZnodeCoordinator>> Znodes<H> {
    /// Adds this shard's metrics.
    pub fn collect(&self, shard: &str, missing: usize, samples: &mut Samples) {
        let labels = [("shard", shard)];
        let connections = self.connections.len() as f64;
        samples.gauge(
            "broker_zookeeper_connections",
            "Open ZooKeeper client connections.",
            &labels,
            connections,
        );
        samples.counter(
            "broker_zookeeper_connections_accepted_total",
            "ZooKeeper client connections accepted.",
            &labels,
            self.connections.accepted.get(),
        );
        samples.counter(
            "broker_zookeeper_connections_refused_total",
            "ZooKeeper client connections rejected because of the per-address limit.",
            &labels,
            self.connections.refused.get(),
        );
        self.coordinators.visit_and_count(|tree| {
            let stats = tree.stats();
            let mut gauge = |name, help, value: usize| samples.gauge(name, help, &[], value as f64);
            gauge("broker_znodes", "Znodes in the tree.", stats.nodes);
            gauge("broker_znode_bytes", "Estimated memory used by the znode tree, in bytes.", stats.bytes);
            gauge("broker_znode_sessions", "Open ZooKeeper sessions.", stats.sessions);
            gauge("broker_znode_ephemeral", "Ephemeral znodes.", stats.ephemeral);
            gauge("broker_znode_watches", "Registered ZooKeeper watches.", stats.watches);
            samples.counter(
                "broker_znode_requests_total",
                "ZooKeeper requests processed.",
                &[],
                stats.requests,
            );
        });
        if missing > 0 {
            samples.gauge(
                "broker_znode_trees_missing",
                "1 if the shard should host the znode tree but does not.",
                &labels,
                missing as f64,
            );
        }
    }
}
