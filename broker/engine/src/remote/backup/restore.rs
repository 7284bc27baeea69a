//! The controller's side of a cluster restore. Once the restore point is recorded in the metadata, any active
//! controller can complete the restore.

use std::collections::BTreeSet;
use std::rc::Rc;

use coord::metadata::decide::{Decision, begin_restore, check_restorable, restore_metadata};
use coord::metadata::{Backup, MetadataImage, MetadataRecord};
use coord::remote::{Command, Report, Step};
use futures::{StreamExt, TryStreamExt, stream};
use storage::data_dir::FormatVersion;
use storage::remote::RestorePoint;

use super::points::{self, ChosenPoint, Selector};
use super::steps::broadcast_step;
use super::verify::{self, Depth};
use super::{BackupError, takeover};
use crate::controller::ControllerError;
use crate::controller::commands::submit;
use crate::remote::state::TieringError;
use crate::remote::{RemoteHost, catalog};

const LOGGER: &str = "broker::remote";

/// The target size of a metadata log entry, in records. A topic record counts once per partition.
const ENTRY_ITEMS: usize = 1_000;
const CONCURRENT_COMMANDS_MAX: usize = 64;

/// The time limit for verifying the pack indexes before a restore begins. A dry run, which also lists the
/// chunks, has twice as long. A check that times out is skipped.
const INDEX_CHECK_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// The options of a cluster restore request.
#[derive(Debug, Clone)]
pub struct RestoreOptions {
    /// Selects the restore point. Allowing a partial point also allows missing packs.
    pub selector: Selector,
    /// Skips the check that the original cluster has stopped.
    pub is_forced: bool,
    /// Whether this cluster has an authorizer.
    pub enforces_acls: bool,
    /// The user who runs the restore, whose current password is kept. `None` for a node or the admin token.
    pub requester: Option<String>,
    /// Performs a dry run.
    pub validate_only: bool,
}

/// A summary of the data that a restore recovers.
#[derive(Debug, Clone)]
pub struct RestorePlan {
    pub point: ChosenPoint,
    /// The number of topics, excluding internal ones.
    pub topic_count: usize,
    /// The topics whose records were not uploaded.
    pub uncovered_topics: Vec<String>,
    /// The topics that have partitions missing from a partial point.
    pub partial_topics: Vec<String>,
    /// Whether a dry run found all chunks within its time limit.
    pub has_all_chunks: bool,
}

fn plan(chosen: ChosenPoint, point: &RestorePoint, image: &MetadataImage) -> RestorePlan {
    let topics = || image.topics().filter(|topic| !topic.is_internal());
    let partial_topics: BTreeSet<_> =
        point.missed.iter().filter_map(|id| Some(image.topic_by_id(id.topic_id)?.name.to_string())).collect();
    let uncovered_topics =
        topics().filter(|topic| !topic.is_upload_enabled()).map(|topic| topic.name.to_string()).collect();
    RestorePlan {
        point: chosen,
        topic_count: topics().count(),
        uncovered_topics,
        partial_topics: partial_topics.into_iter().collect(),
        has_all_chunks: false,
    }
}

/// Returns whether clients have stored znodes. The existence of `__znodes` is not sufficient, because opening
/// a session also creates it. Must not be called while a restore point round is in progress.
pub(super) async fn has_znodes<H: RemoteHost>(host: &Rc<H>) -> Result<bool, TieringError> {
    if host.image().topic(coord::names::ZNODES_TOPIC).is_none() {
        return Ok(false);
    }
    collect_reports(host)
        .await?
        .has_znodes
        .ok_or_else(|| TieringError::Step("the znode tree is unavailable".to_owned()))
}

async fn check_no_znodes<H: RemoteHost>(host: &Rc<H>) -> Result<(), BackupError> {
    match has_znodes(host).await? {
        true => Err(BackupError::invalid("A restore needs an empty cluster, but this one has znodes.")),
        false => Ok(()),
    }
}

/// Sends `Step::Prepare` to all active brokers and returns their merged report.
async fn collect_reports<H: RemoteHost>(host: &Rc<H>) -> Result<Report, TieringError> {
    let report =
        broadcast_step(host, &super::steps::active_brokers(&**host), host.random_bits(), Step::Prepare).await;
    report.error.clone().map_or(Ok(report), |error| Err(TieringError::Step(error)))
}

/// Begins a restore, or describes the one in progress. Runs on the controller's shard.
pub async fn restore<H: RemoteHost>(
    host: Rc<H>,
    options: RestoreOptions,
) -> Result<RestorePlan, BackupError> {
    let (remote, RestoreOptions { selector, validate_only, .. }) = (host.remote(), options.clone());
    remote.bucket()?;
    let _starting = remote.backup.start_lock.lock().await;
    let current = submit(&host, move |image, _| {
        if image.restoring().is_none() && !validate_only {
            check_restorable(image)?;
        }
        Ok(Decision::unchanged(image.backup().cloned()))
    });
    if let Some(Backup { id, restoring: Some(restoring), .. }) = current.await? {
        let backup_store = remote.backup_store(id)?;
        let chosen = points::describe(backup_store, restoring.point).await?;
        let is_other_cluster = |cluster: &String| {
            *cluster != chosen.cluster.name && u64::from_str_radix(cluster, 16) != Ok(chosen.id.owner)
        };
        if selector.backup.is_some_and(|wanted| wanted != id)
            || selector.cluster.as_ref().is_some_and(is_other_cluster)
            || selector.time_ms < chosen.id.time_ms
        {
            return Err(BackupError::invalid("The cluster is already being restored from another point."));
        }
        let (point, image) = points::load(backup_store, restoring.point).await?;
        return Ok(plan(chosen, &point, &image));
    }
    let chosen = points::choose(&*host, &selector).await?;
    let (backup_store, id) = (remote.backup_store(chosen.backup)?, chosen.id);
    let (point, image) = points::load_chosen(backup_store, id).await?;
    if validate_only {
        let findings = verify::collect_findings(&*host, backup_store, (&point, &image), Depth::Listing);
        let findings = host.timeout(2 * INDEX_CHECK_TIMEOUT, findings).await.transpose()?;
        if let Some(first) = findings.iter().flatten().next() {
            let text =
                format!("{}. 'brokerctl cluster verify' lists all that a restore would lack.", first.cause);
            return Err(BackupError(protocol::ErrorCode::KAFKA_STORAGE_ERROR, text));
        }
        return Ok(RestorePlan { has_all_chunks: findings.is_some(), ..plan(chosen, &point, &image) });
    }
    let sizes = backup_store.pack_sizes().await?;
    let pack_error =
        point.packs.iter().find_map(|pack| backup_store.check_pack(&sizes, pack, pack.bytes()).err());
    let indexes =
        host.timeout(INDEX_CHECK_TIMEOUT, backup_store.logs(&point, |_| false)).await.transpose()?;
    if let Some(cause) = pack_error
        .or(indexes.and_then(|mut saved| saved.lost_packs.pop()))
        .filter(|_| !selector.allows_partial)
    {
        let text = format!(
            "{cause}, so some partitions would lack an unknown number of records. Put it back, choose another point with --at, or restore the rest with --allow-partial."
        );
        return Err(BackupError(protocol::ErrorCode::KAFKA_STORAGE_ERROR, text));
    }
    // This cluster's garbage collectors may already have marked the point's objects for deletion.
    if host.image().backup().is_some_and(|own| own.id == backup_store.id) {
        return Err(BackupError::invalid(
            "A cluster cannot restore its own backup. Start the nodes with empty data directories.",
        ));
    }
    check_no_znodes(&host).await?;
    if !options.enforces_acls && !image.security().acls.is_empty() {
        return Err(BackupError::invalid(
            "The restore point has ACLs, but this cluster has no authorizer and would ignore them.",
        ));
    }
    if !image.mirrors().is_empty() && host.image().format_version() < FormatVersion::V3 {
        return Err(BackupError::invalid(
            "The restore point has mirrors, which need format version 3; see 'brokerctl cluster finalize'.",
        ));
    }
    if !options.is_forced {
        let newest =
            backup_store.points().await?.kept.into_iter().max_by_key(|newest| newest.time_ms).unwrap_or(id);
        takeover::check_stopped(&*host, &points::describe(backup_store, newest).await?, point.interval_ms)?;
    }
    // Take the low bits of the owner id from the cluster id, not at random: a failed attempt may still write
    // its ownership claim, which must not exceed that of a later attempt.
    let confirm = |image: &MetadataImage| {
        check_restorable(image).map(|()| Decision {
            records: vec![MetadataRecord::NoOp],
            reply: image.cluster_id().as_u128() as u32,
        })
    };
    // Read the highest claim before confirming leadership, so that a former controller cannot derive its
    // owner id from its successor's claim.
    let lowest = backup_store.next_owner(id.owner).await?;
    let owner = lowest.saturating_add(submit(&host, move |image, _| confirm(image)).await?.into());
    takeover::write_cluster_info(&*host, backup_store, owner, true).await?;
    backup_store.claim(owner).await?;
    if !backup_store.points().await?.kept.contains(&id) {
        return Err(BackupError::invalid("The restore point has just expired. Choose a later one."));
    }
    check_no_znodes(&host).await?;
    let (backup, next_producer_id) = (backup_store.id, image.next_producer_id());
    let requester = options.requester.clone();
    submit(&host, move |image, context| {
        begin_restore(image, (backup, owner), id, next_producer_id, requester.as_deref(), context)
    })
    .await?;
    if let Some(user) = &options.requester
        && host.image().security().credentials.for_user(user).any(|(mechanism, credential)| {
            image.security().credentials.get(user, mechanism) != Some(credential)
        })
    {
        broker_log::warn!(
            user = user.as_str(),
            "the user who runs the restore keeps a credential that is not in the restore point"
        );
    }
    broker_log::info!(point = backup_store.point_name(&id), "restoring the cluster");
    Ok(plan(chosen, &point, &image))
}

/// Returns the progress of the restore, with `is_busy` set until it is complete. Runs on the controller's
/// shard.
pub fn progress(host: &impl RemoteHost) -> Result<Report, BackupError> {
    if !host.metadata().is_active() {
        return Err(ControllerError::NotActive.into());
    }
    Ok(Report {
        is_busy: host.image().restoring().is_some(),
        ..host.remote().backup.progress.borrow().clone()
    })
}

/// Drives the restore until it completes or fails.
pub(super) async fn drive<H: RemoteHost>(host: &Rc<H>) {
    if let Err(error) = Box::pin(run_to_completion(host)).await {
        broker_log::warn!(%error, "the restore has failed; retrying");
        host.remote().backup.progress.borrow_mut().error = Some(error.to_string());
    }
}

async fn run_to_completion<H: RemoteHost>(host: &Rc<H>) -> Result<(), TieringError> {
    let Some(Backup { id, owner, lease_epoch, restoring: Some(restoring) }) = host.image().backup().cloned()
    else {
        return Ok(());
    };
    let (point, saved) = points::load(host.remote().backup_store(id)?, restoring.point).await?;
    let (mut entry, mut items) = (Vec::new(), 0);
    let pinned_defaults = differing_defaults(host, &point, &saved).await?;
    for mut record in saved.with_mirrors_suspended().snapshot() {
        if let MetadataRecord::Topic { name, configs, .. } = &mut record
            && !coord::names::is_internal(name)
        {
            // Later entries win, so the topic's own configs override these defaults.
            configs.splice(..0, pinned_defaults.iter().cloned());
        }
        items += match &record {
            MetadataRecord::Topic { partitions, .. } => partitions.len(),
            MetadataRecord::SnapshotEnd { .. } => ENTRY_ITEMS,
            _ => 1,
        };
        entry.push(record);
        if items >= ENTRY_ITEMS {
            let records = std::mem::take(&mut entry);
            submit(host, move |image, context| restore_metadata(image, records, context)).await?;
            items = 0;
        }
    }
    let (token, offset) = (host.random_bits(), host.image().next_offset());
    while host.metadata().is_active() && !host.is_closing() {
        let brokers: Vec<_> = host.image().brokers().map(|broker| broker.id).collect();
        let report = broadcast_step(host, &brokers, token, Step::Fill(offset)).await;
        host.remote().backup.progress.replace(report.clone());
        if let Some(error) = report.error {
            broker_log::warn!(error, "the restore is delayed; retrying");
            host.sleep(host.remote().settings.ticks(1)).await;
        } else if !report.is_busy {
            let discarded = stream::iter(&point.discarded)
                .map(|old| catalog::send(host, old.id, Command::Discard(old.generation)));
            discarded
                .buffered(CONCURRENT_COMMANDS_MAX)
                .try_for_each(async |_| Ok(()))
                .await
                .map_err(TieringError::Catalog)?;
            let records = vec![MetadataRecord::Backup(Backup { id, owner, lease_epoch, restoring: None })];
            submit(host, move |_, _| Ok(Decision { records, reply: () })).await?;
            broker_log::info!("the cluster is restored");
            break;
        }
    }
    Ok(())
}

/// Returns the original cluster's topic defaults that differ from this cluster's. They are pinned as topic
/// configs, because the brokers would otherwise delete different records.
async fn differing_defaults<H: RemoteHost>(
    host: &Rc<H>,
    point: &RestorePoint,
    saved: &MetadataImage,
) -> Result<Vec<(String, String)>, TieringError> {
    if saved.topics().all(|topic| host.image().topic(&topic.name).is_some()) {
        return Ok(Vec::new());
    }
    let report = collect_reports(host).await?;
    let dynamic = saved.resource_configs(coord::config::ConfigResourceType::Broker, "");
    let differs = |(name, value): &(&str, &str)| {
        let mut current = report.topic_defaults.iter().filter_map(|entry| entry.split_once('='));
        current.any(|current| current.0 == *name && current.1 != *value)
            && !dynamic.contains_key(&format!("log.{name}"))
    };
    Ok(point
        .topic_defaults
        .iter()
        .filter_map(|entry| entry.split_once('='))
        .filter(differs)
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect())
}
