//! HTTP for operators: metrics, health checks, and the console with its JSON API.
//!
//! A thread of its own serves it. It calls shards through the mesh, in small pieces, so no HTTP client can stall a shard.
//!
//! - `server`: the listener and its connections; `http`: requests and responses; `pages`: routing;
//! - `guard`: access checks;
//! - `console`: the JSON API; `files`: the web assets in `web/`;
//! - `history`: samples throughput and latency;
//! - `ask`: sends Kafka requests to any node of the cluster.

mod ask;
mod console;
mod files;
mod guard;
mod history;
mod http;
pub mod pages;
pub mod server;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use broker_engine::node::BrokerInfo;
use broker_runtime::mesh::Outside;
use broker_server::shard::Shard;

use console::groups::lag::Watched;
use console::view::KnownTopics;

/// What the pages know.
pub struct Admin {
    /// What is the same on all shards.
    pub broker: Arc<BrokerInfo>,
    /// The shards.
    pub shards: Outside<Shard>,
    /// Topics that somebody has looked at.
    pub topics: KnownTopics,
    /// Groups that somebody has looked at.
    pub watched: Watched,
    /// The host names of this node, in lower case.
    pub own_names: Vec<String>,
    is_ready: AtomicBool,
}

impl Admin {
    /// Of a broker that starts.
    pub fn new(broker: Arc<BrokerInfo>, shards: Outside<Shard>) -> Admin {
        Admin {
            own_names: guard::own_names(&broker),
            broker,
            shards,
            topics: KnownTopics::default(),
            watched: Watched::default(),
            is_ready: AtomicBool::new(false),
        }
    }

    /// Whether clients are being served: what `/health/ready` answers.
    pub fn set_ready(&self, ready: bool) {
        self.is_ready.store(ready, Ordering::Relaxed);
    }

    /// The same.
    pub fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Relaxed)
    }
}
