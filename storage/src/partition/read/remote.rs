//! Reads and lookups below the local start of a tiered log.

use std::rc::Rc;
use std::task::{Poll, ready};

use protocol::records::iter_batches;

use super::fetch::ReadParams;
use super::lookup::{TimestampedOffset, find_in_batch, largest_in_batch};
use crate::aborted::AbortedTxnEntry;
use crate::disk::Disk;
use crate::partition::log::PartitionLog;
use crate::remote::codec::FormatError;
use crate::remote::{Extent, Reader, RemoteError};
use crate::{Offset, ReadError, ReadOutcome, WakeSignal};

impl<D: Disk> PartitionLog<D> {
    /// Whether the record at `offset` is read from the bucket.
    pub fn is_remote(&self, offset: Offset) -> bool {
        let state = self.inner.state.borrow();
        offset < state.log_start && offset >= state.visible_start() && self.skip_remote_gap(offset) == offset
    }

    /// Maps an offset between the last chunk and the local start to the local start. `brokerctl log repair`
    /// leaves such a gap, and so does a restore if uploads were disabled.
    pub(crate) fn skip_remote_gap(&self, offset: Offset) -> Offset {
        let state = self.inner.state.borrow();
        let is_in_gap = offset < state.log_start
            && state.manifest().is_some_and(|manifest| {
                manifest.end >= state.log_start
                    && offset >= manifest.log_start
                    && manifest.extents.last().is_none_or(|last| last.end <= offset)
            });
        if is_in_gap { state.log_start } else { offset }
    }

    /// Returns a reader for the bucket. `Pending` until a manifest that reaches `end` is loaded.
    fn reader(&self, end: Offset) -> Poll<Result<Reader, ReadError>> {
        self.check_readable()?;
        let downloads = self.inner.shared.downloads.borrow().clone().ok_or(RemoteError::NoBucket)?;
        let mut state = self.inner.state.borrow_mut();
        state.tier_mut().is_manifest_needed = true;
        let Some(manifest) = state.manifest().filter(|manifest| manifest.end >= end) else {
            return Poll::Pending;
        };
        Poll::Ready(Ok(Reader { downloads, id: self.id(), manifest: Rc::clone(manifest) }))
    }

    /// Starts downloading the batch that contains `offset`, with read-ahead. `Ready` once that batch is
    /// available.
    fn download(&self, offset: Offset) -> Poll<Result<Reader, ReadError>> {
        let reader = ready!(self.reader(offset.next()))?;
        let readiness = reader.poll_batch(offset)?;
        let window = self.inner.state.borrow_mut().tier_mut().cursors.window(offset, readiness.is_pending());
        reader.read_ahead(offset..reader.manifest.end.min(self.local_start_offset()), window);
        readiness.map(|()| Ok(reader))
    }

    /// Whether a read at `offset` would return nothing because its download is in progress, or the manifest
    /// is not loaded yet.
    pub fn is_downloading(&self, offset: Offset) -> bool {
        self.is_remote(offset) && self.download(offset).is_pending()
    }

    /// Waits while [`is_downloading`](Self::is_downloading).
    pub async fn wait_for_download(&self, offset: Offset) {
        while self.is_downloading(offset) {
            let signal = WakeSignal::new();
            self.subscribe(&signal);
            signal.wait().await;
        }
    }

    pub(super) fn read_remote(&self, params: ReadParams) -> Result<ReadOutcome, ReadError> {
        let ReadParams { from, upper_bound, max_bytes, at_least_one, .. } = params;
        let Poll::Ready(reader) = self.download(from)? else {
            return Ok(ReadOutcome { next_offset: from, ..ReadOutcome::default() });
        };
        let outcome = reader.peek(from..upper_bound, max_bytes, at_least_one);
        if outcome.bytes > 0 {
            reader.consume(from..outcome.next_offset);
            self.inner.state.borrow_mut().tier_mut().cursors.advance(from..outcome.next_offset);
        }
        Ok(outcome)
    }

    pub(super) fn available_remote_bytes(
        &self,
        from: Offset,
        upper_bound: Offset,
        max_bytes: usize,
    ) -> Result<usize, ReadError> {
        let Poll::Ready(reader) = self.download(from)? else { return Ok(0) };
        Ok(reader.peek(from..upper_bound, max_bytes, true).bytes.min(max_bytes))
    }

    /// Returns the aborted transactions that overlap `from..next_offset`, from cached chunk footers. Fails
    /// with a retriable error if the manifest or a footer is not loaded, as when the records were read from a
    /// local segment that has since been deleted.
    pub(crate) fn remote_aborted_between(
        &self,
        from: Offset,
        next_offset: Offset,
    ) -> Result<Vec<AbortedTxnEntry>, ReadError> {
        let Poll::Ready(reader) = self.reader(next_offset)? else {
            return Err(RemoteError::NoManifest.into());
        };
        Ok(reader.aborted(from..next_offset).ok_or(RemoteError::NoManifest)?)
    }

    /// The largest timestamp in the bucket from the log start on, or -1 if all records are local.
    pub(super) async fn remote_largest_timestamp(&self) -> Result<i64, ReadError> {
        let (start, local_start) = (self.offsets().log_start_offset, self.local_start_offset());
        if start >= local_start {
            return Ok(-1);
        }
        let Poll::Ready(Reader { downloads, id, manifest }) = self.reader(local_start)? else {
            return Err(RemoteError::NoManifest.into());
        };
        // Only the first extent, chunk and block that end after `start` can include deleted records.
        let mut extents = manifest.extents.iter().filter(|extent| extent.end > start);
        let Some(extent) = extents.next() else { return Ok(-1) };
        let mut largest = extents.map(|extent| extent.max_timestamp).fold(-1, i64::max);
        let _permit = downloads.lookups.acquire().await;
        let chunks = downloads.chunks(id, extent).await?;
        let mut chunks = chunks.iter().filter(|chunk| chunk.end > start);
        let Some(chunk) = chunks.next() else { return Ok(largest) };
        largest = chunks.map(|chunk| chunk.max_timestamp).fold(largest, i64::max);
        let footer = downloads.footer(id, chunk).await?;
        let Some((block, blocks)) = footer.blocks_from(start).split_first() else { return Ok(largest) };
        let bytes = downloads.load_blocks(id, chunk.object, &[*block]).await.remove(0)?;
        for batch in iter_batches(&bytes).map_while(Result::ok) {
            let corrupt = |_| RemoteError::Corrupt(chunk.object.name(id), FormatError::Content);
            largest = largest.max(largest_in_batch(&batch, start).map_err(corrupt)?);
        }
        Ok(blocks.iter().map(|block| block.max_timestamp).fold(largest, i64::max))
    }

    /// Searches the chunks below the local log start offset for the first record with at least `timestamp`.
    /// The result may lie above that offset if a chunk spans it.
    pub(super) async fn remote_offset_for_timestamp(
        &self,
        timestamp: i64,
    ) -> Result<Option<TimestampedOffset>, ReadError> {
        let offsets = self.offsets().log_start_offset..self.local_start_offset();
        if offsets.is_empty() {
            return Ok(None);
        }
        let Poll::Ready(Reader { downloads, id, manifest }) = self.reader(offsets.end)? else {
            return Err(RemoteError::NoManifest.into());
        };
        let may_match = |extent: &&Extent| {
            extent.max_timestamp >= timestamp && extent.end > offsets.start && extent.start < offsets.end
        };
        for extent in manifest.extents.iter().filter(may_match) {
            let _permit = downloads.lookups.acquire().await;
            for chunk in downloads.chunks(id, extent).await?.iter().filter(may_match) {
                let footer = downloads.footer(id, chunk).await?;
                for block in
                    footer.blocks_from(offsets.start).iter().filter(|block| block.max_timestamp >= timestamp)
                {
                    let bytes = downloads.load_blocks(id, chunk.object, &[*block]).await.remove(0)?;
                    let batches = iter_batches(&bytes)
                        .map_while(Result::ok)
                        .filter(|batch| batch.max_timestamp() >= timestamp);
                    if let Some(found) = batches
                        .filter_map(|batch| find_in_batch(&batch, offsets.start, timestamp).transpose())
                        .next()
                    {
                        return Ok(Some(found.map_err(|_| {
                            RemoteError::Corrupt(chunk.object.name(id), FormatError::Content)
                        })?));
                    }
                }
            }
        }
        Ok(None)
    }
}
