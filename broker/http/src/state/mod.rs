//! The state that all HTTP handlers share.

mod lag_history;
mod topic_cache;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use broker_engine::node::BrokerInfo;
use broker_runtime::mesh::Outside;
use broker_server::client_metrics::Collector;
use broker_server::shard::Shard;

use lag_history::LagHistory;
use topic_cache::TopicCache;
pub(crate) use topic_cache::Topics;

/// The state of the admin port.
pub struct Admin {
    /// This node's identity and settings.
    pub(crate) broker: Arc<BrokerInfo>,
    /// Calls into the shards.
    pub(crate) shards: Outside<Shard>,
    pub(crate) client_metrics: Arc<Collector>,
    pub(crate) topics: TopicCache,
    pub(crate) lag_history: LagHistory,
    /// The host names of this node, in lower case.
    pub(crate) own_names: Vec<String>,
    is_ready: AtomicBool,
}

impl Admin {
    /// The state of a node that is not ready yet.
    pub fn new(broker: Arc<BrokerInfo>, shards: Outside<Shard>, client_metrics: Arc<Collector>) -> Admin {
        Admin {
            own_names: own_names(&broker),
            broker,
            shards,
            client_metrics,
            topics: TopicCache::default(),
            lag_history: LagHistory::default(),
            is_ready: AtomicBool::new(false),
        }
    }

    /// Sets whether the node is serving clients, which `/health/ready` reports.
    pub fn set_ready(&self, ready: bool) {
        self.is_ready.store(ready, Ordering::Relaxed);
    }

    /// Whether the node is serving clients.
    pub fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Relaxed)
    }
}

/// The host names in this node's settings, and the machine's host name.
fn own_names(broker: &BrokerInfo) -> Vec<String> {
    let advertised = broker.listeners.iter().map(|listener| listener.advertised.host.clone());
    let internal = broker.cluster.iter().map(|cluster| cluster.advertised.host.clone());
    let names =
        advertised.chain(internal).chain([broker.config.admin.host.clone(), broker_config::host_name()]);
    names.map(|name| name.to_ascii_lowercase()).collect()
}
