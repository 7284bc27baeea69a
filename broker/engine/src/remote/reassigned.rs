//! Deletes the shard's [reassigned replicas](ReassignedReplica) once their chunks are verified, and keeps the others as strays.

use std::rc::Rc;

use coord::remote::Command;
use storage::remote::{Extent, Manifest, MarkerKind};
use storage::store::ReassignedReplica;
use storage::{StorageError, TopicIdPartition};

use super::state::Failure;
use super::{RemoteHost, catalog, eviction, follower, probe};

const LOGGER: &str = "broker::remote";

pub(super) async fn run<H: RemoteHost>(host: Rc<H>) {
    let remote = host.remote();
    if remote.bucket().is_ok()
        && let Err(error) = host.store().prepare_reassignments().await
    {
        broker_log::warn!(%error, "cannot create the directory for reassigned replicas");
    }
    while !host.is_closing() {
        let pause_ms = Box::pin(release_all(&host)).await.unwrap_or_else(|error| {
            remote.note_failure(host.now_ms(), "deleting reassigned replicas", &error);
            Some(eviction::RETRY_TICKS * remote.settings.tick_ms)
        });
        match pause_ms {
            Some(pause_ms) => host.sleep(remote.settings.ticks(pause_ms / remote.settings.tick_ms)).await,
            None => host.store().replica_reassigned().await,
        }
    }
}

/// Returns the backoff in ms if a replica has to wait.
async fn release_all<H: RemoteHost>(host: &Rc<H>) -> Result<Option<i64>, StorageError> {
    let mut pause_ms = None;
    for replica in host.store().reassigned_replicas().await? {
        let (id, image) = (replica.id, host.image());
        let (is_deleted, topic) = (image.is_deleted(id.topic_id), image.topic_by_id(id.topic_id));
        let Some(topic) = topic.filter(|topic| topic.partition(id.partition).is_some()) else {
            drop(image);
            match is_deleted {
                true => host.store().delete_reassigned(&replica).await?,
                false => host.store().set_aside_reassigned(&replica, None).await?,
            }
            continue;
        };
        // Turning tiering off deletes the records that the leader no longer has.
        let (name, is_needless) = (topic.name.to_string(), replica.is_empty() || !topic.is_tiered());
        drop(image);
        let partition = format!("{name}-{}", id.partition);
        match if is_needless { Ok(()) } else { verify(host, &replica).await } {
            Ok(()) => host.store().delete_reassigned(&replica).await?,
            Err(Failure::LastCopy(cause)) => {
                broker_log::error!(partition, %cause, "a reassigned replica may have the last copy of a chunk");
                host.store().set_aside_reassigned(&replica, Some(&name)).await?;
            }
            Err(error) => pause_ms = pause_ms.max(Some(eviction::report(&**host, id, &partition, &error))),
        }
    }
    Ok(pause_ms)
}

/// The manifest, once the current leader has opened it. From then on it lists all records that the leader lacks.
async fn opened_manifest<H: RemoteHost>(host: &Rc<H>, id: TopicIdPartition) -> Result<Manifest, Failure> {
    let leader_epoch = host.partition_state(&id).ok_or(Failure::Outdated)?.leader_epoch;
    let manifest = catalog::send(host, id, Command::Describe).await.map_err(Failure::Catalog)?;
    manifest.filter(|manifest| manifest.leader_epoch >= leader_epoch).ok_or(Failure::Outdated)
}

/// Fails with [`Failure::LastCopy`] if one of its chunks is damaged.
async fn verify<H: RemoteHost>(host: &Rc<H>, replica: &ReassignedReplica) -> Result<(), Failure> {
    let (id, remote) = (replica.id, host.remote());
    let manifest = opened_manifest(host, id).await?;
    let offsets = replica.offsets_in(&manifest);
    if offsets.is_empty() {
        return Ok(());
    }
    probe::check_shared(&**host, &[]).map_err(|_| Failure::Outdated)?;
    let _transfer = remote.transfers.acquire().await;
    let markers = MarkerKind::Damaged.list(remote.bucket()?, Some(id)).await?;
    let overlaps = |extent: &&Extent| extent.end > offsets.start && extent.start < offsets.end;
    for extent in manifest.extents.iter().filter(overlaps) {
        for chunk in remote.downloads()?.chunks(id, extent).await?.iter().filter(overlaps) {
            let is_suspect = markers.iter().any(|marker| marker.object == chunk.object);
            match eviction::verify_chunk(&**host, id, chunk, offsets.start, is_suspect).await {
                Err(Failure::Bucket(cause)) => {
                    follower::confirm_damage(&**host, id, chunk, &cause).await?;
                    let is_listed = follower::is_listed(&opened_manifest(host, id).await?, extent, chunk);
                    return Err(if is_listed { Failure::LastCopy(cause) } else { Failure::Outdated });
                }
                verified => verified?,
            }
        }
    }
    Ok(())
}
