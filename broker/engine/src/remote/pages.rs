//! Keeps a manifest short by moving its older chunks into pages. Pages are immutable, so a change writes a
//! new page.

use std::collections::BTreeSet;
use std::rc::Rc;

use storage::remote::codec::Document;
use storage::remote::{Extent, Manifest, Page};
use storage::{Offset, TopicIdPartition};

use super::RemoteHost;
use super::state::{TieringError, new_nonce};
use super::writer::ManifestWriter;

/// Returns the chunks of `extents`, expanding pages.
pub(super) async fn chunks(
    host: &impl RemoteHost,
    id: TopicIdPartition,
    extents: &[Extent],
) -> Result<Vec<Extent>, TieringError> {
    let mut chunks = Vec::new();
    for extent in extents {
        chunks.extend(host.remote().downloads()?.chunks(id, extent).await?);
    }
    Ok(chunks)
}

/// Writes new pages that list `chunks`. `chunks` may include page extents that could not be read; these are
/// passed through in order.
pub(super) async fn write(
    host: &impl RemoteHost,
    id: TopicIdPartition,
    manifest: &Manifest,
    chunks: &[Extent],
) -> Result<Vec<Extent>, TieringError> {
    let mut pages = Vec::new();
    let runs = chunks.chunk_by(|a, b| !a.is_page && !b.is_page);
    for chunks in runs.flat_map(|run| run.chunks(host.remote().settings.page_chunks)) {
        if chunks[0].is_page {
            pages.push(chunks[0]);
            continue;
        }
        let page = Page { object: manifest.object(new_nonce(host)), chunks: chunks.to_vec() };
        let bytes = page.to_bytes();
        pages.push(page.extent(bytes.len() as u32));
        host.remote().bucket()?.put(&page.object.name(id), bytes).await?;
    }
    Ok(pages)
}

/// Moves the oldest `recent_chunks` inline chunks into the manifest's last page, once there are twice that
/// many.
pub(super) async fn shorten<H: RemoteHost>(
    host: &Rc<H>,
    writer: &ManifestWriter<H::Disk>,
) -> Result<(), TieringError> {
    let _guard = writer.edit_lock.lock().await;
    let (manifest, id, count) =
        (writer.current().await?, writer.log.id(), host.remote().settings.recent_chunks);
    let pages = manifest.extents.partition_point(|extent| extent.is_page);
    if manifest.extents.len() - pages < 2 * count {
        return Ok(());
    }
    let _transfer = host.remote().transfer_permits.acquire().await;
    let old = &manifest.extents[pages.saturating_sub(1)..pages + count];
    let new = write(&**host, id, &manifest, &chunks(&**host, id, old).await?).await?;
    let garbage = old.iter().filter(|extent| extent.is_page).map(|page| page.object).collect();
    writer.commit(host, |manifest| manifest.replace(old, new).map(|()| garbage)).await.map(drop)
}

/// Replaces the consecutive chunks in `run`, inline or in pages, with `chunk`, and advances `clean_end`, the
/// first dirty offset.
pub(super) async fn replace<H: RemoteHost>(
    host: &Rc<H>,
    writer: &ManifestWriter<H::Disk>,
    run: &[Extent],
    chunk: Option<Extent>,
    clean_end: Offset,
) -> Result<(), TieringError> {
    let _guard = writer.edit_lock.lock().await;
    let (manifest, id) = (writer.current().await?, writer.log.id());
    // Reject a fenced writer's chunk here, because the catalog does not inspect the contents of pages.
    if chunk.is_some_and(|chunk| chunk.object != manifest.object(chunk.object.nonce)) {
        return Err(TieringError::Outdated);
    }
    let old: Vec<_> = manifest
        .extents
        .iter()
        .copied()
        .filter(|extent| extent.end > run[0].start && extent.start < run[run.len() - 1].end)
        .collect();
    let mut new = chunks(&**host, id, &old).await?;
    let index = new.windows(run.len()).position(|listed| listed == run).ok_or(TieringError::Outdated)?;
    new.splice(index..index + run.len(), chunk);
    if old[0].is_page {
        new = write(&**host, id, &manifest, &new).await?;
    }
    let garbage = old.iter().filter(|extent| extent.is_page).chain(run).map(|extent| extent.object).collect();
    let change = |manifest: &mut Manifest| {
        manifest.clean_end = manifest.clean_end.max(clean_end);
        manifest.replace(&old, new).map(|()| garbage)
    };
    writer.commit(host, change).await.map(drop)
}

/// Replaces the extents of `old` with `chunks`. The caller must hold `edit_lock`. Only the replaced pages
/// become garbage.
pub(super) async fn rewrite<H: RemoteHost>(
    host: &Rc<H>,
    writer: &ManifestWriter<H::Disk>,
    (old, old_chunks): (&Manifest, &[Extent]),
    chunks: &[Extent],
) -> Result<(), TieringError> {
    let new = write(&**host, writer.log.id(), old, chunks).await?;
    let was_read = |extent: &&Extent| extent.is_page && !old_chunks.contains(extent);
    let garbage = old.extents.iter().filter(was_read).map(|page| page.object).collect();
    let known: BTreeSet<_> = old_chunks.iter().map(|chunk| chunk.object).collect();
    let first_added = chunks.iter().find(|chunk| !known.contains(&chunk.object));
    let change = |manifest: &mut Manifest| {
        manifest.inherit(chunks.iter().map(|chunk| chunk.object.generation));
        // An added chunk may be less compacted than the chunk it replaces.
        manifest.clean_end =
            first_added.map_or(manifest.clean_end, |added| added.start.min(manifest.clean_end));
        manifest.replace(&old.extents, new).map(|()| garbage)
    };
    writer.commit(host, change).await.map(drop)
}
