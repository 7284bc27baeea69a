//! Rebuilds a partition's manifest before its leader opens it, if the catalog has lost it or is behind.
//!
//! The sources are the leader's in-memory manifest, the newest restore point, and the footers of later
//! chunks. Offsets that no source covers get a [placeholder](storage::remote::Extent::lost), so they are
//! reported as missing instead of being skipped. If the log may have lost its tail, the records in the
//! restore point's packs are recovered too.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use coord::planted::PlantedBug;
use coord::remote::Command;
use storage::remote::{
    Extent, FoundChunk, IdentifiedChunks, Manifest, RemoteError, RestorePoint, RestorePointId, SavedLog,
    SavedLogs, clone_family_id, cover_range,
};
use storage::{LeaderEpoch, MonotonicMs, Offset, TopicIdPartition};

use super::backup::tail::{Tail, abort_transactions};
use super::state::{TieringError, is_own_object, partition_name};
use super::writer::ManifestWriter;
use super::{RemoteHost, copy, pages, probe, rescue};

const LOGGER: &str = "broker::remote";

/// How long manifest rebuilds share one listing of the restore points.
const LISTING_TICKS: i64 = 5;
/// How long the loaded pack indexes of a restore point stay cached after the last listing.
const CACHE_TICKS: i64 = 60;

/// The shard's logs in the newest restore point.
struct LoadedPoint {
    backup: u64,
    point: RestorePoint,
    saved: SavedLogs,
}

struct CacheEntry {
    listed_ms: MonotonicMs,
    /// The shard's partitions when the point was loaded.
    partition_ids: BTreeSet<TopicIdPartition>,
    newest: Option<Rc<LoadedPoint>>,
}

/// Caches the newest point, because many logs of a shard recover concurrently and reading its indexes takes
/// many requests.
#[derive(Default)]
pub(super) struct PointCache {
    load_lock: tokio::sync::Mutex<()>,
    cached: RefCell<Option<CacheEntry>>,
}

/// Drops the cached point if no recovery has used it recently.
pub(super) fn tick(host: &impl RemoteHost) {
    let (remote, now_ms) = (host.remote(), host.now_ms());
    remote
        .point_cache
        .cached
        .borrow_mut()
        .take_if(|cached| now_ms - cached.listed_ms > CACHE_TICKS * remote.settings.tick_ms);
}

async fn newest_point(
    host: &impl RemoteHost,
    id: TopicIdPartition,
) -> Result<Option<Rc<LoadedPoint>>, RemoteError> {
    let (remote, state) = (host.remote(), &host.remote().point_cache);
    let _guard = state.load_lock.lock().await;
    let previous = state.cached.take().filter(|cached| cached.partition_ids.contains(&id));
    let is_fresh =
        |cached: &CacheEntry| host.now_ms() - cached.listed_ms < LISTING_TICKS * remote.settings.tick_ms;
    let cached = match previous {
        Some(cached) if is_fresh(&cached) => cached,
        previous => load(host, previous).await?,
    };
    Ok(state.cached.borrow_mut().insert(cached).newest.clone())
}

async fn load(host: &impl RemoteHost, previous: Option<CacheEntry>) -> Result<CacheEntry, RemoteError> {
    probe::check_bucket_identity(host).await?;
    let partition_ids = BTreeSet::from_iter(host.store().partitions());
    if let Some(backup) = host.image().backup().cloned() {
        let backup_store = host.remote().backup_store(backup.id)?;
        for id in backup_store.points().await?.for_owner(backup.owner).kept.into_iter().rev() {
            if previous
                .as_ref()
                .and_then(|previous| previous.newest.as_ref())
                .is_some_and(|newest| newest.point.id == id)
            {
                return Ok(CacheEntry {
                    listed_ms: host.now_ms(),
                    ..previous.expect("the cache entry was checked above")
                });
            }
            let point = match backup_store.point(id).await {
                Err(error) if error.is_damage() => continue,
                point => point?,
            };
            let saved = backup_store.logs(&point, |id| partition_ids.contains(id)).await?;
            let newest = Some(Rc::new(LoadedPoint { backup: backup.id, point, saved }));
            return Ok(CacheEntry { listed_ms: host.now_ms(), partition_ids, newest });
        }
    }
    Ok(CacheEntry { listed_ms: host.now_ms(), partition_ids, newest: None })
}

/// Rebuilds the catalog's manifest if it appears to be lost or stale. Returns the initial manifest to store
/// if the catalog has none.
pub(super) async fn check_catalog<H: RemoteHost>(
    host: &Rc<H>,
    writer: &ManifestWriter<H::Disk>,
) -> Result<Manifest, TieringError> {
    let (log, tiering_epoch) = (&writer.log, writer.log.config().tiering_epoch);
    let is_unopened = |existing: &Manifest| existing.leader_epoch == LeaderEpoch::UNKNOWN;
    let existing = writer.send(host, Command::Describe).await?;
    let existing =
        existing.filter(|existing| existing.tiering_epoch >= tiering_epoch || is_unopened(existing));
    let last_unclean_epoch =
        host.partition_state(&log.id()).ok_or(TieringError::Outdated)?.last_unclean_epoch;
    let is_suspect = writer.is_incomplete_sole_replica()
        || match &existing {
            None => {
                log.local_start_offset() > Offset::ZERO || log.is_unverified() || log.manifest().is_some()
            }
            Some(existing) => {
                existing.end < log.local_start_offset()
                    || log.manifest().is_some_and(|cached| cached.is_ahead_of(existing))
                    // This is the first leader after an unclean election. A clone starts in the same state,
                    // but has lost nothing.
                    || log.is_unverified() && !is_unopened(existing) && existing.leader_epoch < last_unclean_epoch
            }
        };
    let empty = writer.new_manifest(&**host, Offset::ZERO);
    if !is_suspect {
        return Ok(empty);
    }
    let _permit = host.remote().recovery_permits.acquire().await;
    let Some(existing) = existing else {
        return ManifestRebuilder::new(host, writer, empty).run(false).await;
    };
    if existing.leader_epoch > writer.epoch {
        return Err(TieringError::Outdated);
    }
    // Keep the old leader epoch, so that the next attempt starts over if this one fails.
    let stored = writer
        .fence_earlier_writers(host, Manifest { leader_epoch: existing.leader_epoch, ..empty.clone() })
        .await?;
    let rebuilt = ManifestRebuilder::new(host, writer, stored.clone()).run(true).await?;
    if rebuilt != stored {
        writer
            .send(host, Command::Update(Manifest { revision: stored.revision + 1, ..rebuilt }, Vec::new()))
            .await?;
    }
    Ok(empty)
}

struct ManifestRebuilder<'a, H: RemoteHost> {
    host: &'a Rc<H>,
    writer: &'a ManifestWriter<H::Disk>,
    manifest: Manifest,
    /// The generation to search for chunks beyond the manifest's end.
    generation: u64,
    /// Whether the bucket may have records beyond the end of the log.
    may_have_lost_tail: bool,
}

impl<'a, H: RemoteHost> ManifestRebuilder<'a, H> {
    fn new(host: &'a Rc<H>, writer: &'a ManifestWriter<H::Disk>, manifest: Manifest) -> Self {
        let may_have_lost_tail = writer.log.is_unverified() || writer.is_incomplete_sole_replica();
        ManifestRebuilder { host, writer, generation: manifest.generation, manifest, may_have_lost_tail }
    }

    async fn run(mut self, is_stored: bool) -> Result<Manifest, TieringError> {
        let (log, original) = (&self.writer.log, self.manifest.clone());
        if self.host.replicas().planted().has(PlantedBug::CatalogGapTreatedAsDeleted) {
            self.manifest.raise_log_start(log.local_start_offset());
            return Ok(self.manifest);
        }
        let (newest, objects) =
            (newest_point(&**self.host, log.id()).await?, self.host.remote().objects(log.id())?);
        let saved = newest.as_ref().and_then(|newest| newest.saved.logs.get(&log.id())).filter(|saved| {
            saved.manifest.as_ref().is_some_and(|manifest| {
                manifest.tiering_epoch == original.tiering_epoch && !original.is_truncation_of(manifest)
            })
        });
        let copies = [log.manifest().as_deref().cloned(), saved.and_then(|saved| self.saved_manifest(saved))];
        let mut has_manifest = is_stored;
        for copy in copies.into_iter().flatten() {
            if !std::mem::replace(&mut has_manifest, true) || copy.is_ahead_of(&self.manifest) {
                self.adopt(copy);
            }
        }
        let inventory = objects.inventory(&self.manifest).await?;
        let (mut chunks, mut unlisted) = (inventory.chunks, inventory.unlisted);
        let mut has_unverified_objects = false;
        let (found, end) = if has_manifest {
            unlisted.retain(|object, _| object.generation == self.generation);
            let mut found = objects.identify(&unlisted, self.host.wall_clock_ms().0).await?;
            has_unverified_objects = !found.unreadable.is_empty()
                || !unlisted.keys().all(|object| is_own_object(&**self.host, object));
            found.chunks.retain(|chunk| is_own_object(&**self.host, &chunk.extent.object));
            self.chunks_after_end(found.chunks)
        } else {
            self.discover_chunks().await?
        };
        // Retention may have deleted records before the first upload, or while uploads are disabled.
        let is_local_only = self.manifest.last_epoch.is_none()
            || log.config().tiering.is_some_and(|tiering| tiering.is_copy_disabled);
        if chunks.is_empty()
            && found.is_empty()
            && !has_unverified_objects
            && is_local_only
            && self.generation == self.manifest.generation
            && has_manifest
        {
            self.manifest.raise_log_start(log.local_start_offset());
        }
        let mut entries =
            cover_range(&found, self.manifest.end..end, self.generation, self.host.wall_clock_ms().0);
        for entry in &mut entries {
            let truncated =
                copy::truncate_chunk(&**self.host, (log.id(), &self.manifest), entry, entry.extent.end)
                    .await?;
            entry.extent = truncated.ok_or(TieringError::Outdated)?;
        }
        self.append(&mut chunks, entries);
        if let Some((newest, saved)) = newest.as_deref().zip(saved) {
            let entries = self.upload_tail(newest, saved, chunks.last()).await?;
            self.append(&mut chunks, entries);
        }
        let is_rescued = self.may_have_lost_tail
            && !log.matches_remote_history(self.manifest.end, self.manifest.last_epoch)
            && rescue::upload_last_copies(self.host, self.writer, &self.manifest, &mut chunks).await?;
        if (is_rescued || self.manifest != original) && !chunks.is_empty() {
            let lost = chunks.iter().filter(|chunk| chunk.is_lost()).count();
            // A writer can list the chunks of other writers only through pages.
            self.manifest.extents = pages::write(&**self.host, log.id(), &self.manifest, &chunks).await?;
            let (partition, tiered_end) = (partition_name(log), self.manifest.end.0);
            broker_log::warn!(
                partition,
                tiered_end,
                missing_ranges = lost,
                "rebuilt the list of chunks from the bucket"
            );
        }
        Ok(self.manifest)
    }

    /// Returns the manifest of a log in the restore point. While uploads are disabled, that manifest ends at
    /// the point's end offset, so its end is lowered to avoid hiding local records.
    fn saved_manifest(&self, saved: &SavedLog) -> Option<Manifest> {
        let (log, mut manifest) = (&self.writer.log, saved.manifest.clone()?);
        if manifest.last_epoch.is_none() && manifest.end <= log.offsets().log_end_offset {
            let uploaded = manifest.extents.last().map_or(Offset::ZERO, |last| last.end);
            manifest.end = manifest.end.min(uploaded.max(log.local_start_offset()));
            manifest.log_start = manifest.log_start.min(manifest.end);
        }
        Some(manifest)
    }

    fn adopt(&mut self, copy: Manifest) {
        let own = &mut self.manifest;
        own.inherit(copy.generations());
        own.log_start = own.log_start.max(copy.log_start);
        (own.end, own.last_epoch, own.clean_end, own.extents) =
            (copy.end, copy.last_epoch, copy.clean_end, copy.extents);
        self.generation = copy.generation;
    }

    /// Searches the bucket when no manifest is available. Accepts the chunks only if they cannot belong to a
    /// clone, a previous owner of the backup or an earlier manifest.
    async fn discover_chunks(&mut self) -> Result<(Vec<FoundChunk>, Offset), TieringError> {
        let (id, local_start) = (self.writer.log.id(), self.writer.log.local_start_offset());
        let objects = self.host.remote().objects(id)?;
        let mut generations = objects.generations().await?;
        generations.retain(|generation| Manifest::matches_epoch(*generation, self.manifest.tiering_epoch));
        let IdentifiedChunks { chunks: found, unreadable } =
            objects.identify(&objects.list(&generations).await?, self.host.wall_clock_ms().0).await?;
        let start = found.iter().map(|chunk| chunk.extent.start).min().unwrap_or(local_start);
        if unreadable.is_empty() {
            let has_lost_log = self.writer.log.offsets().log_end_offset < start;
            self.manifest.raise_log_start(if has_lost_log { start } else { start.min(local_start) });
        }
        let generations = BTreeSet::from_iter(found.iter().map(|chunk| chunk.extent.object.generation));
        let image = self.host.image();
        let is_sole_writer =
            image.backup().is_none_or(|backup| RestorePointId::takeover_count(backup.owner) == 0)
                && image
                    .topics()
                    .filter(|topic| clone_family_id(topic.id) == clone_family_id(id.topic_id))
                    .count()
                    == 1;
        let (mut found, end) = self.chunks_after_end(found);
        match generations.first().filter(|_| is_sole_writer && generations.len() == 1) {
            Some(generation) => {
                self.generation = *generation;
                self.manifest.inherit([*generation]);
            }
            None => found.clear(),
        }
        Ok((found, end))
    }

    /// Returns the chunks that may follow the manifest's end, and the offset up to which they must cover the
    /// log.
    fn chunks_after_end(&self, mut found: Vec<FoundChunk>) -> (Vec<FoundChunk>, Offset) {
        found.retain(|chunk| self.may_follow(chunk.extent.end, chunk.last_epoch));
        let ends = found.iter().map(|chunk| chunk.extent.end).filter(|_| self.may_have_lost_tail);
        let end = ends.fold(self.writer.log.local_start_offset(), Offset::max);
        (found, end)
    }

    /// Returns whether records that end at `end` in `last_epoch` belong to the partition's history, rather
    /// than to one discarded by an earlier unclean election.
    fn may_follow(&self, end: Offset, last_epoch: LeaderEpoch) -> bool {
        let log = &self.writer.log;
        end > self.manifest.end
            && Some(last_epoch) >= self.manifest.last_epoch
            && last_epoch <= self.writer.epoch
            && (log.matches_remote_history(end, Some(last_epoch))
                || self.may_have_lost_tail && Some(last_epoch) >= log.latest_leader_epoch())
    }

    fn append(&mut self, chunks: &mut Vec<Extent>, entries: Vec<FoundChunk>) {
        entries.iter().for_each(|entry| self.manifest.push(entry));
        chunks.extend(entries.iter().map(|entry| entry.extent));
    }

    /// Uploads the records that exist only in the point's packs as chunks.
    async fn upload_tail(
        &self,
        newest: &LoadedPoint,
        saved: &SavedLog,
        last_chunk: Option<&Extent>,
    ) -> Result<Vec<FoundChunk>, TieringError> {
        let log = &self.writer.log;
        if !self.may_have_lost_tail
            || saved.end <= log.offsets().log_end_offset
            || !(saved.start..saved.end).contains(&self.manifest.end)
        {
            return Ok(Vec::new());
        }
        let tail = Tail { backup: newest.backup, point: &newest.point, sizes: &newest.saved.sizes, saved };
        let uploaded =
            tail.upload(&**self.host, log.id(), &self.manifest, last_chunk, Some(self.writer.epoch)).await?;
        let follows = uploaded.epochs.is_none_or(|(first, last)| {
            Some(first) >= self.manifest.last_epoch && self.may_follow(saved.end, last)
        });
        if !follows {
            return Ok(Vec::new());
        }
        abort_transactions(self.host, log.id()).await;
        Ok(uploaded.entries)
    }
}
