//! The controller's side of a restore. Once the metadata names the point, whichever node is active completes it.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use coord::config::topic::tiering_epoch;
use coord::metadata::decide::{Decision, begin_restore, check_restorable, restore_metadata};
use coord::metadata::{Backup, MetadataImage, MetadataRecord, decode_entry};
use coord::remote::{Command, Report, Step};
use futures::{StreamExt, TryStreamExt, stream};
use storage::TopicIdPartition;
use storage::remote::codec::FormatError;
use storage::remote::{Archive, Point, PointId, RemoteError, backups};

use super::Refusal;
use super::steps::ask_all;
use crate::controller::ControllerError;
use crate::controller::commands::submit;
use crate::remote::state::Failure;
use crate::remote::{RemoteHost, catalog};

const LOGGER: &str = "broker::remote";

/// Partitions and other records in one entry of the metadata log.
const ENTRY_ITEMS: usize = 1_000;
const COMMANDS_AT_ONCE: usize = 64;

/// For so long the indexes of the packs are verified before a restore begins.
const INDEX_CHECK_TIME: std::time::Duration = std::time::Duration::from_secs(10);

/// What an operator asks for.
#[derive(Debug, Clone, Copy)]
pub struct RestoreOptions {
    /// Needed if the bucket has several.
    pub backup: Option<u64>,
    /// The point is the newest one that is not later.
    pub time_ms: i64,
    /// Whether it may be partial.
    pub allows_partial: bool,
    /// Skips the check that the original cluster has stopped.
    pub is_forced: bool,
    /// Whether this cluster has an authorizer.
    pub enforces_acls: bool,
    /// Changes nothing.
    pub validate_only: bool,
}

/// What a restore brings back.
#[derive(Debug, Clone)]
pub struct RestorePlan {
    /// The backup.
    pub backup: u64,
    /// The point.
    pub point: PointId,
    /// How many topics, other than internal ones.
    pub topics: usize,
    /// Those whose records were not uploaded.
    pub uncovered: Vec<String>,
    /// Those with partitions that a partial point has missed.
    pub partial: Vec<String>,
    /// Whether a dry run has found all chunks within its time.
    pub has_all_chunks: bool,
}

/// The points that can be restored, by backup.
pub async fn list_points(host: &impl RemoteHost) -> Result<BTreeMap<u64, Vec<PointId>>, Refusal> {
    let (bucket, mut all) = (host.remote().bucket()?, BTreeMap::new());
    for id in backups(bucket).await?.into_keys() {
        all.insert(id, Archive { bucket, id }.points().await?.kept);
    }
    all.retain(|_, points| !points.is_empty());
    Ok(all)
}

async fn load(archive: Archive<'_>, id: PointId) -> Result<(Point, MetadataImage), RemoteError> {
    let (point, mut image) = (archive.point(id).await?, MetadataImage::new());
    let replayed =
        decode_entry(&archive.metadata(&point)?).ok().and_then(|records| image.replay_all(&records).ok());
    replayed
        .map(|()| (point, image))
        .ok_or_else(|| RemoteError::Corrupt(archive.point_name(&id), FormatError::Content))
}

fn plan(backup: u64, point: &Point, image: &MetadataImage) -> RestorePlan {
    let topics = || image.topics().filter(|topic| !topic.is_internal());
    let partial: BTreeSet<_> =
        point.missed.iter().filter_map(|id| Some(image.topic_by_id(id.topic_id)?.name.to_string())).collect();
    let uncovered =
        topics().filter(|topic| !topic.is_uploaded()).map(|topic| topic.name.to_string()).collect();
    RestorePlan {
        backup,
        point: point.id,
        topics: topics().count(),
        uncovered,
        partial: partial.into_iter().collect(),
        has_all_chunks: false,
    }
}

async fn choose_backup(host: &impl RemoteHost, wanted: Option<u64>) -> Result<u64, Refusal> {
    let ids: Vec<_> =
        list_points(host).await?.into_keys().filter(|id| wanted.is_none_or(|wanted| wanted == *id)).collect();
    match (&ids[..], wanted) {
        ([id], _) => Ok(*id),
        ([], Some(id)) => Err(Refusal::invalid(format!("The bucket has no backup {id:016x}."))),
        ([], None) => Err(Refusal::invalid("The bucket has no restore points.")),
        _ => Err(Refusal::invalid(
            "The bucket has backups of several clusters. List them with 'brokerctl cluster restore-points', and choose one with --backup.",
        )),
    }
}

/// Whether clients have stored znodes. A mere session creates the tree too. No round may be in progress.
pub(super) async fn has_znodes<H: RemoteHost>(host: &Rc<H>) -> Result<bool, Failure> {
    if host.image().topic(coord::metadata::names::ZNODES_TOPIC).is_none() {
        return Ok(false);
    }
    survey(host).await?.has_znodes.ok_or_else(|| Failure::Step("the znode tree is unavailable".to_owned()))
}

async fn check_no_znodes<H: RemoteHost>(host: &Rc<H>) -> Result<(), Refusal> {
    match has_znodes(host).await? {
        true => Err(Refusal::invalid("A restore needs an empty cluster, but this one has znodes.")),
        false => Ok(()),
    }
}

/// What the brokers report before a round.
async fn survey<H: RemoteHost>(host: &Rc<H>) -> Result<Report, Failure> {
    let report =
        ask_all(host, &super::steps::active_brokers(&**host), host.random_bits(), Step::Prepare).await;
    report.error.clone().map_or(Ok(report), |error| Err(Failure::Step(error)))
}

/// Begins a restore, or describes the one in progress. Runs on the controller's shard.
pub async fn restore<H: RemoteHost>(host: Rc<H>, options: RestoreOptions) -> Result<RestorePlan, Refusal> {
    let (remote, bucket) = (host.remote(), host.remote().bucket()?);
    let _starting = remote.backup.starting.lock().await;
    let current = submit(&host, move |image, _| {
        if image.restoring().is_none() && !options.validate_only {
            check_restorable(image)?;
        }
        Ok(Decision::unchanged(image.backup().cloned()))
    });
    if let Some(Backup { id, restoring: Some(restoring), .. }) = current.await? {
        if options.backup.is_some_and(|wanted| wanted != id) || options.time_ms < restoring.point.time_ms {
            return Err(Refusal::invalid("The cluster is already being restored from another point."));
        }
        let (point, image) = load(Archive { bucket, id }, restoring.point).await?;
        return Ok(plan(id, &point, &image));
    }
    let archive = Archive { bucket, id: choose_backup(&*host, options.backup).await? };
    let points = archive.points().await?;
    let id = points.at(options.time_ms, options.allows_partial).ok_or_else(|| Refusal::invalid("The backup has no complete restore point at or before that time. See 'brokerctl cluster restore-points'."))?;
    let (point, image) = load(archive, id).await?;
    archive.check_packs(&point).await?;
    if options.validate_only {
        let epoch_of = |id: TopicIdPartition| {
            image
                .topic_by_id(id.topic_id)
                .filter(|topic| topic.is_tiered())
                .map(|topic| tiering_epoch(&topic.configs))
        };
        let checked = host
            .timeout(2 * INDEX_CHECK_TIME, archive.check_chunks(&point, remote.downloads()?, epoch_of))
            .await
            .transpose()?;
        return Ok(RestorePlan { has_all_chunks: checked.is_some(), ..plan(archive.id, &point, &image) });
    }
    host.timeout(INDEX_CHECK_TIME, archive.logs(&point, |_| false)).await.transpose()?;
    // Its collectors have marked the point's objects for deletion.
    if host.image().backup().is_some_and(|own| own.id == archive.id) {
        return Err(Refusal::invalid(
            "A cluster cannot restore its own backup. Start the nodes with empty data directories.",
        ));
    }
    check_no_znodes(&host).await?;
    if !options.enforces_acls && !image.security().acls.is_empty() {
        return Err(Refusal::invalid(
            "The restore point has ACLs, but this cluster has no authorizer and would ignore them.",
        ));
    }
    let age_ms = host.wall_clock_ms().0.saturating_sub(points.kept.last().unwrap_or(&id).time_ms);
    if age_ms / 2 < point.interval_ms.max(remote.settings.point_interval_ms) && !options.is_forced {
        return Err(Refusal::invalid(format!(
            "The newest restore point is only {} s old, so its cluster may still be running. A restore takes over that cluster's objects and stops its uploads. If it is gone, use --force.",
            age_ms / 1_000
        )));
    }
    let highest = backups(bucket).await?.get(&archive.id).map_or(id.owner, |highest| id.owner.max(*highest));
    // A failed attempt may still make its claim. That must not be higher than the claim of a later one.
    let confirm = |image: &MetadataImage| {
        check_restorable(image).map(|()| Decision {
            records: vec![MetadataRecord::NoOp],
            reply: image.cluster_id().as_u128() as u32,
        })
    };
    let owner = (highest | u64::from(u32::MAX))
        .saturating_add(1 + u64::from(submit(&host, move |image, _| confirm(image)).await?));
    archive.claim(owner).await?;
    if !archive.points().await?.kept.contains(&id) {
        return Err(Refusal::invalid("The restore point has just expired. Choose a later one."));
    }
    check_no_znodes(&host).await?;
    let (backup, next_producer_id) = (archive.id, image.next_producer_id());
    submit(&host, move |image, context| begin_restore(image, (backup, owner), id, next_producer_id, context))
        .await?;
    broker_log::info!(point = archive.point_name(&id), "restoring the cluster");
    Ok(plan(backup, &point, &image))
}

/// How far the restore is; busy until it is complete. For the controller's shard.
pub fn progress(host: &impl RemoteHost) -> Result<Report, Refusal> {
    if !host.metadata().is_active() {
        return Err(ControllerError::NotActive.into());
    }
    Ok(Report {
        is_busy: host.image().restoring().is_some(),
        ..host.remote().backup.progress.borrow().clone()
    })
}

/// Goes on with the restore until it is complete, or something fails.
pub(super) async fn drive<H: RemoteHost>(host: &Rc<H>) {
    if let Err(error) = Box::pin(complete(host)).await {
        broker_log::warn!(%error, "the restore has failed; retrying");
        host.remote().backup.progress.borrow_mut().error = Some(error.to_string());
    }
}

async fn complete<H: RemoteHost>(host: &Rc<H>) -> Result<(), Failure> {
    let Some(Backup { id, owner, sequence_base, restoring: Some(restoring) }) =
        host.image().backup().cloned()
    else {
        return Ok(());
    };
    let (point, saved) = load(Archive { bucket: host.remote().bucket()?, id }, restoring.point).await?;
    let (mut entry, mut items) = (Vec::new(), 0);
    let pinned = differing_defaults(host, &point, &saved).await?;
    for mut record in saved.snapshot() {
        if let MetadataRecord::Topic { name, configs, .. } = &mut record
            && !coord::metadata::names::is_internal(name)
        {
            // Of two values, the later one counts.
            configs.splice(..0, pinned.iter().cloned());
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
        let report = ask_all(host, &brokers, token, Step::Fill(offset)).await;
        host.remote().backup.progress.replace(report.clone());
        if let Some(error) = report.error {
            broker_log::warn!(error, "the restore is delayed; retrying");
            host.sleep(host.remote().settings.ticks(1)).await;
        } else if !report.is_busy {
            let discarded = stream::iter(&point.discarded)
                .map(|old| catalog::send(host, old.id, Command::Discard(old.generation)));
            discarded
                .buffered(COMMANDS_AT_ONCE)
                .try_for_each(async |_| Ok(()))
                .await
                .map_err(Failure::Catalog)?;
            let records = vec![MetadataRecord::Backup(Backup { id, owner, sequence_base, restoring: None })];
            submit(host, move |_, _| Ok(Decision { records, reply: () })).await?;
            broker_log::info!("the cluster is restored");
            break;
        }
    }
    Ok(())
}

/// The lost cluster's defaults that become configs of its topics, because these brokers would otherwise delete other records.
async fn differing_defaults<H: RemoteHost>(
    host: &Rc<H>,
    point: &Point,
    saved: &MetadataImage,
) -> Result<Vec<(String, String)>, Failure> {
    if saved.topics().all(|topic| host.image().topic(&topic.name).is_some()) {
        return Ok(Vec::new());
    }
    let own = survey(host).await?;
    let dynamic = saved.resource_configs(coord::config::ConfigResourceType::Broker, "");
    let differs = |(name, value): &(&str, &str)| {
        let mut own = own.topic_defaults.iter().filter_map(|entry| entry.split_once('='));
        own.any(|own| own.0 == *name && own.1 != *value) && !dynamic.contains_key(&format!("log.{name}"))
    };
    Ok(point
        .topic_defaults
        .iter()
        .filter_map(|entry| entry.split_once('='))
        .filter(differs)
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect())
}
