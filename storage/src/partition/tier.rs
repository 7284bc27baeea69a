//! The tiering state of a log, and local retention.
//!
//! None of this state is persisted. Without a current manifest, reads below the local start wait. A manifest
//! alone never permits a deletion: local retention marks a segment as due, and the engine
//! [evicts](ShardStore::evict) it after verifying its chunks.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;

use super::cleanup::retention::{RetentionDecision, RetentionInput, decide};
use super::log::{LogInner, PartitionLog};
use super::segment::SegmentMeta;
use super::state::LogFields;
use crate::disk::Disk;
use crate::partition::Seed;
use crate::planted::PlantedBug;
use crate::remote::{ChunkBuilder, Cursors, Downloads, Extent, Manifest, RemoteError};
use crate::{LeaderEpoch, LogConfig, Offset, ReadError, ShardStore, StorageError, ValidatedWallClockMs};

/// The in-memory tiering state of a log.
#[derive(Debug, Default)]
pub(crate) struct TieringState {
    pub manifest: Option<Rc<Manifest>>,
    /// Whether the manifest was needed since the last `take_manifest_demand`.
    pub is_manifest_needed: bool,
    /// The log start offset of the last manifest. Only for monitoring, because it may be outdated.
    pub last_log_start: Option<Offset>,
    /// Whether `last_log_start` was needed since the last `take_log_start_demand`.
    pub is_log_start_needed: bool,
    /// The offset below which records must be uploaded without delay, for local retention or
    /// `require_upload`.
    pub required_upload_end: Offset,
    /// The end offset of the segment that is due for eviction under local retention.
    pub eviction_due_end: Offset,
    /// Set during an eviction: the chunks below this offset have just been verified.
    pub verified_end: Offset,
    /// Whether this leader may lack records that the bucket has, after an unclean election, a topic clone or
    /// a quorum recovery. The log serves no requests until it has been compared with the catalog.
    pub is_unverified: bool,
    pub cursors: Cursors,
    /// Whether the log is being filled from a restore point or truncated by a mirror, during which it serves
    /// no requests.
    pub is_restoring: bool,
    /// See [`Cut`](super::Cut).
    pub upload_limit: std::rc::Weak<std::cell::Cell<Offset>>,
    /// See [`PartitionLog::rewritten_below`].
    pub rewritten_below: Offset,
}

impl LogFields {
    pub(crate) fn manifest(&self) -> Option<&Rc<Manifest>> {
        let manifest = self.config.tiering.as_ref().and(self.tier.as_ref()?.manifest.as_ref());
        manifest.filter(|manifest| manifest.tiering_epoch == self.config.tiering_epoch)
    }

    /// The log start offset for consumers. For a tiered log, 0 until the manifest is loaded, so that no
    /// consumer skips records.
    pub(crate) fn visible_start(&self) -> Offset {
        match self.config.tiering.is_some() && !self.config.planted.has(PlantedBug::EvictionMovesLogStart) {
            true => self.manifest().map_or(Offset::ZERO, |manifest| manifest.log_start.min(self.log_start)),
            false => self.log_start,
        }
    }

    pub(crate) fn is_unverified(&self) -> bool {
        self.tier.as_ref().is_some_and(|tier| tier.is_unverified || tier.is_restoring)
    }
}

impl<D: Disk> LogInner<D> {
    fn is_low_on_space(&self) -> bool {
        matches!(self.shared.check_writable(false), Err(StorageError::LowSpace { .. }))
    }

    /// Like [`decide`], but a tiered log uses its local retention settings, and keeps a due segment until its
    /// chunks are verified. In that case `due_end` is set, on a leader or if space is low.
    pub(super) fn decide_retention(
        &self,
        state: &LogFields,
        input: RetentionInput<'_>,
        config: &LogConfig,
        due_end: &mut Option<Offset>,
    ) -> RetentionDecision {
        let Some(tiering) = &config.tiering else { return decide(input, config) };
        let (is_leader, is_low_on_space) = (state.leadership_epoch.is_some(), self.is_low_on_space());
        let is_below_log_start = input.first_end <= state.log_start;
        // A truncation is planned with the local log as it is.
        if state.is_frozen() && !is_below_log_start {
            return RetentionDecision::Keep;
        }
        // Evict a segment that still has records which compaction has removed from the bucket. The active
        // segment is not uploaded early for this reason.
        let has_compacted_records = config.cleanup_compact
            && input.first.base_offset < state.log_start
            && (!input.first_is_active
                || state.manifest().is_some_and(|manifest| input.first_end <= manifest.end));
        let retention_ms = if input.first.is_corrupt { -1 } else { tiering.local_retention_ms };
        let retention_bytes = if is_low_on_space || is_below_log_start || has_compacted_records {
            0
        } else {
            tiering.local_retention_bytes
        };
        let decision = decide(
            input,
            &LogConfig { cleanup_delete: true, retention_ms, retention_bytes, ..config.clone() },
        );
        if is_below_log_start
            || state.tier.as_ref().is_some_and(|tier| input.first_end <= tier.verified_end)
            || config.planted.has(PlantedBug::EvictedBeforeUpload)
            || matches!(decision, RetentionDecision::Keep | RetentionDecision::NeedTimestamp)
        {
            return decision;
        }
        // Unless space is low, followers evict only when the leader's local log start offset advances.
        *due_end = (is_leader || is_low_on_space).then_some(input.first_end);
        RetentionDecision::Keep
    }

    /// Marks the segment that ends at `end` as due for eviction.
    pub(super) fn mark_eviction_due(&self, end: Offset) {
        let mut state = self.state.borrow_mut();
        let tier = state.tier_mut();
        // Do not request an upload during an eviction, or each eviction would trigger the next upload
        // immediately, however small.
        if tier.verified_end == Offset::ZERO {
            tier.required_upload_end = tier.required_upload_end.max(end);
        }
        tier.is_manifest_needed = true;
        if std::mem::replace(&mut tier.eviction_due_end, end) != end {
            self.shared.tiering_changed.wake();
        }
    }
}

impl<D: Disk> PartitionLog<D> {
    /// The first offset that is read from this broker's disk. Without tiering, that is the log start offset.
    pub fn local_start_offset(&self) -> Offset {
        self.inner.state.borrow().log_start
    }

    /// The log start offset, for callers that cannot accept a lower bound. Fails if that requires a manifest
    /// that is not loaded.
    pub fn exact_log_start_offset(&self) -> Result<Offset, ReadError> {
        let state = self.inner.state.borrow();
        match state.visible_start() < state.log_start && state.manifest().is_none() {
            true => Err(RemoteError::NoManifest.into()),
            false => Ok(state.visible_start()),
        }
    }

    /// The log start offset for monitoring. Without a manifest, returns that of the last one, if any, and
    /// requests a new one.
    pub fn last_known_log_start_offset(&self) -> Option<Offset> {
        self.exact_log_start_offset().ok().or_else(|| {
            let mut state = self.inner.state.borrow_mut();
            let local_start = state.log_start;
            let tier = state.tier_mut();
            tier.is_log_start_needed = true;
            tier.last_log_start.map(|start| start.min(local_start))
        })
    }

    /// Whether [`Self::last_known_log_start_offset`] lacked a manifest since the last call.
    pub fn take_log_start_demand(&self) -> bool {
        std::mem::take(&mut self.inner.state.borrow_mut().tier_mut().is_log_start_needed)
    }

    /// The remote part of a tiered log, if it is known.
    pub fn manifest(&self) -> Option<Rc<Manifest>> {
        self.inner.state.borrow().manifest().cloned()
    }

    /// Installs a manifest that the catalog has committed, or clears it.
    pub fn set_manifest(&self, manifest: Option<Rc<Manifest>>) {
        let mut state = self.inner.state.borrow_mut();
        state.tier_mut().manifest = manifest;
        if let Some(start) = state.manifest().map(|manifest| manifest.log_start) {
            state.tier_mut().last_log_start = Some(start);
        }
        drop(state);
        self.wake_readers();
    }

    /// Whether the manifest was needed since the last call.
    pub fn take_manifest_demand(&self) -> bool {
        std::mem::take(&mut self.inner.state.borrow_mut().tier_mut().is_manifest_needed)
    }

    /// The leader epoch, if this broker leads the partition according to the metadata.
    pub fn leadership_epoch(&self) -> Option<LeaderEpoch> {
        self.inner.state.borrow().leadership_epoch
    }

    /// Applies the leadership from the metadata. After an unclean election, a new leader of a tiered log
    /// becomes unverified, unless it has a record of that election's epoch or a later one.
    pub fn set_leadership(&self, leadership_epoch: Option<LeaderEpoch>, last_unclean_epoch: LeaderEpoch) {
        let mut state = self.inner.state.borrow_mut();
        if state.set_leadership(leadership_epoch) && state.config.tiering.is_some() {
            let has_no_record_since_election =
                last_unclean_epoch > state.leader_epochs.latest().unwrap_or(LeaderEpoch::UNKNOWN);
            state.tier_mut().is_unverified = leadership_epoch.is_some()
                && has_no_record_since_election
                && !state.config.planted.has(PlantedBug::UncleanLeaderSkipsCatalog);
        }
        self.inner.shared.notify_tiering(&state.config);
    }

    /// Sets whether the log awaits a restore or a mirror's truncation, according to the metadata.
    pub fn set_restoring(&self, is_restoring: bool) {
        let mut state = self.inner.state.borrow_mut();
        if is_restoring || state.tier.is_some() {
            state.tier_mut().is_restoring = is_restoring;
        }
    }

    /// Requests an immediate upload of the records below `end`.
    pub fn require_upload(&self, end: Offset) {
        self.inner.state.borrow_mut().tier_mut().required_upload_end = self.required_upload_end().max(end);
        self.wake_tiering();
    }

    /// Wakes the tiering task.
    pub fn wake_tiering(&self) {
        self.inner.shared.tiering_changed.wake();
    }

    /// Whether the log must be restored, or compared with the catalog, before it serves requests.
    pub fn is_unverified(&self) -> bool {
        self.inner.state.borrow().is_unverified()
    }

    /// Records that the log is consistent with the bucket.
    pub fn set_verified(&self) {
        self.inner.state.borrow_mut().tier_mut().is_unverified = false;
    }

    /// Whether the log has the same history as chunks that end at `end` with a record of `last_epoch`.
    pub fn matches_remote_history(&self, end: Offset, last_epoch: Option<LeaderEpoch>) -> bool {
        let state = self.inner.state.borrow();
        let epoch = state.leader_epochs.epoch_for_offset(Offset(end.0 - 1));
        end <= state.log_start || end <= state.log_end && (last_epoch.is_none() || last_epoch == epoch)
    }

    /// The offset below which every transaction has a marker, replicated or not.
    pub fn first_undecided_offset(&self) -> Offset {
        let state = self.inner.state.borrow();
        state
            .transactions
            .as_ref()
            .and_then(|transactions| transactions.first_open())
            .unwrap_or(state.log_end)
    }

    /// Whether the local log may have offset gaps above its start.
    pub fn has_gaps(&self) -> bool {
        let state = self.inner.state.borrow();
        state.gaps_below > state.log_start
    }

    /// The seed for a replica of a tiered log that starts at `start`.
    pub fn seed(&self, start: Offset, max_bytes: usize) -> Option<Seed> {
        let state = self.inner.state.borrow();
        let is_needed = state.config.tiering.is_some()
            && start > Offset::ZERO
            && !state.config.planted.has(PlantedBug::ReplicaNotSeeded);
        is_needed.then(|| Seed::at(start, state.leader_epochs.entries(), state.producers.clone(), max_bytes))
    }

    /// The offset below which records must be uploaded without delay, for local retention or
    /// `require_upload`.
    pub fn required_upload_end(&self) -> Offset {
        self.inner.state.borrow().tier.as_ref().map_or(Offset::ZERO, |tier| tier.required_upload_end)
    }

    /// The offsets that are due for eviction under local retention, once all of them are uploaded.
    pub fn due_eviction(&self) -> Option<Range<Offset>> {
        let state = self.inner.state.borrow();
        let (end, tiered_end) = (state.tier.as_ref()?.eviction_due_end, state.manifest()?.end);
        (state.log_start < end && end <= tiered_end).then_some(state.log_start..end)
    }

    /// Clears the [due eviction](Self::due_eviction) until the next retention check.
    pub fn postpone_eviction(&self) {
        self.inner.state.borrow_mut().tier_mut().eviction_due_end = Offset::ZERO;
    }

    /// The end offset of the local segments that `retention.ms` and `retention.bytes` would delete, ignoring
    /// the log's remote data.
    pub async fn expired_end(&self, now_ms: i64) -> Result<Offset, ReadError> {
        let mut may_load = true;
        loop {
            let (end, needs_timestamp) = self.expired_prefix(now_ms);
            let Some(segment) = needs_timestamp.filter(|_| may_load) else { return Ok(end) };
            may_load = self.load_or_verify_timestamp(segment.base_offset).await?;
        }
    }

    /// Returns the end of the expired segments. If the next segment's timestamp must be loaded first, also
    /// returns that segment.
    fn expired_prefix(&self, now_ms: i64) -> (Offset, Option<SegmentMeta>) {
        let state = self.inner.state.borrow();
        let projected = state.projected_segments(self.inner.index.into());
        let segments = projected.as_ref().unwrap_or(&state.segments);
        let (mut end, mut total_bytes) = (state.log_start, state.size_bytes());
        for (index, segment) in segments.iter().enumerate() {
            let next = segments.get(index + 1);
            let input = RetentionInput {
                first: segment,
                first_end: next.map_or(state.log_end, |next| next.base_offset),
                written_end: state.log_end,
                first_is_active: next.is_none(),
                total_bytes,
                log_start_offset: state.log_start,
                high_watermark: state.high_watermark,
                now_ms,
            };
            // The age of a damaged segment is unknown.
            if segment.is_corrupt || state.check_not_missing(segment.base_offset..input.first_end).is_err() {
                break;
            }
            match decide(input, &state.config) {
                RetentionDecision::DeleteFirst(_) => end = end.max(input.first_end),
                RetentionDecision::NeedTimestamp => return (end, state.segments.get(index).copied()),
                RetentionDecision::Keep | RetentionDecision::NeedFlush => break,
            }
            total_bytes = total_bytes.saturating_sub(segment.size);
        }
        (end, None)
    }

    /// The offset below which records may be uploaded: they are stable, and `remote.copy.lag.*` does not hold
    /// them back.
    pub fn uploadable_end(&self, now_ms: i64) -> Offset {
        let state = self.inner.state.borrow();
        let Some(tiering) = state.config.tiering.as_ref().filter(|tiering| !tiering.is_copy_disabled) else {
            return Offset::ZERO;
        };
        let stable_end = if state.config.planted.has(PlantedBug::UnstableRecordsUploaded) {
            state.high_watermark
        } else {
            state.irreversible_end()
        };
        let stable_end = state.upload_limit().map_or(stable_end, |limit| limit.min(stable_end));
        if tiering.copy_lag_ms == 0 || tiering.copy_lag_bytes == 0 {
            return stable_end;
        }
        let mut newer_bytes = state.size_bytes() as i64;
        let past_copy_lag = state.segment_ranges().take_while(|(segment, _)| {
            newer_bytes -= segment.size as i64;
            let age_ms = now_ms.saturating_sub(segment.newest_ms().unwrap_or(segment.modified_ms));
            (0..=age_ms).contains(&tiering.copy_lag_ms) || (0..=newer_bytes).contains(&tiering.copy_lag_bytes)
        });
        past_copy_lag
            .last()
            .map_or(Offset::ZERO, |(_, offsets)| offsets.end)
            .max(self.required_upload_end())
            .min(stable_end)
    }

    /// Completes a chunk of this log with its aborted transactions. Its records are synced on return,
    /// regardless of the `durability` setting.
    pub async fn finish_chunk(&self, chunk: ChunkBuilder) -> Result<(Extent, Bytes), ReadError> {
        let Extent { start, end, .. } = *chunk.extent();
        let aborted =
            self.inner.retry_on_file_change(async || self.inner.aborted_between(start, end).await).await?;
        self.inner.shared.journal.sync_now().await.map_err(StorageError::from)?;
        Ok(chunk.finish(aborted))
    }
}

impl<D: Disk> ShardStore<D> {
    /// Lets tiered logs read from a bucket.
    pub fn set_downloads(&self, downloads: Rc<Downloads>) {
        self.shared.downloads.replace(Some(downloads));
    }

    /// Applies local retention to a log whose chunks below `verified_end` have just been verified.
    pub async fn evict(
        &self,
        log: &PartitionLog<D>,
        verified_end: Offset,
        now_ms: ValidatedWallClockMs,
    ) -> Result<(), StorageError> {
        let due = log.due_eviction();
        log.inner.state.borrow_mut().tier_mut().verified_end = verified_end;
        let is_sealed = log.inner.state.borrow().is_sealed;
        let result = match is_sealed || self.shared.flags.migrating.get() {
            true => Ok(()),
            false => self.enforce_log_retention(&log.inner, now_ms.0, &mut Default::default()).await,
        };
        log.inner.state.borrow_mut().tier_mut().verified_end = Offset::ZERO;
        if log.due_eviction() == due {
            log.postpone_eviction();
        }
        result
    }

    /// Marks `offsets` as missing, because a restore could not read their pack. Consumers stop there until
    /// `brokerctl log repair` is run.
    pub async fn mark_missing(&self, log: &PartitionLog<D>, offsets: Range<Offset>) -> Result<(), ReadError> {
        self.checkpoint_log(&log.inner, |state| state.mark_missing(offsets)).await
    }

    /// The logs that are or have been tiered. The remote data of the latter may still await deletion.
    pub fn tiered_logs(&self) -> Vec<PartitionLog<D>> {
        let logs = self.shared.logs.borrow();
        logs.iter()
            .flatten()
            .filter(|log| log.state.borrow().config.was_ever_tiered())
            .map(|log| PartitionLog { inner: Rc::clone(log) })
            .collect()
    }

    /// Waits until one of the [tiered logs](Self::tiered_logs) is added, changes its config or leader, or
    /// needs an upload or an eviction.
    pub async fn tiered_logs_changed(&self) {
        self.shared.tiering_changed.wait().await;
    }
}
