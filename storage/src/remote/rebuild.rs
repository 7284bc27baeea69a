//! Rebuilds entries of a manifest from the footers of chunks that it does not list.

use std::collections::BTreeMap;
use std::ops::Range;

use futures::{StreamExt, stream};
use protocol::records::iter_batches;

use super::chunk::Footer;
use super::codec::{Document, FormatError, Wire};
use super::downloads::decode_index;
use super::{Extent, ObjectId, PartitionObjects, RemoteError, retry_on_damage};
use crate::{LeaderEpoch, Offset};

/// The lengths of the object tails that are searched for a footer, in order. The first suffices for most
/// chunks.
const FOOTER_SEARCH_BYTES: [u64; 2] = [64 << 10, 16 << 20];
const CONCURRENT_REQUESTS: usize = 4;

/// An entry for a rebuilt manifest: a chunk that was found or uploaded, or a placeholder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundChunk {
    /// The chunk's manifest entry. For a found chunk it starts at the base offset of the first batch, unless
    /// `needs_truncation` is set.
    pub extent: Extent,
    /// The leader epoch of the chunk's last batch.
    pub last_epoch: LeaderEpoch,
    /// Whether the extent may start after the chunk's first batches, as when [`cover_range`] has moved its
    /// start. The manifest must then list a copy of the chunk without those batches.
    pub needs_truncation: bool,
}

impl FoundChunk {
    pub fn new(extent: Extent, last_epoch: LeaderEpoch) -> Self {
        FoundChunk { extent, last_epoch, needs_truncation: false }
    }

    /// See [`Extent::lost`].
    pub fn lost(generation: u64, offsets: Range<Offset>, now_ms: i64) -> Self {
        Self::new(Extent::lost(generation, offsets, now_ms), LeaderEpoch::UNKNOWN)
    }
}

/// The result of identifying unlisted objects. Pages are omitted.
#[derive(Debug, Default)]
pub struct IdentifiedChunks {
    /// The chunks whose footer, first block and last block are intact.
    pub chunks: Vec<FoundChunk>,
    /// The damaged objects, which may hold any offsets.
    pub unreadable: Vec<ObjectId>,
}

impl PartitionObjects<'_> {
    /// Reads the footers of the objects.
    pub async fn identify(
        &self,
        objects: &BTreeMap<ObjectId, u64>,
        now_ms: i64,
    ) -> Result<IdentifiedChunks, RemoteError> {
        let mut results = stream::iter(objects)
            .map(|(object, size)| retry_on_damage(move || self.identify_one(*object, *size, now_ms)))
            .buffered(CONCURRENT_REQUESTS)
            .zip(stream::iter(objects.keys()));
        let mut found = IdentifiedChunks::default();
        while let Some((result, object)) = results.next().await {
            match result {
                Err(error) if error.is_damage() => found.unreadable.push(*object),
                chunk => found.chunks.extend(chunk?),
            }
        }
        Ok(found)
    }

    /// Reconstructs a chunk's manifest entry from its footer and its first and last blocks. Returns `None`
    /// for a page.
    async fn identify_one(
        &self,
        object: ObjectId,
        size: u64,
        now_ms: i64,
    ) -> Result<Option<FoundChunk>, RemoteError> {
        let name = &object.name(self.id);
        let corrupt = |error| RemoteError::Corrupt(name.clone(), error);
        let read = async |position: u64, length: u64| {
            Ok::<_, RemoteError>(self.bucket.read(name, position, vec![length as usize]).await?.remove(0))
        };
        for length in
            FOOTER_SEARCH_BYTES.map(|length| length.min(size)).into_iter().filter(|length| *length > 0)
        {
            let tail = read(size - length, length).await?.bytes;
            if length == size && super::Page::from_bytes(&tail).is_ok() {
                return Ok(None);
            }
            let Some((footer, mut extent)) = find_footer(&tail, object, size).map_err(corrupt)? else {
                continue;
            };
            let mut batches = Vec::new();
            for block in [footer.blocks[0], footer.blocks[footer.blocks.len() - 1]] {
                let read = read(block.position, block.bytes.into()).await?;
                if read.crc != block.crc {
                    return Err(corrupt(FormatError::Checksum));
                }
                let headers = iter_batches(&read.bytes).map_while(Result::ok);
                batches.extend(headers.map(|batch| (batch.base_offset(), batch.leader_epoch())));
            }
            let (first, last) = batches.first().zip(batches.last()).ok_or(corrupt(FormatError::Content))?;
            (extent.start, extent.created_ms) = (Offset(first.0), now_ms);
            return Ok(Some(FoundChunk::new(extent, LeaderEpoch(last.1))));
        }
        Err(corrupt(FormatError::Content))
    }
}

/// Searches `tail` for the footer. A footer has no trailing length, but begins with its object's id. Records
/// cannot forge one: it must end the object, and list blocks that end where it begins.
pub(super) fn find_footer(
    tail: &[u8],
    object: ObjectId,
    size: u64,
) -> Result<Option<(Footer, Extent)>, FormatError> {
    let mut id = Vec::new();
    object.put(&mut id);
    let header_bytes = Footer::MAGIC.len() + size_of::<u16>() + id.len();
    let is_header = |header: &[u8]| header.starts_with(&Footer::MAGIC) && header.ends_with(&id);
    let Some(at) = tail.windows(header_bytes).rposition(is_header) else { return Ok(None) };
    let (footer, index_bytes) = (Footer::from_bytes(&tail[at..])?, tail.len() - at);
    let extent = Extent {
        object,
        is_page: false,
        start: Offset::ZERO,
        end: footer.blocks.last().ok_or(FormatError::Content)?.end,
        bytes: size - index_bytes as u64,
        index_bytes: index_bytes as u32,
        max_timestamp: footer.blocks.iter().map(|block| block.max_timestamp).fold(-1, i64::max),
        created_ms: 0,
    };
    decode_index(&extent, &tail[at..])?;
    Ok(Some((footer, extent)))
}

/// Returns consecutive entries for `offsets`: chunks, and [placeholders](Extent::lost) of `generation` for
/// the gaps. The last chunk may end later. Among overlapping chunks the latest writer wins, because an
/// earlier writer's upload may never have been committed.
pub fn cover_range(
    found: &[FoundChunk],
    offsets: Range<Offset>,
    generation: u64,
    now_ms: i64,
) -> Vec<FoundChunk> {
    let mut upcoming: Vec<_> = found.iter().collect();
    upcoming.sort_by_key(|chunk| std::cmp::Reverse(chunk.extent.start));
    let (mut next, mut candidates, mut entries) = (offsets.start, Vec::new(), Vec::new());
    while next < offsets.end {
        candidates.extend(std::iter::from_fn(|| upcoming.pop_if(|chunk| chunk.extent.start <= next)));
        candidates.retain(|chunk: &&FoundChunk| chunk.extent.end > next);
        let entry = match candidates.iter().max_by_key(|chunk| (chunk.extent.object.writer, chunk.extent.end))
        {
            Some(best) => FoundChunk {
                extent: Extent { start: next, ..best.extent },
                needs_truncation: best.extent.start < next,
                ..**best
            },
            None => {
                let end = upcoming.last().map_or(offsets.end, |chunk| chunk.extent.start.min(offsets.end));
                FoundChunk::lost(generation, next..end, now_ms)
            }
        };
        next = entry.extent.end;
        entries.push(entry);
    }
    entries
}
