//! The state that all HTTP handlers share.

mod lag_history;
mod shard_timeout;
mod topic_cache;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use broker_engine::node::BrokerInfo;
use broker_runtime::mesh::MeshHandle;
use broker_server::client_metrics::Collector;
use broker_server::security::Session;
use broker_server::shard::Shard;
use broker_server::shard::http::HttpShared;

use crate::access::{Caller, Logins, Port, Throttles};
use crate::limits;
use crate::schema_store::SchemaStore;
use lag_history::LagHistory;
pub use shard_timeout::with_shard_timeout;
pub use topic_cache::Topics;
use topic_cache::{RecentTopics, TopicCache};

/// The state of the HTTP ports.
pub struct Admin {
    /// This node's identity and settings.
    pub broker: Arc<BrokerInfo>,
    /// Calls into the shards.
    pub shards: MeshHandle<Shard>,
    /// The metrics that clients push.
    pub client_metrics: Arc<Collector>,
    /// All topics, as of a recent metadata offset.
    pub topics: TopicCache,
    recent_topics: RecentTopics,
    /// Recent lags of groups, for the console's charts.
    pub lag_history: LagHistory,
    /// The host names of this node, in lower case.
    pub(crate) own_names: Vec<String>,
    /// The state that the shards share with the HTTP threads.
    pub link: Arc<HttpShared>,
    /// Checks credentials, and keeps sessions.
    pub logins: Logins,
    /// Applies quotas.
    pub throttles: Throttles,
    /// This node's copy of the schema registry.
    pub schemas: SchemaStore,
    /// The node itself, which has all permissions.
    pub(crate) node: Caller,
    /// Responses by port, and by class from 2xx to 5xx.
    pub responses: [[AtomicU64; 4]; Port::ALL.len()],
    /// Batches that schema validation has rejected.
    pub invalid_batches: AtomicU64,
    is_ready: AtomicBool,
}

impl Admin {
    /// The state of a node that is not ready yet.
    pub fn new(
        broker: Arc<BrokerInfo>,
        shards: MeshHandle<Shard>,
        client_metrics: Arc<Collector>,
        link: Arc<HttpShared>,
    ) -> Admin {
        limits::set_memory(broker.shard_memory_bytes * broker.shard_count() as u64);
        limits::set_descriptors(broker_runtime::descriptors::for_clients());
        link.memory_bytes.get_or_init(|| limits::used_bytes);
        let session =
            Session::for_operator(std::net::Ipv4Addr::LOCALHOST.into(), broker.main_listener().name.clone());
        Admin {
            logins: Logins::new(shards.clone(), Arc::clone(&link)),
            throttles: Throttles::new(shards.clone()),
            schemas: SchemaStore::new(&broker, shards.clone()),
            node: Caller {
                traffic: crate::access::TrafficClass::Other,
                session,
                port: Port::Admin,
                policy: None,
                audited: Default::default(),
            },
            responses: Default::default(),
            invalid_batches: AtomicU64::new(0),
            link,
            own_names: own_names(&broker),
            broker,
            shards,
            client_metrics,
            topics: TopicCache::default(),
            recent_topics: RecentTopics::default(),
            lag_history: LagHistory::default(),
            is_ready: AtomicBool::new(false),
        }
    }

    /// A topic's metadata, without an authorization check.
    pub(crate) async fn topic(&self, name: &str) -> Option<Arc<coord::metadata::TopicImage>> {
        let (version, owned_name) = (self.link.policy_version(), name.to_owned());
        if let Some(cached) = self.recent_topics.get(version, name) {
            return Some(cached);
        }
        let find =
            move |shard: &std::rc::Rc<Shard>| std::future::ready(shard.image().topic(&owned_name).cloned());
        self.shards
            .call(broker_engine::controller::CONTROLLER_SHARD, find)
            .await
            .inspect(|topic| self.recent_topics.insert(version, topic))
    }

    /// The cluster id as clients see it.
    pub async fn cluster_id(&self) -> String {
        let find = |shard: &std::rc::Rc<Shard>| std::future::ready(shard.image().cluster_id());
        self.broker.cluster_id_text(self.shards.call(broker_engine::controller::CONTROLLER_SHARD, find).await)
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
