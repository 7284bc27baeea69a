//! Copies part of a chunk to a new one.

use bytes::Bytes;
use protocol::records::iter_batches;
use storage::remote::{ChunkBuilder, Extent, FoundChunk, Manifest, RemoteDamage};
use storage::{Offset, TopicIdPartition};

use super::RemoteHost;
use super::object_writer::ObjectWriter;
use super::state::{TieringError, new_nonce};

/// Uploads the intact batches of `chunk` below `end` as a new object, named for the manifest's current
/// writer. Returns the copy, unless it is empty.
pub(super) async fn upload_intact_part(
    host: &impl RemoteHost,
    log: (TopicIdPartition, &Manifest),
    chunk: &Extent,
    end: Offset,
) -> Result<Option<Extent>, TieringError> {
    Ok(upload_part(host, log, chunk, end, true).await?.0)
}

/// Returns the copy and the damage found. A copy that skips damage is stored only with `accepts_loss`, because a
/// rebuild would take it for complete.
async fn upload_part(
    host: &impl RemoteHost,
    (id, manifest): (TopicIdPartition, &Manifest),
    chunk: &Extent,
    end: Offset,
    accepts_loss: bool,
) -> Result<(Option<Extent>, Vec<RemoteDamage>), TieringError> {
    let (objects, object) = (host.remote().objects(id)?, manifest.object(new_nonce(host)));
    let mut copy =
        ChunkBuilder::new(object, chunk.start, host.remote().settings.block_bytes as u32, chunk.created_ms);
    let mut output = ObjectWriter::new(host, object.name(id));
    let write = async |block: Bytes| -> Result<(), TieringError> {
        for batch in iter_batches(&block) {
            let batch = batch?;
            if (chunk.start.next()..=end).contains(&Offset(batch.next_offset())) {
                copy.add(batch.bytes())?;
                output.write(batch.bytes()).await?;
            }
        }
        Ok(())
    };
    let damage = objects.verify(chunk, chunk.start..end, write).await?;
    if copy.extent().bytes == 0 || !accepts_loss && !damage.is_empty() {
        return Ok((None, damage));
    }
    let (extent, footer) = objects.finish_copy(chunk, copy).await?;
    output.write(&footer).await?;
    output.finish().await?;
    Ok((Some(extent), damage))
}

/// Returns the manifest entry for a discovered chunk: the chunk itself if it needs no truncation, otherwise a
/// copy of its batches below `end`, or a placeholder if any of them is damaged. `None` if no batch remains.
pub(super) async fn truncate_chunk(
    host: &impl RemoteHost,
    (id, manifest): (TopicIdPartition, &Manifest),
    found: &FoundChunk,
    end: Offset,
) -> Result<Option<Extent>, TieringError> {
    if !found.needs_truncation && found.extent.end <= end {
        return Ok(Some(found.extent));
    }
    let (copy, damage) = upload_part(host, (id, manifest), &found.extent, end, false).await?;
    let offsets = found.extent.start..end.min(found.extent.end);
    Ok(if damage.is_empty() {
        copy
    } else {
        Some(Extent::lost(manifest.generation, offsets, found.extent.created_ms))
    })
}
