//! Implements the host traits for applying metadata, for links and for the controller.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use broker_config::identity::{self, Identity};
use broker_engine::controller::{ControllerError, ControllerHost, QuorumEvent, ShardMetadata};
use broker_engine::coordinators::changes::{self, ShardChange};
use broker_engine::coordinators::groups::Groups;
use broker_engine::links::ClusterHost;
use broker_engine::metadata::shard_image::ShardImage;
use broker_engine::metadata::{MetadataHost, applier, assignment};
use broker_engine::znodes::leader;
use broker_transport::cluster::{Cluster, Link, Purpose};
use bytes::Bytes;
use coord::config::{ReplicationConfig, TopicDefaults, log_config, replication_config};
use coord::group::GroupCoordinator;
use coord::metadata::{MetadataImage, MetadataRecord};
use coord::replica::ReplicaConfig;
use coord::transaction::TransactionCoordinator;
use coord::types::BrokerId;
use coord::znode::ZnodeCoordinator;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use protocol::wire::Few;
use storage::LogConfig;
use storage::data_dir::{self, FormatVersion};
use storage::disk::{DirectDisk, FileSystemSpace, file_system_space};
use storage::store::CommitEvent;
use uuid::Uuid;

use super::replication;
use crate::shard::{Shard, dynamic_config};

impl MetadataHost for Shard {
    fn shard_image(&self) -> &ShardImage {
        &self.metadata.image
    }

    fn log_config(&self, topic_configs: &BTreeMap<String, String>) -> LogConfig {
        log_config(topic_configs, &self.live_config().topic_defaults)
    }

    fn replication_config(&self, topic_configs: &BTreeMap<String, String>) -> ReplicationConfig {
        replication_config(topic_configs, &self.live_config().topic_defaults)
    }

    fn replica_config(&self, broker_epoch: i64) -> ReplicaConfig {
        replication::replica_config(self, broker_epoch)
    }

    fn groups(&self) -> &Groups<Shard> {
        &self.groups
    }

    /// Every kind of coordinator must be listed here.
    fn notify_coordinators(self: &Rc<Self>, change: ShardChange<'_>) {
        changes::notify::<_, GroupCoordinator>(self, change);
        changes::notify::<_, TransactionCoordinator>(self, change);
        changes::notify::<_, ZnodeCoordinator>(self, change);
        changes::notify::<_, coord::remote::Catalog>(self, change);
        leader::on_leadership_changed(self);
    }

    fn on_records_applied(&self) {
        self.http.policy_changed();
    }

    fn on_configs_changed(self: &Rc<Self>) {
        dynamic_config::refresh(self);
    }

    fn record_commit(&self, event: CommitEvent<'_>) {
        self.metrics.commits.record(event);
    }
}

impl ClusterHost for Shard {
    fn cluster(&self) -> &Rc<Cluster> {
        &self.cluster
    }
}

impl ControllerHost for Shard {
    fn metadata(&self) -> &ShardMetadata<Self> {
        &self.metadata
    }

    fn with_topic_defaults<R>(&self, f: impl FnOnce(&TopicDefaults) -> R) -> R {
        f(&self.live_config().topic_defaults)
    }

    fn random_bits(&self) -> u64 {
        broker_runtime::random_bits()
    }

    fn accept_links(&self, purpose: Purpose, handler: impl Fn(Rc<Link>) + 'static) {
        self.cluster.serve(purpose, handler);
    }

    fn known_cluster_id(&self) -> Uuid {
        self.cluster.cluster_id()
    }

    fn set_cluster_id(&self, cluster_id: Uuid) {
        self.cluster.set_cluster_id(cluster_id);
    }

    async fn wait_for_inbound_peer(&self) -> Option<coord::types::BrokerId> {
        let info = self.broker.cluster.as_ref()?;
        // Allow time for a retry: a peer may have started its dial before this host was reachable.
        broker_runtime::sleep(2 * broker_transport::cluster::BACKOFF_MAX).await;
        info.first_dialer.get().copied()
    }

    fn on_quorum_event(&self, event: QuorumEvent<'_>) {
        if matches!(event, QuorumEvent::Activated) {
            self.mesh.send(self.id, |shard| {
                let shard = Rc::clone(shard);
                broker_runtime::spawn(async move {
                    // The controller is still being activated.
                    broker_runtime::wait_for_next_poll().await;
                    shard.refresh_mirrors();
                });
            });
        }
    }

    fn read_identity(&self) -> io::Result<Option<Identity>> {
        identity::read(self.broker.data_dir())
    }

    fn write_identity(&self, identity: &Identity) -> io::Result<()> {
        identity::write(self.broker.data_dir(), identity)
    }

    fn data_dirs(&self) -> Vec<&Path> {
        self.broker.data_dirs.paths().collect()
    }

    fn is_primary_outdated(&self) -> bool {
        self.broker.data_dirs.is_primary_outdated
    }

    fn disk_space(&self) -> Option<FileSystemSpace> {
        let spaces: Vec<_> =
            self.broker.data_dirs.paths().map(|path| file_system_space(path).ok()).collect::<Option<_>>()?;
        // New replicas are spread evenly, so the fullest disk sets the limit.
        let least_available = spaces.iter().map(|space| space.available_bytes).min()?;
        let total_bytes = spaces.iter().map(|space| space.total_bytes).sum();
        Some(FileSystemSpace {
            total_bytes,
            available_bytes: least_available.saturating_mul(spaces.len() as u64),
        })
    }

    fn raise_format_version(&self, version: FormatVersion) -> io::Result<()> {
        self.broker.data_dirs.paths().try_for_each(|path| data_dir::raise_format(path, version))
    }

    fn apply_records(
        self: &Rc<Self>,
        records: Arc<[MetadataRecord]>,
    ) -> LocalBoxFuture<'static, Result<(), ControllerError>> {
        let shard = Rc::clone(self);
        async move {
            applier::apply_records(&shard, &records).await?;
            leader::on_metadata_changed(&shard);
            shard.refresh_mirrors();
            Ok(())
        }
        .boxed_local()
    }

    fn drop_topics(
        self: &Rc<Self>,
        next: Arc<MetadataImage>,
    ) -> LocalBoxFuture<'static, Result<(), ControllerError>> {
        let shard = Rc::clone(self);
        async move { applier::drop_topics(&shard, &next).await }.boxed_local()
    }

    fn apply_image(
        self: &Rc<Self>,
        image: MetadataImage,
    ) -> LocalBoxFuture<'static, Result<(), ControllerError>> {
        let shard = Rc::clone(self);
        async move {
            applier::apply_image(&shard, image).await?;
            leader::on_metadata_changed(&shard);
            shard.refresh_mirrors();
            Ok(())
        }
        .boxed_local()
    }

    fn remove_deleted(
        self: &Rc<Self>,
        disk: DirectDisk,
    ) -> LocalBoxFuture<'static, Result<(), broker_engine::node::Error>> {
        let shard = Rc::clone(self);
        async move {
            for (position, path) in shard.broker.data_dirs.paths().enumerate() {
                assignment::remove_deleted(&shard, &disk, position, path).await.map_err(|error| {
                    broker_engine::node::Error::storage(position, "cannot remove deleted partitions", &error)
                })?;
            }
            Ok(())
        }
        .boxed_local()
    }

    fn handle_forwarded(
        self: &Rc<Self>,
        sender: BrokerId,
        frame: Bytes,
    ) -> LocalBoxFuture<'static, Option<Few<Bytes>>> {
        self.control.handle_forwarded(Rc::clone(self), sender, frame)
    }
}
