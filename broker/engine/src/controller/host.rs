//! The interface that the controller runtime needs from a shard.
//!
//! The controller reaches the disk, links, clocks, randomness and tasks only through its host, so the
//! simulator runs it unchanged. Code in this directory must also stay deterministic in other ways: no
//! `Instant::now`, no iteration over hash maps, no `tokio::sync::watch`.

use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use broker_config::identity::Identity;
use broker_runtime::mesh::HasMesh;
use broker_transport::cluster::Purpose;
use bytes::Bytes;
use coord::config::TopicDefaults;
use coord::metadata::{MetadataImage, MetadataRecord};
use coord::quorum::{CommittedEntry, LeaderChange, LogPosition, MessageError};
use coord::types::BrokerId;
use futures::future::LocalBoxFuture;
use protocol::wire::Few;
use storage::data_dir::FormatVersion;
use storage::disk::FileSystemSpace;
use uuid::Uuid;

use super::{ControllerConfig, ControllerError, ShardMetadata};
use crate::data::host::AppendHost;
use crate::links::DialHost;
use crate::node::Error;

/// A step of the metadata quorum, as reported to [`ControllerHost::on_quorum_event`].
#[derive(Debug, Clone, Copy)]
pub enum QuorumEvent<'a> {
    /// This node learned of a new leader or term.
    Leader(LeaderChange),
    /// This node became the active controller.
    Activated,
    /// This node learned that an entry is committed.
    Committed(&'a CommittedEntry),
    /// This node replaced its log with a snapshot from the leader.
    SnapshotRestored(LogPosition),
    /// The shards have applied the log up to this index.
    Applied(u64),
    /// This node rejected a message from another member.
    Rejected(&'a MessageError),
    /// A fatal controller error is about to stop the node.
    Failed(&'a ControllerError),
}

/// A shard of a node. Shard 0 also runs the node's side of the quorum.
pub trait ControllerHost: AppendHost + DialHost + HasMesh {
    /// The shard's metadata state.
    fn metadata(&self) -> &ShardMetadata<Self>;

    /// The controller's settings on this node.
    fn controller_config(&self) -> &ControllerConfig {
        &self.metadata().config
    }

    /// Calls `f` with the current defaults of topic configs, including dynamic changes.
    fn with_topic_defaults<R>(&self, f: impl FnOnce(&TopicDefaults) -> R) -> R;

    /// Uniformly distributed random bits.
    fn random_bits(&self) -> u64;

    /// Registers `handler` for the links that other nodes open for `purpose`.
    fn accept_links(&self, purpose: Purpose, handler: impl Fn(Rc<Self::PeerLink>) + 'static);

    /// The cluster id that links are checked against; nil until it is known.
    fn known_cluster_id(&self) -> Uuid;

    /// Sets the cluster id, after which links from other clusters are rejected.
    fn set_cluster_id(&self, cluster_id: Uuid);

    /// Waits long enough for any running member of a cluster that includes this node to dial it. Returns the
    /// first node that does.
    fn wait_for_inbound_peer(&self) -> impl Future<Output = Option<coord::types::BrokerId>> {
        std::future::ready(None)
    }

    /// Reads `meta.properties`; `None` if it does not exist.
    fn read_identity(&self) -> io::Result<Option<Identity>>;

    /// Replaces `meta.properties` atomically and durably.
    fn write_identity(&self, identity: &Identity) -> io::Result<()>;

    /// Durably raises the format version of the data directories to at least `version`.
    fn raise_format_version(&self, version: FormatVersion) -> io::Result<()>;

    /// The paths of the online data directories, by position.
    fn data_dirs(&self) -> Vec<&Path> {
        vec![&self.controller_config().data_dir]
    }

    /// Whether the primary directory was restored from a backup without the others.
    fn is_primary_outdated(&self) -> bool {
        false
    }

    /// The total and usable space of the data directories, if known. The fullest disk limits the usable
    /// space.
    fn disk_space(&self) -> Option<FileSystemSpace>;

    /// Applies committed records to the shard's image and logs.
    fn apply_records(
        self: &Rc<Self>,
        records: Arc<[MetadataRecord]>,
    ) -> LocalBoxFuture<'static, Result<(), ControllerError>>;

    /// Removes the topics that the `next` image lacks, with their logs.
    fn drop_topics(
        self: &Rc<Self>,
        next: Arc<MetadataImage>,
    ) -> LocalBoxFuture<'static, Result<(), ControllerError>>;

    /// Replaces the shard's image, and creates or deletes logs to match.
    fn apply_image(
        self: &Rc<Self>,
        image: MetadataImage,
    ) -> LocalBoxFuture<'static, Result<(), ControllerError>>;

    /// Removes leftovers of deleted partitions before the logs are opened.
    fn remove_deleted(self: &Rc<Self>, disk: Self::Disk) -> LocalBoxFuture<'static, Result<(), Error>>;

    /// Handles a request that another node forwarded to the active controller; `None` if it is not a
    /// controller request.
    fn handle_forwarded(
        self: &Rc<Self>,
        sender: BrokerId,
        frame: Bytes,
    ) -> LocalBoxFuture<'static, Option<Few<Bytes>>>;

    /// Reports a step of the quorum. The simulator checks these, and a broker starts its mirrors on activation.
    fn on_quorum_event(&self, _event: QuorumEvent<'_>) {}
}

/// Stops the node after a fatal controller error.
pub(super) fn fail(shard: &impl ControllerHost, error: &ControllerError) {
    shard.on_quorum_event(QuorumEvent::Failed(error));
    shard.fail(error.to_string());
}

/// Waits until the shard's image satisfies `condition`. Runs on shard 0.
pub async fn wait_for_image(shard: &impl ControllerHost, condition: impl Fn(&MetadataImage) -> bool) {
    let applied = &shard.metadata().applied;
    while !condition(&shard.image()) {
        applied.wait_for(applied.index() + 1).await;
    }
}
