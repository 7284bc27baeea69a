//! Takeover of a backup, by a restore or by `cluster reclaim`.
//!
//! The new owner keeps the points of earlier owners (*predecessors*) for `remote_quarantine_ms`. Chunks that
//! those points may need are not deleted in the meantime, so a predecessor can reclaim the backup, and its
//! topics can be restored.

use std::rc::Rc;

use coord::metadata::decide::Decision;
use coord::metadata::decide::mirrors::suspend_mirrors;
use coord::metadata::{Backup, MetadataRecord};
use storage::remote::{BackupStore, ClusterInfo, RemoteError, RestorePoints};

use super::points::{self, ChosenPoint};
use super::{BackupError, lease};
use crate::controller::commands::submit;
use crate::remote::state::{TieringError, validated_now_ms};
use crate::remote::{RemoteHost, collector, probe};

const LOGGER: &str = "broker::remote";

/// The effects of a reclaim.
#[derive(Debug, Clone, Default)]
pub struct ReclaimPlan {
    /// Whether another cluster has taken over. Otherwise, this cluster's disks are older than the bucket.
    pub is_takeover: bool,
    /// The newest point of the cluster that the reclaim fences, if any.
    pub fenced_point: Option<ChosenPoint>,
    /// The tiered topics in `fenced_point` that are unknown to this cluster.
    pub unknown_topics: Vec<String>,
    /// Whether this cluster's points have already been deleted, and possibly some of its chunks too.
    pub has_lost_points: bool,
}

/// Stores the description of `owner` in the bucket.
pub(super) async fn write_cluster_info(
    host: &impl RemoteHost,
    backup_store: BackupStore<'_>,
    owner: u64,
    is_restored: bool,
) -> Result<(), RemoteError> {
    let (settings, now_ms) = (&host.remote().settings, host.wall_clock_ms().0);
    let name =
        settings.cluster_name.clone().unwrap_or_else(|| protocol::uuid_text(host.image().cluster_id()));
    let info = ClusterInfo {
        name,
        host: settings.host_name.clone(),
        since_ms: now_ms.max(validated_now_ms(host)),
        is_restored,
    };
    backup_store.put_cluster_info(owner, &info, now_ms).await
}

/// Fails if the cluster that wrote the backup's newest point may still be running, because that point is less
/// than two intervals old.
pub(super) fn check_stopped(
    host: &impl RemoteHost,
    newest: &ChosenPoint,
    interval_ms: i64,
) -> Result<(), BackupError> {
    let age_ms = host.wall_clock_ms().0.saturating_sub(newest.id.time_ms);
    if age_ms / 2 >= interval_ms.max(host.remote().settings.point_interval_ms) {
        return Ok(());
    }
    Err(BackupError::invalid(format!(
        "The newest restore point is only {} s old, so its cluster, {}, may still be running. This command takes over that cluster's objects and stops its uploads. To do so, use --force.",
        age_ms / 1_000,
        newest.cluster_text()
    )))
}

/// Makes this cluster the current owner of its backup again. Runs on the controller's shard.
pub async fn reclaim<H: RemoteHost>(
    host: Rc<H>,
    is_forced: bool,
    validate_only: bool,
) -> Result<ReclaimPlan, BackupError> {
    let _starting = host.remote().backup.start_lock.lock().await;
    let backup = submit(&host, |image, _| Ok(Decision::unchanged(image.backup().cloned()))).await?;
    let backup = backup.filter(|backup| backup.restoring.is_none());
    let backup =
        backup.ok_or_else(|| BackupError::invalid("The cluster has no backup, or is being restored."))?;
    let is_takeover = match lease::check(&host, &backup).await {
        Ok(_) => return Err(BackupError::invalid("The cluster is the current owner of its backup.")),
        Err(TieringError::Bucket(RemoteError::Superseded(_))) => true,
        Err(TieringError::Bucket(RemoteError::Outdated(_))) => false,
        Err(error) => return Err(error.into()),
    };
    let backup_store = host.remote().backup_store(backup.id)?;
    let points = backup_store.points().await?;
    let has_lost_points =
        is_takeover && points.for_owner(backup.owner).kept.is_empty() && !points.kept.is_empty();
    let mut plan = ReclaimPlan { is_takeover, has_lost_points, ..ReclaimPlan::default() };
    if let Some(id) = points.kept.last().copied().filter(|id| !is_takeover || id.owner > backup.owner) {
        let other = points::describe(backup_store, id).await?;
        // Ignore errors: the point is only informational, and may need a key that this cluster lacks.
        let loaded = points::load(backup_store, id).await.ok();
        if !is_forced && !validate_only {
            check_stopped(&*host, &other, loaded.as_ref().map_or(0, |(point, _)| point.interval_ms))?;
        }
        let image = host.image();
        let saved = loaded.iter().flat_map(|(_, saved)| saved.topics()).filter(|topic| topic.is_tiered());
        let unknown =
            saved.filter(|topic| image.topic_by_id(topic.id).is_none() && !image.is_deleted(topic.id));
        plan.unknown_topics = unknown.map(|topic| topic.name.to_string()).collect();
        plan.fenced_point = Some(other);
    }
    if validate_only {
        return Ok(plan);
    }
    let owner = backup_store.next_owner(backup.owner).await?.saturating_add(host.random_bits() >> 32);
    write_cluster_info(&*host, backup_store, owner, false).await?;
    backup_store.claim(owner).await?;
    let mut records = vec![MetadataRecord::Backup(Backup { owner, lease_epoch: 0, ..backup })];
    submit(&host, move |image, _| {
        if !is_takeover {
            records.extend(suspend_mirrors(image));
        }
        Ok(Decision { records, reply: () })
    })
    .await?;
    host.remote().probe_signal.wake();
    broker_log::warn!(owner = format!("{owner:016x}"), "an operator has reclaimed the backup");
    Ok(plan)
}

/// Deletes the points and packs of earlier owners once the takeover is final.
pub(super) async fn expire_predecessors<H: RemoteHost>(
    host: &Rc<H>,
    backup: &Backup,
    points: &RestorePoints,
) -> Result<(), TieringError> {
    let backup_store = host.remote().backup_store(backup.id)?;
    // The first owner, whose id fits in 32 bits, has no predecessors.
    if backup.owner >> 32 == 0 {
        return Ok(());
    }
    if !points.has_predecessor(backup.owner) {
        // Check ownership after the listing, as the collector does for chunks.
        probe::check_current_owner(host).await?;
        return collector::delete(&**host, backup_store.objects_of_earlier_owners(backup.owner).await?).await;
    }
    let expired_before_ms = validated_now_ms(&**host).saturating_sub(host.remote().settings.quarantine_ms);
    if backup_store.cluster_info(backup.owner).await?.is_some_and(|info| info.since_ms <= expired_before_ms) {
        probe::check_current_owner(host).await?;
        for ids in [&points.expired, &points.kept] {
            let earlier = ids.iter().filter(|id| id.owner < backup.owner);
            collector::delete(&**host, earlier.map(|id| backup_store.point_name(id)).collect()).await?;
        }
    }
    Ok(())
}
