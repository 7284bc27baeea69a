//! One complete restore point of the source: its metadata, and the records in its chunks and packs.

use std::collections::BTreeMap;
use std::rc::Rc;

use broker_config::authorizer::RecordedSettings;
use bytes::Bytes;
use coord::config::resolve::effective_value;
use coord::config::{ConfigResourceType, ConfigSource, TOPIC_CONFIGS, TopicDefaults};
use coord::metadata::MetadataImage;
use coord::metadata::mirror::{Cut, CutEnd, GroupOffsets};
use coord::names::is_internal;
use coord::security::AclBinding;
use protocol::ErrorCode;
use protocol::records::iter_batches;
use storage::remote::{
    BackupStore, Bucket, PackId, PartitionObjects, Piece, RemoteError, RestorePointId, SavedLogs,
};
use storage::{Offset, ProducerId, TopicIdPartition};

use crate::mirror::cuts::partition_ids;
use crate::mirror::source::{SourceConfig, SourceRange};
use crate::remote::backup::points;

/// The id of the security protocol.
const PLAINTEXT: i16 = 0;

pub(super) struct Point {
    pub bucket: Rc<dyn Bucket>,
    pub backup: u64,
    pub id: RestorePointId,
    pub interval_ms: i64,
    pub image: MetadataImage,
    pub saved: SavedLogs,
    pub committing: Vec<ProducerId>,
    defaults: TopicDefaults,
}

impl Point {
    pub(super) async fn load(
        bucket: Rc<dyn Bucket>,
        backup: u64,
        id: RestorePointId,
    ) -> Result<Point, RemoteError> {
        let store = BackupStore { bucket: &*bucket, id: backup };
        let (point, image) = points::load(store, id).await?;
        let mut saved = store.logs(&point, |_| true).await?;
        // Any log could end too early. The source notices the loss, and packs all logs again.
        if let Some(error) = saved.lost_packs.pop() {
            return Err(error);
        }
        let file = point.topic_defaults.iter().filter_map(|entry| entry.split_once('='));
        let file = file.map(|(name, value)| (format!("log.{name}"), value.to_owned())).collect();
        let dynamic = image.resource_configs(ConfigResourceType::Broker, "");
        let defaults = TopicDefaults::layered(&file, dynamic, &BTreeMap::new()).unwrap_or_default();
        Ok(Point {
            bucket,
            backup,
            id,
            interval_ms: point.interval_ms,
            image,
            saved,
            committing: point.committing,
            defaults,
        })
    }

    pub(super) fn cluster_id(&self) -> String {
        protocol::uuid_text(self.image.cluster_id())
    }

    /// The offsets of a tiered log. Its last stable offset is unknown.
    pub(super) fn range(&self, id: TopicIdPartition) -> Result<SourceRange, ErrorCode> {
        let topic = self.image.topic_by_id(id.topic_id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        topic.partition(id.partition).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        let log = self.saved.logs.get(&id).filter(|_| topic.is_upload_enabled());
        let (log, manifest) =
            log.and_then(|log| Some((log, log.manifest.as_ref()?))).ok_or(ErrorCode::OFFSET_NOT_AVAILABLE)?;
        Ok(SourceRange {
            log_start_offset: manifest.log_start,
            last_stable_offset: log.end,
            high_watermark: log.end,
        })
    }

    pub(super) fn topic_configs(&self, name: &str) -> Result<Vec<SourceConfig>, ErrorCode> {
        let topic = self.image.topic(name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        let configs = TOPIC_CONFIGS.iter().map(|definition| {
            let (value, source) = effective_value(definition, &topic.configs, &self.defaults);
            let is_override = source == ConfigSource::Topic;
            let is_default = !is_override && value == definition.default;
            SourceConfig { name: definition.name.to_owned(), value: Some(value), is_override, is_default }
        });
        Ok(configs.collect())
    }

    /// `None` if nothing indicates an authorizer. A broker that has not recorded its settings is judged by its
    /// listeners.
    pub(super) fn acls(&self) -> Option<Vec<AclBinding>> {
        let acls: Vec<_> = self.image.security().acls.iter().cloned().collect();
        let has_authorizer =
            self.image.brokers().any(|broker| match RecordedSettings::read(&self.image, broker.id) {
                Some(recorded) => recorded.settings.is_enabled,
                None => broker.endpoints.iter().any(|endpoint| endpoint.security_protocol != PLAINTEXT),
            });
        (has_authorizer || !acls.is_empty()).then_some(acls)
    }

    pub(super) fn cut(&self, groups: Vec<GroupOffsets>) -> Cut {
        let end = |id| match (self.range(id), self.image.partition(id)) {
            (Ok(range), Some(state)) => CutEnd {
                offset: range.high_watermark,
                leader_epoch: state.leader_epoch,
                is_final: false,
                log_start: range.log_start_offset,
            },
            _ => CutEnd::UNKNOWN,
        };
        let topics = self.image.topics().filter(|topic| !is_internal(&topic.name));
        let ends = topics.map(|topic| (topic.id, partition_ids(topic).map(end).collect())).collect();
        Cut { time_ms: self.id.time_ms, ends, committing: self.committing.clone(), groups, ..Cut::default() }
    }

    /// About `max_bytes` of batches, from the one that contains `offset`. Empty if no batch ends after it.
    pub(super) async fn read(
        &self,
        id: TopicIdPartition,
        offset: Offset,
        max_bytes: usize,
    ) -> Result<Bytes, RemoteError> {
        let Some(log) = self.saved.logs.get(&id) else { return Ok(Bytes::new()) };
        let mut parts = Vec::new();
        if let Some(manifest) = &log.manifest {
            parts = PartitionObjects { bucket: &*self.bucket, id }.read(manifest, offset, max_bytes).await?;
        }
        if parts.is_empty() {
            let first = log.pieces.partition_point(|(_, piece)| piece.end <= offset);
            parts = self.read_pieces(&log.pieces[first..], max_bytes).await?;
        }
        let batches = Bytes::from(parts.concat());
        let earlier =
            iter_batches(&batches).map_while(Result::ok).take_while(|batch| batch.next_offset() <= offset.0);
        Ok(batches.slice(earlier.map(|batch| batch.size()).sum::<usize>()..))
    }

    /// Reads the first of a log's `pieces`, and those that follow it in its pack within `max_bytes`.
    pub(super) async fn read_pieces(
        &self,
        pieces: &[(PackId, Piece)],
        max_bytes: usize,
    ) -> Result<Vec<Bytes>, RemoteError> {
        let Some((pack, first)) = pieces.first() else { return Ok(Vec::new()) };
        let limit = first.position.saturating_add(u64::from(first.bytes).max(max_bytes as u64));
        let run = pieces
            .iter()
            .take_while(|(other, piece)| other == pack && piece.position + u64::from(piece.bytes) <= limit);
        let run: Vec<_> = run.map(|(_, piece)| *piece).collect();
        let store = BackupStore { bucket: &*self.bucket, id: self.backup };
        store.read(&self.saved.sizes, *pack, &run).await?.into_iter().collect()
    }
}
