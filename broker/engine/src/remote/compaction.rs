//! Compacts the chunks of the logs that this shard leads. The local cleaner skips tiered logs, because it
//! could drop a tombstone whose key has an older value in the bucket.

use std::rc::Rc;

use storage::cleaner::{Compactor, RewriteState, due_for_compaction};
use storage::partition::cleanup::cleaner::{CleanerConfig, CleanerHost};
use storage::remote::{ChunkBuilder, Extent};
use storage::{Offset, ValidatedWallClockMs};

use super::object_writer::ObjectWriter;
use super::state::{TieringError, acquire_quota, new_nonce, partition_name};
use super::writer::ManifestWriter;
use super::{RemoteHost, eviction, pages, probe};

const LOGGER: &str = "broker::remote";

/// The minimum interval between two compaction attempts on a log. After an attempt that fails, or reads the
/// manifest's pages and finds nothing to compact, the retention check interval applies.
const BACKOFF_TICKS: i64 = 1;

/// Compacts the due log that has waited longest. Returns false if no log is due or the bucket is unavailable.
pub async fn compact_next<H: RemoteHost>(
    host: &Rc<H>,
    cleaner: &impl CleanerHost,
    config: &CleanerConfig,
    now_ms: ValidatedWallClockMs,
) -> bool {
    let (remote, settings) = (host.remote(), &host.remote().settings);
    let may_be_due = |writer: &&Rc<ManifestWriter<H::Disk>>| {
        let config = writer.log.config();
        let is_ready = config.cleanup_compact
            && config.tiering.is_some_and(|tiering| !tiering.is_copy_disabled)
            && writer.is_open.get()
            && host.now_ms() >= writer.next_compaction_ms.get();
        writer.log.manifest().filter(|_| is_ready).is_some_and(|manifest| {
            manifest.extents.iter().any(|extent| extent.is_page && extent.end > manifest.clean_end)
                || due_for_compaction(&manifest.extents, &manifest, &config, now_ms.0).is_some()
        })
    };
    let writer = remote
        .writers
        .borrow()
        .values()
        .filter(may_be_due)
        .min_by_key(|writer| writer.next_compaction_ms.get())
        .cloned();
    let Some(writer) = writer.filter(|_| probe::check_shared_bucket(&**host, &[]).is_ok()) else {
        return false;
    };
    let result = Box::pin(compact(host, &writer, cleaner, config, now_ms.0)).await;
    let backoff_ms = if matches!(result, Ok(true)) { 0 } else { settings.retention_interval_ms };
    writer.next_compaction_ms.set(host.now_ms() + backoff_ms.max(BACKOFF_TICKS * settings.tick_ms));
    if let Err(error) = result {
        writer.invalidate().await;
        if matches!(error, TieringError::Bucket(_) | TieringError::Batch(_)) {
            remote.record_failure(
                host.now_ms(),
                &format!("compacting {}", partition_name(&writer.log)),
                &error,
            );
        }
    }
    true
}

/// Runs a compaction pass. Returns false if none was due.
async fn compact<H: RemoteHost>(
    host: &Rc<H>,
    writer: &ManifestWriter<H::Disk>,
    cleaner: &impl CleanerHost,
    cleaner_config: &CleanerConfig,
    now_ms: i64,
) -> Result<bool, TieringError> {
    let (manifest, config, id) = (writer.current().await?, writer.log.config(), writer.log.id());
    let chunks = pages::chunks(&**host, id, &manifest.extents).await?;
    let Some(due @ [.., last]) = due_for_compaction(&chunks, &manifest, &config, now_ms) else {
        return Ok(false);
    };
    let compactor = Compactor { host: cleaner, downloads: host.remote().downloads()?, id, config: &config };
    let mut state = compactor.map_keys(due, manifest.clean_end..last.end, cleaner_config, now_ms).await?;
    let end = state.end();
    let mut remaining = &due[..due.partition_point(|chunk| chunk.start < end)];
    while !remaining.is_empty() {
        // A chunk expires with its newest record, so unrestricted merging could postpone its expiry
        // indefinitely.
        let period = |chunk: &Extent| {
            (config.cleanup_delete && config.retention_ms >= 0)
                .then(|| chunk.max_timestamp / (config.retention_ms / 4).max(1))
        };
        let sizes = remaining.iter().take_while(|chunk| period(chunk) == period(&remaining[0])).scan(
            0,
            |bytes, chunk| {
                *bytes += chunk.bytes;
                Some(*bytes)
            },
        );
        let count = sizes.take_while(|bytes| *bytes <= host.remote().settings.chunk_bytes as u64).count();
        let run;
        (run, remaining) = remaining.split_at(count.max(1));
        let new_chunk;
        (state, new_chunk) = rewrite(&**host, writer, &compactor, state, run).await?;
        if !writer.log.config().cleanup_compact || host.is_closing() {
            return Err(TieringError::Outdated);
        }
        // Delete the local records first, or a consumer could read a value from disk and miss its tombstone
        // in the bucket.
        writer.delete_local(run[run.len() - 1].end.min(end)).await?;
        pages::replace(host, writer, run, new_chunk, if remaining.is_empty() { end } else { Offset::ZERO })
            .await?;
    }
    host.remote().compactions.increment();
    broker_log::info!(partition = partition_name(&writer.log), clean_to = end.0, "tiered log compacted");
    Ok(true)
}

/// Uploads the retained records of consecutive chunks as one chunk. Returns no extent if nothing is retained.
async fn rewrite<H: RemoteHost>(
    host: &H,
    writer: &ManifestWriter<H::Disk>,
    compactor: &Compactor<'_, impl CleanerHost>,
    mut state: RewriteState,
    run: &[Extent],
) -> Result<(RewriteState, Option<Extent>), TieringError> {
    let (settings, object) = (&host.remote().settings, writer.current().await?.object(new_nonce(host)));
    let mut chunk =
        ChunkBuilder::new(object, run[0].start, settings.block_bytes as u32, run[run.len() - 1].created_ms);
    let mut output = ObjectWriter::with_own_budget(host, object.name(compactor.id));
    for old in run {
        let write = async |batches: bytes::Bytes| -> Result<(), TieringError> {
            writer.check_leadership()?;
            chunk.add(&batches)?;
            acquire_quota(host, &settings.copy_quota, batches.len()).await;
            Ok(output.write(&batches).await?)
        };
        state = compactor.rewrite(state, old, write).await?;
    }
    let (extent, footer) = state.finish(chunk);
    if extent.bytes > 0 {
        output.write(&footer).await?;
        output.finish().await?;
        host.remote().uploaded_bytes.add(extent.bytes);
        eviction::verify_chunk(host, writer.log.id(), &extent, extent.start, false).await?;
    }
    Ok((state, Some(extent).filter(|extent| extent.bytes > 0)))
}
