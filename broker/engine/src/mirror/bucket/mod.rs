//! A bucket as a mirror's source. It shows the source as of its newest complete restore point, which is also a
//! cut, and needs only the permissions to list and read objects.
//!
//! - `point`: one restore point, and reading its logs;
//! - `session`: fetches; `offsets`: the group offsets in a point.

mod offsets;
mod point;
mod session;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use coord::metadata::mirror::{Cut, GroupOffsets};
use coord::mirror::Selection;
use coord::names::SCHEMAS_TOPIC;
use coord::security::AclBinding;
use coord::security::quotas::{QuotaEntity, QuotaKey};
use futures::future::LocalBoxFuture;
use protocol::messages::alter_mirror::AlterMirrorRequest;
use storage::remote::{BackupStore, Bucket, RemoteError, backups};
use storage::{LeaderEpoch, MonotonicMs, Offset, PartitionId, TopicIdPartition};
use tokio::sync::Mutex;
use uuid::Uuid;

use self::point::Point;
use super::source::{
    FetchSession, PeerMirror, PerPartition, RESTORED_SOURCE, Source, SourceCluster, SourceConfig,
    SourceError, SourceFuture, SourceGroups, SourceRange, SourceTopic, TooManyOffsets,
};

/// The restore points are listed four times per interval, within these limits.
const LISTING_INTERVAL_MS: (i64, i64) = (250, 15_000);
const SCHEMA_READ_BYTES: usize = 1 << 20;

/// A bucket, and the id of the backup if that is known.
pub type OpenedBucket = (Rc<dyn Bucket>, Option<u64>);

/// The services that a [`BucketSource`] needs from its shard.
pub trait BucketHost {
    /// Reads the settings.
    fn open(&self) -> SourceFuture<'_, OpenedBucket>;
    fn now_ms(&self) -> MonotonicMs;
    fn sleep(&self, duration: Duration) -> LocalBoxFuture<'static, ()>;
}

pub struct BucketSource {
    reader: Rc<PointReader>,
    selection: Result<Selection, SourceError>,
    offsets: Mutex<offsets::Replay>,
}

/// Follows the newest restore point, for a source and its fetch sessions.
struct PointReader {
    host: Box<dyn BucketHost>,
    cluster_id: Option<String>,
    /// The newest point, and when the listing that confirmed it began.
    latest: RefCell<Option<(Rc<Point>, MonotonicMs)>>,
    /// Held during a listing. Empty after an error, so that the settings are read again.
    bucket: Mutex<Option<OpenedBucket>>,
}

impl From<RemoteError> for SourceError {
    fn from(error: RemoteError) -> Self {
        match error {
            RemoteError::NoKey(_) => SourceError::Misconfigured(error.to_string()),
            _ => SourceError::Unreachable(error.to_string()),
        }
    }
}

impl PointReader {
    /// The newest complete point. Unless `is_fresh`, an earlier listing may be used.
    async fn point(&self, is_fresh: bool) -> Result<Rc<Point>, SourceError> {
        let arrival_ms = self.host.now_ms();
        let mut opened = self.bucket.lock().await;
        let latest = self.latest.borrow().clone();
        if let Some((point, listed_ms)) = &latest {
            let interval_ms = (point.interval_ms / 4).clamp(LISTING_INTERVAL_MS.0, LISTING_INTERVAL_MS.1);
            if arrival_ms - *listed_ms < if is_fresh { 0 } else { interval_ms } {
                return Ok(Rc::clone(point));
            }
        }
        let listed_ms = self.host.now_ms();
        let (bucket, backup) = match opened.take() {
            Some(opened) => opened,
            None => self.host.open().await?,
        };
        let point = self.find_newest(&bucket, backup, latest.map(|(point, _)| point)).await?;
        *opened = Some((bucket, Some(point.backup)));
        self.latest.replace(Some((Rc::clone(&point), listed_ms)));
        Ok(point)
    }

    async fn find_newest(
        &self,
        bucket: &Rc<dyn Bucket>,
        backup: Option<u64>,
        known: Option<Rc<Point>>,
    ) -> Result<Rc<Point>, SourceError> {
        let ids = match backup {
            Some(id) => vec![id],
            None => backups(&**bucket).await?.into_keys().collect(),
        };
        let mut candidates = Vec::new();
        for id in ids {
            let points = BackupStore { bucket: &**bucket, id }.points().await?;
            candidates.extend(points.at(i64::MAX, false).map(|point| (id, point)));
        }
        if candidates.len() > 1 && self.cluster_id.is_none() {
            let ids: Vec<_> = candidates.iter().map(|(id, _)| format!("{id:016x}")).collect();
            return Err(SourceError::Misconfigured(format!(
                "the bucket has the backups of several clusters; add backup = \"ID\" to its file, with one of {}",
                ids.join(", ")
            )));
        }
        let mut error = SourceError::Misconfigured(
            "the bucket has no complete restore point; check remote_url, and that the source has a tiered topic".to_owned(),
        );
        for (backup, id) in candidates {
            let is_newest = |known: &&Rc<Point>| {
                (known.backup, known.id) == (backup, id) && Rc::ptr_eq(&known.bucket, bucket)
            };
            if let Some(known) = known.as_ref().filter(is_newest) {
                return Ok(Rc::clone(known));
            }
            match (Point::load(Rc::clone(bucket), backup, id).await, &self.cluster_id) {
                (Ok(point), Some(pinned)) if point.cluster_id() != *pinned => {
                    error = SourceError::Misconfigured(format!(
                        "the newest restore point is of cluster {}, but the mirror's source is cluster {pinned}; {RESTORED_SOURCE}",
                        point.cluster_id()
                    ));
                }
                (Ok(point), _) => return Ok(Rc::new(point)),
                (Err(cause), _) => error = cause.into(),
            }
        }
        Err(error)
    }
}

impl BucketSource {
    /// `cluster_id` is the source's, once the mirror has pinned it.
    pub fn new(
        host: Box<dyn BucketHost>,
        definition: &coord::metadata::mirror::Definition,
        cluster_id: Option<&str>,
    ) -> Self {
        let cluster_id = cluster_id.map(str::to_owned);
        BucketSource {
            reader: Rc::new(PointReader {
                host,
                cluster_id,
                latest: RefCell::default(),
                bucket: Mutex::default(),
            }),
            selection: Selection::new(definition).map_err(SourceError::Misconfigured),
            offsets: Mutex::default(),
        }
    }

    fn read_point<'a, T>(
        &'a self,
        is_fresh: bool,
        read: impl FnOnce(&Point) -> T + 'a,
    ) -> SourceFuture<'a, T> {
        Box::pin(async move { Ok(read(&*self.reader.point(is_fresh).await?)) })
    }

    async fn selected_groups(
        &self,
        point: &Point,
        max_bytes: usize,
    ) -> Result<Vec<GroupOffsets>, SourceError> {
        let selection = self.selection.as_ref().map_err(SourceError::clone)?;
        let mut groups = self.offsets.lock().await.groups_at(point).await?;
        groups.retain(|group| selection.includes_group(&group.group));
        TooManyOffsets::check(GroupOffsets::total_bytes(&groups), max_bytes)
            .map_err(|error| SourceError::Misconfigured(error.to_string()))?;
        Ok(groups)
    }
}

impl Source for BucketSource {
    /// A full description lists the points, so that the configs are no older than the copied records.
    fn describe(&self, topic_ids: Option<Vec<Uuid>>) -> SourceFuture<'_, SourceCluster> {
        self.read_point(topic_ids.is_none(), |point| {
            let topics = point.image.topics().map(|topic| SourceTopic {
                name: topic.name.to_string(),
                id: topic.id,
                is_internal: topic.is_internal(),
                replication_factor: topic.partitions.first().map_or(1, |state| state.replicas.len()),
                leaders: topic.partitions.iter().map(|state| (Some(0), state.leader_epoch)).collect(),
            });
            let point_ms = Some((point.id.time_ms, point.interval_ms));
            SourceCluster { cluster_id: point.cluster_id(), topics: topics.collect(), point_ms }
        })
    }

    fn skip_reason(&self, topic_id: Uuid) -> Option<String> {
        let is_uploaded =
            self.reader.latest.borrow().as_ref()?.0.image.topic_by_id(topic_id)?.is_upload_enabled();
        let reason = "the bucket lacks its records; set remote.storage.enable=true in the source, or exclude the topic";
        (!is_uploaded).then(|| reason.to_owned())
    }

    fn fetch_session(&self, _leader: i32) -> Box<dyn FetchSession> {
        Box::new(session::Session::new(Rc::clone(&self.reader)))
    }

    /// A restore point has no index of leader epochs.
    fn epoch_ends(
        &self,
        _leader: i32,
        epochs: Vec<(TopicIdPartition, LeaderEpoch)>,
    ) -> SourceFuture<'_, PerPartition<Option<(LeaderEpoch, Offset)>>> {
        self.read_point(false, move |point| {
            epochs.iter().map(|(id, _)| point.range(*id).map(|_| None)).collect()
        })
    }

    fn log_ranges(&self, partitions: Vec<TopicIdPartition>) -> SourceFuture<'_, PerPartition<SourceRange>> {
        self.read_point(true, move |point| partitions.iter().map(|id| point.range(*id)).collect())
    }

    fn topic_configs(&self, topics: Vec<String>) -> SourceFuture<'_, PerPartition<Vec<SourceConfig>>> {
        self.read_point(false, move |point| topics.iter().map(|name| point.topic_configs(name)).collect())
    }

    fn groups(&self, max_bytes: usize) -> SourceFuture<'_, SourceGroups> {
        Box::pin(async move {
            let offsets = self.selected_groups(&*self.reader.point(false).await?, max_bytes).await?;
            Ok(SourceGroups { offsets, denied: Vec::new() })
        })
    }

    fn acls(&self) -> SourceFuture<'_, Option<Vec<AclBinding>>> {
        self.read_point(false, Point::acls)
    }

    fn quotas(&self) -> SourceFuture<'_, BTreeMap<(QuotaEntity, QuotaKey), f64>> {
        self.read_point(false, |point| {
            let quotas = &point.image.security().quotas;
            let keys =
                quotas.iter().flat_map(|(entity, values)| values.keys().map(move |key| (entity, *key)));
            keys.filter_map(|(entity, key)| Some(((entity.clone(), key), quotas.get(entity, key)?))).collect()
        })
    }

    fn users(&self) -> SourceFuture<'_, Vec<String>> {
        self.read_point(false, |point| {
            point.image.security().credentials.users().map(str::to_owned).collect()
        })
    }

    fn schema_log(&self, offset: Offset) -> SourceFuture<'_, Option<(Bytes, Offset)>> {
        Box::pin(async move {
            let point = self.reader.point(false).await?;
            let id =
                point.image.topic(SCHEMAS_TOPIC).map(|topic| TopicIdPartition::new(topic.id, PartitionId(0)));
            let Some((id, log)) = id.and_then(|id| point.saved.logs.get_key_value(&id)) else {
                return Ok(None);
            };
            Ok(Some((point.read(*id, offset, SCHEMA_READ_BYTES).await?, log.end)))
        })
    }

    /// Always lists the points, so that the cut is no older than the records that any shard has copied.
    fn cut(&self, max_bytes: usize) -> SourceFuture<'_, Cut> {
        Box::pin(async move {
            let point = self.reader.point(true).await?;
            Ok(point.cut(self.selected_groups(&point, max_bytes).await?))
        })
    }

    fn peer_mirror(&self, _name: String, _includes_copied: bool) -> SourceFuture<'_, Option<PeerMirror>> {
        Box::pin(async { Err(SourceError::Unsupported("mirrors")) })
    }

    fn alter_peer_mirror(&self, _request: AlterMirrorRequest<'static>) -> SourceFuture<'_, ()> {
        Box::pin(async { Err(SourceError::Unsupported("fencing")) })
    }
}
