//! HTTP for operators: metrics, health, and the console with its JSON.
//!
//! It is served by a thread of its own ([`server`]). What it needs of a shard it asks for through the mesh, in small pieces: nothing that a client of this port
//! does holds up a shard.
//!
//! - [`http`]: requests and answers; [`pages`]: what is served where;
//! - [`console`]: its JSON; [`files`]: its page; [`config`]: its setting; [`guard`]: who gets there;
//! - [`history`]: what happened in the last minutes;
//! - [`ask`]: Kafka's requests, to any node of the cluster; [`peers`]: how they get to the others.

pub mod ask;
pub mod config;
pub mod console;
pub mod files;
pub mod guard;
pub mod history;
pub mod http;
pub mod pages;
pub mod peers;
pub mod server;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use console::groups::lag::Watched;
use console::view::KnownTopics;

use crate::shard::mesh::outside::Outside;
use crate::shard::{BrokerInfo, Shard};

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
