//! Deletes objects, for the catalogs that this shard leads.
//!
//! It *marks* objects that no committed manifest refers to. None ever will again, so a former leader does no harm. It deletes them when
//! readers have had their time, and all restore points from before the mark have expired. A new leader starts over, so no wall clock is
//! involved.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use coord::planted::PlantedBug;
use coord::remote::{Catalog, Command, Garbage, GarbageKey};
use futures::{StreamExt, stream};
use storage::remote::{Archive, Discarded, Extent, ObjectId, RemoteError, directory_of};
use storage::{LeaderEpoch, MonotonicMs, TopicIdPartition};

use super::state::Failure;
use super::{RemoteHost, probe};
use crate::coordinators::ask;

const INTERVAL_TICKS: i64 = 5;
const RETRY_TICKS: i64 = 20;
const JOBS_AT_ONCE: usize = 4;
/// A clone's manifests precede its topic, by seconds unless the clone has failed.
const UNOPENED_MS: i64 = 3_600_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Job {
    /// Turns the manifest of a deleted topic into garbage.
    Remove(TopicIdPartition),
    /// The same for a clone that has no topic yet. A job of its own, so that its delay ends when the clone is opened.
    RemoveUnopened(TopicIdPartition),
    Collect(GarbageKey),
    /// Deletes the orphans of a partition: objects of fenced writers that were never added. Also notices missing objects.
    Sweep(TopicIdPartition),
}

#[derive(Default)]
struct Progress {
    due_ms: MonotonicMs,
    marked: BTreeSet<ObjectId>,
    /// The highest number of a restore point that may need them, once a listing has shown it.
    last_point: Option<u64>,
}

pub(super) async fn run<H: RemoteHost>(host: Rc<H>) {
    let (remote, settings) = (host.remote(), &host.remote().settings);
    // By partition of the catalog and job.
    let mut jobs: BTreeMap<(i32, Job), Progress> = BTreeMap::new();
    let mut next_listing_ms = host.now_ms();
    while !host.is_closing() {
        host.sleep(settings.ticks(INTERVAL_TICKS)).await;
        // During a restore the catalog lacks manifests.
        if host.image().restoring().is_some() || probe::check_shared(&*host, &[]).is_err() {
            continue;
        }
        let now_ms = host.now_ms();
        let new = |delay_ms| Progress { due_ms: now_ms + delay_ms, ..Progress::default() };
        jobs = find_jobs(&*host)
            .into_iter()
            .map(|(key, delay_ms)| (key, jobs.remove(&key).unwrap_or(new(delay_ms))))
            .collect();
        let (mut marked, mut oldest_point) =
            (jobs.values_mut().filter(|progress| !progress.marked.is_empty()).peekable(), 0);
        if now_ms >= next_listing_ms
            && marked.peek().is_some()
            && let Some((oldest, next)) = point_numbers(&*host).await
        {
            marked.for_each(|progress| _ = progress.last_point.get_or_insert(next));
            (oldest_point, next_listing_ms) = (oldest, now_ms + settings.point_interval_ms);
        }
        let is_due = |progress: &Progress| {
            progress.due_ms <= now_ms
                && (progress.marked.is_empty() || progress.last_point.is_some_and(|last| last < oldest_point))
        };
        let due = stream::iter(jobs.iter_mut().filter(|(_, progress)| is_due(progress)));
        let done = due.for_each_concurrent(JOBS_AT_ONCE, async |(&(home, job), progress)| {
            if probe::check_shared(&*host, &[]).is_ok()
                && let Err(Failure::Bucket(error)) = advance(&host, home, job, progress).await
            {
                remote.note_failure(host.now_ms(), "cleaning up", &error);
                remote.probe_wanted.wake();
                progress.due_ms = host.now_ms() + RETRY_TICKS * settings.tick_ms;
            }
        });
        done.await;
    }
}

/// Each with the delay of its first run.
fn find_jobs(host: &impl RemoteHost) -> Vec<((i32, Job), i64)> {
    let (image, mut jobs) = (host.image(), Vec::new());
    for home in host.remote().catalogs.partitions() {
        home.look(|catalog| {
            let of_manifests =
                catalog.manifests().iter().map(|(id, manifest)| match image.topic_by_id(id.topic_id) {
                    Some(_) => (Job::Sweep(*id), host.remote().settings.delete_delay_ms),
                    None if manifest.leader_epoch == LeaderEpoch::UNKNOWN => {
                        (Job::RemoveUnopened(*id), UNOPENED_MS)
                    }
                    None => (Job::Remove(*id), 0),
                });
            let of_garbage = catalog.garbage().keys().map(|key| (Job::Collect(*key), 0));
            jobs.extend(of_manifests.chain(of_garbage).map(|(job, delay_ms)| ((home.index, job), delay_ms)));
        });
    }
    jobs
}

/// The generations that this shard's catalogs have yet to delete. A restored cluster finds other garbage by its sweeps.
pub(super) fn discarded(host: &impl RemoteHost) -> Vec<Discarded> {
    let (image, mut all) = (host.image(), Vec::new());
    let is_tiered =
        |id: &TopicIdPartition| image.topic_by_id(id.topic_id).is_some_and(|topic| topic.is_tiered());
    for home in host.remote().catalogs.partitions() {
        home.look(|catalog| {
            let removed =
                catalog.garbage().iter().map(|(key, garbage)| (key.id, garbage.generations.clone()));
            let unused = catalog.manifests().iter().filter(|(id, _)| !is_tiered(id));
            for (id, generations) in removed.chain(unused.map(|(id, manifest)| (*id, manifest.generations())))
            {
                all.extend(generations.into_iter().map(|generation| Discarded { id, generation }));
            }
        });
    }
    all
}

/// The lowest number of a point that is kept, and the highest of one that has begun. `None` if nothing may be deleted.
async fn point_numbers(host: &impl RemoteHost) -> Option<(u64, u64)> {
    const NO_POINTS: (u64, u64) = (u64::MAX, 0);
    let is_disabled = host.remote().settings.point_interval_ms == 0;
    let Some(backup) = host.image().backup().cloned() else { return is_disabled.then_some(NO_POINTS) };
    let points = Archive { bucket: host.remote().bucket().ok()?, id: backup.id }.points().await.ok()?;
    probe::check_owner(host, &backup).await.ok()?;
    if is_disabled && points.kept.is_empty()
        || host.replicas().planted().has(PlantedBug::PointReferenceIgnored)
    {
        return Some(NO_POINTS);
    }
    Some((points.horizon(backup.owner).map_or(0, |oldest| oldest.number), points.next_number(backup.owner)))
}

/// Deletes what is marked, and marks the rest.
async fn advance<H: RemoteHost>(
    host: &Rc<H>,
    home: i32,
    job: Job,
    progress: &mut Progress,
) -> Result<(), Failure> {
    let (id, key) = match job {
        Job::Remove(id) | Job::RemoveUnopened(id) => return remove(host, home, id).await,
        Job::Collect(key) => (key.id, Some(key)),
        Job::Sweep(id) => (id, None),
    };
    delete(&**host, progress.marked.iter().map(|object| object.name(id)).collect()).await?;
    let (marked, settings) = (&mark(host, home, id, key).await? - &progress.marked, &host.remote().settings);
    if let Some(key) = key.filter(|_| marked.is_empty()) {
        let collected =
            ask::submit(host, home, None, move |_: &mut Catalog, _, token| Catalog::collected(key, token));
        collected.await.flatten().map_err(Failure::Catalog)?;
    }
    let delay_ms = if marked.is_empty() { settings.sweep_interval_ms } else { settings.delete_delay_ms };
    progress.marked = if key.is_some() && !marked.is_empty() { &marked | &progress.marked } else { marked };
    (progress.due_ms, progress.last_point) = (host.now_ms() + delay_ms, None);
    Ok(())
}

async fn remove<H: RemoteHost>(host: &Rc<H>, home: i32, id: TopicIdPartition) -> Result<(), Failure> {
    let removed = ask::submit(host, home, None, move |catalog: &mut Catalog, _, token| {
        catalog.command(
            id,
            catalog.manifests().get(&id).cloned().map_or(Command::Describe, Command::Remove),
            token,
        )
    });
    removed.await.flatten().map(drop).map_err(Failure::Catalog)
}

/// The unreferenced objects of some garbage, or else of all the partition's generations.
async fn mark<H: RemoteHost>(
    host: &Rc<H>,
    home: i32,
    id: TopicIdPartition,
    key: Option<GarbageKey>,
) -> Result<BTreeSet<ObjectId>, Failure> {
    let known = ask::read(host, home, |catalog: &Catalog| {
        let garbage = match key {
            Some(key) => catalog.garbage().get(&key)?.clone(),
            None => Garbage { objects: Vec::new(), generations: catalog.manifests().get(&id)?.generations() },
        };
        Some((garbage, catalog.relatives(id)))
    });
    let (garbage, relatives) = known.await.map_err(Failure::Catalog)?.ok_or(Failure::Outdated)?;
    let is_fenced = |object: &ObjectId| {
        relatives
            .iter()
            .all(|manifest| manifest.generation != object.generation || object.writer < manifest.writer)
            || host.replicas().planted().has(PlantedBug::SweepTakesCurrentWriter)
    };
    let (mut objects, mut stored) = (BTreeSet::from_iter(garbage.objects), BTreeSet::new());
    for generation in &garbage.generations {
        let (bucket, directory) = (host.remote().bucket()?, directory_of(id, *generation));
        let parse = |file: &String| ObjectId::parse(*generation, file);
        stored.extend(bucket.list(&directory).await?.iter().filter_map(parse));
        objects.extend(bucket.list_unfinished(&directory).await?.iter().filter_map(parse).filter(is_fenced));
    }
    objects.extend(stored.iter().copied().filter(is_fenced));
    let others =
        relatives.iter().filter(|manifest| key.is_none_or(|key| key.generation != manifest.generation));
    for extent in others.flat_map(|manifest| &manifest.extents) {
        for Extent { object, .. } in
            host.remote().downloads()?.chunks(id, extent).await?.iter().chain([extent])
        {
            objects.remove(object);
            if key.is_none() && garbage.generations.contains(&object.generation) && !stored.contains(object) {
                let is_current =
                    ask::read(host, home, |catalog: &Catalog| catalog.relatives(id) == relatives).await
                        == Ok(true);
                return Err(if is_current {
                    RemoteError::Missing(object.name(id)).into()
                } else {
                    Failure::Outdated
                });
            }
        }
    }
    Ok(objects)
}

pub(super) async fn delete(host: &impl RemoteHost, names: Vec<String>) -> Result<(), Failure> {
    for names in names.chunks(1_000) {
        host.remote().bucket()?.delete(names).await?;
        host.remote().deleted_objects.add(names.len() as u64);
    }
    Ok(())
}
