//! What is counted of ZooKeeper's clients.

use broker_runtime::metrics::Samples;
use coord::znode::ZnodeCoordinator;

use super::Znodes;
use crate::coordinators::host::CoordinatorHost;

impl<H: CoordinatorHost<ZnodeCoordinator>> Znodes<H> {
    /// Adds this shard's metrics.
    pub fn collect(&self, shard: &str, missing: usize, samples: &mut Samples) {
        let labels = [("shard", shard)];
        let connections = self.fronts.len() as f64;
        samples.gauge(
            "broker_zookeeper_connections",
            "Connections of ZooKeeper's clients.",
            &labels,
            connections,
        );
        samples.counter(
            "broker_zookeeper_connections_accepted_total",
            "Connections of ZooKeeper's clients that were let in.",
            &labels,
            self.fronts.accepted.get(),
        );
        samples.counter(
            "broker_zookeeper_connections_refused_total",
            "Connections that were not let in, because their address had too many.",
            &labels,
            self.fronts.refused.get(),
        );
        self.coordinators.survey(|tree| {
            let figures = tree.figures();
            let mut gauge = |name, help, value: usize| samples.gauge(name, help, &[], value as f64);
            gauge("broker_znodes", "Nodes of the tree.", figures.nodes);
            gauge("broker_znode_bytes", "What the tree takes in memory, about.", figures.bytes);
            gauge("broker_znode_sessions", "Sessions.", figures.sessions);
            gauge("broker_znode_ephemeral", "Nodes that end with their session.", figures.ephemeral);
            gauge("broker_znode_watches", "Watches.", figures.watches);
            samples.counter("broker_znode_requests_total", "Requests to the tree.", &[], figures.requests);
        });
        if missing > 0 {
            samples.gauge(
                "broker_znode_trees_missing",
                "Whether the tree should be on this broker and is not.",
                &labels,
                missing as f64,
            );
        }
    }
}
