//! Lowers the tiered end of a mirrored partition whose suffix is saved elsewhere. The log has no manifest
//! writer meanwhile.

use std::ops::Range;
use std::rc::Rc;

use coord::metadata::mirror::Truncation;
use coord::planted::PlantedBug;
use coord::remote::Command;
use storage::remote::{Extent, FoundChunk, Manifest, RemoteDamage, extents_from};
use storage::{LeaderEpoch, Offset, PartitionLog, TopicIdPartition};

use super::state::TieringError;
use super::{RemoteHost, catalog, copy, follower, pages, probe, scrub};

/// Reads the records that [`truncate_manifest`] would copy. Fails if the bucket is unavailable, or if they are
/// damaged. That starts their repair.
pub(crate) async fn check_manifest_truncation<H: RemoteHost>(
    host: &H,
    log: &PartitionLog<H::Disk>,
    truncation: &Truncation,
) -> Result<(), String> {
    let Some(manifest) = log.manifest() else { return Ok(()) };
    let (id, end) = (log.id(), truncation.tiered_end(manifest.log_start));
    let check = async || -> Result<(), TieringError> {
        let chunks = pages::chunks(host, id, extents_from(&manifest.extents, end)).await?;
        let Some(chunk) = extents_from(&chunks, end).first() else { return Ok(()) };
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
    let (mut new, mut garbage) = (old.after_truncation(), Vec::new());
    if truncation.restarts {
        (new.log_start, new.end, new.last_epoch) = (truncation.end, truncation.end, None);
    }
    let mut end = new.end.min(truncation.tiered_end(old.log_start));
    let kept = old.extents.partition_point(|extent| extent.end <= end && !truncation.restarts);
    let dropped = new.extents.split_off(kept);
    let mut shortened = Vec::new();
    for chunk in pages::chunks(&**host, id, &dropped).await? {
        let kept = chunk.start.max(old.log_start)..end;
        let copies = if truncation.restarts || kept.is_empty() {
            Vec::new()
        } else if chunk.end <= end {
            shortened.push(chunk);
            continue;
        } else if log.config().planted.has(PlantedBug::KeptRecordsDroppedFromBucket)
            && chunk.start >= log.local_start_offset()
        {
            end = chunk.start;
            Vec::new()
        } else {
            // The kept records stay in the bucket even if this log has them: its followers may have evicted theirs.
            copy_range(&**host, (id, &old), &chunk, kept).await?
        };
        // A damaged chunk is deleted through the quarantine.
        if !chunk.is_lost() && !copies.iter().any(Extent::is_lost) {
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
    garbage.extend(dropped.iter().filter(|extent| extent.is_page).map(|page| page.object));
    if end < new.end {
        (new.end, new.log_start) = (end, new.log_start.min(end));
        new.last_epoch = (end > new.log_start).then(|| log.epoch_of_record(Offset(end.0 - 1))).flatten();
    }
    new.clean_end = new.clean_end.min(end);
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
    match copy(offsets.clone()).await {
        Ok(Some(copy)) if copy.is_lost() => probe::check_bucket_identity(host).await?,
        Err(TieringError::Bucket(cause)) => {
            return follower::confirm_damage(host, id, chunk, &cause).await.map(|()| vec![lost(offsets)]);
        }
        copy => return Ok(Vec::from_iter(copy?)),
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
