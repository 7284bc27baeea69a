//! The state that all shards share.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use broker_config::{ClientListener, Config};
use broker_runtime::clock::DeletionClock;
use broker_runtime::{EventLoopKind, ProgressSignal};
use broker_transport::cluster::{ClusterInfo, Secret};
use broker_transport::net::listener::ListenerId;
use coord::security::UserLine;
use storage::disk::FileAccess;
use storage::store::Device;

use super::shard_memory::remote_bytes;
use super::share_sessions::ShareSessions;
use super::{Budgets, DataDirs, ShardMemory};
use crate::metrics::history::History;
use crate::rejections::Rejections;

/// State that all shards share for the lifetime of the broker.
#[derive(Debug)]
pub struct BrokerInfo {
    /// The static settings.
    pub config: Config,
    pub data_dirs: DataDirs,
    /// See [`DataDirs::devices`].
    pub devices: Vec<Arc<Device>>,
    /// Limits that the shards share.
    pub budgets: Budgets,
    /// The sessions of share consumers.
    pub share_sessions: ShareSessions,
    /// Recent retriable rejections of idempotent batches by logs.
    pub append_rejections: Rejections,
    /// Like `append_rejections`, for batches that could not be routed to a log.
    pub routing_rejections: Rejections,
    /// The event loop that the shards try first.
    pub event_loop: EventLoopKind,
    /// Whether files bypass the page cache.
    pub file_access: FileAccess,
    /// The cores that the shards run on, by shard.
    pub cores: Vec<usize>,
    /// Whether each shard is pinned to its core.
    pub cores_are_pinned: bool,
    /// Memory of one shard.
    pub shard_memory_bytes: u64,
    /// `journal_file_bytes` before it was scaled to the size of the disk. It determines the batch size limit,
    /// which must not depend on a node's disk.
    pub unscaled_journal_file_bytes: u64,
    /// The maximum number of segment files that one shard keeps open.
    pub shard_open_segments: usize,
    /// The client listeners; never empty.
    pub listeners: Vec<ClientListener>,
    /// The bound address of the admin port.
    pub admin_address: SocketAddr,
    /// The address of the schema registry, if enabled.
    pub schema_registry_address: Option<SocketAddr>,
    /// The address of the HTTP proxy, if enabled.
    pub http_proxy_address: Option<SocketAddr>,
    /// The address for ZooKeeper clients, if enabled.
    pub zookeeper_address: OnceLock<SocketAddr>,
    /// Whether this broker is in an automatically formed cluster on this machine, even as its only member.
    pub is_in_local_cluster: bool,
    /// The directory in which local clusters that share a ZooKeeper port find each other.
    pub chroot_registry: Option<PathBuf>,
    /// The token that the admin port requires, if configured.
    pub admin_token: Option<Secret>,
    /// The secret key for delegation tokens, if they are enabled.
    pub delegation_token_key: Option<Secret>,
    /// The secret from which the SCRAM salts of unknown users are derived.
    pub decoy_secret: Secret,
    /// The users to create in a cluster that has none.
    pub bootstrap_users: Vec<UserLine>,
    /// The settings for links to other nodes; `None` on a standalone node.
    pub cluster: Option<ClusterInfo>,
    /// The clock for time-based deletion.
    pub clock: Arc<DeletionClock>,
    /// Recent metrics for the console.
    pub history: Arc<History>,
    /// When the process started.
    pub started: Instant,
    /// The signals that the shard watchdog monitors, by shard.
    pub progress_signals: Vec<Arc<ProgressSignal>>,
}

impl BrokerInfo {
    /// The cluster id as reported to clients: in the configured spelling, if there is one.
    pub fn cluster_id_text(&self, id: uuid::Uuid) -> String {
        let configured = self.config.cluster_id.as_ref().filter(|configured| configured.uuid == id);
        configured.map_or_else(|| protocol::uuid_text(id), |configured| configured.text.clone())
    }

    pub fn listener(&self, id: ListenerId) -> &ClientListener {
        &self.listeners[usize::from(id.0)]
    }

    /// The first configured listener, which is used wherever a single address is needed.
    pub fn main_listener(&self) -> &ClientListener {
        &self.listeners[0]
    }

    pub fn shard_count(&self) -> usize {
        self.cores.len()
    }

    pub fn shard_memory(&self) -> ShardMemory {
        ShardMemory::new(&self.config, self.shard_memory_bytes, self.shard_count())
    }

    /// The part of a shard's memory for tiered storage.
    pub fn shard_remote_bytes(&self) -> u64 {
        remote_bytes(&self.config, self.shard_memory_bytes, self.shard_count())
    }

    /// The limit on disk buffers that a shard keeps for reuse.
    pub fn shard_free_buffer_bytes(&self) -> usize {
        (self.shard_memory().auxiliary_bytes / 5 * 2) as usize
    }

    /// The size limit of a shard's index cache.
    pub fn shard_index_cache_bytes(&self) -> usize {
        (self.shard_memory().auxiliary_bytes / 5 * 2) as usize
    }

    /// The limit on a shard's read-ahead buffers.
    pub fn shard_read_ahead_bytes(&self) -> usize {
        (self.shard_memory().auxiliary_bytes / 5) as usize
    }

    /// The limit on a shard's producer state entries: as many as fit in an eighth of its memory. The cache
    /// shrinks by the memory that they use.
    pub fn shard_max_producers(&self) -> usize {
        usize::try_from(self.shard_memory_bytes / 8).unwrap_or(usize::MAX)
            / storage::store::PRODUCER_STATE_BYTES
    }

    /// The limit on partitions in a shard's fetch sessions: as many as fit in an eighth of its memory, up to
    /// 200,000.
    pub fn shard_max_session_partitions(&self) -> usize {
        const SESSION_PARTITION_BYTES: u64 = 256;
        (self.shard_memory_bytes / 8 / SESSION_PARTITION_BYTES).min(200_000) as usize
    }

    /// The primary data directory, which has the metadata log.
    pub fn data_dir(&self) -> &PathBuf {
        &self.config.data_dir
    }
}
