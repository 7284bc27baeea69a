//! The state of one shard.

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::sync::{Arc, mpsc};

use broker_config::Config;
use broker_config::live::LiveConfig;
use broker_engine::controller::ShardMetadata;
use broker_engine::coordinators::groups::Groups;
use broker_engine::data::append_queue::AppendQueue;
use broker_engine::data::sessions::FetchSessions;
use broker_engine::links::asking::AskedNodes;
use broker_engine::logs::{ShardLog, Store};
use broker_engine::metrics::{RequestMetrics, ShardMetrics};
use broker_engine::node::BrokerInfo;
use broker_engine::transactions::Transactions;
use broker_engine::znodes::Znodes;
use broker_runtime::budget::Budget;
use broker_runtime::mesh::{HasMesh, Mesh};
use broker_runtime::placement::ShardId;
use broker_runtime::{Background, Pulse, clock};
use broker_transport::cluster::Cluster;
use coord::client_metrics::Subscriptions;
use coord::metadata::MetadataImage;
use coord::types::BrokerId;
use storage::{StorageError, TopicIdPartition};
use tokio::sync::watch;

use super::{ControlPlane, Replication};
use crate::client_metrics::Collector;
use crate::net::{MovedConnection, Net};
use crate::security::jwks::KeysInUse;
use crate::shard::event::Event;
use crate::shard::quotas::ClientQuotas;
use crate::shard::relays::Relays;

const LOGGER: &str = "broker::shard::state";

/// One shard; lives on its executor's thread in an `Rc`.
pub struct Shard {
    /// Which one.
    pub id: ShardId,
    /// What is the same on all.
    pub broker: Arc<BrokerInfo>,
    /// Requests to the controller, and other work off the record path.
    pub control: &'static dyn ControlPlane,
    /// The keys that verify OAUTHBEARER tokens, shared by all shards.
    pub token_keys: Arc<KeysInUse>,
    /// Takes the metrics that clients push; shared by all shards.
    pub client_metrics: Arc<Collector>,
    /// The way to the HTTP layer; shared by all shards.
    pub http: Arc<super::http::HttpLink>,
    /// The registry's writers, and schema validation.
    pub schemas: super::http::ShardSchemas,
    /// Which metrics clients are asked for.
    pub metrics_subscriptions: RefCell<Subscriptions>,
    /// Calls to other shards.
    pub mesh: Mesh<Shard>,
    /// Memory for requests in flight.
    pub budget: Budget,
    /// Counters.
    pub metrics: ShardMetrics,
    /// Signs of life for the guard.
    pub pulse: Arc<Pulse>,
    /// Idle-priority threads, common to all shards.
    pub background: Background,
    /// Links to the cluster's other nodes.
    pub cluster: Rc<Cluster>,
    /// Sockets, from the moment when clients are let in.
    pub net: OnceCell<Rc<Net>>,
    /// What it knows of the cluster.
    pub metadata: ShardMetadata<Shard>,
    /// The settings in force.
    pub live: RefCell<Rc<LiveConfig>>,
    /// Tells the main thread what happens here.
    pub events: mpsc::Sender<Event>,
    /// The partition logs, from the moment when they are recovered.
    pub store: OnceCell<Store>,
    /// Replicas that are being moved to other directories.
    pub moves: broker_engine::logs::moves::Moves,
    /// Appends that wait for room.
    pub append_queue: AppendQueue<Shard>,
    /// Fetch sessions of this shard's connections.
    pub fetch_sessions: RefCell<FetchSessions>,
    /// Replicas that share partitions with other brokers.
    pub replication: Replication,
    /// Coordinators of groups.
    pub groups: Groups<Shard>,
    /// Share partitions that this shard leads.
    pub queues: broker_engine::share::Queues<storage::disk::DirectDisk>,
    /// Tiered storage.
    pub remote: broker_engine::remote::Remote<Shard>,
    /// Coordinators of transactional ids.
    pub transactions: Transactions<Shard>,
    /// ZooKeeper's clients, and their tree.
    pub znodes: Znodes<Shard>,
    /// Links that carry ZooKeeper sessions to the node that hosts the tree.
    pub znode_relays: Relays,
    /// Nodes that have to do with transactions: their coordinators, and leaders of their partitions.
    pub transaction_nodes: AskedNodes,
    /// Nodes that operators ask through this one.
    pub console_nodes: AskedNodes,
    /// How much clients have used that have quotas.
    pub quotas: ClientQuotas,
    /// Set when the shard is being shut down.
    pub is_closing: Cell<bool>,
    /// Becomes true when no more requests are taken: whoever waits for data answers with what there is.
    pub is_draining: watch::Sender<bool>,
}

impl HasMesh for Shard {
    fn mesh(&self) -> &Mesh<Self> {
        &self.mesh
    }
}

impl AsRef<RequestMetrics> for Shard {
    fn as_ref(&self) -> &RequestMetrics {
        &self.metrics.requests
    }
}

impl Shard {
    /// All settings as they were when the broker started; for those that can change while it runs see [`Shard::live`].
    pub fn config(&self) -> &Config {
        &self.broker.config
    }

    /// Number of shards.
    pub fn count(&self) -> usize {
        self.broker.shards()
    }

    /// The cluster's metadata as far as this shard has heard. Do not hold it across a wait.
    pub fn image(&self) -> Rc<MetadataImage> {
        self.metadata.image.current()
    }

    /// The settings in force, with what was set at run time.
    pub fn live(&self) -> Rc<LiveConfig> {
        Rc::clone(&self.live.borrow())
    }

    /// Stops the broker with an error, because this shard cannot keep its promises any more (a sync failed, say). Nothing is flushed: what is
    /// not durable yet was not acknowledged.
    pub fn fail(&self, reason: impl std::fmt::Display) {
        broker_log::error!(shard = self.id.0, %reason, "fatal error; stopping the broker");
        // If the main thread is gone the process is ending already.
        let _ = self.events.send(Event::Failed(self.id, reason.to_string()));
    }

    /// Stops the broker because the disk of the additional data directory at `position` has failed.
    pub(crate) fn fail_disk(&self, position: usize, reason: String) {
        broker_log::error!(shard = self.id.0, %reason, "disk failure; stopping the broker");
        let _ = self.events.send(Event::DiskFailed(position, reason));
    }

    /// The partition logs.
    ///
    /// # Panics
    /// Before they are opened: nobody is let in before.
    pub fn store(&self) -> &Store {
        self.store.get().expect("the logs are open before clients are let in")
    }

    /// Gives a connection to another shard, with its fetch session.
    pub fn hand_over(&self, target: ShardId, moved: MovedConnection) {
        let session = self.fetch_sessions.borrow_mut().release(moved.fetch_session());
        self.mesh.tell(target, move |there| {
            if let Some(session) = session {
                there.fetch_sessions.borrow_mut().adopt(session, clock::monotonic_ms());
            }
            moved.arrive(there.net.get().expect("opened before any shard lets clients in"));
        });
    }

    /// The log of a partition that this shard owns.
    pub fn log(&self, id: &TopicIdPartition) -> Option<ShardLog> {
        self.store().partition(id)
    }

    /// This broker's id.
    pub fn broker_id(&self) -> BrokerId {
        BrokerId(self.config().node_id)
    }

    /// The directories in `strays/` that this shard counts.
    pub async fn stray_partitions(self: Rc<Self>) -> usize {
        let Some(store) = self.store.get() else { return 0 };
        // After a failure the last count applies.
        store.count_strays().await.ok();
        store.stray_partitions()
    }

    /// This shard's tiered logs, and its replicas in `reassigned/`. A directory that cannot be listed counts as one.
    pub async fn tiered_replicas(self: Rc<Self>) -> usize {
        let Some(store) = self.store.get() else { return 0 };
        let open = store.tiered_logs().iter().filter(|log| log.config().tiering.is_some()).count();
        open + store.reassigned_replicas().await.map_or(1, |replicas| replicas.len())
    }

    /// Why this broker takes no records from producers at present, in words; none if it does. Known on shard 0.
    pub fn produce_refusal(&self) -> Option<String> {
        let refusal = self.store.get()?.writable().err();
        match refusal {
            Some(error @ StorageError::LowSpace { .. }) => Some(error.to_string()),
            _ if self.metadata.membership.has_full_disk() => Some("the disk is full".to_owned()),
            _ => None,
        }
    }
}
