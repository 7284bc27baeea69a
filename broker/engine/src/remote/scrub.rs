//! Finds the damaged chunks of the logs that this shard leads.
//!
//! A *check* lists a partition's objects to find missing or truncated ones, and [repairs](super::repair)
//! them. The *scrub* reads all chunks at a low rate. A chunk that the scrub, a consumer or an eviction finds
//! corrupt becomes a *suspect*, which each check rereads. Replicas report damage to each other through
//! markers in the bucket.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use storage::remote::{Extent, Inventory, Manifest, Marker, MarkerKind, ObjectId, RemoteDamage, RemoteError};
use storage::{MonotonicMs, Offset, PartitionLog, TopicIdPartition};
use tokio::sync::{Mutex, MutexGuard};

use super::backup::BackupError;
use super::state::{TieringError, partition_name};
use super::writer::ManifestWriter;
use super::{RemoteHost, collector, pages, probe, repair};

const LOGGER: &str = "broker::remote";

/// The approximate number of objects that a shard lists per tick: as many as one list request returns.
const OBJECTS_PER_TICK: usize = 1_000;
/// The maximum delay of the first pass, so that frequently restarted brokers also scrub.
const FIRST_DELAY_MAX_MS: i64 = 600_000;
/// The bytes charged to the scrub rate for reading a footer.
const FOOTER_COST_BYTES: usize = 256 << 10;
/// The backoff after a failed check.
const RETRY_TICKS: i64 = 30;
/// The interval between two listings of all markers.
const MARKER_TICKS: i64 = 60;
const ALL_OFFSETS: Range<Offset> = Offset::ZERO..Offset(i64::MAX);

/// A leader's record of its damaged and suspect chunks.
#[derive(Default)]
pub(super) struct DamageState {
    /// The damage that the last check could not repair.
    pub damage: RefCell<Vec<RemoteDamage>>,
    /// The last bucket, log or batch error of a background check. Cleared when a check succeeds.
    pub failure: RefCell<Option<String>>,
    /// The suspect chunks, with the offsets to reread. The footer is always read.
    suspects: RefCell<BTreeMap<ObjectId, Range<Offset>>>,
    /// The damage markers in the bucket. `None` until they are listed.
    markers: RefCell<Option<Vec<Marker>>>,
    /// The time of the last check. `None` if a check is due immediately.
    checked_ms: Cell<Option<MonotonicMs>>,
    check_lock: Mutex<()>,
}

/// The result of a check. Holds `check_lock`, and also `edit_lock` if the check found damage.
pub(super) struct CheckResult<'a> {
    pub manifest: Rc<Manifest>,
    pub inventory: Inventory,
    _locks: (MutexGuard<'a, ()>, Option<MutexGuard<'a, ()>>),
}

/// Returns the offsets of damaged chunks that the last check could not repair. Empty unless this broker leads
/// the partition.
pub fn missing_offsets<H: RemoteHost>(host: &H, log: &PartitionLog<H::Disk>) -> Vec<Range<Offset>> {
    let Some(writer) = host.remote().writers.borrow().get(&log.id()).cloned() else { return Vec::new() };
    let damage = writer.damage_state.damage.borrow();
    damage.iter().map(|damage| damage.offsets.clone()).collect()
}

/// Marks an object as suspect after a failed read.
pub(super) fn on_read_error(host: &impl RemoteHost, id: TopicIdPartition, error: &RemoteError) {
    let Some(writer) = host.remote().writers.borrow().get(&id).cloned() else { return };
    let (RemoteError::Corrupt(name, _) | RemoteError::Request { name, .. }) = error else { return };
    let (state, Some(object)) = (&writer.damage_state, ObjectId::parse_name(name)) else { return };
    if state.damage.borrow().iter().all(|known| known.extent.object != object) {
        state.mark_suspect(object, error.is_damage());
    }
}

impl DamageState {
    /// Schedules a check if another broker wrote `marker` after the markers were loaded.
    fn on_marker(&self, marker: Marker) {
        if let Some(known) = self.markers.borrow_mut().as_mut().filter(|known| !known.contains(&marker)) {
            known.push(marker);
            self.mark_suspect(marker.object, true);
        }
    }

    /// Marks the object as suspect and schedules a check. Without `is_corrupt`, as after a failed request,
    /// the check merely confirms that the object is readable.
    fn mark_suspect(&self, object: ObjectId, is_corrupt: bool) {
        let mut suspects = self.suspects.borrow_mut();
        let offsets = suspects.entry(object).or_insert(Offset::ZERO..Offset::ZERO);
        if is_corrupt {
            *offsets = ALL_OFFSETS;
        }
        self.checked_ms.set(None);
    }
}

/// Returns whether the chunk is a suspect, on this leader or according to a damage marker in the bucket.
pub(super) async fn is_suspect<H: RemoteHost>(
    host: &H,
    writer: &ManifestWriter<H::Disk>,
    chunk: &Extent,
) -> Result<bool, TieringError> {
    load_markers(host, writer).await?;
    Ok(writer.damage_state.suspects.borrow().contains_key(&chunk.object))
}

async fn load_markers<H: RemoteHost>(host: &H, writer: &ManifestWriter<H::Disk>) -> Result<(), TieringError> {
    let state = &writer.damage_state;
    if state.markers.borrow().is_none() {
        let markers = MarkerKind::Damaged.list(host.remote().bucket()?, Some(writer.log.id())).await?;
        state.suspects.borrow_mut().extend(markers.iter().map(|marker| (marker.object, ALL_OFFSETS)));
        state.markers.borrow_mut().get_or_insert(markers);
    }
    Ok(())
}

/// Checks each partition once per retention check interval, or sooner after a failure or a new suspect, but
/// at most one partition per tick. The least recently checked goes first; on a tie, one with markers or
/// suspects does.
pub(super) async fn run_checks<H: RemoteHost>(host: Rc<H>) {
    let (remote, settings) = (host.remote(), &host.remote().settings);
    let (mut marked, mut markers_listed_ms) = (BTreeSet::new(), None);
    while !host.is_closing() {
        let is_due = |writer: &&Rc<ManifestWriter<H::Disk>>| {
            let DamageState { damage, failure, checked_ms, .. } = &writer.damage_state;
            let has_objects = writer.log.manifest().is_some_and(|manifest| !manifest.extents.is_empty());
            let has_failed = failure.borrow().is_some();
            let interval_ms = settings.retention_interval_ms.min(if has_failed {
                RETRY_TICKS * settings.tick_ms
            } else {
                i64::MAX
            });
            writer.is_open.get()
                && (has_objects || has_failed || !damage.borrow().is_empty())
                && checked_ms.get().is_none_or(|at_ms| host.now_ms() - at_ms >= interval_ms)
        };
        if !remote.writers.borrow().is_empty()
            && markers_listed_ms.is_none_or(|at_ms| host.now_ms() - at_ms >= MARKER_TICKS * settings.tick_ms)
            && let Ok(markers) = async { MarkerKind::Damaged.list(remote.bucket()?, None).await }.await
        {
            (marked, markers_listed_ms) =
                (markers.iter().map(|marker| marker.id).collect(), Some(host.now_ms()));
            for marker in markers {
                remote
                    .writers
                    .borrow()
                    .get(&marker.id)
                    .inspect(|writer| writer.damage_state.on_marker(marker));
            }
        }
        let due: Vec<_> = remote.writers.borrow().values().filter(is_due).cloned().collect();
        let next = due.into_iter().min_by_key(|writer| {
            let is_urgent =
                marked.contains(&writer.log.id()) || !writer.damage_state.suspects.borrow().is_empty();
            (writer.damage_state.checked_ms.get(), !is_urgent)
        });
        let mut listed = 0;
        if let Some(writer) = next.filter(|_| probe::check_shared_bucket(&*host, &[]).is_ok()) {
            match Box::pin(check(&host, &writer)).await {
                Ok(checked) => listed = checked.inventory.chunks.len() + checked.inventory.unlisted.len(),
                Err(error @ (TieringError::Bucket(_) | TieringError::Log(_) | TieringError::Batch(_))) => {
                    let subject = format!("checking {}", partition_name(&writer.log));
                    remote.record_failure(host.now_ms(), &subject, &error);
                    writer.damage_state.failure.replace(Some(format!("{subject}: {error}")));
                    remote.probe_signal.wake();
                }
                Err(_) => writer.damage_state.checked_ms.set(None),
            }
        }
        host.sleep(settings.ticks(1 + (listed / OBJECTS_PER_TICK) as i64)).await;
    }
}

/// Compares the partition's objects with its manifest, and performs the automatic repairs.
pub(super) async fn check<'a, H: RemoteHost>(
    host: &Rc<H>,
    writer: &'a ManifestWriter<H::Disk>,
) -> Result<CheckResult<'a>, TieringError> {
    let check_guard = writer.damage_state.check_lock.lock().await;
    writer.damage_state.checked_ms.set(Some(host.now_ms()));
    load_markers(&**host, writer).await?;
    let (mut edit_guard, mut inspection) = (None, inspect(host, writer).await?);
    if !inspection.1.damage.is_empty() {
        // Inspect again under the lock, in case retention or compaction dropped the objects concurrently.
        edit_guard = Some(writer.edit_lock.lock().await);
        inspection = inspect(host, writer).await?;
        probe::check_bucket_identity(&**host).await?;
        let repaired = repair::replace_damaged(host, writer, &inspection.0, &inspection.1).await;
        if matches!(repaired, Ok(true)) {
            inspection = inspect(host, writer).await?;
        } else if let Err(error) = repaired {
            writer.invalidate().await;
            broker_log::warn!(partition = partition_name(&writer.log), %error, "cannot replace a damaged chunk");
        }
    }
    publish(&**host, writer, &inspection.1).await?;
    writer.damage_state.failure.take();
    Ok(CheckResult { manifest: inspection.0, inventory: inspection.1, _locks: (check_guard, edit_guard) })
}

async fn inspect<H: RemoteHost>(
    host: &Rc<H>,
    writer: &ManifestWriter<H::Disk>,
) -> Result<(Rc<Manifest>, Inventory), TieringError> {
    let (manifest, objects) = (writer.opened(host).await?, host.remote().objects(writer.log.id())?);
    let (mut inventory, suspects) =
        (objects.inventory(&manifest).await?, writer.damage_state.suspects.borrow().clone());
    let mut confirmed = BTreeMap::new();
    for (chunk, offsets) in
        inventory.chunks.iter().filter_map(|chunk| Some((chunk, suspects.get(&chunk.object)?)))
    {
        if inventory.damage.iter().all(|known| known.extent != *chunk) {
            let offsets = offsets.start.max(manifest.log_start)..offsets.end;
            let mut damage = objects.verify(chunk, offsets, async |_| Ok::<_, TieringError>(())).await?;
            damage
                .iter_mut()
                .for_each(|damage| damage.offsets.start = damage.offsets.start.max(manifest.log_start));
            damage.retain(|damage| !damage.offsets.is_empty());
            confirmed.extend(
                damage
                    .first()
                    .zip(damage.last())
                    .map(|(first, last)| (chunk.object, first.offsets.start..last.offsets.end)),
            );
            inventory.damage.extend(damage);
        }
    }
    inventory.damage.sort_by_key(|damage| damage.offsets.start);
    let mut current = writer.damage_state.suspects.borrow_mut();
    current.retain(|object, offsets| suspects.get(object) != Some(offsets));
    confirmed.append(&mut current);
    *current = confirmed;
    Ok((manifest, inventory))
}

/// Publishes the damage to the health check and to the other replicas.
async fn publish<H: RemoteHost>(
    host: &H,
    writer: &ManifestWriter<H::Disk>,
    inventory: &Inventory,
) -> Result<(), TieringError> {
    let (state, local_start) = (&writer.damage_state, writer.log.local_start_offset());
    let mut damage = inventory.damage.clone();
    for damage in damage.iter_mut().filter(|damage| damage.offsets.start < local_start) {
        damage.offsets.end = damage.offsets.end.min(local_start);
    }
    for new in damage.iter().filter(|new| !state.damage.borrow().contains(new)) {
        let (first_offset, last_offset) = (new.offsets.start.0, new.offsets.end.0 - 1);
        broker_log::error!(partition = partition_name(&writer.log), first_offset, last_offset, cause = %new.cause, "tiered records cannot be read");
    }
    state.damage.replace(damage);

    let (bucket, mut suspects) = (host.remote().bucket()?, state.suspects.borrow().clone());
    suspects.retain(|_, offsets| !offsets.is_empty());
    suspects.extend(inventory.damage.iter().map(|damage| (damage.extent.object, ALL_OFFSETS)));
    let known = state.markers.borrow().clone().unwrap_or_default();
    let (mut kept, obsolete): (Vec<_>, Vec<_>) =
        known.into_iter().partition(|marker| suspects.remove(&marker.object).is_some());
    for object in suspects.into_keys() {
        kept.push(Marker { id: writer.log.id(), object, time_ms: 0 });
        MarkerKind::Damaged.put(bucket, &kept[kept.len() - 1]).await?;
    }
    collector::delete_uncounted(
        host,
        obsolete.iter().map(|marker| MarkerKind::Damaged.name(marker)).collect(),
    )
    .await?;
    state.markers.replace(Some(kept));
    Ok(())
}

/// Sleeps for the time that reading `bytes` takes at the scrub rate.
pub(super) async fn pace(host: &impl RemoteHost, bytes: usize) {
    host.sleep(Duration::from_secs_f64(bytes as f64 / host.remote().settings.scrub_bytes_per_second as f64))
        .await;
}

/// Reads all chunks, once per interval.
pub(super) async fn run_passes<H: RemoteHost>(host: Rc<H>) {
    let (remote, settings) = (host.remote(), &host.remote().settings);
    let mut pause_ms = settings.scrub_interval_ms.min(FIRST_DELAY_MAX_MS);
    while settings.scrub_bytes_per_second > 0 && !host.is_closing() {
        host.sleep(Duration::from_millis(pause_ms.max(settings.tick_ms).unsigned_abs())).await;
        pause_ms = settings.scrub_interval_ms;
        let ids = remote.writers.borrow().keys().copied().collect();
        for id in rotated(&*host, ids) {
            let Some(writer) = remote.writers.borrow().get(&id).cloned() else { continue };
            let Some(manifest) =
                writer.log.manifest().filter(|_| probe::check_shared_bucket(&*host, &[]).is_ok())
            else {
                continue;
            };
            for extent in rotated(&*host, manifest.extents.clone()) {
                for chunk in rotated(&*host, pages::chunks(&*host, id, &[extent]).await.unwrap_or_default()) {
                    let is_retained =
                        writer.log.manifest().is_some_and(|manifest| chunk.end > manifest.log_start);
                    if is_retained && writer.check_leadership().is_ok() && !host.is_closing() {
                        scrub_chunk(&*host, &writer, &chunk, async |bytes| pace(&*host, bytes).await).await;
                        pace(&*host, FOOTER_COST_BYTES.min(settings.block_bytes)).await;
                    }
                }
            }
        }
    }
}

/// Rotates `items` randomly, so that frequent restarts do not always skip the same chunks.
fn rotated<T>(host: &impl RemoteHost, mut items: Vec<T>) -> Vec<T> {
    let first = host.random_bits() as usize % items.len().max(1);
    items.rotate_left(first);
    items
}

/// Reads a chunk and returns whether it is intact. Schedules a check if it is not.
async fn scrub_chunk<H: RemoteHost>(
    host: &H,
    writer: &ManifestWriter<H::Disk>,
    chunk: &Extent,
    pace: impl AsyncFn(usize),
) -> bool {
    let visit = async |block: bytes::Bytes| {
        pace(block.len()).await;
        writer.check_leadership()
    };
    let verified =
        async { host.remote().objects(writer.log.id())?.verify(chunk, ALL_OFFSETS, visit).await }.await;
    let is_intact = verified.as_ref().is_ok_and(Vec::is_empty);
    if !is_intact {
        writer.damage_state.mark_suspect(chunk.object, verified.is_ok());
    }
    is_intact
}

/// Runs one step of `log verify` on the leader: reads the first chunk that ends after `from`. Returns the
/// next offset, and whether the chunk is damaged.
pub async fn verify_from<H: RemoteHost>(
    host: &Rc<H>,
    log: &PartitionLog<H::Disk>,
    from: Offset,
) -> Result<(Option<Offset>, bool), BackupError> {
    if log.config().tiering.is_none() {
        return Ok((None, false));
    }
    let writer = ManifestWriter::for_log(&**host, log).ok_or_else(|| {
        let text = "Its chunks were not read, because its leader is changing, or truncating or restoring it.";
        BackupError(protocol::ErrorCode::NOT_LEADER_OR_FOLLOWER, text.to_owned())
    })?;
    let manifest = writer.opened(host).await?;
    let from = from.max(manifest.log_start);
    let Some(extent) = manifest.extents.iter().find(|extent| extent.end > from) else {
        return Ok((None, false));
    };
    let chunks = pages::chunks(&**host, log.id(), &[*extent]).await.unwrap_or_default();
    let chunk = chunks.iter().find(|chunk| chunk.end > from);
    if let Some(chunk) = chunk
        && scrub_chunk(&**host, &writer, chunk, async |_| ()).await
    {
        // Clear the recorded damage if the object has been restored.
        if writer
            .damage_state
            .damage
            .borrow()
            .iter()
            .any(|known| known.extent.start < chunk.end && chunk.start < known.extent.end)
        {
            check(host, &writer).await?;
        }
        return Ok((Some(chunk.end), false));
    }
    check(host, &writer).await?;
    Ok((Some(chunk.unwrap_or(extent).end), true))
}
