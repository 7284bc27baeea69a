//! Lowers the tiered end of a mirrored partition whose suffix is saved elsewhere. The log has no manifest
//! writer meanwhile.

use std::ops::Range;
use std::rc::Rc;

use coord::metadata::mirror::Truncation;
use coord::planted::PlantedBug;
use coord::remote::Command;
use storage::remote::{Extent, FoundChunk, Inventory, Manifest, RemoteDamage, extents_from};
use storage::{LeaderEpoch, Offset, PartitionLog, TopicIdPartition};

use super::state::TieringError;
use super::{RemoteHost, catalog, copy, pages, probe, scrub};

/// Reads what [`truncate_manifest`] would. Fails if the bucket is unavailable, or if records that it must copy are
/// damaged. That starts their repair.
pub(crate) async fn check_manifest_truncation<H: RemoteHost>(
    host: &H,
    log: &PartitionLog<H::Disk>,
    truncation: &Truncation,
) -> Result<(), String> {
    let Some(manifest) = log.manifest() else { return Ok(()) };
    let (id, end) = (log.id(), kept_end(&manifest, truncation));
    let check = async || -> Result<(), TieringError> {
        let dropped = inventory_from(host, (id, &manifest), end).await?.chunks;
        let Some(chunk) = extents_from(&dropped, end).first() else { return Ok(()) };
        let kept = chunk.start.max(manifest.log_start)..end;
        find_damage(host, id, chunk, kept).await?.pop().map_or(Ok(()), |damage| Err(damage.cause.into()))
    };
    check().await.map_err(|error| {
        if let TieringError::Bucket(cause) = &error {
            scrub::on_read_error(host, id, cause);
        }
        error.to_string()
    })
}

/// The offset below which the manifest's records stay.
fn kept_end(manifest: &Manifest, truncation: &Truncation) -> Offset {
    match truncation.restarts {
        true => Offset::ZERO,
        false => manifest.end.min(truncation.tiered_end(manifest.log_start)),
    }
}

/// The chunks of the extents that end after `end`. A damaged page is listed in place of its chunks.
async fn inventory_from(
    host: &impl RemoteHost,
    (id, manifest): (TopicIdPartition, &Manifest),
    end: Offset,
) -> Result<Inventory, TieringError> {
    let extents = extents_from(&manifest.extents, end).to_vec();
    if extents.is_empty() {
        return Ok(Inventory::default());
    }
    let _permit = host.remote().recovery_permits.acquire().await;
    let mut inventory =
        host.remote().objects(id)?.inventory(&Manifest { extents, ..manifest.clone() }).await?;
    inventory.unlisted.clear();
    if !inventory.damage.is_empty() {
        probe::check_bucket_identity(host).await?;
    }
    Ok(inventory)
}

async fn find_damage(
    host: &impl RemoteHost,
    id: TopicIdPartition,
    chunk: &Extent,
    offsets: Range<Offset>,
) -> Result<Vec<RemoteDamage>, TieringError> {
    match offsets.is_empty() {
        true => Ok(Vec::new()),
        false => host.remote().objects(id)?.verify(chunk, offsets, async |_| Ok(())).await,
    }
}

/// Removes all that follows the truncation's tiered end from the catalog's manifest, as the leader of `epoch`.
/// Returns the manifest, if there is one. Repeating it removes nothing more.
pub(crate) async fn truncate_manifest<H: RemoteHost>(
    host: &Rc<H>,
    log: &PartitionLog<H::Disk>,
    epoch: LeaderEpoch,
    truncation: Truncation,
) -> Result<Option<Manifest>, String> {
    truncate(host, log, epoch, truncation).await.map_err(|error| error.to_string())
}

async fn truncate<H: RemoteHost>(
    host: &Rc<H>,
    log: &PartitionLog<H::Disk>,
    epoch: LeaderEpoch,
    truncation: Truncation,
) -> Result<Option<Manifest>, TieringError> {
    let id = log.id();
    let send = async |command| catalog::send(host, id, command).await.map_err(TieringError::Catalog);
    let found = send(Command::Describe).await?;
    let Some(found) = found.filter(|found| found.tiering_epoch == log.config().tiering_epoch) else {
        return Ok(None);
    };
    let old = send(Command::Open(Manifest { leader_epoch: epoch, ..found })).await?;
    // Records of a later epoch were uploaded after the truncation.
    let old =
        old.filter(|old| old.last_epoch <= Some(truncation.leader_epoch)).ok_or(TieringError::Outdated)?;
    let (mut new, mut end) = (old.after_truncation(), kept_end(&old, &truncation));
    let dropped = new.extents.split_off(old.extents.partition_point(|extent| extent.end <= end));
    let Inventory { chunks, damage, .. } = inventory_from(&**host, (id, &old), end).await?;
    // Damaged objects, and the chunks of a damaged page, are deleted through the quarantine.
    let is_damaged = |extent: &Extent| damage.iter().any(|damage| damage.extent == *extent);
    let mut garbage: Vec<_> = dropped
        .iter()
        .filter(|extent| extent.is_page && !is_damaged(extent))
        .map(|page| page.object)
        .collect();
    let mut shortened = Vec::new();
    for chunk in chunks {
        let kept = chunk.start.max(old.log_start)..end;
        let copies = if kept.is_empty() {
            Vec::new()
        } else if chunk.end <= end {
            shortened.push(chunk);
            continue;
        } else if is_damaged(&chunk) {
            vec![Extent::lost(old.generation, kept, chunk.created_ms)]
        } else if log.config().planted.has(PlantedBug::KeptRecordsDroppedFromBucket)
            && chunk.start >= log.local_start_offset()
        {
            end = chunk.start;
            Vec::new()
        } else {
            // The kept records stay in the bucket even if this log has them: its followers may have evicted theirs.
            copy_range(&**host, (id, &old), &chunk, kept).await?
        };
        if !chunk.is_page && !chunk.is_lost() && !is_damaged(&chunk) && !copies.iter().any(Extent::is_lost) {
            garbage.push(chunk.object);
        }
        shortened.extend(copies);
    }
    // The catalog accepts placeholders only in pages, and pages precede all chunks.
    if dropped.first().is_some_and(|first| first.is_page) || shortened.iter().any(Extent::is_lost) {
        let inline = new.extents.split_off(new.extents.partition_point(|extent| extent.is_page));
        shortened = pages::write(&**host, id, &old, &[inline, shortened].concat()).await?;
    }
    new.extents.extend(shortened);
    if truncation.restarts {
        (new.log_start, new.end, new.last_epoch) = (truncation.end, truncation.end, None);
    } else if end < new.end {
        (new.end, new.log_start) = (end, new.log_start.min(end));
        new.last_epoch = (end > new.log_start).then(|| log.epoch_of_record(Offset(end.0 - 1))).flatten();
    }
    new.clean_end = new.clean_end.min(new.end);
    send(Command::Truncate(new, garbage)).await
}

/// Copies the records of `chunk` in `offsets`. Damaged ranges become placeholders, because the partition is
/// unavailable, and so cannot be repaired, until it is truncated.
async fn copy_range(
    host: &impl RemoteHost,
    (id, manifest): (TopicIdPartition, &Manifest),
    chunk: &Extent,
    offsets: Range<Offset>,
) -> Result<Vec<Extent>, TieringError> {
    let lost = |offsets| Extent::lost(manifest.generation, offsets, chunk.created_ms);
    let copy = async |offsets: Range<Offset>| match offsets.is_empty() {
        true => Ok(None),
        false => {
            let part = FoundChunk::new(Extent { start: offsets.start, ..*chunk }, manifest.leader_epoch);
            copy::truncate_chunk(host, (id, manifest), &part, offsets.end).await
        }
    };
    let whole = copy(offsets.clone()).await?;
    if !whole.is_some_and(|whole| whole.is_lost()) {
        return Ok(Vec::from_iter(whole));
    }
    let (mut extents, mut next) = (Vec::new(), offsets.start);
    for damage in find_damage(host, id, chunk, offsets.clone()).await? {
        let damaged = damage.offsets.start.max(next)..damage.offsets.end.min(offsets.end);
        extents.extend(copy(next..damaged.start).await?);
        next = damaged.end;
        extents.push(lost(damaged));
    }
    extents.extend(copy(next..offsets.end).await?);
    Ok(extents)
}
