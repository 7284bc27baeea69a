//! The controller's side of a round, which creates one restore point.
//!
//! The round pauses the transaction coordinators, *cuts* (records the high watermarks of) the consumer
//! offsets, znode and schema logs, and then cuts the data logs. Committed offsets are therefore never ahead
//! of the records, and a committing transaction has all of its records. An entry in the metadata log then
//! proves that no leader changed during the round.

use std::collections::BTreeSet;
use std::rc::Rc;

use broker_runtime::join_all;
use bytes::Bytes;
use coord::metadata::decide::{Decision, tier_all_topics};
use coord::metadata::{Backup, MetadataImage, MetadataRecord, encode_entry};
use coord::names::TRANSACTION_STATE_TOPIC;
use coord::planted::PlantedBug;
use coord::remote::{Leadership, PackRequest, Report, Step};
use coord::types::BrokerId;
use storage::TopicIdPartition;
use storage::remote::{BackupStore, PackId, RestorePoint, RestorePointId, RestorePoints};

use super::cuts::is_packed_internal_topic;
use super::lease::{self, term};
use super::steps::{active_brokers, broadcast_step, send_step};
use super::takeover;
use crate::controller::commands::submit;
use crate::remote::state::{TieringError, validated_now_ms};
use crate::remote::{RemoteHost, collector, probe, quarantine};

const LOGGER: &str = "broker::remote";

/// The initial limit on how long the coordinators stay paused. Doubles with each retry, up to
/// `ATTEMPTS_BEFORE_PARTIAL` times.
const PAUSE_TIMEOUT_MS: u32 = 100;
/// The number of failed attempts after which a partial point is accepted, unless the newest complete point is
/// another owner's.
pub(super) const ATTEMPTS_BEFORE_PARTIAL: u32 = 4;
/// The number of expired points that must accumulate before they are deleted.
const EXPIRED_POINTS_BATCH: usize = 4;

/// Runs one round and writes its restore point.
pub(super) async fn run<H: RemoteHost>(
    host: &Rc<H>,
    backup: &Backup,
    attempt: u32,
) -> Result<(), TieringError> {
    let (remote, owner, term_at_start) = (host.remote(), backup.owner, term(&**host));
    let backup_store = remote.backup_store(backup.id)?;
    let (_, points) = lease::check(host, backup).await?;
    let (token, brokers) = (host.random_bits(), active_brokers(&**host));
    // `Prepare` also opens the links to the brokers, which would take too long during the pause.
    let prepared =
        join_all(brokers.iter().map(async |node| match probe::check_shared_bucket(&**host, &[*node]) {
            Ok(()) => send_step(host, *node, token, &Step::Prepare).await,
            Err(error) => Report::failed(error),
        }))
        .await;
    let nodes: Vec<_> = brokers
        .into_iter()
        .zip(&prepared)
        .filter(|(_, report)| report.error.is_none())
        .map(|(node, _)| node)
        .collect();
    let has_same_key = |report: &Report| {
        report.key_sample.as_ref().map_or(backup_store.bucket.encrypt(b"").is_none(), |sample| {
            backup_store.bucket.decrypt(sample).is_some()
        })
    };
    if !prepared.iter().filter(|report| report.error.is_none()).all(has_same_key) {
        return Err(TieringError::Step("the nodes have different keys in restore_point_key_file".to_owned()));
    }
    // A partial point falls back on the same owner's earlier points. If only a previous owner has a complete
    // point, that point is preferable to a partial one.
    let has_fallback = points.at(i64::MAX, false).is_none_or(|id| id.owner == owner);
    let allows_partial = attempt >= ATTEMPTS_BEFORE_PARTIAL && has_fallback;
    let (mut cuts, paused) =
        cut_logs(host, &nodes, token, PAUSE_TIMEOUT_MS << attempt.min(ATTEMPTS_BEFORE_PARTIAL)).await;
    let time_ms = host.wall_clock_ms().0;
    cuts = prepared.into_iter().fold(Report::default(), Report::merge).merge(cuts).merge(paused.clone());
    let image = commit_barrier(host).await?;
    let checked = check_complete(&image, &cuts, allows_partial)
        .and_then(|_| (term(&**host) == term_at_start).then_some(()).ok_or(TieringError::Outdated));
    if checked.is_err() {
        broadcast_step(host, &nodes, token, Step::Abandon).await;
        return checked;
    }

    let metadata_offset = image.next_offset();
    let lease_epoch =
        image.backup().filter(|known| known.owner == owner).ok_or(TieringError::Outdated)?.lease_epoch;
    let (sequence, number) = (lease_epoch.saturating_add(metadata_offset as u64), points.next_number(owner));
    let repacks_all = number == 1 || !remote.backup.damaged_packs.borrow().is_empty();
    let pack_step =
        Step::Pack(PackRequest { backup: backup.id, owner, sequence, metadata_offset, repacks_all });
    let mut packed = Report::busy();
    while packed.is_busy {
        packed = broadcast_step(host, &nodes, token, pack_step.clone()).await;
    }
    // A cut whose report timed out may have been made out of order.
    let in_order: BTreeSet<_> = cuts.logs.into_iter().collect();
    packed.logs.retain(|log| in_order.contains(log));
    let saved = Report { error: cuts.error, ..paused }.merge(packed);
    let missed = check_complete(&image, &saved, allows_partial)?;

    check_packs(&**host, backup_store, &saved.packs).await?;

    let unknown_end_partitions = find_unknown_end_partitions(&image, &saved);
    let oldest_kept = points.oldest_needed(owner, expired_before_ms(&**host));
    let id = RestorePointId { owner, sequence, number, oldest_kept, time_ms, is_complete: missed.is_empty() };
    let snapshot = Bytes::from(host.offload(move || encode_entry(&image.snapshot())).await);
    let encrypted = backup_store.bucket.encrypt(&snapshot);
    let point = RestorePoint {
        id,
        packs: saved.packs,
        committing: saved.committing,
        missed,
        unknown_end_partitions,
        discarded: saved.discarded,
        topic_defaults: cuts.topic_defaults,
        interval_ms: remote.settings.point_interval_ms,
        is_encrypted: encrypted.is_some(),
        metadata: encrypted.unwrap_or(snapshot),
    };
    backup_store.put_point(&point).await?;
    if !id.is_complete {
        broker_log::warn!(
            missed_partitions = point.missed.len(),
            cause = saved.error,
            "the restore point is partial"
        );
    }
    if let Err(error) = delete_expired(host, backup, &points).await {
        remote.record_failure(host.now_ms(), "deleting restore points", &error);
    }
    if remote
        .backup
        .last_unknown_topic_search_ms
        .get()
        .is_none_or(|at_ms| host.now_ms() - at_ms >= remote.settings.sweep_interval_ms)
    {
        remote.backup.last_unknown_topic_search_ms.set(Some(host.now_ms()));
        if let Err(error) = quarantine::report_unknown_topics(&**host).await {
            remote.record_failure(host.now_ms(), "listing topics", &error);
        }
    }
    Ok(())
}

/// Fails if the point would reference a damaged pack. The next round then repacks all logs.
async fn check_packs(
    host: &impl RemoteHost,
    backup_store: BackupStore<'_>,
    packs: &[PackId],
) -> Result<(), TieringError> {
    let (sizes, mut result) = (backup_store.pack_sizes().await?, Ok(()));
    let mut damaged = host.remote().backup.damaged_packs.borrow_mut();
    damaged.retain(|known| packs.contains(known));
    for pack in packs {
        if let Err(error) = backup_store.check_pack(&sizes, pack, pack.bytes()) {
            damaged.insert(*pack);
            result = Err(error);
        }
    }
    result.inspect_err(|error| {
        host.remote().record_failure(host.now_ms(), "earlier restore points are incomplete", error)
    })?;
    damaged.is_empty().then_some(()).ok_or(TieringError::Outdated)
}

/// Cuts all logs during a pause. Returns the report of the cuts and the report of the coordinators that
/// stayed paused throughout.
async fn cut_logs<H: RemoteHost>(
    host: &Rc<H>,
    nodes: &[BrokerId],
    token: u64,
    pause_ms: u32,
) -> (Report, Report) {
    let pausing = broadcast_step(host, nodes, token, Step::Pause(pause_ms)).await;
    let mut steps = [Step::CutInternal, Step::CutData];
    if host.replicas().planted().has(PlantedBug::DataCapturedBeforeOffsets) {
        steps.reverse();
    }
    let mut cuts = Report::default();
    for step in steps {
        cuts = cuts.merge(broadcast_step(host, nodes, token, step).await);
    }
    let paused = broadcast_step(host, nodes, token, Step::Resume).await;
    (cuts, if pausing.error.is_some() { Report { committing: paused.committing, ..pausing } } else { paused })
}

/// Commits a metadata entry and returns the resulting image, which includes every change committed before
/// this call.
async fn commit_barrier<H: RemoteHost>(host: &Rc<H>) -> Result<MetadataImage, TieringError> {
    let tiers_all = host.remote().settings.tiers_all_topics;
    let confirmed = submit(host, move |image, _| {
        // Enable tiering for topics created since the scheduler last did so. They would otherwise be restored
        // empty.
        let mut records = if tiers_all { tier_all_topics(image) } else { Vec::new() };
        records.push(MetadataRecord::NoOp);
        let mut reply = image.clone();
        reply.replay_all(&records).expect("the records were generated from this image");
        Ok(Decision { records, reply })
    });
    Ok(confirmed.await?)
}

/// Returns the partitions that the point needs, but whose current leaders are missing from the report. Fails
/// if there are any, unless `allows_partial` is set.
fn check_complete(
    image: &MetadataImage,
    report: &Report,
    allows_partial: bool,
) -> Result<Vec<TopicIdPartition>, TieringError> {
    let (reported, mut missed) = (report.logs.iter().collect::<BTreeSet<_>>(), Vec::new());
    for topic in image.topics().filter(|topic| {
        !topic.is_internal()
            || is_packed_internal_topic(&topic.name)
            || *topic.name == *TRANSACTION_STATE_TOPIC
    }) {
        let is_tiered = topic.is_tiered();
        for (partition, state) in topic.indexed_partitions() {
            let id = TopicIdPartition::new(topic.id, partition);
            // An untiered partition is restored empty anyway.
            let is_optional = !is_tiered && !topic.is_internal() && !state.leader.is_some();
            if is_optional || reported.contains(&Leadership { id, epoch: state.leader_epoch, is_tiered }) {
                continue;
            }
            if !allows_partial {
                return Err(TieringError::Step(
                    report
                        .error
                        .clone()
                        .unwrap_or_else(|| format!("{}-{partition} is unavailable", topic.name)),
                ));
            }
            missed.push(id);
        }
    }
    Ok(missed)
}

/// Returns the untiered user partitions whose current leaders reported no end offset. See
/// [`RestorePoint::unknown_end_partitions`].
fn find_unknown_end_partitions(image: &MetadataImage, report: &Report) -> Vec<TopicIdPartition> {
    let (reported, mut unknown_end_partitions) = (report.logs.iter().collect::<BTreeSet<_>>(), Vec::new());
    for topic in image.topics().filter(|topic| !topic.is_internal() && !topic.is_tiered()) {
        for (partition, state) in topic.indexed_partitions() {
            let id = TopicIdPartition::new(topic.id, partition);
            unknown_end_partitions.extend(
                (!reported.contains(&Leadership { id, epoch: state.leader_epoch, is_tiered: false }))
                    .then_some(id),
            );
        }
    }
    unknown_end_partitions
}

fn expired_before_ms(host: &impl RemoteHost) -> i64 {
    validated_now_ms(host).saturating_sub(host.remote().settings.point_retention_ms)
}

/// Deletes expired points and their packs. `points` must have been listed before the cluster's latest
/// ownership check.
async fn delete_expired<H: RemoteHost>(
    host: &Rc<H>,
    backup: &Backup,
    points: &RestorePoints,
) -> Result<(), TieringError> {
    let backup_store = host.remote().backup_store(backup.id)?;
    let Some(horizon) = points.horizon(backup.owner).filter(|horizon| horizon.is_complete) else {
        return Ok(());
    };
    if points.for_owner(backup.owner).expired.len() < EXPIRED_POINTS_BATCH {
        return Ok(());
    }
    collector::delete(&**host, backup_store.packs_before(backup.owner, Some(horizon)).await?).await?;
    collector::delete(&**host, backup_store.unfinished_points(horizon).await?).await?;
    collector::delete(
        &**host,
        points.for_owner(backup.owner).expired.iter().map(|id| backup_store.point_name(id)).collect(),
    )
    .await?;
    takeover::expire_predecessors(host, backup, points).await
}

/// Deletes the remaining points once they expire, after restore points have been disabled. Until then they
/// block the deletion of all objects.
pub(super) async fn delete_remaining_points<H: RemoteHost>(
    host: &Rc<H>,
    backup: &Backup,
) -> Result<(), TieringError> {
    let backup_store = host.remote().backup_store(backup.id)?;
    let points = backup_store.points().await?;
    let RestorePoints { expired, kept } = points.for_owner(backup.owner);
    if kept.iter().all(|id| id.time_ms <= expired_before_ms(&**host)) {
        for ids in [expired, kept] {
            probe::check_current_owner(host).await?;
            collector::delete(&**host, ids.iter().map(|id| backup_store.point_name(id)).collect()).await?;
        }
        probe::check_current_owner(host).await?;
        collector::delete(&**host, backup_store.packs_before(backup.owner, None).await?).await?;
    }
    takeover::expire_predecessors(host, backup, &points).await
}
