//! Lowers the tiered end of a mirrored partition whose suffix is saved elsewhere. The log has no manifest
//! writer meanwhile.

use std::rc::Rc;

use coord::metadata::mirror::Truncation;
use coord::planted::PlantedBug;
use coord::remote::Command;
use storage::remote::{FoundChunk, Manifest};
use storage::{LeaderEpoch, Offset, PartitionLog};

use super::state::TieringError;
use super::{RemoteHost, catalog, copy, pages};

/// Reads what [`truncate_manifest`] would, and changes nothing. Fails if the bucket is unavailable, or if evicted
/// records that it must rewrite are damaged.
pub(crate) async fn check_manifest_truncation<H: RemoteHost>(
    host: &H,
    log: &PartitionLog<H::Disk>,
    stable_end: Offset,
) -> Result<(), String> {
    let Some(manifest) = log.manifest() else { return Ok(()) };
    let dropped = &manifest.extents[manifest.extents.partition_point(|extent| extent.end <= stable_end)..];
    let check = async || -> Result<(), TieringError> {
        let chunks = pages::chunks(host, log.id(), dropped).await?;
        let Some(chunk) = chunks.iter().find(|chunk| chunk.start < stable_end && stable_end < chunk.end)
        else {
            return Ok(());
        };
        let objects = host.remote().objects(log.id())?;
        let mut damage =
            objects.verify(chunk, chunk.start..stable_end, async |_| Ok::<_, TieringError>(())).await?;
        match damage.pop().filter(|_| chunk.start < log.local_start_offset()) {
            Some(damage) => Err(damage.cause.into()),
            None => Ok(()),
        }
    };
    check().await.map_err(|error| error.to_string())
}

/// Removes all that follows the truncation's stable end from the catalog's manifest, as the leader of `epoch`.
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
    let mut end = new.end.min(truncation.stable_end);
    let kept = old.extents.partition_point(|extent| extent.end <= end && !truncation.restarts);
    let dropped = new.extents.split_off(kept);
    let mut shortened = Vec::new();
    for chunk in pages::chunks(&**host, id, &dropped).await? {
        if !truncation.restarts && chunk.end <= end {
            shortened.push(chunk);
            continue;
        }
        garbage.extend((!chunk.is_lost()).then_some(chunk.object));
        if truncation.restarts || chunk.start >= end {
            continue;
        }
        // The kept records stay in the bucket even if this log has them: its followers may have evicted theirs.
        let kept = copy::truncate_chunk(&**host, (id, &old), &FoundChunk::new(chunk, epoch), end).await?;
        let is_dropped = kept.is_some_and(|kept| kept.is_lost())
            || log.config().planted.has(PlantedBug::KeptRecordsDroppedFromBucket);
        if is_dropped && chunk.start >= log.local_start_offset() {
            // The leader uploads these records again.
            end = chunk.start;
        } else {
            shortened.extend(kept);
        }
    }
    if dropped.first().is_some_and(|first| first.is_page) {
        shortened = pages::write(&**host, id, &old, &shortened).await?;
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
