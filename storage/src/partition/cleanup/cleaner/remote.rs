//! Compaction of chunks, by the rules of the [local cleaner](crate::partition::cleanup::cleaner).
//!
//! A pass builds the offset map of the dirty chunks, and then rewrites all chunks up to the end of the mapped
//! range, oldest first. New replicas get producer state and leader epochs from a `Seed`, so no empty batches
//! are retained to preserve that state.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use protocol::records::iter_batches;

use crate::aborted::AbortedTxnEntry;
use crate::partition::cleanup::cleaner::filter::{BadBatch, FilterRules, filter, map_keys};
use crate::partition::cleanup::cleaner::transactions::{AbortedRanges, FilterState};
use crate::partition::cleanup::cleaner::{CleanerConfig, CleanerHost, OffsetMap};
use crate::remote::codec::FormatError;
use crate::remote::{ChunkBuilder, Downloads, Extent, Footer, Manifest, RemoteError};
use crate::{LogConfig, Offset, TopicIdPartition};

/// The number of blocks downloaded per request.
const BLOCKS_PER_REQUEST: usize = 4;
const CONCURRENT_REQUESTS: usize = 4;

/// Returns the prefix of `chunks` that a pass would rewrite, if one is due.
pub fn due_for_compaction<'a>(
    chunks: &'a [Extent],
    manifest: &Manifest,
    config: &LogConfig,
    now_ms: i64,
) -> Option<&'a [Extent]> {
    let (clean, dirty) = chunks.split_at(chunks.partition_point(|chunk| chunk.end <= manifest.clean_end));
    let is_old_enough = |chunk: &&Extent| {
        config.min_compaction_lag_ms == 0 || chunk.age_ms(now_ms) >= config.min_compaction_lag_ms
    };
    let dirty = &dirty[..dirty.iter().take_while(is_old_enough).count()];
    let [clean_bytes, dirty_bytes] =
        [clean, dirty].map(|chunks| chunks.iter().map(|chunk| chunk.bytes as f64).sum::<f64>());
    // Use half of `max.compaction.lag.ms`: the chunk's oldest record may have spent the other half waiting
    // for its upload.
    let is_due = dirty.first()?.age_ms(now_ms) >= config.max_compaction_lag_ms / 2
        || dirty_bytes >= config.min_cleanable_dirty_ratio * (clean_bytes + dirty_bytes);
    is_due.then(|| &chunks[..clean.len() + dirty.len()])
}

/// The context of a compaction pass over one tiered partition.
pub struct Compactor<'a, H> {
    /// Runs the CPU work and throttles reads.
    pub host: &'a H,
    pub downloads: &'a Downloads,
    pub id: TopicIdPartition,
    pub config: &'a LogConfig,
}

/// The state that a pass carries from one chunk to the next.
pub struct RewriteState {
    rules: FilterRules,
    filter_state: FilterState,
    /// The aborted transactions that the current output chunk must still list.
    aborted: Vec<AbortedTxnEntry>,
}

impl<H: CleanerHost> Compactor<'_, H> {
    fn blocks(&self, footer: &Footer) -> impl Stream<Item = Result<Bytes, RemoteError>> + Unpin {
        let load = async |blocks: &[crate::remote::Block]| {
            self.host.throttle(blocks.iter().map(|block| block.bytes as usize).sum()).await;
            stream::iter(self.downloads.load_blocks(self.id, footer.object, blocks).await)
        };
        Box::pin(
            stream::iter(footer.blocks.chunks(BLOCKS_PER_REQUEST))
                .map(load)
                .buffered(CONCURRENT_REQUESTS)
                .flatten(),
        )
    }

    fn corruption_error(&self, chunk: &Extent) -> RemoteError {
        RemoteError::Corrupt(chunk.object.name(self.id), FormatError::Content)
    }

    /// Builds the offset map of the `dirty` offsets, stopping early if the map fills up.
    pub async fn map_keys(
        &self,
        chunks: &[Extent],
        dirty: Range<Offset>,
        cleaner: &CleanerConfig,
        now_ms: i64,
    ) -> Result<RewriteState, RemoteError> {
        let Range { start, end: mut map_end } = dirty;
        let mut map = OffsetMap::new(
            (map_end.0 - start.0) as u64,
            cleaner.dedupe_buffer_bytes,
            &self.host.random_hash_key(),
        );
        'chunks: for chunk in chunks.iter().filter(|chunk| chunk.end > start) {
            let footer = self.downloads.footer(self.id, chunk).await?;
            let (aborted_ranges, mut blocks) =
                (Arc::new(AbortedRanges::new(&footer.aborted, self.config.planted)), self.blocks(&footer));
            while let Some(block) = blocks.try_next().await? {
                let aborted_ranges = Arc::clone(&aborted_ranges);
                let full_at;
                (full_at, map) = self
                    .host
                    .compute(move || (map_keys(&mut map, &aborted_ranges, &block, start), map))
                    .await;
                if let Some(offset) = full_at.map_err(|_| self.corruption_error(chunk))? {
                    map_end = offset;
                    break 'chunks;
                }
            }
        }
        let rules = FilterRules {
            map,
            map_end,
            now_ms,
            delete_retention_ms: self.config.delete_retention_ms,
            is_fully_replicated: self.host.is_fully_replicated(self.id),
            last_records: Default::default(),
            aborted_ranges: Arc::default(),
        };
        Ok(RewriteState { rules, filter_state: FilterState::default(), aborted: Vec::new() })
    }

    /// Filters the next chunk and passes the retained batches to `write`.
    pub async fn rewrite<E: From<RemoteError>>(
        &self,
        mut state: RewriteState,
        chunk: &Extent,
        mut write: impl AsyncFnMut(Bytes) -> Result<(), E>,
    ) -> Result<RewriteState, E> {
        let footer = self.downloads.footer(self.id, chunk).await?;
        state.start_chunk(chunk.end, &footer.aborted, self.config);
        let mut blocks = self.blocks(&footer);
        while let Some(block) = blocks.try_next().await? {
            let kept;
            (kept, state) = self.host.compute(move || (state.filter(&block), state)).await;
            write(kept.map_err(|_| self.corruption_error(chunk))?).await?;
        }
        Ok(state)
    }
}

impl RewriteState {
    /// The offset below which the log is clean after the pass.
    pub fn end(&self) -> Offset {
        self.rules.map_end
    }

    /// Starts the next input chunk. Aborted batches can survive only in the last chunk of the pass. Aborted
    /// transactions from earlier footers are dropped, because in a cloned topic their markers may belong to
    /// the source topic.
    fn start_chunk(&mut self, chunk_end: Offset, aborted: &[AbortedTxnEntry], config: &LogConfig) {
        let end = self.end();
        self.rules.aborted_ranges = Arc::new(AbortedRanges::new(aborted, config.planted));
        self.aborted =
            aborted.iter().copied().filter(|entry| chunk_end >= end && entry.marker_offset >= end).collect();
    }

    /// Filters one block and drops empty batches, on which some clients fail. If the last batch of the pass
    /// would become empty, it keeps its records, so that consumers reach the end of the log.
    fn filter(&mut self, block: &Bytes) -> Result<Bytes, BadBatch> {
        let (filtered, mut kept) = (filter(&self.rules, &mut self.filter_state, block)?, Vec::new());
        self.filter_state.take_aborted_with_batches();
        for batch in iter_batches(&filtered.bytes).flatten() {
            if batch.record_count() > 0 {
                kept.extend_from_slice(batch.bytes());
            } else if batch.next_offset() >= self.end().0 {
                let original = iter_batches(block)
                    .flatten()
                    .find(|original| original.base_offset() == batch.base_offset());
                kept.extend_from_slice(original.expect("batches keep their offsets").bytes());
            }
        }
        Ok(kept.into())
    }

    /// Completes a chunk with the batches rewritten since the last call.
    pub fn finish(&mut self, chunk: ChunkBuilder) -> (Extent, Bytes) {
        chunk.finish(std::mem::take(&mut self.aborted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::remote::codec::Document;
    use crate::{LeaderEpoch, ProducerId};

    #[test]
    fn an_aborted_transaction_inherited_by_a_clone_does_not_hide_the_clones_records() {
        let rules = FilterRules {
            map: OffsetMap::new(1, 100, &[0; 16]),
            map_end: Offset(10),
            now_ms: 0,
            delete_retention_ms: 0,
            is_fully_replicated: true,
            last_records: Default::default(),
            aborted_ranges: Arc::default(),
        };
        let mut state = RewriteState { rules, filter_state: FilterState::default(), aborted: Vec::new() };
        let abort = |producer, first, marker| AbortedTxnEntry {
            producer_id: ProducerId(producer),
            first_offset: Offset(first),
            marker_offset: Offset(marker),
            last_stable_offset: Offset(first),
        };
        state.start_chunk(Offset(1), &[abort(1, 0, 100)], &LogConfig::default());
        state.start_chunk(Offset(10), &[abort(2, 4, 5), abort(2, 9, 12)], &LogConfig::default());
        let object = Manifest::new(1, LeaderEpoch(0), Offset::ZERO).object(1);
        let (_, footer) = state.finish(ChunkBuilder::new(object, Offset::ZERO, 100, 0));
        assert_eq!(Footer::from_bytes(&footer).unwrap().aborted, [abort(2, 9, 12)]);
    }
}
