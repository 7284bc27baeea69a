//! Compares a partition's objects with its manifest. Always reads from the bucket, never from a cache.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;

use super::chunk::{Block, Footer};
use super::codec::FormatError;
use super::downloads::{Index, decode_index};
use super::manifest::extents_from;
use super::{
    Bucket, ChunkBuilder, Extent, Manifest, ObjectId, RemoteError, directory_for_generation, retry_on_damage,
};
use crate::{Offset, TopicIdPartition};

/// Blocks per read request: 4 MiB with the usual block size.
const BLOCKS_PER_REQUEST: usize = 16;

/// Records that a manifest lists, and that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoteDamage {
    /// The chunk or page.
    pub extent: Extent,
    /// The range of the extent, or of consecutive corrupt blocks. May exclude records that are deleted or
    /// still local.
    pub offsets: Range<Offset>,
    pub cause: RemoteError,
}

/// The result of comparing a manifest with a bucket listing.
#[derive(Debug, Default)]
pub struct Inventory {
    /// The manifest's chunks and its unreadable pages, in offset order.
    pub chunks: Vec<Extent>,
    /// The entries of `chunks` that are missing, too short, or unreadable pages.
    pub damage: Vec<RemoteDamage>,
    /// The objects in the manifest's generations that it does not list, with their sizes.
    pub unlisted: BTreeMap<ObjectId, u64>,
}

/// The objects of one partition and its clones.
#[derive(Clone, Copy)]
pub struct PartitionObjects<'a> {
    pub bucket: &'a dyn Bucket,
    pub id: TopicIdPartition,
}

impl PartitionObjects<'_> {
    /// Lists the objects of `generations`, with their sizes.
    pub async fn list(&self, generations: &[u64]) -> Result<BTreeMap<ObjectId, u64>, RemoteError> {
        let mut stored = BTreeMap::new();
        for generation in BTreeSet::from_iter(generations) {
            let files = self.bucket.list_sizes(&directory_for_generation(self.id, *generation)).await?;
            stored.extend(
                files.iter().filter_map(|(file, size)| Some((ObjectId::parse(*generation, file)?, *size))),
            );
        }
        Ok(stored)
    }

    /// The generations that have a directory, which may be empty.
    pub async fn generations(&self) -> Result<Vec<u64>, RemoteError> {
        let names = self.bucket.list_directories(&super::generations_directory(self.id)).await?;
        Ok(names.iter().filter_map(|name| u64::from_str_radix(name, 16).ok()).collect())
    }

    /// Lists the manifest's generations, and reads its pages.
    pub async fn inventory(&self, manifest: &Manifest) -> Result<Inventory, RemoteError> {
        let mut inventory =
            Inventory { unlisted: self.list(&manifest.generations()).await?, ..Inventory::default() };
        let mut record = |extent: Extent, checked: Result<(), RemoteError>| {
            inventory.chunks.push(extent);
            let offsets = extent.start.max(manifest.log_start)..extent.end;
            let damage = checked.err().filter(|_| !offsets.is_empty());
            inventory.damage.extend(damage.map(|cause| RemoteDamage { extent, offsets, cause }));
        };
        for extent in &manifest.extents {
            let checked = self.check_size(extent, inventory.unlisted.remove(&extent.object));
            if !extent.is_page || checked.is_err() {
                record(*extent, checked);
                continue;
            }
            match self.index(extent).await {
                Ok(Index::Page(page)) => {
                    for chunk in extents_from(&page.chunks, extent.start) {
                        record(*chunk, self.check_size(chunk, inventory.unlisted.remove(&chunk.object)));
                    }
                }
                Ok(Index::Footer(_)) => unreachable!("the index of a page is a page"),
                Err(error) if error.is_damage() => record(*extent, Err(error)),
                Err(error) => return Err(error),
            }
        }
        Ok(inventory)
    }

    fn check_size(&self, extent: &Extent, size: Option<u64>) -> Result<(), RemoteError> {
        match size {
            _ if extent.is_lost() => Err(RemoteError::Lost(extent.start, extent.end)),
            None => Err(RemoteError::Missing(extent.object.name(self.id))),
            Some(size) if size < extent.object_bytes() => {
                Err(self.corruption_error(extent, FormatError::Content))
            }
            Some(_) => Ok(()),
        }
    }

    fn corruption_error(&self, extent: &Extent, error: FormatError) -> RemoteError {
        RemoteError::Corrupt(extent.object.name(self.id), error)
    }

    async fn index(&self, extent: &Extent) -> Result<Index, RemoteError> {
        if extent.is_lost() {
            return Err(RemoteError::Lost(extent.start, extent.end));
        }
        let (name, length) = (extent.object.name(self.id), extent.index_bytes as usize);
        retry_on_damage(async || {
            let read = self.bucket.read(&name, extent.object_bytes() - length as u64, vec![length]).await?;
            decode_index(extent, &read[0].bytes).map_err(|error| self.corruption_error(extent, error))
        })
        .await
    }

    async fn footer(&self, chunk: &Extent) -> Result<std::rc::Rc<Footer>, RemoteError> {
        match self.index(chunk).await? {
            Index::Footer(footer) => Ok(footer),
            Index::Page(_) => Err(self.corruption_error(chunk, FormatError::Content)),
        }
    }

    /// Verifies a chunk's footer and the blocks that overlap `offsets`. Calls `visit` with each intact block.
    pub async fn verify<E: From<RemoteError>>(
        &self,
        chunk: &Extent,
        offsets: Range<Offset>,
        mut visit: impl AsyncFnMut(Bytes) -> Result<(), E>,
    ) -> Result<Vec<RemoteDamage>, E> {
        let damage_at = |offsets, cause| RemoteDamage { extent: *chunk, offsets, cause };
        let footer = match self.footer(chunk).await {
            Err(cause) if cause.is_damage() => return Ok(vec![damage_at(chunk.start..chunk.end, cause)]),
            footer => footer?,
        };
        let first = footer.blocks.partition_point(|block| block.end <= offsets.start.max(chunk.start));
        let last = footer.blocks.partition_point(|block| block.end < offsets.end);
        let blocks =
            footer.blocks.get(first..footer.blocks.len().min(last + 1)).filter(|_| !offsets.is_empty());
        let mut start =
            first.checked_sub(1).map_or(chunk.start, |before| footer.blocks[before].end.max(chunk.start));
        let mut damage: Vec<RemoteDamage> = Vec::new();
        for request in blocks.unwrap_or_default().chunks(BLOCKS_PER_REQUEST) {
            for (block, read) in request.iter().zip(self.read_blocks(chunk, request).await?) {
                let read = match read {
                    None => retry_on_damage(|| self.read_block(chunk, block)).await,
                    Some(bytes) => Ok(bytes),
                };
                match (read, damage.last_mut()) {
                    (Ok(bytes), _) => visit(bytes).await?,
                    (Err(error), _) if !error.is_damage() => return Err(error.into()),
                    (Err(_), Some(last)) if last.offsets.end == start => last.offsets.end = block.end,
                    (Err(cause), _) => damage.push(damage_at(start..block.end, cause)),
                }
                start = block.end;
            }
        }
        Ok(damage)
    }

    /// Reads about `max_bytes` of one chunk, from the block that contains `offset`. Returns nothing if no
    /// chunk ends after it.
    pub async fn read(
        &self,
        manifest: &Manifest,
        offset: Offset,
        max_bytes: usize,
    ) -> Result<Vec<Bytes>, RemoteError> {
        let Some(mut chunk) = extents_from(&manifest.extents, offset).first().copied() else {
            return Ok(Vec::new());
        };
        if chunk.is_page
            && let Index::Page(page) = self.index(&chunk).await?
        {
            chunk = extents_from(&page.chunks, offset.max(chunk.start)).first().copied().unwrap_or(chunk);
        }
        let footer = self.footer(&chunk).await?;
        let blocks @ [first, ..] = footer.blocks_from(offset) else { return Ok(Vec::new()) };
        let fits =
            |block: &Block| block.position + u64::from(block.bytes) - first.position <= max_bytes as u64;
        let blocks = &blocks[..blocks.partition_point(fits).max(1)];
        let intact: Vec<_> =
            self.read_blocks(&chunk, blocks).await?.into_iter().map_while(|read| read).collect();
        match intact.is_empty() {
            true => Ok(vec![retry_on_damage(|| self.read_block(&chunk, first)).await?]),
            false => Ok(intact),
        }
    }

    /// Reads consecutive blocks with one request. A block that fails its checksum yields `None`.
    async fn read_blocks(&self, chunk: &Extent, blocks: &[Block]) -> Result<Vec<Option<Bytes>>, RemoteError> {
        let lengths = blocks.iter().map(|block| block.bytes as usize).collect();
        let read = self.bucket.read(&chunk.object.name(self.id), blocks[0].position, lengths).await?;
        Ok(read
            .into_iter()
            .zip(blocks)
            .map(|(read, block)| (read.crc == block.crc).then_some(read.bytes))
            .collect())
    }

    async fn read_block(&self, chunk: &Extent, block: &Block) -> Result<Bytes, RemoteError> {
        let read = self.read_blocks(chunk, &[*block]).await?.remove(0);
        read.ok_or_else(|| self.corruption_error(chunk, FormatError::Checksum))
    }

    /// Finishes `copy`, which holds a subset of the batches of `original`, with the original's aborted
    /// transactions.
    pub async fn finish_copy(
        &self,
        original: &Extent,
        copy: ChunkBuilder,
    ) -> Result<(Extent, Bytes), RemoteError> {
        Ok(copy.finish(self.footer(original).await?.aborted.clone()))
    }

    /// The producers with an aborted transaction that continues after the chunk.
    pub async fn aborted_after(&self, chunk: &Extent) -> Result<Vec<crate::ProducerId>, RemoteError> {
        let footer = self.footer(chunk).await?;
        Ok(footer
            .aborted
            .iter()
            .filter(|entry| entry.marker_offset >= chunk.end)
            .map(|entry| entry.producer_id)
            .collect())
    }
}
