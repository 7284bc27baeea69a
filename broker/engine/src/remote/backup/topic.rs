//! Restores one topic from a restore point into the running cluster. Like a clone, it gets a new id and
//! shares the original's chunks.
//!
//! The restore imports the manifests and then checks that the point is still retained. The garbage collector
//! lists the points before it reads the catalog, so either it sees the manifests or the restore sees that the
//! point has expired.

use std::rc::Rc;

use coord::metadata::decide::{self, Decision};
use coord::metadata::{MetadataImage, TopicImage};
use coord::remote::Command;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use storage::data_dir::FormatVersion;
use storage::remote::{BackupStore, Manifest, RestorePoint, SavedLogs, clone_family_id};
use storage::{LeaderEpoch, TopicIdPartition};
use uuid::Uuid;

use super::points::{self, ChosenPoint};
use super::tail::Tail;
use super::verify::{Depth, Finding, Verifier};
use super::{BackupError, lease};
use crate::controller::commands::submit;
use crate::remote::state::TieringError;
use crate::remote::{RemoteHost, catalog};

const LOGGER: &str = "broker::remote";
const CONCURRENT_IMPORTS_MAX: usize = 8;

/// The options of a topic restore request.
#[derive(Debug, Clone)]
pub struct TopicRestoreOptions {
    /// The topic's name in the point.
    pub source: String,
    /// The name of the restored topic.
    pub name: String,
    /// Restricts the search to the points of the named cluster.
    pub cluster: Option<String>,
    /// Selects the newest point at or before this time that contains the topic.
    pub time_ms: i64,
    /// Performs a dry run.
    pub validate_only: bool,
}

/// The result of a topic restore.
#[derive(Debug, Clone)]
pub struct RestoredTopic {
    pub point: ChosenPoint,
    /// The id of the new topic.
    pub id: Uuid,
    pub partition_count: usize,
    /// The total number of offsets in all partitions.
    pub offset_count: i64,
    /// The records that cannot be restored.
    pub findings: Vec<Finding>,
}

/// Starts or polls the job that restores a topic. Returns `None` while it is running. Runs on the
/// controller's shard.
pub async fn restore_topic<H: RemoteHost>(
    host: Rc<H>,
    token: u64,
    options: TopicRestoreOptions,
) -> Result<Option<RestoredTopic>, BackupError> {
    let shard = Rc::clone(&host);
    let job = |_| async move { restore(&shard, &options).await }.boxed_local();
    Ok(host.remote().backup.topic_restores.poll(&*host, token, job).await?.0)
}

async fn restore<H: RemoteHost>(
    host: &Rc<H>,
    options: &TopicRestoreOptions,
) -> Result<RestoredTopic, BackupError> {
    host.remote().bucket()?;
    let image = host.image();
    if image.format_version() < FormatVersion::V3 {
        return Err(BackupError::invalid(
            "Restoring a topic needs format version 3; see 'brokerctl cluster finalize'.",
        ));
    } else if image.topic(&options.name).is_some() {
        return Err(BackupError::invalid(format!(
            "Topic {} exists. Restore it under another name with --as.",
            options.name
        )));
    }
    let backup = image.backup().filter(|backup| backup.restoring.is_none()).cloned();
    drop(image);
    let backup = backup
        .ok_or_else(|| BackupError::invalid("The cluster has no restore points, or is being restored."))?;
    let backup_store = host.remote().backup_store(backup.id)?;
    let (point, image, source) =
        find_point(backup_store, lease::check(host, &backup).await?.1, options).await?;
    let id = Uuid::from_u64_pair(clone_family_id(source.id), host.random_bits());
    let create = |epoch: LeaderEpoch, validate_only: bool| {
        let (source, name) = (source.clone(), options.name.clone());
        submit(host, move |image, context| {
            let decision = decide::clone_topic(image, &source, (id, &name), epoch, context)?;
            Ok(if validate_only { Decision::unchanged(()) } else { decision })
        })
    };
    create(LeaderEpoch(0), true).await?;

    let saved = backup_store.logs(&point, |id| id.topic_id == source.id).await?;
    let ids: Vec<_> =
        source.indexed_partitions().map(|(index, _)| TopicIdPartition::new(source.id, index)).collect();
    if let Some(absent) = ids.iter().find(|id| saved.logs.get(id).is_none_or(|log| log.manifest.is_none())) {
        let cause = saved.lost_packs.first().map(|cause| format!(": {cause}")).unwrap_or_default();
        let text = format!(
            "The restore point lacks partition {}{cause}. Choose an earlier one with --at {}.",
            absent.partition,
            point.id.time_ms - 1
        );
        return Err(BackupError::invalid(text));
    }
    let mut findings =
        Verifier { host: &**host, backup_store, image: &image, depth: Depth::Listing }.run(&saved).await?;
    if !options.validate_only {
        let imports = stream::iter(&ids)
            .map(|source_id| import(host, (backup_store, &point, &saved), (&source, *source_id), id));
        let imported: Vec<_> = imports.buffered(CONCURRENT_IMPORTS_MAX).try_collect().await?;
        if !backup_store.points().await?.kept.contains(&point.id) {
            return Err(BackupError::invalid("The restore point has just expired."));
        }
        let last_epoch = imported
            .iter()
            .filter_map(|(epoch, _)| *epoch)
            .chain(source.partitions.iter().map(|state| state.leader_epoch))
            .max();
        create(LeaderEpoch(last_epoch.map_or(0, |epoch| epoch.0.saturating_add(1))), false).await?;
        let lost: Vec<_> =
            imported.into_iter().flat_map(|(_, lost)| lost).filter(|lost| !findings.contains(lost)).collect();
        findings.extend(lost);
        broker_log::info!(
            topic = options.name,
            point = backup_store.point_name(&point.id),
            "restored a topic"
        );
    }
    let offset_counts =
        saved.logs.values().filter_map(|log| Some(log.end.0 - log.manifest.as_ref()?.log_start.0));
    let point = points::describe(backup_store, point.id).await?;
    Ok(RestoredTopic { point, id, partition_count: ids.len(), offset_count: offset_counts.sum(), findings })
}

/// Finds the newest point that has all partitions of the topic, preferring the points of the latest owner.
async fn find_point(
    backup_store: BackupStore<'_>,
    mut points: storage::remote::RestorePoints,
    options: &TopicRestoreOptions,
) -> Result<(RestorePoint, MetadataImage, TopicImage), BackupError> {
    if let Some(cluster) = &options.cluster {
        let owners = points::owners_named(backup_store, &points, cluster).await?;
        points.kept.retain(|id| owners.contains(&id.owner));
    }
    for id in points.kept.iter().rev().filter(|id| id.time_ms <= options.time_ms) {
        let (point, image) = match points::load(backup_store, *id).await {
            Err(error) if error.is_damage() => continue,
            loaded => loaded?,
        };
        let Some(topic) = image.topic(&options.source).map(|topic| TopicImage::clone(topic)) else {
            continue;
        };
        if !topic.is_tiered() {
            return Err(BackupError::invalid(format!(
                "Topic {} was not tiered, so the restore point lacks its records.",
                topic.name
            )));
        } else if point.missed.iter().all(|missed| missed.topic_id != topic.id) {
            return Ok((point, image, topic));
        }
    }
    let text = format!(
        "No restore point at or before that time has topic {}. See 'brokerctl cluster restore-points'.",
        options.source
    );
    Err(BackupError(protocol::ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, text))
}

/// Stores the manifest of one partition of the new topic. Returns its last leader epoch and the ranges lost
/// to damaged packs.
async fn import<H: RemoteHost>(
    host: &Rc<H>,
    (backup_store, point, saved): (BackupStore<'_>, &RestorePoint, &SavedLogs),
    (source, source_id): (&TopicImage, TopicIdPartition),
    topic_id: Uuid,
) -> Result<(Option<LeaderEpoch>, Vec<Finding>), TieringError> {
    let (log, id) = (&saved.logs[&source_id], TopicIdPartition { topic_id, ..source_id });
    let original = log.manifest.as_ref().expect("the caller checked that the manifest exists");
    let mut manifest =
        original.descendant(Manifest::new_generation(original.tiering_epoch, host.random_bits()));
    let tail = Tail { backup: backup_store.id, point, sizes: &saved.sizes, saved: log };
    let uploaded = tail.upload(&**host, id, &manifest, None, None).await?;
    uploaded.entries.iter().for_each(|entry| manifest.push(entry));
    let lost = uploaded.entries.iter().map(|entry| entry.extent).filter(|extent| extent.is_lost());
    let findings = lost
        .zip(uploaded.causes)
        .map(|(lost, cause)| Finding::new(&source.name, source_id, lost.start..lost.end, cause))
        .collect();
    let last_epoch = manifest.last_epoch;
    catalog::send(host, id, Command::Import(manifest)).await.map_err(TieringError::Catalog)?;
    Ok((last_epoch, findings))
}
