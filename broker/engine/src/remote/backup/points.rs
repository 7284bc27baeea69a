//! Lists the restore points in the bucket, and selects one by an operator's criteria.

use std::collections::{BTreeMap, BTreeSet};

use coord::metadata::{MetadataImage, decode_entry};
use storage::remote::codec::FormatError;
use storage::remote::{
    BackupStore, ClusterInfo, RemoteError, RestorePoint, RestorePointId, RestorePoints, backups,
};

use super::BackupError;
use crate::remote::RemoteHost;

/// An operator's criteria for selecting a restore point.
#[derive(Debug, Clone)]
pub struct Selector {
    /// The backup id. Required if several backups have restore points, unless `cluster` identifies one.
    pub backup: Option<u64>,
    /// The name or owner id of a cluster. Required if several clusters have written points concurrently.
    pub cluster: Option<String>,
    /// Selects the newest point at or before this time.
    pub time_ms: i64,
    /// Whether a partial point may be selected.
    pub allows_partial: bool,
}

/// A restore point, and the cluster that wrote it.
#[derive(Debug, Clone)]
pub struct ChosenPoint {
    /// The backup id.
    pub backup: u64,
    pub id: RestorePointId,
    /// The cluster that wrote the restore point. Empty if it has only ever run release 0.3.0.
    pub cluster: ClusterInfo,
}

/// A restore point, and whether this cluster wrote it.
pub type ListedPoint = (ChosenPoint, bool);

impl ChosenPoint {
    /// Formats the point's cluster for messages.
    pub fn cluster_text(&self) -> String {
        let ClusterInfo { name, host, .. } = &self.cluster;
        let details = if name.is_empty() { String::new() } else { format!(" ({name} on {host})") };
        format!("{:016x}{details}", self.id.owner)
    }
}

pub(super) async fn describe(
    backup_store: BackupStore<'_>,
    id: RestorePointId,
) -> Result<ChosenPoint, RemoteError> {
    Ok(ChosenPoint {
        backup: backup_store.id,
        id,
        cluster: backup_store.cluster_info(id.owner).await?.unwrap_or_default(),
    })
}

/// The points that can be restored, by backup and owner, oldest first.
pub async fn list_points(host: &impl RemoteHost) -> Result<Vec<ListedPoint>, BackupError> {
    let (own_ids, mut listed) = (host.image().backup().map(|backup| (backup.id, backup.owner)), Vec::new());
    for id in backups(host.remote().bucket()?).await?.into_keys() {
        let backup_store = host.remote().backup_store(id)?;
        for owner_points in backup_store.points().await?.kept.chunk_by(|a, b| a.owner == b.owner) {
            let first = describe(backup_store, owner_points[0]).await?;
            let is_own = own_ids == Some((id, first.id.owner));
            listed.extend(owner_points.iter().map(|id| (ChosenPoint { id: *id, ..first.clone() }, is_own)));
        }
    }
    Ok(listed)
}

/// Loads a point and its metadata image.
pub(crate) async fn load(
    backup_store: BackupStore<'_>,
    id: RestorePointId,
) -> Result<(RestorePoint, MetadataImage), RemoteError> {
    let (point, mut image) = (backup_store.point(id).await?, MetadataImage::new());
    let replayed = decode_entry(&backup_store.metadata(&point)?)
        .ok()
        .and_then(|records| image.replay_all(&records).ok());
    replayed
        .map(|()| (point, image))
        .ok_or_else(|| RemoteError::Corrupt(backup_store.point_name(&id), FormatError::Content))
}

/// Like `load`, but adds advice to the error if the point itself is damaged.
pub(super) async fn load_chosen(
    backup_store: BackupStore<'_>,
    id: RestorePointId,
) -> Result<(RestorePoint, MetadataImage), BackupError> {
    load(backup_store, id).await.map_err(|error| match error.is_damage() {
        true => {
            BackupError::invalid(format!("{error}. Choose an earlier point with --at {}.", id.time_ms - 1))
        }
        false => error.into(),
    })
}

/// The owners among `points` whose name or hexadecimal id is `cluster`.
pub(super) async fn owners_named(
    backup_store: BackupStore<'_>,
    points: &RestorePoints,
    cluster: &str,
) -> Result<BTreeSet<u64>, RemoteError> {
    let mut named = BTreeSet::new();
    for owner in points.kept.iter().map(|id| id.owner).collect::<BTreeSet<_>>() {
        if u64::from_str_radix(cluster, 16) == Ok(owner)
            || backup_store.cluster_info(owner).await?.is_some_and(|info| info.name == cluster)
        {
            named.insert(owner);
        }
    }
    Ok(named)
}

/// Returns the point that matches `selector`. Fails if the cluster is ambiguous.
pub(super) async fn choose(host: &impl RemoteHost, selector: &Selector) -> Result<ChosenPoint, BackupError> {
    let mut found = BTreeMap::new();
    for id in backups(host.remote().bucket()?)
        .await?
        .into_keys()
        .filter(|id| selector.backup.is_none_or(|requested| requested == *id))
    {
        let backup_store = host.remote().backup_store(id)?;
        let mut points = backup_store.points().await?;
        if let Some(cluster) = &selector.cluster {
            let owners = owners_named(backup_store, &points, cluster).await?;
            points.kept.retain(|point| owners.contains(&point.owner));
        }
        found.extend((!points.kept.is_empty()).then_some((id, points)));
    }
    let advice = "See 'brokerctl cluster restore-points'";
    let (backup_store, points) = match (found.pop_first(), selector.backup, &selector.cluster) {
        (Some((id, points)), ..) if found.is_empty() => (host.remote().backup_store(id)?, points),
        (Some(_), ..) => {
            return Err(BackupError::invalid(format!(
                "The bucket has backups of several clusters. {advice}, and choose one with --backup or --cluster."
            )));
        }
        (None, _, Some(cluster)) => {
            return Err(BackupError::invalid(format!(
                "The bucket has no restore points of cluster {cluster}. {advice}."
            )));
        }
        (None, Some(id), None) => {
            return Err(BackupError::invalid(format!("The bucket has no backup {id:016x}.")));
        }
        (None, None, None) => return Err(BackupError::invalid("The bucket has no restore points.")),
    };
    let id = points.at(selector.time_ms, selector.allows_partial);
    let id = id.ok_or_else(|| {
        BackupError::invalid(format!(
            "The backup has no complete restore point at or before that time. {advice}."
        ))
    })?;
    let chosen = describe(backup_store, id).await?;
    let since_ms = if chosen.cluster.name.is_empty() { i64::MAX } else { chosen.cluster.since_ms };
    let Some(competing) =
        points.conflicting_owner(id.owner, since_ms).and_then(|owner| points.for_owner(owner).kept.pop())
    else {
        return Ok(chosen);
    };
    Err(BackupError::invalid(format!(
        "Cluster {} continued to write restore points after cluster {} had taken over, as after a drill on a copy of the bucket. {advice}, and choose one with --cluster.",
        describe(backup_store, competing).await?.cluster_text(),
        chosen.cluster_text()
    )))
}
