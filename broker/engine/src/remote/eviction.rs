//! Evicts the local records of a tiered log immediately after verifying their chunks.
//!
//! Verification always reads a chunk's footer, which proves that the object exists, is complete and is the
//! expected one. It also reads the records if the chunk is suspected of damage, or if the scrub rate allows.

use std::ops::Range;
use std::rc::Rc;

use coord::planted::PlantedBug;
use storage::remote::{Extent, Manifest, MarkerKind};
use storage::{Offset, PartitionLog, TopicIdPartition, ValidatedWallClockMs};

use super::state::{TieringError, partition_name, validated_now_ms};
use super::writer::ManifestWriter;
use super::{RemoteHost, follower, probe, scrub};
use crate::invariants::invariant;
use crate::replication::replicas;

/// The burst window of the rate limit for verification reads.
const BURST_MS: i64 = 300_000;
pub(super) const RETRY_TICKS: i64 = 10;

/// Deletes the segments that are past local retention. After a failure, the segments are kept until a later
/// attempt, and uploads continue.
pub(super) async fn evict<H: RemoteHost>(host: &Rc<H>, log: &PartitionLog<H::Disk>) {
    while let Some(offsets) = log.due_eviction().filter(|_| !host.is_closing()) {
        let evicted = async {
            let truncations = log.truncations_and_repairs();
            let end = verify_local(host, log, offsets).await?;
            if log.truncations_and_repairs() != truncations {
                // The log may have other records at the verified offsets.
                log.postpone_eviction();
                return Ok(());
            }
            let now_ms = ValidatedWallClockMs(validated_now_ms(&**host));
            host.store().evict(log, end, now_ms).await.map_err(storage::ReadError::from)?;
            replicas::on_log_start_changed(host, &log.id());
            Ok(())
        };
        if let Err(error) = evicted.await {
            log.postpone_eviction();
            report_failure(&**host, log.id(), &partition_name(log), &error);
        }
    }
}

/// Returns the end offset of the records that are missing from the leader's disk but listed in the manifest.
pub(super) fn end_of_tiered_damage<H: RemoteHost>(
    host: &H,
    writer: &ManifestWriter<H::Disk>,
) -> Option<Offset> {
    let log = &writer.log;
    let manifest =
        log.manifest().filter(|_| log.is_damaged() && host.now_ms() >= writer.next_verification_ms.get())?;
    let limit = manifest.end.min(log.offsets().high_watermark);
    let last = log.damage().missing.into_iter().rfind(|missing| missing.start < limit)?;
    Some(last.end.min(limit)).filter(|end| *end > log.local_start_offset())
}

/// Evicts the leader's missing records and all earlier ones, so that reads are served from the bucket.
pub(super) async fn evict_damaged<H: RemoteHost>(
    host: &Rc<H>,
    writer: &ManifestWriter<H::Disk>,
) -> Result<(), TieringError> {
    let (log, Some(end)) = (&writer.log, end_of_tiered_damage(&**host, writer)) else { return Ok(()) };
    match verify_local(host, log, log.local_start_offset()..end).await {
        Ok(_) => writer.delete_local(end).await?,
        Err(error) => retry_later(&**host, writer, &error),
    }
    Ok(())
}

/// Returns whether chunk verification is due for a reassignment that removes this leader. The new replicas
/// did not copy the uploaded records, so the chunks become the only copy of those records.
pub(super) fn is_reassignment_check_due<H: RemoteHost>(host: &H, writer: &ManifestWriter<H::Disk>) -> bool {
    replicas::awaits_verification(host, &writer.log.id())
        && host.now_ms() >= writer.next_verification_ms.get()
}

/// Verifies the chunks that overlap the leader's local log, which allows a pending reassignment to complete.
pub(super) async fn verify_for_reassignment<H: RemoteHost>(host: &Rc<H>, writer: &ManifestWriter<H::Disk>) {
    let log = &writer.log;
    let Some(manifest) = log.manifest().filter(|_| is_reassignment_check_due(&**host, writer)) else {
        return;
    };
    let offsets = log.local_start_offset().max(manifest.log_start)..manifest.end;
    let verified = async {
        if !offsets.is_empty() {
            verify_range(host, log, &manifest, offsets).await?;
        }
        writer.check_leadership()
    };
    match verified.await {
        Ok(()) => replicas::on_chunks_verified(host, &log.id()),
        Err(error) => retry_later(&**host, writer, &error),
    }
}

fn retry_later<H: RemoteHost>(host: &H, writer: &ManifestWriter<H::Disk>, error: &TieringError) {
    writer
        .next_verification_ms
        .set(host.now_ms() + report_failure(host, writer.log.id(), &partition_name(&writer.log), error));
}

/// Reports a failed verification to the health check if it is a bucket error or a damaged chunk. Other errors
/// are expected during a failover. Returns the backoff in ms.
pub(super) fn report_failure(
    host: &impl RemoteHost,
    id: TopicIdPartition,
    name: &str,
    error: &TieringError,
) -> i64 {
    let remote = host.remote();
    let (TieringError::Bucket(cause) | TieringError::LastCopy(cause)) = error else {
        return remote.settings.tick_ms;
    };
    scrub::on_read_error(host, id, cause);
    remote.probe_signal.wake();
    remote.record_failure(host.now_ms(), &format!("keeping local records of {name}"), error);
    RETRY_TICKS * remote.settings.tick_ms
}

async fn verify_local<H: RemoteHost>(
    host: &Rc<H>,
    log: &PartitionLog<H::Disk>,
    offsets: Range<Offset>,
) -> Result<Offset, TieringError> {
    verify_range(host, log, &*log.manifest().ok_or(TieringError::Outdated)?, offsets).await
}

/// Verifies the chunks that overlap `offsets`. Returns the end offset of the last one, or `offsets.end` if
/// that is higher.
pub(super) async fn verify_range<H: RemoteHost>(
    host: &Rc<H>,
    log: &PartitionLog<H::Disk>,
    manifest: &Manifest,
    offsets: Range<Offset>,
) -> Result<Offset, TieringError> {
    let mut end = offsets.end;
    invariant!(
        always,
        offsets.end <= manifest.end,
        "only records that the manifest accounts for are evicted"
    );
    if host.replicas().planted().has(PlantedBug::EvictedUnverified) {
        return Ok(end);
    }
    probe::check_shared_bucket(&**host, &[]).map_err(|_| TieringError::Outdated)?;
    let (_transfer, start) =
        (host.remote().transfer_permits.acquire().await, offsets.start.max(manifest.log_start));
    let overlaps = |extent: &&Extent| extent.end > start && extent.start < offsets.end;
    let writer = ManifestWriter::for_log(&**host, log);
    let markers = match writer {
        Some(_) => Vec::new(),
        None => MarkerKind::Damaged.list(host.remote().bucket()?, Some(log.id())).await?,
    };
    for extent in manifest.extents.iter().filter(overlaps) {
        for chunk in host.remote().downloads()?.chunks(log.id(), extent).await?.iter().filter(overlaps) {
            let is_suspect = match &writer {
                Some(writer) => scrub::is_suspect(&**host, writer, chunk).await?,
                None => markers.iter().any(|marker| marker.object == chunk.object),
            };
            match verify_chunk(&**host, log.id(), chunk, start, is_suspect).await {
                // Only a follower repairs the chunk here. On a leader, `scrub::check` does.
                Err(TieringError::Bucket(cause)) if writer.is_none() => {
                    Box::pin(follower::repair_chunk(host, log, extent, chunk, cause)).await?;
                    verify_chunk(&**host, log.id(), chunk, start, true).await?;
                }
                verified => verified?,
            }
            end = end.max(chunk.end);
        }
    }
    Ok(end)
}

/// Verifies a chunk from `start` on, before the other copy of its records is deleted. Without `must_read`,
/// reads only the footer if the scrub rate is exhausted.
pub(super) async fn verify_chunk(
    host: &impl RemoteHost,
    id: TopicIdPartition,
    chunk: &Extent,
    start: Offset,
    must_read: bool,
) -> Result<(), TieringError> {
    let end = if must_read || try_charge_read(host, chunk.bytes) { chunk.end } else { start };
    let damage =
        host.remote().objects(id)?.verify(chunk, start..end, async |_| Ok::<_, TieringError>(())).await?;
    damage.into_iter().next().map_or(Ok(()), |damage| Err(damage.cause.into()))
}

/// Charges `bytes` to the scrub rate, or returns false if earlier reads have exhausted it. The budget can go
/// into debt, so large chunks are not starved.
fn try_charge_read(host: &impl RemoteHost, bytes: u64) -> bool {
    let (remote, now_ms) = (host.remote(), host.now_ms());
    let Some(cost_ms) = bytes.saturating_mul(1_000).checked_div(remote.settings.scrub_bytes_per_second)
    else {
        return false;
    };
    let credit_ms = remote
        .verification_debt_until_ms
        .get()
        .map_or(BURST_MS, |debt_until_ms| BURST_MS.min(now_ms - debt_until_ms));
    if credit_ms >= 0 {
        remote
            .verification_debt_until_ms
            .set(Some(now_ms + -credit_ms.saturating_sub_unsigned(cost_ms.min(i64::MAX as u64 / 4))));
    }
    credit_ms >= 0
}
