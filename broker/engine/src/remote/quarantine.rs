//! The quarantine for objects that no manifest lists and whose deletion was never requested.
//!
//! Most are left over from failed uploads, but after a catalog rollback they may hold the only copy of their
//! records. A marker therefore records when each object was first seen. The object is deleted only after
//! `remote_quarantine_ms`, and only if the partition has no known damage. A chunk is also kept while it
//! extends past the manifest's end, or corruption hides its offsets. Unknown generations and topics are
//! reported but never deleted.

use std::collections::{BTreeMap, BTreeSet};

use coord::planted::PlantedBug;
use storage::TopicIdPartition;
use storage::remote::{
    Marker, MarkerKind, ObjectId, RemoteError, backups, clone_family_id, directory_for_generation,
};

use super::RemoteHost;
use super::backup::BackupError;
use super::collector::{CloneFamilySnapshot, delete_uncounted};
use super::state::{TieringError, validated_now_ms};

const LOGGER: &str = "broker::remote";
/// The maximum number of directories in one log line.
const REPORTED_MAX: usize = 20;

/// An object or directory that is unknown to the cluster.
#[derive(Debug, Clone)]
pub struct QuarantineEntry {
    /// The name in the bucket.
    pub name: String,
    /// The partition whose sweep found the entry, as `topic-partition`.
    pub partition: Option<String>,
    /// The time at which the entry was first seen.
    pub since_ms: Option<i64>,
    /// The earliest deletion time. `None` for directories, which are never deleted.
    pub deleted_after_ms: Option<i64>,
}

/// Quarantines the partition's unlisted objects. Returns the objects that may be deleted.
pub(super) async fn sweep(
    host: &impl RemoteHost,
    snapshot: &CloneFamilySnapshot,
) -> Result<BTreeSet<ObjectId>, TieringError> {
    let (CloneFamilySnapshot { id, family, listed }, remote) = (snapshot, host.remote());
    let (manifest, objects) = (family.manifests.get(id).ok_or(TieringError::Outdated)?, remote.objects(*id)?);
    // Each generation is swept for one manifest: the manifest that created it, or else the first that
    // inherited it.
    let sweeper = |generation: &u64| {
        let holders = family.manifests.iter().filter(|(_, other)| other.generations().contains(generation));
        holders.min_by_key(|(_, other)| other.generation != *generation).map(|(holder, _)| holder)
    };
    let is_removed = |generation: &u64| {
        family
            .garbage
            .iter()
            .any(|(key, garbage)| key.generation == *generation && !garbage.generations.is_empty())
    };
    let mut generations = manifest.generations();
    generations.retain(|generation| sweeper(generation) == Some(id) && !is_removed(generation));
    let stored = objects.list(&generations).await?;
    let garbage: BTreeSet<_> = family.garbage.values().flat_map(|garbage| &garbage.objects).collect();
    let is_unlisted = |object: &ObjectId| {
        let may_be_added = object.generation == manifest.generation
            && object.writer >= manifest.writer
            && !host.replicas().planted().has(PlantedBug::SweepTakesCurrentWriter);
        !may_be_added && !listed.contains(object) && !garbage.contains(object)
    };
    let mut unlisted: BTreeMap<_, _> = stored
        .iter()
        .filter(|(object, _)| is_unlisted(object))
        .map(|(object, size)| (*object, *size))
        .collect();

    // An unfinished upload is never a valid copy, so it needs no quarantine.
    let mut deletable = BTreeSet::new();
    for generation in &generations {
        let files = objects.bucket.list_unfinished(&directory_for_generation(*id, *generation)).await?;
        let unfinished = files.iter().filter_map(|file| ObjectId::parse(*generation, file));
        deletable.extend(unfinished.filter(|object| is_unlisted(object) && !stored.contains_key(object)));
    }

    let mut unknown: BTreeSet<_> = unlisted.keys().copied().collect();
    let is_known = |generation: &u64| {
        family.manifests.values().any(|manifest| manifest.generations().contains(generation))
            || family.garbage.values().any(|garbage| garbage.generations.contains(generation))
    };
    for generation in objects.generations().await?.into_iter().filter(|generation| !is_known(generation)) {
        unknown.extend(
            (!objects.list(&[generation]).await?.is_empty()).then(|| ObjectId::whole_generation(generation)),
        );
    }
    let since_ms = update_markers(host, *id, unknown).await?;
    let expired_before_ms = validated_now_ms(host).saturating_sub(remote.settings.quarantine_ms);
    unlisted.retain(|object, _| since_ms[object] <= expired_before_ms);
    if !unlisted.is_empty()
        && objects.inventory(manifest).await?.damage.is_empty()
        && MarkerKind::Damaged.list(objects.bucket, Some(*id)).await?.is_empty()
    {
        let found = objects.identify(&unlisted, 0).await?;
        let past_end = found.chunks.iter().filter(|chunk| chunk.extent.end > manifest.end);
        for object in past_end.map(|chunk| chunk.extent.object).chain(found.unreadable) {
            unlisted.remove(&object);
        }
        deletable.extend(unlisted.keys());
    }
    Ok(deletable)
}

/// Creates and deletes markers so that exactly `objects` have one. Returns when each object was first seen.
async fn update_markers(
    host: &impl RemoteHost,
    id: TopicIdPartition,
    objects: BTreeSet<ObjectId>,
) -> Result<BTreeMap<ObjectId, i64>, RemoteError> {
    let (bucket, mut since_ms, mut obsolete) = (host.remote().bucket()?, BTreeMap::new(), Vec::new());
    for marker in MarkerKind::Quarantine.list(bucket, Some(id)).await? {
        match objects.contains(&marker.object) && !since_ms.contains_key(&marker.object) {
            true => drop(since_ms.insert(marker.object, marker.time_ms)),
            false => obsolete.push(MarkerKind::Quarantine.name(&marker)),
        }
    }
    let new: Vec<_> = objects.into_iter().filter(|object| !since_ms.contains_key(object)).collect();
    for object in &new {
        let marker =
            Marker { id, object: *object, time_ms: host.wall_clock_ms().0.max(validated_now_ms(host)) };
        MarkerKind::Quarantine.put(bucket, &marker).await?;
        since_ms.insert(*object, marker.time_ms);
    }
    if !new.is_empty() {
        broker_log::info!(partition = %id, objects = new.len(), "quarantined objects that no manifest lists; see 'brokerctl cluster quarantine'");
    }
    delete_uncounted(host, obsolete).await?;
    Ok(since_ms)
}

/// Removes the markers of a partition that no longer has a manifest.
pub(super) async fn remove_markers(
    host: &impl RemoteHost,
    kind: MarkerKind,
    id: TopicIdPartition,
) -> Result<(), RemoteError> {
    let markers = kind.list(host.remote().bucket()?, Some(id)).await?;
    delete_uncounted(host, markers.iter().map(|marker| kind.name(marker)).collect()).await
}

/// Lists all objects and directories that are unknown to the cluster.
pub async fn list(host: &impl RemoteHost) -> Result<Vec<QuarantineEntry>, BackupError> {
    let (bucket, mut entries) = (host.remote().bucket()?, BTreeMap::new());
    for Marker { id, object, time_ms } in MarkerKind::Quarantine.list(bucket, None).await? {
        let Some(topic) = host.image().topic_by_id(id.topic_id).cloned() else { continue };
        let is_directory = object == ObjectId::whole_generation(object.generation);
        let name = if is_directory {
            directory_for_generation(id, object.generation) + "/"
        } else {
            object.name(id)
        };
        let deleted_after_ms =
            (!is_directory).then(|| time_ms.saturating_add(host.remote().settings.quarantine_ms));
        let partition = Some(format!("{}-{}", topic.name, id.partition));
        entries.insert(
            name.clone(),
            QuarantineEntry { name, partition, since_ms: Some(time_ms), deleted_after_ms },
        );
    }
    let topics = unknown_topics(host, usize::MAX).await?.into_iter();
    let topics = topics.map(|name| QuarantineEntry {
        name: name + "/",
        partition: None,
        since_ms: None,
        deleted_after_ms: None,
    });
    Ok(entries.into_values().chain(topics).collect())
}

/// Returns up to `limit` directories of topics that are neither present nor recorded as deleted in the
/// metadata. Returns none if the bucket holds several backups, because the other backups' topics would all
/// match.
async fn unknown_topics(host: &impl RemoteHost, limit: usize) -> Result<Vec<String>, RemoteError> {
    let bucket = host.remote().bucket()?;
    if backups(bucket).await?.len() > 1 {
        return Ok(Vec::new());
    }
    let (stored, mut unknown) = (bucket.list_directories("chunks").await?, Vec::new());
    let image = host.image();
    let known: BTreeSet<_> =
        image.topics().map(|topic| topic.id).chain(image.deleted_topics()).map(clone_family_id).collect();
    drop(image);
    for name in stored
        .iter()
        .filter(|name| u64::from_str_radix(name, 16).is_ok_and(|family| !known.contains(&family)))
    {
        let directory = format!("chunks/{name}");
        if unknown.len() < limit && !bucket.list(&directory).await?.is_empty() {
            unknown.push(directory);
        }
    }
    Ok(unknown)
}

/// Logs the directories of unknown topics.
pub(super) async fn report_unknown_topics(host: &impl RemoteHost) -> Result<(), RemoteError> {
    let directories = unknown_topics(host, REPORTED_MAX).await?.join(" ");
    if !directories.is_empty() {
        broker_log::warn!(directories, "the bucket has chunks of unknown topics, which are never deleted");
    }
    Ok(())
}
