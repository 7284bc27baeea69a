//! While the disk is [saturated](super::saturation), the flusher [retains](crate::retained) full journal
//! files instead of copying them.
//!
//! A span never crosses a roll, and a log's first segment is created by a copy. Compacted logs are always
//! copied.

use bytes::Bytes;

use crate::data_dir::FormatVersion;
use crate::disk::Disk;
use crate::error::StorageError;
use crate::journal::FullFile;
use crate::partition::log::LogInner;
use crate::partition::segment;
use crate::partition::tail::TailBatch;
use crate::retained::{Extent, NewSpan, SegmentPosition};
use crate::store::JournalBypass;
use crate::store::read::cache::LogIndex;
use crate::store::shared::{Shared, add};
use crate::wake::yield_now;

const LOGGER: &str = "storage::store::retain";

/// The maximum numbers of retained files and spans. Recovery reads the index of each retained file, so these
/// limits bound the startup time.
const FILES_MAX: usize = 4096;
const SPANS_MAX: usize = 1 << 20;
/// One span is allowed per this many bytes of cache. A span takes about a sixteenth of that.
const CACHE_BYTES_PER_SPAN: usize = 1 << 10;
/// The number of batches that are processed without yielding.
const BATCHES_PER_YIELD: usize = 1024;

impl<D: Disk> Shared<D> {
    /// Whether full journal files are retained at present.
    pub(crate) fn is_retaining(&self) -> bool {
        (self.config.retains_eagerly || self.saturation.borrow().is_saturated()) && self.may_retain()
    }

    pub(super) fn may_retain(&self) -> bool {
        let config = &self.config;
        config.journal_bypass == JournalBypass::Auto
            && self.format_version.get() >= FormatVersion::V3
            && !self.flags.cannot_retain.get()
            && !self.flags.is_out_of_space.get()
            // Draining needs space for a copy.
            && self.free_bytes.get() >= 2 * (config.low_space_bytes + config.journal.file_bytes)
            && self.retained.table().files().len() < FILES_MAX
            && !self.flags.has_too_many_spans.get()
    }

    /// The journal file that can be retained next.
    pub(super) fn file_to_retain(&self) -> Option<FullFile> {
        self.is_retaining()
            .then(|| self.journal.oldest_full_file())?
            .filter(|file| file.last_commit.0 <= self.durable.get())
    }

    /// Turns the batches of `logs` in `file` into spans where possible. The caller holds the maintenance
    /// lock, and flushes the rest.
    pub(crate) async fn retain(&self, file: &FullFile, logs: &[LogIndex]) -> Result<(), StorageError> {
        let logs: Vec<_> = logs.iter().filter_map(|index| self.log(*index)).collect();
        let (mut planned, mut spans, mut batches_since_yield) = (Vec::new(), Vec::new(), 0);
        let mut maybe_yield = async |batches: usize| {
            batches_since_yield += batches;
            if batches_since_yield >= BATCHES_PER_YIELD {
                batches_since_yield = 0;
                yield_now().await;
            }
        };
        for log in &logs {
            // The next writer relies on everything below the segment's end being durable, so the logs stay
            // locked until their spans are durable.
            if let Some(write_guard) = log.try_lock_writes()
                && let Some((span, batches)) = log.plan_span(file)
            {
                maybe_yield(batches.len()).await;
                spans.push(span);
                planned.push((log, batches, write_guard));
            }
        }
        let bytes: u64 =
            planned.iter().flat_map(|(_, batches, _)| batches).map(|(batch, _)| u64::from(batch.size)).sum();
        let bytes_min = if self.config.retains_eagerly { 1 } else { file.bytes / 2 };
        if bytes < bytes_min {
            return Ok(());
        }
        // With `Durability::Write`, the commits may not be synced yet.
        self.journal.sync_now().await?;
        let prepared = match self.retained.prepare(file, &spans).await {
            Ok(prepared) => prepared,
            Err(error) if error.is_out_of_space() => return Ok(()),
            Err(StorageError::Disk(error)) if error.is_unsupported_link() => {
                tracing::warn!(target: LOGGER, %error, "journal files cannot be retained without hard links; every byte is written twice");
                self.flags.cannot_retain.set(true);
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        self.retained
            .commit(prepared)
            .await
            .map_err(StorageError::from)
            .inspect_err(|error| self.fail(error))?;
        add(&self.counters.retained_bytes, bytes);
        self.check_span_limit();
        for (log, batches, _write_guard) in planned {
            log.on_written(&batches, 0, 0);
            maybe_yield(batches.len()).await;
        }
        Ok(())
    }

    /// Updates the flag for whether the span table has reached its limit.
    pub(crate) fn check_span_limit(&self) {
        let spans: usize = self.retained.table().files().values().map(|file| file.spans).sum();
        let limit = SPANS_MAX.min(self.config.cache_bytes / CACHE_BYTES_PER_SPAN);
        self.flags.has_too_many_spans.set(spans >= limit);
    }
}

impl<D: Disk> LogInner<D> {
    /// Plans a span of the log's next unwritten batches that are in `file` and fit in the active segment.
    fn plan_span(&self, file: &FullFile) -> Option<(NewSpan, Vec<(TailBatch, Bytes)>)> {
        let (state, cache) = (self.state.borrow(), self.shared.cache.borrow());
        let has_direct_writes = state.large_batches.as_ref().is_some_and(|large| !large.is_idle());
        if !state.is_online() || state.config.cleanup_compact || state.has_gaps || has_direct_writes {
            return None;
        }
        let mut active = *state.segments.last().filter(|active| !active.is_corrupt)?;
        let start = SegmentPosition::new(active.base_offset, active.size);
        let (mut extents, mut batches) = (Vec::new(), Vec::new());
        for batch in state.tail.iter_from(state.written_end) {
            let index_entries = state.active_index.len() + batches.len();
            // Without timestamps, a segment's age is the modification time of its file.
            if batch.bypassed_journal()
                || batch.max_timestamp < 0
                || segment::should_roll(
                    &active,
                    index_entries,
                    batch.into(),
                    &state.config,
                    self.index.into(),
                )
            {
                break;
            }
            let Some(position) = cache.position_in(batch.commit, file.seq) else { break };
            active.add_batch(batch.size, batch.max_timestamp, batch.appended_ms());
            extents.push(Extent::new(position + batch.location, batch.size));
            batches.push((
                *batch,
                cache.slice(batch.commit, batch.location, batch.size).expect("unflushed commits are pinned"),
            ));
        }
        (!batches.is_empty()).then_some((NewSpan { partition: self.id, start, extents }, batches))
    }
}
