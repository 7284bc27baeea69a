//! The shard's handle to a source cluster. Every call runs on the source's thread.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use broker_engine::mirror::source::{
    FetchSession, PeerMirror, PerPartition, Source, SourceCluster, SourceConfig, SourceError, SourceFuture,
    SourceGroups, SourceRange,
};
use bytes::Bytes;
use coord::metadata::mirror::{Cut, Definition};
use coord::mirror::Selection;
use coord::security::AclBinding;
use coord::security::quotas::{QuotaEntity, QuotaKey};
use protocol::messages::AlterMirrorRequest;
use storage::{LeaderEpoch, Offset, TopicIdPartition};
use uuid::Uuid;

use crate::settings::Location;
use crate::worker::Worker;
use crate::{admin, fetch, groups, offsets};

/// A cluster that speaks the Kafka protocol.
pub struct ClusterSource {
    worker: Rc<Worker>,
    selection: Result<Arc<Selection>, SourceError>,
}

impl ClusterSource {
    /// Does no I/O: the first call reports invalid settings. With `cluster_id`, every new connection is
    /// verified to lead to that cluster.
    pub fn open(
        definition: &Definition,
        cluster_id: Option<&str>,
        config_dir: Option<PathBuf>,
    ) -> Rc<dyn Source> {
        let (source, cluster_id) = (definition.source.clone(), cluster_id.map(str::to_owned));
        Rc::new(ClusterSource {
            worker: Rc::new(Worker::new(Location { source, config_dir, cluster_id })),
            selection: Selection::new(definition).map(Arc::new).map_err(SourceError::Misconfigured),
        })
    }
}

impl Source for ClusterSource {
    fn describe(&self, topic_ids: Option<Vec<Uuid>>) -> SourceFuture<'_, SourceCluster> {
        self.worker.call(async move |clients, client| {
            let mut connection = client.any().await?;
            match topic_ids {
                Some(ids) => clients.topics.find(&mut connection, &ids.into_iter().collect()).await,
                None => clients.topics.load(&mut connection, None).await,
            }
        })
    }

    fn fetch_session(&self, leader: i32) -> Box<dyn FetchSession> {
        Box::new(fetch::Session::new(Rc::clone(&self.worker), leader))
    }

    fn epoch_ends(
        &self,
        leader: i32,
        epochs: Vec<(TopicIdPartition, LeaderEpoch)>,
    ) -> SourceFuture<'_, PerPartition<Option<(LeaderEpoch, Offset)>>> {
        self.worker.call(async move |clients, client| {
            offsets::epoch_ends(&clients.topics, client, leader, &epochs).await
        })
    }

    fn log_ranges(&self, partitions: Vec<TopicIdPartition>) -> SourceFuture<'_, PerPartition<SourceRange>> {
        self.worker.call(async move |clients, client| {
            offsets::log_ranges(&clients.topics, client, &partitions).await
        })
    }

    fn topic_configs(&self, topics: Vec<String>) -> SourceFuture<'_, PerPartition<Vec<SourceConfig>>> {
        self.worker.call(async move |_, client| admin::topic_configs(client, &topics).await)
    }

    fn groups(&self, max_bytes: usize) -> SourceFuture<'_, SourceGroups> {
        match self.selection.clone() {
            Ok(selection) => self.worker.call(async move |clients, client| {
                groups::offsets(&clients.topics, client, &selection, max_bytes).await
            }),
            Err(error) => Box::pin(std::future::ready(Err(error))),
        }
    }

    fn acls(&self) -> SourceFuture<'_, Option<Vec<AclBinding>>> {
        self.worker.call(async |_, client| admin::acls(client).await)
    }

    fn quotas(&self) -> SourceFuture<'_, BTreeMap<(QuotaEntity, QuotaKey), f64>> {
        self.worker.call(async |_, client| admin::quotas(client).await)
    }

    fn users(&self) -> SourceFuture<'_, Vec<String>> {
        self.worker.call(async |_, client| {
            Ok(client.scram_users().await?.into_iter().map(|user| user.name).collect())
        })
    }

    fn schema_log(&self, offset: Offset) -> SourceFuture<'_, Option<(Bytes, Offset)>> {
        self.worker.call(async move |clients, client| admin::schema_log(clients, client, offset).await)
    }

    fn cut(&self, max_bytes: usize) -> SourceFuture<'_, Cut> {
        self.worker.call(async move |_, client| admin::cut(client, max_bytes).await)
    }

    fn peer_mirror(&self, name: String, includes_copied: bool) -> SourceFuture<'_, Option<PeerMirror>> {
        self.worker.call(async move |_, client| admin::peer_mirror(client, &name, includes_copied).await)
    }

    fn alter_peer_mirror(&self, request: AlterMirrorRequest<'static>) -> SourceFuture<'_, ()> {
        self.worker.call(async move |_, client| admin::alter_peer_mirror(client, &request).await)
    }
}
