//! Keeps a manifest short, by listing its older chunks in pages. A page that changes is written anew.

use std::rc::Rc;

use storage::remote::codec::Document;
use storage::remote::{Extent, Manifest, Page};
use storage::{Offset, TopicIdPartition};

use super::RemoteHost;
use super::state::Failure;
use super::writer::Writer;

/// The chunks that some extents stand for.
pub(super) async fn chunks(
    host: &impl RemoteHost,
    id: TopicIdPartition,
    extents: &[Extent],
) -> Result<Vec<Extent>, Failure> {
    let mut chunks = Vec::new();
    for extent in extents {
        chunks.extend(host.remote().downloads()?.chunks(id, extent).await?);
    }
    Ok(chunks)
}

async fn write(
    host: &impl RemoteHost,
    id: TopicIdPartition,
    manifest: &Manifest,
    chunks: &[Extent],
) -> Result<Vec<Extent>, Failure> {
    let mut pages = Vec::new();
    for chunks in chunks.chunks(host.remote().settings.page_chunks) {
        let page = Page { object: manifest.object(host.random_bits()), chunks: chunks.to_vec() };
        let bytes = page.to_bytes();
        pages.push(page.extent(bytes.len() as u32));
        host.remote().bucket()?.put(&page.object.name(id), bytes).await?;
    }
    Ok(pages)
}

/// Moves the older half of the manifest's own chunks to its last page, once there are enough.
pub(super) async fn shorten<H: RemoteHost>(host: &Rc<H>, writer: &Writer<H::Disk>) -> Result<(), Failure> {
    let _editing = writer.editing.lock().await;
    let (manifest, id, count) =
        (writer.current().await?, writer.log.id(), host.remote().settings.recent_chunks);
    let pages = manifest.extents.partition_point(|extent| extent.is_page);
    if manifest.extents.len() - pages < 2 * count {
        return Ok(());
    }
    let _transfer = host.remote().transfers.acquire().await;
    let old = &manifest.extents[pages.saturating_sub(1)..pages + count];
    let new = write(&**host, id, &manifest, &chunks(&**host, id, old).await?).await?;
    let garbage = old.iter().filter(|extent| extent.is_page).map(|page| page.object).collect();
    writer.commit(host, |manifest| manifest.replace(old, new).map(|()| garbage)).await.map(drop)
}

/// Replaces a run of chunks, wherever they are listed, and raises the clean end.
pub(super) async fn replace<H: RemoteHost>(
    host: &Rc<H>,
    writer: &Writer<H::Disk>,
    run: &[Extent],
    chunk: Option<Extent>,
    clean_end: Offset,
) -> Result<(), Failure> {
    let _editing = writer.editing.lock().await;
    let (manifest, id) = (writer.current().await?, writer.log.id());
    // Within a page the catalog cannot see that it is an orphan.
    if chunk.is_some_and(|chunk| chunk.object != manifest.object(chunk.object.nonce)) {
        return Err(Failure::Outdated);
    }
    let old: Vec<_> = manifest
        .extents
        .iter()
        .copied()
        .filter(|extent| extent.end > run[0].start && extent.start < run[run.len() - 1].end)
        .collect();
    let mut new = chunks(&**host, id, &old).await?;
    let at = new.windows(run.len()).position(|listed| listed == run).ok_or(Failure::Outdated)?;
    new.splice(at..at + run.len(), chunk);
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
