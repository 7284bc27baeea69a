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
use broker_engine::links::rpc::RpcClient;
use broker_engine::logs::{ShardLog, Store};
use broker_engine::metrics::{RequestMetrics, ShardMetrics};
use broker_engine::node::BrokerInfo;
use broker_engine::transactions::Transactions;
use broker_engine::znodes::Znodes;
use broker_runtime::budget::Budget;
use broker_runtime::mesh::{HasMesh, Mesh};
use broker_runtime::placement::ShardId;
use broker_runtime::{Background, ProgressSignal, clock};
use broker_transport::cluster::Cluster;
use coord::client_metrics::Subscriptions;
use coord::metadata::MetadataImage;
use coord::types::BrokerId;
use storage::{StorageError, TopicIdPartition};
use tokio::sync::watch;

use super::{ControlPlane, Replication};
use crate::client_metrics::Collector;
use crate::net::{MovedConnection, Net};
use crate::security::jwks::JwksCache;
use crate::shard::event::Event;
use crate::shard::quotas::ClientQuotas;
use crate::shard::relays::Relays;

const LOGGER: &str = "broker::shard::state";

/// The state of one shard. It lives in an `Rc` on its executor's thread.
pub struct Shard {
    pub id: ShardId,
    /// State shared by all shards.
    pub broker: Arc<BrokerInfo>,
    /// Requests to the controller, and other work off the data plane.
    pub control: &'static dyn ControlPlane,
    /// The keys that verify OAUTHBEARER tokens, shared by all shards.
    pub oauth_keys: Arc<JwksCache>,
    /// Receives the metrics that clients push; shared by all shards.
    pub client_metrics: Arc<Collector>,
    /// The interface to the HTTP layer; shared by all shards.
    pub http: Arc<super::http::HttpShared>,
    /// The schema log's writer, and the state of schema validation.
    pub schemas: super::http::ShardSchemas,
    /// The metrics that clients are requested to push.
    pub metrics_subscriptions: RefCell<Subscriptions>,
    /// Calls to other shards.
    pub mesh: Mesh<Shard>,
    /// Memory for requests in flight.
    pub budget: Budget,
    pub metrics: ShardMetrics,
    /// Monitored by the shard watchdog.
    pub progress_signal: Arc<ProgressSignal>,
    /// Low-priority threads, shared by all shards.
    pub background: Background,
    /// Links to the cluster's other nodes.
    pub cluster: Rc<Cluster>,
    /// Client connections. Set before any shard accepts clients.
    pub net: OnceCell<Rc<Net>>,
    /// The metadata image and, on shard 0, the quorum and the controller.
    pub metadata: ShardMetadata<Shard>,
    /// The effective settings, including dynamic configs.
    pub live_config: RefCell<Rc<LiveConfig>>,
    /// Reports events to the main thread.
    pub events: mpsc::Sender<Event>,
    /// The partition logs. Set after recovery.
    pub store: OnceCell<Store>,
    /// Replicas that are being moved to other directories.
    pub moves: broker_engine::logs::moves::Moves,
    /// Appends that wait for capacity in the store.
    pub append_queue: AppendQueue<Shard>,
    /// Fetch sessions of this shard's connections.
    pub fetch_sessions: RefCell<FetchSessions>,
    /// The state of replicated partitions.
    pub replication: Replication,
    pub groups: Groups<Shard>,
    /// Share partitions that this shard leads.
    pub share_partitions: broker_engine::share::HostedSharePartitions<storage::disk::DirectDisk>,
    /// Tiered storage.
    pub remote: broker_engine::remote::RemoteState<Shard>,
    pub mirrors: broker_engine::mirror::MirrorState<Shard>,
    /// Set once mirroring may start its tasks.
    pub are_mirrors_open: Cell<bool>,
    pub transactions: Transactions<Shard>,
    /// ZooKeeper clients and the znode tree.
    pub znodes: Znodes<Shard>,
    /// Links that carry ZooKeeper sessions to the node that hosts the tree.
    pub znode_relays: Relays,
    /// Requests to other nodes for transactions, consumer lag, share groups, tiered storage and schemas.
    pub inter_broker_rpc: RpcClient,
    /// Kafka, metrics and security requests to other nodes; see `peers`.
    pub console_rpc: RpcClient,
    /// The quota usage of clients.
    pub quotas: ClientQuotas,
    /// Set when the shard is being shut down.
    pub is_closing: Cell<bool>,
    /// Becomes true when the shard stops accepting requests. Delayed fetches then respond with the available
    /// data.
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
    /// The static settings. For dynamic configs, see [`Shard::live_config`].
    pub fn config(&self) -> &Config {
        &self.broker.config
    }

    pub fn shard_count(&self) -> usize {
        self.broker.shard_count()
    }

    /// This shard's current metadata image. Do not hold it across an `await`.
    pub fn image(&self) -> Rc<MetadataImage> {
        self.metadata.image.current()
    }

    /// The effective settings, including dynamic configs.
    pub fn live_config(&self) -> Rc<LiveConfig> {
        Rc::clone(&self.live_config.borrow())
    }

    /// Stops the broker after a fatal error, such as a failed fsync. Nothing is flushed: acknowledged data
    /// has already been written.
    pub fn fail(&self, reason: impl std::fmt::Display) {
        broker_log::error!(shard = self.id.0, %reason, "fatal error; stopping the broker");
        // If the main thread has exited, the process is already terminating.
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
    /// If the logs are not open yet. They are opened before clients are accepted.
    pub fn store(&self) -> &Store {
        self.store.get().expect("the logs are open before clients are accepted")
    }

    /// Moves a connection and its fetch session to another shard.
    pub fn move_connection(&self, target: ShardId, moved: MovedConnection) {
        let session = self.fetch_sessions.borrow_mut().release(moved.fetch_session());
        self.mesh.send(target, move |target_shard| {
            if let Some(session) = session {
                target_shard.fetch_sessions.borrow_mut().adopt(session, clock::monotonic_ms());
            }
            moved.resume(target_shard.net.get().expect("opened before any shard accepts clients"));
        });
    }

    /// The log of a partition that this shard owns.
    pub fn log(&self, id: &TopicIdPartition) -> Option<ShardLog> {
        self.store().partition(id)
    }

    pub fn broker_id(&self) -> BrokerId {
        BrokerId(self.config().node_id)
    }

    /// The number of partition directories in `strays/`. Only the first shard of a data directory counts
    /// them; the others return 0.
    pub async fn stray_partitions(self: Rc<Self>) -> usize {
        let Some(store) = self.store.get() else { return 0 };
        // If counting fails, the previous count is returned.
        store.count_strays().await.ok();
        store.stray_partitions()
    }

    /// Counts this shard's tiered logs and its replicas in `reassigned/`. A directory that cannot be listed
    /// counts as one.
    pub async fn tiered_replicas(self: Rc<Self>) -> usize {
        let Some(store) = self.store.get() else { return 0 };
        let open = store.tiered_logs().iter().filter(|log| log.config().tiering.is_some()).count();
        open + store.reassigned_replicas().await.map_or(1, |replicas| replicas.len())
    }

    /// The reason why this broker currently rejects produce requests, if it does. Must be called on shard 0.
    pub fn produce_rejection_reason(&self) -> Option<String> {
        let write_error = self.store.get()?.writable().err();
        match write_error {
            Some(error @ StorageError::LowSpace { .. }) => Some(error.to_string()),
            _ if self.metadata.membership.has_full_disk() => Some("the disk is full".to_owned()),
            _ => None,
        }
    }
}
