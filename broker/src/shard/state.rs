//! The state of one shard, and the order in which it is brought up and closed.

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::sync::{Arc, mpsc};

use coord::metadata::MetadataImage;
use coord::types::BrokerId;
use storage::{StorageError, TopicIdPartition};
use tokio::sync::watch;

use super::{BrokerInfo, Replication};
use crate::cluster::Cluster;
use crate::cluster::asking::AskedNodes;
use crate::config::Config;
use crate::controller::{self, MetadataHost, ShardMetadata};
use crate::coordinators::groups::Groups;
use crate::coordinators::kinds::Change;
use crate::data::append_queue::AppendQueue;
use crate::data::compaction;
use crate::data::logs::{self, ShardLog, Store};
use crate::data::sessions::FetchSessions;
use crate::metrics::{RequestMetrics, ShardMetrics};
use crate::net::{MovedConnection, Net};
use crate::process::server::Event;
use crate::runtime::{self, Background, Pulse, clock};
use crate::security::authorize::discovery;
use crate::security::quotas::ClientQuotas;
use crate::shard::budget::Budget;
use crate::shard::live::{self, LiveConfig};
use crate::shard::mesh::{HasMesh, Mesh};
use crate::shard::placement::{ShardId, shard_of};
use crate::transactions::Transactions;
use crate::znodes::Znodes;

/// One shard; lives on its executor's thread in an `Rc`.
pub struct Shard {
    /// Which one.
    pub id: ShardId,
    /// What is the same on all.
    pub broker: Arc<BrokerInfo>,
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
    /// Appends that wait for room.
    pub append_queue: AppendQueue<Shard>,
    /// Fetch sessions of this shard's connections.
    pub fetch_sessions: RefCell<FetchSessions>,
    /// Replicas that share partitions with other brokers.
    pub replication: Replication,
    /// Coordinators of groups.
    pub groups: Groups<Shard>,
    /// Coordinators of transactional ids.
    pub transactions: Transactions<Shard>,
    /// ZooKeeper's clients, and their tree.
    pub znodes: Znodes<Shard>,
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

    /// The shard that owns the partition.
    pub fn owner_of(&self, topic_id: uuid::Uuid, partition: i32) -> ShardId {
        shard_of(topic_id, partition, self.count())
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
        tracing::error!(shard = self.id.0, %reason, "the broker must stop");
        // If the main thread is gone the process is ending already.
        let _ = self.events.send(Event::Failed(self.id, reason.to_string()));
    }

    /// Brings the shard to the point where clients can be let in: opens its logs, and on shard 0 the metadata. The mesh is running.
    pub async fn start(self: &Rc<Self>) -> Result<(), crate::Error> {
        let disk = crate::runtime::disk::open(
            self.broker.data_dir(),
            self.broker.shard_free_buffer_bytes(),
            &self.pulse,
        )
        .await
        .map_err(|error| crate::Error::Unsuitable(error.to_string()))?;
        controller::start::load(self, disk.clone()).await?;
        live::refresh(self);
        let store = logs::open(self, disk).await?;
        assert!(self.store.set(store).is_ok(), "the logs are opened once");
        self.tell_coordinators(Change::LogsOpened);
        runtime::spawn(logs::maintain(Rc::clone(self)));
        runtime::spawn(compaction::run(Rc::clone(self)));
        if self.id == controller::CONTROLLER_SHARD && self.broker.cluster.is_some() {
            runtime::spawn(discovery::run(Rc::clone(self)));
        }
        Ok(())
    }

    /// All shards have started: lets a change of their number count. Shard 0 does so before the others.
    pub async fn finish_start(self: &Rc<Self>) -> Result<(), crate::Error> {
        let finished = self.store().finish_migration().await;
        finished.map_err(|error| {
            crate::Error::Unsuitable(format!("the data cannot be moved to {} shards: {error}", self.count()))
        })
    }

    /// Makes everything durable and marks the data clean; no client is connected any more, but other shards may still call.
    pub async fn shutdown(self: &Rc<Self>) -> Result<(), crate::Error> {
        self.is_closing.set(true);
        self.tell_coordinators(Change::Closing);
        let closed = self.store().shutdown().await;
        closed.map_err(|error| {
            crate::Error::Unsuitable(format!(
                "shard {}: the logs cannot be closed cleanly, the next start recovers them: {error}",
                self.id
            ))
        })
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
