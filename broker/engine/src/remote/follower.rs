//! Tiered storage on followers, which verify chunks before deleting their local records, and re-upload
//! damaged chunks.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use coord::remote::Command;
use storage::remote::{Extent, Manifest, RemoteError};
use storage::{MonotonicMs, Offset, PartitionLog, TopicIdPartition};

use super::state::{TieringError, partition_name};
use super::{RemoteHost, catalog, eviction, probe, upload};
use crate::replication::release;

const LOGGER: &str = "broker::remote";

/// How long a follower caches a manifest. Until the cached copy expires, the follower may serve deleted
/// records.
const MANIFEST_TTL_TICKS: i64 = 10;
/// How often a follower loads a manifest only to report its log start offset, at most.
const LOG_START_TTL_TICKS: i64 = 60;

/// The tiering state of a shard's follower replicas.
#[derive(Default)]
pub(super) struct Followers {
    /// The time of each partition's last manifest request.
    requested_ms: BTreeMap<TopicIdPartition, MonotonicMs>,
    /// The time of each partition's last manifest request for its log start offset.
    log_start_requested_ms: BTreeMap<TopicIdPartition, MonotonicMs>,
    /// The earliest time of each partition's next chunk verification. `NEVER` while one is in progress.
    resume_at_ms: Rc<RefCell<BTreeMap<TopicIdPartition, MonotonicMs>>>,
}

impl Followers {
    /// Starts the work that is due for the tiered logs that the shard does not lead.
    pub(crate) fn tick<'a, H: RemoteHost>(
        &mut self,
        host: &Rc<H>,
        logs: impl Iterator<Item = &'a PartitionLog<H::Disk>>,
    ) {
        let (now_ms, tick_ms) = (host.now_ms(), host.remote().settings.tick_ms);
        self.requested_ms.retain(|_, requested_ms| now_ms - *requested_ms < MANIFEST_TTL_TICKS * tick_ms);
        self.log_start_requested_ms
            .retain(|_, requested_ms| now_ms - *requested_ms < LOG_START_TTL_TICKS * tick_ms);
        self.resume_at_ms.borrow_mut().retain(|_, resume_at_ms| now_ms < *resume_at_ms);
        for log in logs {
            self.refresh_manifest(host, log);
            self.start_release(host, log);
        }
    }

    /// Loads the manifest on demand and then evicts the due segments. Drops the manifest when it expires.
    fn refresh_manifest<H: RemoteHost>(&mut self, host: &Rc<H>, log: &PartitionLog<H::Disk>) {
        if !self.requested_ms.contains_key(&log.id()) && log.manifest().is_some() {
            log.set_manifest(None);
        }
        let is_log_start_due = !self.log_start_requested_ms.contains_key(&log.id())
            && log.take_log_start_demand()
            && log.manifest().is_none();
        if is_log_start_due {
            self.log_start_requested_ms.insert(log.id(), host.now_ms());
        }
        if log.take_manifest_demand() || is_log_start_due {
            self.requested_ms.insert(log.id(), host.now_ms());
            let (shard, log) = (Rc::clone(host), log.clone());
            host.spawn(Box::pin(async move {
                let response = catalog::send(&shard, log.id(), Command::Describe).await;
                if log.leadership_epoch().is_none() {
                    log.set_manifest(response.ok().flatten().map(Rc::new));
                    eviction::evict(&shard, &log).await;
                }
            }));
        }
    }

    fn start_release<H: RemoteHost>(&self, host: &Rc<H>, log: &PartitionLog<H::Disk>) {
        let (id, resume_at_ms) = (log.id(), &self.resume_at_ms);
        let Some(end) =
            release::requested_end(&**host, &id).filter(|_| !resume_at_ms.borrow().contains_key(&id))
        else {
            return;
        };
        resume_at_ms.borrow_mut().insert(id, MonotonicMs::NEVER);
        let (shard, log, resume_at_ms) = (Rc::clone(host), log.clone(), Rc::clone(resume_at_ms));
        host.spawn(Box::pin(async move {
            let released = release_below(&shard, &log, end).await;
            let backoff_ms = released.map_or_else(
                |error| eviction::report_failure(&*shard, id, &partition_name(&log), &error),
                |()| 0,
            );
            resume_at_ms.borrow_mut().insert(id, shard.now_ms() + backoff_ms);
        }));
    }
}

async fn current_manifest<H: RemoteHost>(
    host: &Rc<H>,
    log: &PartitionLog<H::Disk>,
) -> Result<Manifest, TieringError> {
    let manifest = catalog::send(host, log.id(), Command::Describe).await.map_err(TieringError::Catalog)?;
    manifest
        .filter(|manifest| manifest.tiering_epoch == log.config().tiering_epoch)
        .ok_or(TieringError::Outdated)
}

/// Allows the deletion of local records below `end`, provided that they are below the log start or their
/// chunks are intact. Only chunk verification needs the bucket.
async fn release_below<H: RemoteHost>(
    host: &Rc<H>,
    log: &PartitionLog<H::Disk>,
    end: Offset,
) -> Result<(), TieringError> {
    if log.config().tiering.is_some() {
        let manifest = current_manifest(host, log).await?;
        let start = log.local_start_offset().max(manifest.log_start);
        if start < end {
            release::on_verified(host, &log.id(), start);
            if manifest.end < end {
                return Err(TieringError::Outdated);
            }
            eviction::verify_range(host, log, &manifest, start..end).await?;
        }
    }
    release::on_verified(host, &log.id(), end);
    Ok(())
}

/// Confirms that a chunk that failed verification is damaged. Fails if the error was transient or the bucket
/// is the wrong one.
pub(super) async fn confirm_damage(
    host: &impl RemoteHost,
    id: TopicIdPartition,
    chunk: &Extent,
    cause: &RemoteError,
) -> Result<(), TieringError> {
    if !cause.is_damage() {
        // Only a listing shows that an object is absent or truncated.
        let stored = host.remote().objects(id)?.list(&[chunk.object.generation]).await?;
        if stored.get(&chunk.object).is_some_and(|size| *size >= chunk.object_bytes()) {
            return Err(cause.clone().into());
        }
    }
    Ok(probe::check_bucket_identity(host).await?)
}

/// Returns whether a newer `manifest` still needs `chunk`. `entry` is the chunk itself or the page that lists
/// it.
pub(super) fn is_listed(manifest: &Manifest, entry: &Extent, chunk: &Extent) -> bool {
    manifest.extents.contains(entry) && chunk.end > manifest.log_start
}

/// Re-uploads a chunk of the manifest's `entry` that failed verification, if it is damaged and the log has
/// all of its records. A former leader may have divergent records of the same sizes, so only the prefix
/// shared with the manifest's writer is used.
pub(super) async fn repair_chunk<H: RemoteHost>(
    host: &Rc<H>,
    log: &PartitionLog<H::Disk>,
    entry: &Extent,
    chunk: &Extent,
    cause: RemoteError,
) -> Result<(), TieringError> {
    confirm_damage(&**host, log.id(), chunk, &cause).await?;
    let manifest = current_manifest(host, log).await?;
    if !is_listed(&manifest, entry, chunk) {
        return Err(TieringError::Outdated);
    }
    let common_end =
        release::common_end(&**host, &log.id(), manifest.leader_epoch).ok_or(TieringError::Outdated)?;
    let truncations_and_repairs = log.truncations_and_repairs();
    let check_not_truncated = || {
        (log.truncations_and_repairs() == truncations_and_repairs).then_some(()).ok_or(TieringError::Outdated)
    };
    if chunk.end > common_end || !upload::reupload(host, log, chunk, check_not_truncated).await? {
        return Err(TieringError::LastCopy(cause));
    }
    broker_log::warn!(partition = partition_name(log), %cause, "uploaded a damaged chunk again from a follower");
    Ok(())
}
