//! One shard's reads from the bucket.
//!
//! A fetch reads its partitions sequentially, so it must not block on any of them. A miss starts a download
//! and returns `Pending`. The download outlives the fetch, and wakes the partition's readers. A sequential
//! reader's read-ahead window quadruples whenever it has to wait, so slow readers use little memory.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;
use std::task::{Poll, ready};

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use protocol::records::iter_batches;

use super::cache::{Cache, Loaded};
use super::chunk::{Block, Footer};
use super::codec::{Document, FormatError};
use super::manifest::extents_from;
use super::{Bucket, Extent, Manifest, ObjectId, Page, RemoteError};
use crate::aborted::AbortedTxnEntry;
use crate::{Offset, ReadOutcome, TopicIdPartition};

const REQUEST_BYTES_MIN: usize = 1 << 20;
const WINDOW_BYTES_MAX: usize = 128 << 20;
/// The number of requests into which a read-ahead window is split.
const WINDOW_REQUESTS: usize = 16;
/// The maximum number of timestamp lookups in flight.
const LOOKUPS_MAX: usize = 8;
/// The maximum number of sequential readers tracked per partition.
const CURSORS_MAX: usize = 128;
/// The minimum size of the index cache: enough for the largest page plus the largest footer.
const INDEX_BYTES_MIN: usize = 2 << 20;
/// The memory overhead of a cache entry.
const SLOT_BYTES: usize = 256;

/// The services that downloads need from their shard.
pub trait DownloadHost {
    /// Spawns a task. It must not be polled before this call returns.
    fn spawn(&self, task: LocalBoxFuture<'static, ()>);
    /// Charges `bytes` to the download quota, and waits until the quota allows them.
    fn admit(&self, bytes: usize) -> LocalBoxFuture<'static, ()>;
    /// Wakes the fetches that wait for a partition.
    fn wake(&self, id: TopicIdPartition);
    /// Reports a failed download.
    fn on_failure(&self, id: TopicIdPartition, error: &RemoteError);
}

/// A footer or a page.
#[derive(Clone)]
pub(super) enum Index {
    Footer(Rc<Footer>),
    Page(Rc<Page>),
}

/// The downloads of one shard, and their caches.
pub struct Downloads {
    bucket: Rc<dyn Bucket>,
    host: Box<dyn DownloadHost>,
    /// Keyed by chunk and block position.
    blocks: RefCell<Cache<(ObjectId, u64), Bytes>>,
    indexes: RefCell<Cache<ObjectId, Index>>,
    /// Partitions whose readers wait for memory.
    starved: RefCell<BTreeSet<TopicIdPartition>>,
    /// Limits the memory of lookups by timestamp, which bypass the cache.
    pub(crate) lookups: tokio::sync::Semaphore,
}

impl Downloads {
    /// Divides `memory_bytes` between the block cache and the index cache.
    pub fn new(bucket: Rc<dyn Bucket>, host: Box<dyn DownloadHost>, memory_bytes: usize) -> Self {
        let (blocks, indexes) =
            (Cache::new(memory_bytes / 8 * 7), Cache::new(INDEX_BYTES_MIN.max(memory_bytes / 8)));
        Downloads {
            bucket,
            host,
            blocks: blocks.into(),
            indexes: indexes.into(),
            starved: RefCell::default(),
            lookups: tokio::sync::Semaphore::new(LOOKUPS_MAX),
        }
    }

    /// The memory used by both caches.
    pub fn used_bytes(&self) -> usize {
        self.blocks.borrow().used + self.indexes.borrow().used
    }

    /// Ages the cache entries. Call it about once per second.
    pub fn tick(&self) {
        let is_starved = !self.starved.borrow().is_empty();
        self.blocks.borrow_mut().tick(is_starved);
        self.indexes.borrow_mut().tick(is_starved);
        self.wake_starved();
    }

    fn wake_starved(&self) {
        self.starved.take().into_iter().for_each(|id| self.host.wake(id));
    }

    /// Expands a page into its chunks. A chunk is returned as is.
    pub async fn chunks(&self, id: TopicIdPartition, extent: &Extent) -> Result<Vec<Extent>, RemoteError> {
        if extent.is_page
            && let Index::Page(page) = self.load_index(id, extent).await?
        {
            return Ok(extents_from(&page.chunks, extent.start).to_vec());
        }
        Ok(vec![*extent])
    }

    pub(crate) async fn footer(
        &self,
        id: TopicIdPartition,
        chunk: &Extent,
    ) -> Result<Rc<Footer>, RemoteError> {
        match self.load_index(id, chunk).await? {
            Index::Footer(footer) => Ok(footer),
            Index::Page(_) => Err(RemoteError::Corrupt(chunk.object.name(id), FormatError::Content)),
        }
    }

    async fn load_index(&self, id: TopicIdPartition, extent: &Extent) -> Result<Index, RemoteError> {
        if let Some(Poll::Ready(Ok(index))) = self.indexes.borrow().get(&extent.object) {
            return Ok(index);
        }
        if extent.is_lost() {
            return Err(RemoteError::Lost(extent.start, extent.end));
        }
        let (name, length) = (extent.object.name(id), extent.index_bytes as usize);
        self.host.admit(length).await;
        let read = self.bucket.read(&name, if extent.is_page { 0 } else { extent.bytes }, vec![length]).await;
        let index = read.and_then(|pieces| {
            decode_index(extent, &pieces[0].bytes).map_err(|error| RemoteError::Corrupt(name, error))
        });
        index.inspect_err(|error| self.host.on_failure(id, error))
    }

    /// Reads consecutive blocks. A corrupt block does not fail the others.
    pub(crate) async fn load_blocks(
        &self,
        id: TopicIdPartition,
        object: ObjectId,
        blocks: &[Block],
    ) -> Vec<Result<Bytes, RemoteError>> {
        let (name, lengths) =
            (object.name(id), blocks.iter().map(|block| block.bytes as usize).collect::<Vec<_>>());
        self.host.admit(lengths.iter().sum()).await;
        let results: Vec<_> = match self.bucket.read(&name, blocks[0].position, lengths).await {
            Err(error) => vec![Err(error); blocks.len()],
            Ok(pieces) => pieces
                .into_iter()
                .zip(blocks)
                .map(|(piece, block)| match piece.crc == block.crc {
                    true => Ok(piece.bytes),
                    false => Err(RemoteError::Corrupt(name.clone(), FormatError::Checksum)),
                })
                .collect(),
        };
        if let Some(Err(error)) = results.iter().find(|result| result.is_err()) {
            self.host.on_failure(id, error);
        }
        results
    }
}

pub(super) fn decode_index(extent: &Extent, bytes: &[u8]) -> Result<Index, FormatError> {
    let (object, end, index) =
        if extent.is_page {
            let page = Rc::new(Page::from_bytes(bytes)?);
            let has_only_chunks = page.chunks.iter().all(|chunk| !chunk.is_page);
            (
                page.object,
                page.chunks
                    .last()
                    .map(|last| last.end)
                    .filter(|_| has_only_chunks && page.chunks.is_sorted_by_key(|chunk| chunk.end)),
                Index::Page(page),
            )
        } else {
            let footer = Rc::new(Footer::from_bytes(bytes)?);
            let size = footer
                .blocks
                .iter()
                .try_fold(0, |at, block| (block.position == at).then(|| at + u64::from(block.bytes)));
            (
                footer.object,
                footer.blocks.last().map(|last| last.end).filter(|_| {
                    size == Some(extent.bytes) && footer.blocks.is_sorted_by_key(|block| block.end)
                }),
                Index::Footer(footer),
            )
        };
    (object == extent.object && end == Some(extent.end)).then_some(index).ok_or(FormatError::Content)
}

#[derive(Debug)]
struct Cursor {
    last_read: Range<Offset>,
    window: usize,
    has_waited: bool,
}

/// The sequential readers of a partition, least recent first.
#[derive(Debug, Default)]
pub(crate) struct Cursors(Vec<Cursor>);

impl Cursors {
    fn find(&self, offset: Offset) -> Option<usize> {
        self.0.iter().rposition(|cursor| cursor.last_read.start < offset && offset <= cursor.last_read.end)
    }

    /// The read-ahead window of the reader at `offset`; 0 after a seek.
    pub(crate) fn window(&mut self, offset: Offset, has_to_wait: bool) -> usize {
        let Some(cursor) = self.find(offset).map(|at| &mut self.0[at]) else { return 0 };
        if has_to_wait && !std::mem::replace(&mut cursor.has_waited, true) {
            cursor.window = WINDOW_BYTES_MAX.min(4 * cursor.window);
        }
        cursor.window
    }

    pub(crate) fn advance(&mut self, last_read: Range<Offset>) {
        let window = self.find(last_read.start).map_or(2 * REQUEST_BYTES_MIN, |at| self.0.remove(at).window);
        if self.0.len() == CURSORS_MAX {
            self.0.remove(0);
        }
        self.0.push(Cursor { last_read, window, has_waited: false });
    }
}

/// A non-blocking reader of one partition. All offsets must be below the manifest's end.
pub(crate) struct Reader {
    pub downloads: Rc<Downloads>,
    pub id: TopicIdPartition,
    pub manifest: Rc<Manifest>,
}

impl Reader {
    fn index(&self, extent: Extent) -> Loaded<Index> {
        if extent.is_lost() {
            return Poll::Ready(Err(RemoteError::Lost(extent.start, extent.end)));
        }
        let mut indexes = self.downloads.indexes.borrow_mut();
        if let Some(cached) = indexes.get(&extent.object) {
            return cached.map_ok(|index| {
                indexes.unpin(&extent.object);
                index
            });
        }
        let (downloads, id) = (Rc::clone(&self.downloads), self.id);
        if !indexes.reserve(extent.object, extent.index_bytes as usize + SLOT_BYTES) {
            downloads.starved.borrow_mut().insert(id);
            return Poll::Pending;
        }
        self.downloads.host.spawn(Box::pin(async move {
            let index = downloads.load_index(id, &extent).await;
            downloads.indexes.borrow_mut().complete(&extent.object, index);
            downloads.host.wake(id);
        }));
        indexes.get(&extent.object).unwrap_or(Poll::Pending)
    }

    fn chunk(&self, offset: Offset) -> Loaded<Extent> {
        let extent = *extents_from(&self.manifest.extents, offset).first().ok_or(RemoteError::NoManifest)?;
        if extent.is_page
            && let Index::Page(page) = ready!(self.index(extent))?
        {
            return Poll::Ready(Ok(extents_from(&page.chunks, offset)[0]));
        }
        Poll::Ready(Ok(extent))
    }

    fn footer(&self, offset: Offset) -> Loaded<Rc<Footer>> {
        let chunk = ready!(self.chunk(offset))?;
        Poll::Ready(match ready!(self.index(chunk))? {
            Index::Footer(footer) => Ok(footer),
            Index::Page(_) => Err(RemoteError::Corrupt(chunk.object.name(self.id), FormatError::Content)),
        })
    }

    /// Starts to download about `bytes` from the start of `blocks`, stopping at a block that is cached, is
    /// already requested, or does not fit in memory. Returns false if nothing was requested.
    fn request(&self, object: ObjectId, blocks: &[Block], bytes: usize) -> bool {
        let mut cache = self.downloads.blocks.borrow_mut();
        let end = blocks[0].position + bytes as u64;
        let is_reserved = |block: &Block| {
            let key = (object, block.position);
            block.position < end
                && !cache.contains(&key)
                && cache.reserve(key, block.bytes as usize + SLOT_BYTES)
        };
        let blocks: Vec<Block> = blocks.iter().copied().take_while(is_reserved).collect();
        if blocks.is_empty() {
            return false;
        }
        let (downloads, id) = (Rc::clone(&self.downloads), self.id);
        self.downloads.host.spawn(Box::pin(async move {
            for (block, result) in blocks.iter().zip(downloads.load_blocks(id, object, &blocks).await) {
                downloads.blocks.borrow_mut().complete(&(object, block.position), result);
            }
            downloads.host.wake(id);
        }));
        true
    }

    /// Returns `Ready` once the batch at `offset` has been downloaded, and starts the download if necessary.
    pub(crate) fn poll_batch(&self, offset: Offset) -> Loaded<()> {
        let footer = ready!(self.footer(offset))?;
        let blocks = footer.blocks_from(offset);
        let cached = || self.downloads.blocks.borrow().get(&(footer.object, blocks[0].position));
        if cached().is_none() && !self.request(footer.object, blocks, REQUEST_BYTES_MIN) {
            self.downloads.starved.borrow_mut().insert(self.id);
        }
        cached().unwrap_or(Poll::Pending).map_ok(drop)
    }

    /// Requests the first `window` bytes of `offsets`. Read-ahead leaves a quarter of the block cache for
    /// blocked readers.
    pub(crate) fn read_ahead(&self, mut offsets: Range<Offset>, window: usize) {
        let limit = self.downloads.blocks.borrow().limit / 4 * 3;
        let mut remaining = window.min(limit);
        let request_bytes = REQUEST_BYTES_MIN.max(remaining / WINDOW_REQUESTS).min(limit / 2);
        for _ in 0..WINDOW_REQUESTS {
            if remaining == 0 || offsets.is_empty() {
                return;
            }
            let Poll::Ready(Ok(chunk)) = self.chunk(offsets.start) else { return };
            let start = std::mem::replace(&mut offsets.start, chunk.end);
            if !offsets.is_empty() {
                // Prefetch the next footer, or the window would drain for one round trip at the end of each
                // chunk.
                let _ = self.footer(offsets.start);
            }
            let Poll::Ready(Ok(footer)) = self.footer(start) else {
                remaining = remaining.saturating_sub(chunk.bytes as usize);
                continue;
            };
            let blocks = footer.blocks_from(start);
            let blocks =
                &blocks[..blocks.len().min(blocks.partition_point(|block| block.end < offsets.end) + 1)];
            for (at, block) in blocks.iter().enumerate() {
                if remaining == 0 || self.downloads.blocks.borrow().pinned + request_bytes > limit {
                    return;
                }
                self.request(footer.object, &blocks[at..], request_bytes);
                remaining = remaining.saturating_sub(block.bytes as usize);
            }
        }
    }

    /// Returns the downloaded batches within `offsets`, from one chunk. The limits are those of
    /// [`PartitionLog::read`](crate::PartitionLog::read).
    pub(crate) fn peek(&self, offsets: Range<Offset>, max_bytes: usize, at_least_one: bool) -> ReadOutcome {
        let mut outcome = ReadOutcome { next_offset: offsets.start, ..ReadOutcome::default() };
        let Poll::Ready(Ok(footer)) = self.footer(offsets.start) else { return outcome };
        for block in footer.blocks_from(offsets.start) {
            let Some(Poll::Ready(Ok(bytes))) =
                self.downloads.blocks.borrow().get(&(footer.object, block.position))
            else {
                break;
            };
            let mut taken = 0..0;
            for batch in iter_batches(&bytes).map_while(Result::ok) {
                let (end, size) = (Offset(batch.next_offset()), batch.size());
                if end <= offsets.start {
                    taken.start += size;
                } else if end <= offsets.end
                    && (outcome.bytes + size <= max_bytes || outcome.bytes == 0 && at_least_one)
                {
                    (outcome.bytes, outcome.next_offset) = (outcome.bytes + size, end);
                } else {
                    break;
                }
                taken.end += size;
            }
            outcome.slices.extend((!taken.is_empty()).then(|| bytes.slice(taken)));
            if outcome.next_offset < block.end {
                break;
            }
        }
        outcome
    }

    /// Marks the batches returned by [`peek`](Self::peek) as delivered, so that their blocks can be evicted.
    pub(crate) fn consume(&self, offsets: Range<Offset>) {
        let Poll::Ready(Ok(footer)) = self.footer(offsets.start) else { return };
        for block in footer.blocks_from(offsets.start).iter().take_while(|block| block.end <= offsets.end) {
            self.downloads.blocks.borrow_mut().unpin(&(footer.object, block.position));
        }
        self.downloads.wake_starved();
    }

    /// The aborted transactions in the `offsets` that were just read. `None` if no cached footer covers the
    /// range.
    pub(crate) fn aborted(&self, offsets: Range<Offset>) -> Option<Vec<AbortedTxnEntry>> {
        let Poll::Ready(Ok(footer)) = self.footer(offsets.start) else { return None };
        let mut found = Vec::new();
        crate::aborted::collect_overlapping(&footer.aborted, offsets.start, offsets.end, &mut found);
        (offsets.end <= footer.blocks.last()?.end).then_some(found)
    }
}
