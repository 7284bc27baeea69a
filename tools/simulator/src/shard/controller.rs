//! The shard as the host of the engine's controller: quorum, active controller, registration and heartbeats.

use std::cell::RefCell;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use broker_config::identity::Identity;
use broker_engine::controller::{
    AutoRebalance, ControllerConfig, ControllerError, ControllerHost, QuorumEvent, ShardMetadata,
};
use broker_engine::data::host::AppendHost;
use broker_engine::links::DialHost;
use broker_engine::metadata::{applier, assignment};
use broker_engine::node::Error;
use broker_engine::replication::{Host, LinkedHost, ReplicaLink};
use broker_runtime::mesh::{HasMesh, Mesh};
use broker_transport::cluster::{Backoff, CLUSTER_LISTENER, LinkError, PeerInfo, Purpose};
use bytes::Bytes;
use coord::config::TopicDefaults;
use coord::metadata::decide::InternalTopic;
use coord::metadata::{Endpoint, MetadataImage, MetadataRecord};
use coord::names::GROUP_METADATA_TOPIC;
use coord::quorum::MessageError;
use coord::types::BrokerId;
use futures::future::{LocalBoxFuture, pending};
use protocol::wire::Few;
use storage::data_dir::FormatVersion;
use storage::disk::{Disk, FileSystemSpace, SimDisk};
use uuid::Uuid;

use super::event::Event;
use super::host::Shard;
use super::incarnation::data_dir;
use super::link::SimLink;
use crate::settings::{self, Settings};

/// The persistent state of a node's controller. It is separate from the partition logs, so a full or failing
/// log disk does not affect it.
#[derive(Clone)]
pub(crate) struct MetadataStorage {
    /// Holds `metadata.log`.
    pub disk: SimDisk,
    /// The content of `meta.properties`, which is written atomically.
    identity: Rc<RefCell<Option<Identity>>>,
    /// Whether this storage replaces a lost disk or is a restored backup, and so may lack entries that the
    /// node had acknowledged.
    pub is_replacement: bool,
}

impl MetadataStorage {
    pub(crate) fn new(seed: u64) -> Self {
        MetadataStorage { disk: SimDisk::new(seed), identity: Rc::default(), is_replacement: false }
    }

    /// Returns a copy for a later restore. The node must be stopped.
    pub(crate) fn back_up(&mut self) -> Self {
        let identity = Rc::new(RefCell::new(self.identity.borrow().clone()));
        MetadataStorage { disk: super::machine::copy_disk(&mut self.disk), identity, is_replacement: true }
    }

    /// The directory id, unless the node is rejoining the quorum.
    pub(crate) fn directory_id_unless_rejoining(&self) -> Option<Uuid> {
        self.identity
            .borrow()
            .as_ref()
            .filter(|identity| !identity.is_rejoining)
            .map(|identity| identity.directory_id)
    }
}

/// The controller settings of one node: short timeouts, and limits small enough to split messages and force
/// snapshots.
pub(super) fn controller_config(
    broker_id: BrokerId,
    settings: &Settings,
    rebalances: bool,
) -> ControllerConfig {
    let offsets =
        InternalTopic { name: GROUP_METADATA_TOPIC, replication_factor: 3, min_insync_replicas: None };
    let voters: Vec<BrokerId> = (0..settings.brokers.min(settings::CONTROLLERS)).map(BrokerId).collect();
    let listener = CLUSTER_LISTENER.to_owned();
    ControllerConfig {
        cluster_id: None,
        has_secret: true,
        data_dir: PathBuf::from("/"),
        shards: 1,
        is_broker: true,
        is_controller: voters.contains(&broker_id),
        auto_joins: false,
        client_endpoints: Vec::new(),
        cluster_endpoint: Some(Endpoint {
            listener,
            host: format!("node-{broker_id}"),
            port: 9093,
            security_protocol: 0,
        }),
        rack: None,
        voters,
        is_in_local_cluster: false,
        election_timeout: settings::ELECTION_TIMEOUT,
        heartbeat_interval: settings::HEARTBEAT_INTERVAL,
        session_timeout: settings::SESSION_TIMEOUT,
        leader_rebalance_interval: Some(settings::LEADER_REBALANCE_INTERVAL),
        leader_moves_max: 2,
        auto_rebalance: rebalances.then_some(AutoRebalance {
            interval: Duration::from_millis(700),
            replace_after: Duration::from_millis(1_000),
            moves_max: 2,
            reserve_bytes: 0,
        }),
        internal_topics: rebalances.then_some(offsets).into_iter().collect(),
        token_expiry_interval: None,
        bootstrap_users: Vec::new(),
        message_bytes_max: 4_096,
        snapshot_bytes_min: settings::SNAPSHOT_BYTES,
        planted: settings.planted,
    }
}

impl Shard {
    /// Stops the process on an error from the partition logs, which an injected fault may have caused. Such
    /// an error never reaches the controller, so every failure that the controller does report is a
    /// violation.
    async fn stop_on_log_error(&self, result: Result<(), impl ToString>) {
        if let Err(reason) = result.map_err(|error| error.to_string()) {
            self.fail(reason);
            pending::<()>().await;
        }
    }
}

impl HasMesh for Shard {
    fn mesh(&self) -> &Mesh<Self> {
        &self.mesh
    }
}

impl DialHost for Shard {
    type PeerLink = SimLink;

    async fn dial(self: &Rc<Self>, node: BrokerId, purpose: Purpose) -> Result<Rc<SimLink>, LinkError> {
        let dialed = self.timeout(settings::CONNECT_TIMEOUT, self.links.dial(node, purpose)).await;
        dialed.unwrap_or(Err(LinkError::TimedOut))
    }

    async fn fetch_peer_info(self: &Rc<Self>, node: BrokerId) -> Result<PeerInfo, LinkError> {
        self.dial(node, Purpose::Control).await?.close();
        let cluster_id = self.peer_cluster_ids.borrow().get(&node).copied().unwrap_or_default();
        Ok(PeerInfo { cluster_id, format_version: FormatVersion::NEWEST })
    }

    fn redial_delay(&self, backoff: &mut Backoff) -> Duration {
        self.link_backoff(backoff)
    }
}

impl ControllerHost for Shard {
    fn metadata(&self) -> &ShardMetadata<Self> {
        &self.metadata
    }

    fn with_topic_defaults<R>(&self, f: impl FnOnce(&TopicDefaults) -> R) -> R {
        f(&TopicDefaults::default())
    }

    fn random_bits(&self) -> u64 {
        self.random.borrow_mut().bits()
    }

    fn accept_links(&self, purpose: Purpose, handler: impl Fn(Rc<SimLink>) + 'static) {
        self.link_handlers.borrow_mut().push((purpose, Box::new(handler)));
    }

    fn known_cluster_id(&self) -> Uuid {
        self.cluster_id.get()
    }

    fn set_cluster_id(&self, cluster_id: Uuid) {
        self.cluster_id.set(cluster_id);
    }

    fn read_identity(&self) -> io::Result<Option<Identity>> {
        Ok(self.disks.metadata.identity.borrow().clone())
    }

    fn write_identity(&self, identity: &Identity) -> io::Result<()> {
        self.disks.metadata.identity.replace(Some(identity.clone()));
        Ok(())
    }

    /// Simulated disks have no format file.
    fn raise_format_version(&self, _: FormatVersion) -> io::Result<()> {
        Ok(())
    }

    fn disk_space(&self) -> Option<FileSystemSpace> {
        None
    }

    fn apply_records(
        self: &Rc<Self>,
        records: Arc<[MetadataRecord]>,
    ) -> LocalBoxFuture<'static, Result<(), ControllerError>> {
        let shard = Rc::clone(self);
        Box::pin(async move {
            shard.stop_on_log_error(applier::apply_records(&shard, &records).await).await;
            shard.refresh_mirrors();
            Ok(())
        })
    }

    fn drop_topics(
        self: &Rc<Self>,
        next: Arc<MetadataImage>,
    ) -> LocalBoxFuture<'static, Result<(), ControllerError>> {
        let shard = Rc::clone(self);
        Box::pin(async move {
            shard.stop_on_log_error(applier::drop_topics(&shard, &next).await).await;
            Ok(())
        })
    }

    fn apply_image(
        self: &Rc<Self>,
        image: MetadataImage,
    ) -> LocalBoxFuture<'static, Result<(), ControllerError>> {
        let shard = Rc::clone(self);
        Box::pin(async move {
            shard.stop_on_log_error(applier::apply_image(&shard, image).await).await;
            shard.refresh_mirrors();
            Ok(())
        })
    }

    /// Ignores the metadata disk that the caller passes, because the partitions are on the log disk.
    fn remove_deleted(self: &Rc<Self>, _: SimDisk) -> LocalBoxFuture<'static, Result<(), Error>> {
        let shard = Rc::clone(self);
        Box::pin(async move {
            let disk = &shard.disks.logs;
            shard.stop_on_log_error(disk.create_dir_all(data_dir()).await).await;
            shard.stop_on_log_error(assignment::remove_deleted(&shard, disk, 0, data_dir()).await).await;
            Ok(())
        })
    }

    /// Handles only the requests of a rejoining voter. Simulated brokers forward no client requests: the
    /// admin client finds the active controller itself.
    fn handle_forwarded(
        self: &Rc<Self>,
        _: BrokerId,
        frame: Bytes,
    ) -> LocalBoxFuture<'static, Option<Few<Bytes>>> {
        Box::pin(super::voters::handle(Rc::clone(self), frame))
    }

    fn on_quorum_event(&self, event: QuorumEvent<'_>) {
        self.emit(match event {
            QuorumEvent::Leader(change) => Event::QuorumLeader(change),
            QuorumEvent::Activated => Event::ControllerActivated,
            QuorumEvent::Committed(entry) => Event::EntryCommitted(entry.clone()),
            QuorumEvent::SnapshotRestored(position) => Event::SnapshotRestored(position),
            QuorumEvent::Applied(index) => Event::Applied(index, self.image()),
            QuorumEvent::Rejected(MessageError::LostEntries { .. }) if self.disks.metadata.is_replacement => {
                return;
            }
            QuorumEvent::Rejected(error) => {
                Event::Violation(None, format!("rejected a quorum message: {error}"))
            }
            QuorumEvent::Failed(error) => Event::Violation(None, error.to_string()),
        });
    }
}
