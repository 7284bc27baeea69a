//! The controller's side of a restore. Once the metadata names the point, whichever node is active completes it.

use std::collections::BTreeSet;
use std::rc::Rc;

use coord::metadata::decide::{Decision, begin_restore, check_restorable, restore_metadata};
use coord::metadata::{Backup, MetadataImage, MetadataRecord};
use coord::remote::{Command, Report, Step};
use futures::{StreamExt, TryStreamExt, stream};
use storage::remote::Point;

use super::points::{self, ChosenPoint, Selector};
use super::steps::ask_all;
use super::verify::{self, Depth};
use super::{Refusal, takeover};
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
#[derive(Debug, Clone)]
pub struct RestoreOptions {
    /// The point. If it may be partial, it may also lack whole packs.
    pub selector: Selector,
    /// Skips the check that the original cluster has stopped.
    pub is_forced: bool,
    /// Whether this cluster has an authorizer.
    pub enforces_acls: bool,
    /// The user who runs the restore, and keeps the current password. None for a node or the admin token.
    pub requester: Option<String>,
    /// Changes nothing.
    pub validate_only: bool,
}

/// What a restore brings back.
#[derive(Debug, Clone)]
pub struct RestorePlan {
    /// The point.
    pub point: ChosenPoint,
    /// How many topics, other than internal ones.
    pub topics: usize,
    /// Those whose records were not uploaded.
    pub uncovered: Vec<String>,
    /// Those with partitions that a partial point has missed.
    pub partial: Vec<String>,
    /// Whether a dry run has found all chunks within its time.
    pub has_all_chunks: bool,
}

fn plan(chosen: ChosenPoint, point: &Point, image: &MetadataImage) -> RestorePlan {
    let topics = || image.topics().filter(|topic| !topic.is_internal());
    let partial: BTreeSet<_> =
        point.missed.iter().filter_map(|id| Some(image.topic_by_id(id.topic_id)?.name.to_string())).collect();
    let uncovered =
        topics().filter(|topic| !topic.is_uploaded()).map(|topic| topic.name.to_string()).collect();
    RestorePlan {
        point: chosen,
        topics: topics().count(),
        uncovered,
        partial: partial.into_iter().collect(),
        has_all_chunks: false,
    }
}

/// Whether clients have stored znodes. A mere session creates the tree too. No round may be in progress.
pub(super) async fn has_znodes<H: RemoteHost>(host: &Rc<H>) -> Result<bool, Failure> {
    if host.image().topic(coord::names::ZNODES_TOPIC).is_none() {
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
    let (remote, RestoreOptions { selector, validate_only, .. }) = (host.remote(), options.clone());
    remote.bucket()?;
    let _starting = remote.backup.starting.lock().await;
    let current = submit(&host, move |image, _| {
        if image.restoring().is_none() && !validate_only {
            check_restorable(image)?;
        }
        Ok(Decision::unchanged(image.backup().cloned()))
    });
    if let Some(Backup { id, restoring: Some(restoring), .. }) = current.await? {
        let archive = remote.archive(id)?;
        let chosen = points::describe(archive, restoring.point).await?;
        let is_other = |cluster: &String| {
            *cluster != chosen.cluster.name && u64::from_str_radix(cluster, 16) != Ok(chosen.id.owner)
        };
        if selector.backup.is_some_and(|wanted| wanted != id)
            || selector.cluster.as_ref().is_some_and(is_other)
            || selector.time_ms < chosen.id.time_ms
        {
            return Err(Refusal::invalid("The cluster is already being restored from another point."));
        }
        let (point, image) = points::load(archive, restoring.point).await?;
        return Ok(plan(chosen, &point, &image));
    }
    let chosen = points::choose(&*host, &selector).await?;
    let (archive, id) = (remote.archive(chosen.backup)?, chosen.id);
    let (point, image) = points::load_chosen(archive, id).await?;
    if validate_only {
        let found = verify::findings(&*host, archive, (&point, &image), Depth::Listing);
        let found = host.timeout(2 * INDEX_CHECK_TIME, found).await.transpose()?;
        if let Some(first) = found.iter().flatten().next() {
            let text =
                format!("{}. 'brokerctl cluster verify' lists all that a restore would lack.", first.cause);
            return Err(Refusal(protocol::ErrorCode::KAFKA_STORAGE_ERROR, text));
        }
        return Ok(RestorePlan { has_all_chunks: found.is_some(), ..plan(chosen, &point, &image) });
    }
    let sizes = archive.pack_sizes().await?;
    let absent = point.packs.iter().find_map(|pack| archive.check_pack(&sizes, pack, pack.bytes()).err());
    let indexes = host.timeout(INDEX_CHECK_TIME, archive.logs(&point, |_| false)).await.transpose()?;
    if let Some(cause) =
        absent.or(indexes.and_then(|mut saved| saved.lost_packs.pop())).filter(|_| !selector.allows_partial)
    {
        let text = format!(
            "{cause}, so some partitions would lack an unknown number of records. Put it back, choose another point with --at, or restore the rest with --allow-partial."
        );
        return Err(Refusal(protocol::ErrorCode::KAFKA_STORAGE_ERROR, text));
    }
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
    if !options.is_forced {
        let newest =
            archive.points().await?.kept.into_iter().max_by_key(|newest| newest.time_ms).unwrap_or(id);
        takeover::check_stopped(&*host, &points::describe(archive, newest).await?, point.interval_ms)?;
    }
    // A failed attempt may still make its claim. That must not be higher than the claim of a later one.
    let confirm = |image: &MetadataImage| {
        check_restorable(image).map(|()| Decision {
            records: vec![MetadataRecord::NoOp],
            reply: image.cluster_id().as_u128() as u32,
        })
    };
    // The highest claim is read first, so that an attempt of a deposed controller cannot build on its successor's.
    let lowest = archive.next_owner(id.owner).await?;
    let owner = lowest.saturating_add(submit(&host, move |image, _| confirm(image)).await?.into());
    takeover::describe(&*host, archive, owner, true).await?;
    archive.claim(owner).await?;
    if !archive.points().await?.kept.contains(&id) {
        return Err(Refusal::invalid("The restore point has just expired. Choose a later one."));
    }
    check_no_znodes(&host).await?;
    let (backup, next_producer_id) = (archive.id, image.next_producer_id());
    let requester = options.requester.clone();
    submit(&host, move |image, context| {
        begin_restore(image, (backup, owner), id, next_producer_id, requester.as_deref(), context)
    })
    .await?;
    if let Some(user) = &options.requester
        && host
            .image()
            .security()
            .credentials
            .of(user)
            .any(|(mechanism, kept)| image.security().credentials.get(user, mechanism) != Some(kept))
    {
        broker_log::warn!(
            user = user.as_str(),
            "the user who runs the restore keeps a credential that is not in the restore point"
        );
    }
    broker_log::info!(point = archive.point_name(&id), "restoring the cluster");
    Ok(plan(chosen, &point, &image))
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
    let Some(Backup { id, owner, lease_epoch, restoring: Some(restoring) }) = host.image().backup().cloned()
    else {
        return Ok(());
    };
    let (point, saved) = points::load(host.remote().archive(id)?, restoring.point).await?;
    let (mut entry, mut items) = (Vec::new(), 0);
    let pinned = differing_defaults(host, &point, &saved).await?;
    for mut record in saved.snapshot() {
        if let MetadataRecord::Topic { name, configs, .. } = &mut record
            && !coord::names::is_internal(name)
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
            let records = vec![MetadataRecord::Backup(Backup { id, owner, lease_epoch, restoring: None })];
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
