//! Rewrites a damaged segment from its own intact batches and those of other replicas. See
//! [`damage`](super::damage) for the terms.
//!
//! The new file is swapped in like a compacted segment. A corrupt file is kept as a hard link,
//! `<base offset>.log.damaged`, until the replica is fully repaired.

use super::damaged_files::DAMAGED_SUFFIX;
use super::intact_batches::{IntactBatches, ScanItem};
use crate::data_dir::FormatVersion;
use crate::disk::{DELETED_FILE_SUFFIX, Disk};
use crate::error::StorageError;
use crate::partition::cleanup::cleaner::SegmentWriter;
use crate::partition::cleanup::cleaner::swap::NewSegment;
use crate::partition::error::ReadError;
use crate::partition::log::{LogInner, PartitionLog};
use crate::partition::producer_state::{BatchKind, ProducerBatch};
use crate::partition::segment::SegmentMeta;
use crate::planted::PlantedBug;
use crate::store::ShardStore;
use crate::store::shared::add;
use crate::types::Offset;
use bytes::Bytes;
use protocol::records::{BatchView, iter_batches};
use std::{ops::Range, rc::Rc};

const LOGGER: &str = "storage::partition::repair";

const WRITE_BYTES: usize = 256 << 10;

/// The result of fetching records from other replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RepairFetch {
    /// All batches from the requested offset up to `next_offset`. Empty if the source has a gap there, as
    /// after compaction or an accepted loss.
    Records {
        /// Whole batches.
        batches: Bytes,
        /// The offset for the next fetch.
        next_offset: Offset,
    },
    /// No reachable replica has the records below `until`.
    Unavailable {
        /// The offset for the next fetch.
        until: Offset,
    },
}

/// The other replicas of a partition. The implementation must ensure that they share this log's history.
#[allow(async_fn_in_trait, reason = "sources belong to one executor; no caller wants a Send bound")]
pub trait RecordSource {
    /// Fetches the first records of `offsets` from any replica.
    async fn fetch(&self, offsets: Range<Offset>) -> RepairFetch;

    /// Fetches the first records of `offsets` from an undamaged leader. Returns `None` if its log ends before
    /// `offsets`.
    async fn fetch_from_leader(&self, offsets: Range<Offset>) -> Option<RepairFetch>;

    /// The part of `offsets` that the log is not about to delete or truncate. Only a loss there is an error.
    fn retained(&self, offsets: Range<Offset>) -> Range<Offset> {
        offsets
    }
}

impl<D: Disk> ShardStore<D> {
    /// Repairs as much of a log as `source` currently allows. Does nothing before format version 2, which is
    /// needed to record missing offsets.
    ///
    /// # Errors
    /// The log is not available, or there is no space for a new segment. Completed repairs are kept.
    pub async fn repair(&self, log: &PartitionLog<D>, source: &impl RecordSource) -> Result<(), ReadError> {
        if self.format_version() < FormatVersion::V2 {
            return Ok(());
        }
        let log = &log.inner;
        if log.state.borrow().needs_checkpoint_for_repair() {
            self.checkpoint_log(log, |_| {}).await?;
        }
        let mut from = Offset::ZERO;
        while let Some((segment, offsets)) = log.next_damaged(from) {
            from = offsets.end.max(offsets.start.next());
            if segment.is_corrupt || log.has_source_for(offsets, source).await {
                self.rewrite(log, segment.base_offset, source, false).await?;
            }
        }
        self.resync_with_leader(log, source).await
    }

    /// Replaces the segments below `resync_below` with the leader's records, in order, once the log has no
    /// other damage.
    async fn resync_with_leader(
        &self,
        log: &Rc<LogInner<D>>,
        source: &impl RecordSource,
    ) -> Result<(), ReadError> {
        let resync_below = log.state.borrow().damage.resync_below;
        if resync_below == Offset::ZERO || log.next_damaged(Offset::ZERO).is_some() {
            return Ok(());
        }
        let mut from = Offset::ZERO;
        loop {
            let next = log
                .state
                .borrow()
                .segment_ranges()
                .find(|(segment, _)| (from..resync_below).contains(&segment.base_offset));
            let Some((segment, offsets)) = next.filter(|(_, offsets)| !offsets.is_empty()) else { break };
            from = offsets.end;
            let is_available = match source.fetch_from_leader(offsets.clone()).await {
                None => break,
                Some(RepairFetch::Records { .. }) => true,
                Some(RepairFetch::Unavailable { until }) => log.is_below_log_start(offsets.start..until),
            };
            if !is_available || !self.rewrite(log, segment.base_offset, source, true).await? {
                return Ok(());
            }
        }
        self.clear_resync(&PartitionLog { inner: log.clone() }).await
    }

    /// Schedules a resync of a stale compacted log with the leader, because other replicas may have removed
    /// the tombstones of keys that this log still has. Does nothing before format version 2, or unless the
    /// log is compacted, replicated and not empty.
    ///
    /// # Errors
    /// The log cannot be flushed, or the checkpoint cannot be written.
    pub async fn mark_stale(&self, log: &PartitionLog<D>) -> Result<(), ReadError> {
        let offsets = log.offsets();
        let is_empty = offsets.log_end_offset == offsets.log_start_offset;
        if self.format_version() < FormatVersion::V2
            || !log.config().cleanup_compact
            || !log.is_replicated()
            || is_empty
        {
            return Ok(());
        }
        self.flush().await?;
        self.checkpoint_log(&log.inner, |state| {
            let end = state.written_end;
            state.update_damage(|damage| damage.resync_below = end);
        })
        .await
    }

    /// Clears the log's pending resync, because the resync is complete or the other replicas now follow this
    /// log.
    ///
    /// # Errors
    /// The checkpoint cannot be written.
    pub async fn clear_resync(&self, log: &PartitionLog<D>) -> Result<(), ReadError> {
        self.checkpoint_log(&log.inner, |state| {
            state.update_damage(|damage| damage.resync_below = Offset::ZERO)
        })
        .await
    }

    /// Rewrites one segment, fetching its missing parts from `source`, or all of it from the leader if
    /// `from_leader` is set. Returns false if nothing changed.
    async fn rewrite(
        &self,
        log: &Rc<LogInner<D>>,
        base_offset: Offset,
        source: &impl RecordSource,
        from_leader: bool,
    ) -> Result<bool, ReadError> {
        let path = log.segment_file(base_offset, &format!("log.repair{DELETED_FILE_SUFFIX}"));
        let (mut rewrite, segment, offsets, truncations_and_repairs) = {
            let _lock = self.shared.lock_maintenance().await;
            // A truncation may have replaced the segment while a source was queried.
            let is_needed = match from_leader {
                true => base_offset < log.state.borrow().damage.resync_below,
                false => log.next_damaged(base_offset).is_some_and(|(it, _)| it.base_offset == base_offset),
            };
            if !is_needed {
                return Ok(false);
            }
            log.prepare_for_rewrite(base_offset).await?;
            let (found, truncations_and_repairs, interval) = {
                let state = log.state.borrow();
                let found = state.segment_ranges().find(|(segment, _)| segment.base_offset == base_offset);
                (found, state.truncations_and_repairs, state.config.index_interval_bytes)
            };
            let Some((segment, offsets)) = found else { return Ok(false) };
            self.shared.check_space_for_copy(segment.size)?;
            let output =
                SegmentWriter::create(&self.shared.disk, &path, base_offset, interval, WRITE_BYTES).await?;
            (SegmentRewrite::new(log, output, offsets.clone()), segment, offsets, truncations_and_repairs)
        };
        let swapped = async {
            let is_complete = match from_leader {
                true => rewrite.copy_from_leader(&segment, source).await?,
                false => rewrite.merge(&segment, source).await?,
            };
            if !is_complete {
                return Ok(false);
            }
            let SegmentRewrite { output, outcome, has_abort_marker, .. } = rewrite;
            let (new, index) = output.finish(&self.shared.gates).await?;
            let mut new =
                SegmentMeta { created_ms: segment.created_ms, modified_ms: segment.modified_ms, ..new };
            if new.needs_modification_time() {
                self.shared.disk.set_modified(&path, new.modified_ms).await?;
            }
            // An omitted transaction index is rebuilt on demand.
            let keeps_index = segment.has_txn_index && !from_leader && !outcome.needs_resync;
            let aborted = if keeps_index { log.read_txn_index(&segment, offsets.end).await? } else { None };
            new.has_txn_index = has_abort_marker || segment.has_txn_index && !outcome.missing.is_empty();
            let content = NewSegment {
                path: path.clone(),
                segment: new,
                index,
                aborted: aborted.unwrap_or_default(),
                repair: Some(outcome),
            };
            Ok::<_, ReadError>(
                log.replace_segments(self, &[segment], offsets.end, truncations_and_repairs, content).await?,
            )
        };
        let swapped = swapped.await;
        if !matches!(swapped, Ok(true)) {
            // If removal fails, the next startup removes the file.
            let _ = self.shared.disk.remove(&path).await;
            return swapped;
        }
        add(&self.shared.counters.repaired_segments, 1);
        let retained = source.retained(offsets);
        let missing: Vec<_> = log
            .state
            .borrow()
            .damage
            .missing_within(retained)
            .map(|range| range.start.0..=range.end.0 - 1)
            .collect();
        let partition = format!("{}-{}", log.topic, log.id.partition);
        match missing.is_empty() {
            true => {
                tracing::info!(target: LOGGER, partition, base_offset = base_offset.0, "segment repaired")
            }
            false => {
                tracing::error!(target: LOGGER, partition, offsets = ?missing, "records are missing, and no reachable replica has them; see 'brokerctl log repair'")
            }
        }
        self.checkpoint_log(log, |_| {}).await.map(|()| true)
    }
}

impl<D: Disk> LogInner<D> {
    /// The first segment from `from` on that is corrupt or has missing records.
    fn next_damaged(&self, from: Offset) -> Option<(SegmentMeta, Range<Offset>)> {
        let state = self.state.borrow();
        let mut later = state.segment_ranges().filter(|(segment, _)| segment.base_offset >= from);
        later.find(|(segment, offsets)| {
            segment.is_corrupt || state.damage.missing_within(offsets.clone()).next().is_some()
        })
    }

    /// Whether `offsets` is not empty and entirely below the log start. Other replicas need not have such
    /// records.
    fn is_below_log_start(&self, offsets: Range<Offset>) -> bool {
        !offsets.is_empty() && offsets.end <= self.state.borrow().log_start
    }

    /// Whether `source` has any of the records that are missing within `offsets`. Also true if a missing
    /// range is below the log start, and thus needs no source.
    async fn has_source_for(&self, offsets: Range<Offset>, source: &impl RecordSource) -> bool {
        let missing: Vec<_> = self.state.borrow().damage.missing_within(offsets).collect();
        for mut range in missing {
            range.start = range.start.max(self.state.borrow().log_start);
            if range.is_empty() {
                return true;
            }
            while !range.is_empty() {
                match source.fetch(range.clone()).await {
                    RepairFetch::Records { .. } => return true,
                    RepairFetch::Unavailable { until } => range.start = until.max(range.start.next()),
                }
            }
        }
        false
    }

    /// Recreates the segment's file if it is missing, and rolls the segment if it is active and not empty.
    /// The caller holds the maintenance lock.
    async fn prepare_for_rewrite(&self, base_offset: Offset) -> Result<(), ReadError> {
        let _write_guard = self.lock_writes().await;
        self.shared.check_writable(true)?;
        self.state.borrow().check_available()?;
        self.recreate_missing_segment(base_offset).await?;
        if self.state.borrow().is_active(base_offset) && self.state.borrow().written_end > base_offset {
            self.roll().await.inspect_err(|error| self.shared.on_flush_error(error))?;
        }
        Ok(())
    }
}

/// The effect of a segment rewrite on the log's damage.
#[derive(Debug, Clone, Default)]
pub(crate) struct RepairOutcome {
    /// The offsets missing from the old file.
    pub previously_missing: Vec<Range<Offset>>,
    /// The offsets missing from the new file.
    pub missing: Vec<Range<Offset>>,
    /// The end of the last gap that is not damage.
    pub gaps_below: Offset,
    /// Whether the log is compacted and the new file includes another replica's records, so that it must be
    /// resynced with the leader.
    pub needs_resync: bool,
}

/// A segment that is being rewritten.
struct SegmentRewrite<'a, D: Disk> {
    log: &'a LogInner<D>,
    output: SegmentWriter<D>,
    /// The offsets of the segment that are not processed yet.
    remaining: Range<Offset>,
    outcome: RepairOutcome,
    has_abort_marker: bool,
}

impl<'a, D: Disk> SegmentRewrite<'a, D> {
    fn new(log: &'a LogInner<D>, output: SegmentWriter<D>, offsets: Range<Offset>) -> Self {
        SegmentRewrite {
            log,
            output,
            remaining: offsets,
            outcome: RepairOutcome::default(),
            has_abort_marker: false,
        }
    }

    /// Copies the intact batches and fetches the records between them. Returns false if the segment was
    /// replaced or the store is closing.
    async fn merge(&mut self, segment: &SegmentMeta, source: &impl RecordSource) -> Result<bool, ReadError> {
        let log = self.log;
        log.drain_copied_spans(segment.base_offset).await?;
        let mut local = IntactBatches::open(log, segment, self.remaining.clone()).await?;
        let (mut follows_damage, mut has_damage) = (false, false);
        loop {
            if !log.has_segment(segment) || log.shared.flags.closing.get() {
                return Ok(false);
            }
            match local.next().await? {
                ScanItem::Batches(bytes) => {
                    for batch in iter_batches(&bytes).flatten() {
                        self.fill(Offset(batch.base_offset()), std::mem::take(&mut follows_damage), source)
                            .await?;
                        self.add(&batch).await?;
                    }
                }
                ScanItem::Damage(..) => (follows_damage, has_damage) = (true, true),
                ScanItem::End => break,
            }
        }
        self.fill(self.remaining.end, follows_damage, source).await?;
        if (has_damage || segment.is_corrupt) && local.has_content().await? {
            log.quarantine_segment(segment.base_offset, DAMAGED_SUFFIX).await?;
        }
        Ok(true)
    }

    /// Fills the gap below `end`: all of it after damage, and otherwise only the offsets already known to be
    /// missing.
    async fn fill(
        &mut self,
        end: Offset,
        follows_damage: bool,
        source: &impl RecordSource,
    ) -> Result<(), ReadError> {
        let gap = self.remaining.start..end;
        if gap.is_empty() {
            return Ok(());
        }
        let (to_fetch, log_start, is_compacted) = {
            let state = self.log.state.borrow();
            let to_fetch: Vec<_> = if follows_damage {
                vec![gap.clone()]
            } else {
                state.damage.missing_within(gap.clone()).collect()
            };
            (to_fetch, state.log_start, state.config.cleanup_compact)
        };
        for range in to_fetch {
            self.outcome.previously_missing.push(range.clone());
            // Deleted records need no repair, and other replicas may not have them any more.
            let mut from = range.start.max(log_start).min(range.end);
            self.skip_to(range.start);
            while from < range.end {
                let fetched = source.fetch(from..range.end).await;
                let until = match self.add_fetched(&fetched, from..range.end).await? {
                    true => {
                        self.outcome.needs_resync |= is_compacted;
                        from = self.remaining.start;
                        continue;
                    }
                    false => match fetched {
                        RepairFetch::Unavailable { until } => until.clamp(from.next(), range.end),
                        RepairFetch::Records { .. } => range.end,
                    },
                };
                match self.log.state.borrow().config.planted.has(PlantedBug::UnavailableTreatedAsCompacted) {
                    true => self.outcome.gaps_below = until,
                    false => self.outcome.missing.push(self.remaining.start..until),
                }
                (self.remaining.start, from) = (until, until);
            }
        }
        self.skip_to(end);
        Ok(())
    }

    /// Fetches all of the segment's offsets from the leader. Returns false if they are currently unavailable.
    async fn copy_from_leader(
        &mut self,
        segment: &SegmentMeta,
        source: &impl RecordSource,
    ) -> Result<bool, ReadError> {
        while !self.remaining.is_empty() {
            let Some(fetched) = source.fetch_from_leader(self.remaining.clone()).await else {
                return self.copy_local_remainder(segment).await;
            };
            match fetched {
                RepairFetch::Unavailable { until }
                    if self.log.is_below_log_start(self.remaining.start..until) =>
                {
                    self.skip_to(until.min(self.remaining.end))
                }
                _ if self.add_fetched(&fetched, self.remaining.clone()).await? => {}
                _ => return Ok(false),
            }
        }
        Ok(true)
    }

    /// Copies the local batches beyond the leader's log end offset. Only replication may truncate such
    /// batches, because a later leader may have them. Returns false if they are damaged.
    async fn copy_local_remainder(&mut self, segment: &SegmentMeta) -> Result<bool, ReadError> {
        let mut local =
            IntactBatches::open(self.log, segment, segment.base_offset..self.remaining.end).await?;
        loop {
            match local.next().await? {
                ScanItem::Batches(bytes) => {
                    let from = self.remaining.start.0;
                    for batch in iter_batches(&bytes).flatten().filter(|batch| batch.base_offset() >= from) {
                        self.add(&batch).await?;
                    }
                }
                ScanItem::Damage(..) => return Ok(false),
                ScanItem::End => break,
            }
        }
        self.skip_to(self.remaining.end);
        Ok(true)
    }

    /// Appends the batches fetched for `requested`. Returns false if they are unavailable or invalid.
    async fn add_fetched(
        &mut self,
        fetched: &RepairFetch,
        requested: Range<Offset>,
    ) -> Result<bool, ReadError> {
        let RepairFetch::Records { batches, next_offset } = fetched else { return Ok(false) };
        let Ok(batches) = iter_batches(batches).collect::<Result<Vec<_>, _>>() else { return Ok(false) };
        let mut end = self.remaining.start;
        let are_valid = batches.iter().all(|batch| {
            let follows = Offset(batch.base_offset()) >= end && batch.last_offset_delta() >= 0;
            end = Offset(batch.next_offset());
            follows && batch.check_crc().is_ok()
        });
        if !are_valid || *next_offset <= requested.start || !(end..=requested.end).contains(next_offset) {
            return Ok(false);
        }
        for batch in &batches {
            self.add(batch).await?;
        }
        self.skip_to(*next_offset);
        Ok(true)
    }

    /// Leaves a gap that is not damage.
    fn skip_to(&mut self, offset: Offset) {
        if offset > self.remaining.start {
            (self.remaining.start, self.outcome.gaps_below) = (offset, offset);
        }
    }

    async fn add(&mut self, batch: &BatchView<'_>) -> Result<(), ReadError> {
        if self.output.size() + batch.size() as u64 > i32::MAX as u64 {
            let path = self.log.directory();
            let reason = "the repaired segment would exceed 2 GiB".to_owned();
            return Err(
                StorageError::Corrupt { path, position: 0, reason, partitions: vec![self.log.id] }.into()
            );
        }
        self.skip_to(Offset(batch.base_offset()));
        self.remaining.start = Offset(batch.next_offset());
        self.has_abort_marker |= ProducerBatch::from_batch(batch)
            .is_some_and(|batch| matches!(batch.kind, BatchKind::Marker(marker) if !marker.committed));
        Ok(self.output.add_batch(batch, &self.log.shared.gates).await?)
    }
}
