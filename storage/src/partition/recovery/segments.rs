//! Recovery of one partition: compares its directory with the checkpoint, and validates the batches written
//! after the checkpoint.

use crate::disk::{BLOCK, DirScan, Disk, DiskFile, ScannedFile};
use crate::error::StorageError;
use crate::journal::batch_summary;
use crate::partition::aborted;
use crate::partition::cleanup::cleaner::swap;
use crate::partition::directory::{METADATA_FILE, parse_metadata, remove_index, remove_segment};
use crate::partition::leader_epoch::EpochEntry;
use crate::partition::log::LogInner;
use crate::partition::read::scan::{ScanEnd, scan_batches};
use crate::partition::repair::damaged_files::{DAMAGED_SUFFIX, is_salvaged};
use crate::partition::repair::intact_batches::{IntactBatches, ScanItem};
use crate::partition::segment::{SegmentMeta, parse_file_name};
use crate::partition::write::recycle::RECYCLED_MARKER_FILE;
use crate::retained::SegmentPosition;
use crate::store::checkpoint::PartitionCheckpoint;
use crate::types::{Offset, TopicIdPartition};
use protocol::{records::iter_batches, uuid_text};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

const LOGGER: &str = "storage::partition::recover";

/// The results of scanning a log's segments past the checkpoint.
#[derive(Debug, Default)]
pub(crate) struct RecoveryFindings {
    /// Summaries of the batches that the journal may reference instead of containing, by base offset.
    large_batches: BTreeMap<Offset, [u8; 8]>,
    /// Whether the active segment's file has at least a block of data after its last valid batch.
    is_untrimmed: bool,
    /// Whether the log has spans in retained journal files, which may need trimming to the recovered
    /// segments.
    has_spans: bool,
    /// Segments that do not continue the log.
    strays: Vec<Offset>,
    /// Segments with recovered data that may be unsynced, as after a process crash without a power failure.
    unsynced: Vec<Offset>,
    /// The leader epochs of the last two recovered batches, oldest first.
    recent_epochs: [Option<EpochEntry>; 2],
}

/// The minimum size of a batch that is compared with its summary in the journal, unless `large_batch_bytes`
/// is lower. Skipping smaller batches bounds the memory use of recovery.
const SUMMARY_BATCH_BYTES_MIN: usize = 4096;

/// The inputs to a log's recovery, besides its checkpoint and files.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct RecoveryHints {
    /// From this offset on, the journal contains all batches, and a
    /// [recycled](crate::partition::write::recycle) segment may contain stale data.
    pub confirmed_end: Option<Offset>,
    /// An exclusive upper bound on the log's offsets in the journal.
    pub journal_end: Offset,
    /// The journal has the log from offset 0, so a gap between segments is a lost file even without a
    /// checkpoint.
    pub is_journaled: bool,
    pub shutdown: ShutdownKind,
}

/// How a log was last closed, which determines what data after its checkpoint means.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ShutdownKind {
    /// An unclean shutdown. Data after the checkpoint is expected.
    #[default]
    Crash,
    /// The segments were trimmed, so data after the checkpoint shows that the checkpoint is stale.
    Clean,
    /// The log was copied from another directory. Data after the checkpoint is not part of the log.
    Handover,
}

/// Why a partition cannot be opened.
pub(crate) enum RecoveryError {
    /// The partition is damaged. It goes offline, or is quarantined and replicated again. Other partitions
    /// are unaffected.
    Damaged(String),
    /// A disk error, which fails the whole store.
    Storage(StorageError),
}

impl<E: Into<StorageError>> From<E> for RecoveryError {
    fn from(error: E) -> Self {
        Self::Storage(error.into())
    }
}

impl<D: Disk> LogInner<D> {
    /// Recovers the log from its segments. `directory` is the listing of its directory, if that exists.
    /// Returns the size of the valid batches scanned after the checkpoint.
    pub(crate) async fn recover(
        &self,
        checkpoint: Option<&PartitionCheckpoint>,
        directory: Option<DirScan>,
        RecoveryHints { confirmed_end, journal_end, is_journaled, shutdown }: RecoveryHints,
    ) -> Result<u64, RecoveryError> {
        let names = || directory.iter().flat_map(|listing| &listing.files).map(|file| file.name.as_str());
        // Salvaged files mean that the log was offline during an earlier run, whose journal is gone. Neither
        // the journal nor a clean shutdown then determines the log's end.
        let has_salvaged = names().any(is_salvaged);
        let shutdown = if has_salvaged { ShutdownKind::Crash } else { shutdown };
        let is_recycled = names().any(|name| name == RECYCLED_MARKER_FILE)
            && !has_salvaged
            && shutdown != ShutdownKind::Clean;
        self.state.borrow_mut().set_has_damaged_files(names().any(|name| name.ends_with(DAMAGED_SUFFIX)));
        let has_segment_list = checkpoint.is_none_or(|checkpoint| checkpoint.integrity.is_some());
        let indexes = names()
            .filter(|_| !has_segment_list)
            .filter_map(parse_file_name)
            .filter(|(_, suffix)| *suffix == "index");
        let indexed: BTreeSet<Offset> = indexes.map(|(base_offset, _)| base_offset).collect();
        let mut segments = match directory {
            Some(listing) => self.list_segments(listing, checkpoint).await?,
            None => Vec::new(),
        };
        if self.shared.retained.table().has_spans(self.id, SegmentPosition::MIN..SegmentPosition::MAX) {
            self.update_findings(|findings| findings.has_spans = true);
            for segment in &mut segments {
                segment.size =
                    segment.size.max(self.shared.retained.table().segment_end(self.id, segment.base_offset));
            }
        }
        let has_known_history = checkpoint.is_some() || is_journaled;
        if let Some(checkpoint) = checkpoint.filter(|c| c.is_truncated) {
            self.truncate_files(&mut segments, checkpoint.active.as_ref()).await?;
        }
        if let Some(active) =
            checkpoint.and_then(|checkpoint| checkpoint.active).filter(|_| !has_segment_list)
        {
            let closed = segments.partition_point(|segment| segment.base_offset < active.base_offset);
            self.mark_txn_indexes_for_rebuild(&mut segments[..closed], &indexed).await?;
        }
        let has_integrity_checkpoints = self.state.borrow().has_integrity_checkpoints;
        if let Some(checkpoint) = checkpoint.filter(|_| has_integrity_checkpoints) {
            self.reconcile_segments(&mut segments, checkpoint).await?;
        }
        // Only the last segment can have stale data: the others were trimmed before the roll.
        let last = segments.last().map(|last| last.base_offset).filter(|_| is_recycled);
        let limit = |segment: &SegmentMeta| confirmed_end.filter(|_| Some(segment.base_offset) == last);
        let active_file = {
            let mut state = self.state.borrow_mut();
            if let Some(checkpoint) = checkpoint {
                state.restore_checkpoint(checkpoint);
            }
            match checkpoint.and_then(|c| c.active) {
                Some(active) => {
                    let index = segments.iter().position(|s| s.base_offset == active.base_offset);
                    let Some(index) = index else {
                        let name = self.segment_file(active.base_offset, "log");
                        return Err(RecoveryError::Damaged(format!("{} is missing", name.display())));
                    };
                    if segments[index].size < active.size {
                        return Err(RecoveryError::Damaged(format!(
                            "{} has {} bytes, but {} were flushed",
                            self.segment_file(active.base_offset, "log").display(),
                            segments[index].size,
                            active.size
                        )));
                    }
                    let closed = segments.drain(..index).collect();
                    let active_meta = segments.remove(0);
                    state.restore_segments(closed, active, &active_meta);
                    Some(active_meta)
                }
                None => None,
            }
        };
        let mut scanned_bytes = 0;
        // A remainder of less than a block is usually padding, but may hold small batches. In format version
        // 1, the journal also has those batches, so the remainder is scanned only if a later segment exists.
        let scan_threshold = if segments.is_empty() && !has_integrity_checkpoints { BLOCK as u64 } else { 1 };
        let scan_threshold = scan_threshold.min(self.shared.config.large_batch_bytes as u64);
        let has_more = |active: &SegmentMeta| active.size - self.active_bytes() >= scan_threshold;
        let may_continue = |active: &SegmentMeta| match shutdown {
            ShutdownKind::Crash => true,
            ShutdownKind::Clean => !active.is_corrupt,
            ShutdownKind::Handover => false,
        };
        if let Some(active) = active_file.filter(|active| may_continue(active) && has_more(active)) {
            let bytes = self.recover_active_tail(active.size, limit(&active), true).await?.0;
            if bytes > 0 {
                self.update_findings(|findings| findings.unsynced.push(active.base_offset));
            }
            scanned_bytes += bytes;
        }
        let has_grown = scanned_bytes > 0
            || self.findings.borrow().as_ref().is_some_and(|findings| findings.is_untrimmed)
            || segments.iter().any(|segment| segment.size > 0);
        let mut is_stale =
            has_grown && shutdown == ShutdownKind::Clean && checkpoint.is_some() && has_integrity_checkpoints;
        // Retention and compaction may have left gaps since a stale checkpoint. A replicated log still
        // rejects gaps, because it can fetch the records again.
        let forbids_gaps = has_known_history && (!is_stale || self.state.borrow().can_reset());
        // Scan the segments created after the checkpoint, or all of them if there is no checkpoint.
        let mut partly_read = None;
        let should_salvage = !forbids_gaps && has_integrity_checkpoints && !self.state.borrow().can_reset();
        for segment in segments {
            let follows_damage =
                should_salvage && segment.size > 0 && segment.base_offset > self.state.borrow().written_end;
            if let Some(previous) = partly_read.take_if(|_| follows_damage) {
                Box::pin(self.recover_corrupt_segment(&previous, segment.base_offset)).await?;
            }
            let written_end = self.state.borrow().written_end;
            let is_contiguous = match forbids_gaps {
                true => segment.base_offset == written_end,
                false => partly_read.is_none() && segment.base_offset >= written_end,
            };
            if !is_contiguous {
                if has_known_history || segment.size == 0 {
                    // A segment left by a crash never starts beyond `journal_end`, because the journal
                    // releases commits only after a checkpoint.
                    let is_unexplained =
                        segment.size > 0 && segment.base_offset > written_end.max(journal_end);
                    is_stale |=
                        is_unexplained && shutdown == ShutdownKind::Crash && has_integrity_checkpoints;
                    self.record_stray(segment.base_offset);
                    continue;
                }
                let name = self.segment_file(segment.base_offset, "log");
                return Err(RecoveryError::Damaged(format!(
                    "{} is not contiguous with the previous segment",
                    name.display()
                )));
            }
            if forbids_gaps {
                self.state.borrow_mut().restore_txn_index_checksum();
            }
            self.state.borrow_mut().add_recovered_segment(segment);
            self.update_findings(|findings| findings.unsynced.push(segment.base_offset));
            let (bytes, complete) =
                self.recover_active_tail(segment.size, limit(&segment), forbids_gaps).await?;
            scanned_bytes += bytes;
            partly_read = (!complete).then_some(segment);
        }
        if is_stale {
            self.mark_incomplete(
                "its segments are newer than its checkpoint. Was a part of a backup restored?",
            );
        }
        if has_salvaged && let Some(reason) = self.replay_salvaged().await? {
            match has_integrity_checkpoints {
                true => self.mark_incomplete(&reason),
                false => return Err(RecoveryError::Damaged(reason)),
            }
        }
        self.state.borrow_mut().on_segments_recovered();
        Ok(scanned_bytes)
    }

    /// Adds the whole file of a closed segment to the log and marks it as corrupt, so that a repair salvages
    /// the batches after the damage. Their transactions, producers and leader epochs are applied now, before
    /// those of the segment at `end`.
    async fn recover_corrupt_segment(&self, file: &SegmentMeta, end: Offset) -> Result<(), StorageError> {
        tracing::error!(target: LOGGER, path = %self.segment_file(file.base_offset, "log").display(), "a segment is damaged");
        self.state.borrow_mut().allow_gaps_below(end);
        let mut intact = IntactBatches::open(self, file, file.base_offset..end).await?.with_any_epoch();
        loop {
            let bytes = match intact.next().await? {
                ScanItem::Batches(bytes) => bytes,
                ScanItem::Damage(..) => continue,
                ScanItem::End => break,
            };
            let mut state = self.state.borrow_mut();
            for batch in iter_batches(&bytes).flatten() {
                if Offset(batch.base_offset()) >= state.written_end {
                    self.update_findings(|findings| {
                        state.add_recovered_batch(&batch, &mut findings.recent_epochs)
                    });
                }
            }
        }
        self.state.borrow_mut().update_segment(file.base_offset, |segment| {
            (segment.size, segment.max_timestamp, segment.is_corrupt) = (file.size, None, true);
        });
        self.update_findings(|findings| findings.is_untrimmed = false);
        Ok(())
    }

    /// Returns the directory's segments with their file sizes, in order. A directory of a deleted or unknown
    /// topic is moved out of the way.
    async fn list_segments(
        &self,
        listing: DirScan,
        checkpoint: Option<&PartitionCheckpoint>,
    ) -> Result<Vec<SegmentMeta>, RecoveryError> {
        let disk = &self.shared.disk;
        let directory = self.directory();
        // A checkpoint with an active segment proves that the directory belongs to this log.
        let is_known = checkpoint.is_some_and(|checkpoint| checkpoint.active.is_some());
        let status = |topic_id| (self.shared.config.topic_status)(TopicIdPartition { topic_id, ..self.id });
        match listing.content.and_then(|bytes| parse_metadata(&bytes)) {
            Some(id) if id == self.id.topic_id => {}
            Some(other) if !is_known && !status(other).is_live() => {
                self.shared.claim_directory_name(&directory, self.id).await?;
                return Ok(Vec::new());
            }
            None if is_known => self.restore_directory().await?,
            Some(other) => {
                let reason = format!("{} belongs to topic id {}", directory.display(), uuid_text(other));
                return Err(RecoveryError::Damaged(reason));
            }
            None => {
                let mut names = listing.files.iter().map(|file| &file.name);
                if names.any(|name| parse_file_name(name).is_some_and(|(_, suffix)| suffix == "log")) {
                    let reason =
                        format!("{} has segments but no valid partition.metadata", directory.display());
                    return Err(RecoveryError::Damaged(reason));
                }
                return Ok(Vec::new());
            }
        }
        self.state.borrow_mut().on_directory_created();
        let mut files = listing.files;
        self.recover_stash(files.iter().map(|file| file.name.as_str())).await?;
        if swap::recover(disk, &directory, files.iter().map(|file| file.name.as_str())).await? {
            files = self.list_directory().await?.files;
        }
        Ok(segments_in(&files, ""))
    }

    /// Lists the log's directory, which must exist.
    pub(crate) async fn list_directory(&self) -> Result<DirScan, StorageError> {
        let listings = self.shared.disk.scan_dirs(vec![self.directory()], METADATA_FILE).await?;
        Ok(listings.into_iter().next().expect("one directory was requested"))
    }

    /// The recovered size of the active segment so far.
    fn active_bytes(&self) -> u64 {
        self.state.borrow().segments.last().map_or(0, |active| active.size)
    }

    /// Recovers the valid batches after the known end of the active segment, and schedules the rest of the
    /// file for trimming. Returns their size, and whether they reach the end of the file.
    ///
    /// With `forbids_gaps`, batches must have contiguous offsets, as they do unless compacted. Batches from
    /// `limit` on are ignored.
    pub(super) async fn recover_active_tail(
        &self,
        file_bytes: u64,
        limit: Option<Offset>,
        forbids_gaps: bool,
    ) -> Result<(u64, bool), RecoveryError> {
        let active = *self.state.borrow().segments.last().expect("there is an active segment");
        let file = self.reader(self.segment_for_writing(active.base_offset).await?, active.base_offset);
        let scanned = scan_batches(&file, active.size, file_bytes, |_, batch| {
            let state = &mut *self.state.borrow_mut();
            let base_offset = Offset(batch.base_offset());
            let follows = if forbids_gaps {
                base_offset == state.written_end
            } else {
                base_offset >= state.written_end
            };
            let is_beyond = limit.is_some_and(|limit| base_offset >= limit);
            if !follows || is_beyond || batch.last_offset() < base_offset.0 || batch.check_crc().is_err() {
                return ControlFlow::Break(());
            }
            self.update_findings(|findings| state.add_recovered_batch(batch, &mut findings.recent_epochs));
            if batch.size() >= SUMMARY_BATCH_BYTES_MIN.min(self.shared.config.large_batch_bytes) {
                let summary = batch_summary(batch.bytes());
                self.update_findings(|findings| findings.large_batches.insert(base_offset, summary));
            }
            ControlFlow::Continue(())
        })
        .await?;
        let is_complete = scanned.end == ScanEnd::Complete;
        if !is_complete && limit.is_some() {
            // If the segment was being rolled, its index files cover batches that were not recovered.
            remove_index(&self.shared.disk, &self.directory(), active.base_offset).await?;
        }
        // Less than a block is the padding of the last write; the next one rewrites that block.
        if !is_complete && file_bytes - scanned.position >= BLOCK as u64 {
            self.update_findings(|findings| findings.is_untrimmed = true);
        }
        Ok((scanned.position - active.size, is_complete))
    }
}

/// Returns the segments among the `files` whose names end in `extension`, in order.
pub(super) fn segments_in(files: &[ScannedFile], extension: &str) -> Vec<SegmentMeta> {
    let with_suffix = |suffix: &'static str| {
        files.iter().filter_map(move |file| {
            let (base_offset, found) = parse_file_name(file.name.strip_suffix(extension)?)?;
            (found == suffix).then_some((base_offset, file))
        })
    };
    let with_txn_index: BTreeSet<_> =
        with_suffix(aborted::SUFFIX).map(|(base_offset, _)| base_offset).collect();
    let segment = |(base_offset, file): (Offset, &ScannedFile)| SegmentMeta {
        size: file.bytes,
        max_timestamp: None,
        created_ms: file.modified_ms,
        modified_ms: file.modified_ms,
        is_hard_linked: file.is_hard_linked,
        has_txn_index: with_txn_index.contains(&base_offset),
        ..SegmentMeta::new(base_offset)
    };
    let mut segments: Vec<_> = with_suffix("log").map(segment).collect();
    segments.sort_by_key(|s| s.base_offset);
    segments
}

/// Follow-up work after the segment scan.
impl<D: Disk> LogInner<D> {
    fn update_findings<R>(&self, update: impl FnOnce(&mut RecoveryFindings) -> R) {
        update(self.findings.borrow_mut().get_or_insert_default());
    }

    /// Records a segment file that is not part of the log.
    pub(super) fn record_stray(&self, base_offset: Offset) {
        self.update_findings(|findings| findings.strays.push(base_offset));
    }

    /// The summary of the large batch at `base_offset`, if it was recovered from a segment past the
    /// checkpoint.
    pub(crate) fn recovered_batch_summary(&self, base_offset: Offset) -> Option<[u8; 8]> {
        self.findings.borrow().as_ref()?.large_batches.get(&base_offset).copied()
    }

    /// Whether [`sync_recovered`](Self::sync_recovered) has any work.
    pub(crate) fn has_unsynced_recovered(&self) -> bool {
        self.findings.borrow().as_ref().is_some_and(|findings| !findings.unsynced.is_empty())
    }

    /// Syncs the data recovered from segments past the checkpoint. It counts as written, so no flush would
    /// sync it.
    pub(crate) async fn sync_recovered(&self) -> Result<(), StorageError> {
        let unsynced = match &mut *self.findings.borrow_mut() {
            Some(findings) => std::mem::take(&mut findings.unsynced),
            None => return Ok(()),
        };
        for &base_offset in &unsynced {
            self.segment_for_writing(base_offset).await?.sync_data().await?;
        }
        if !unsynced.is_empty() {
            self.shared.disk.sync_dir(&self.directory()).await?;
        }
        Ok(())
    }

    /// Discards the log's spans in retained files that lie outside the recovered segments: those left by a
    /// deletion or truncation, and those whose batches are replayed from the journal.
    async fn trim_spans(&self) -> Result<(), StorageError> {
        let (start, end, should_quarantine) = {
            let state = self.state.borrow();
            let start = state
                .segments
                .first()
                .map_or(SegmentPosition::MIN, |first| SegmentPosition::new(first.base_offset, 0));
            (start, SegmentPosition::end_of(&state.segments), state.damage.is_incomplete)
        };
        if should_quarantine {
            self.preserve_spans_in_recovery(end..SegmentPosition::MAX).await?;
        }
        self.shared.retained.discard(self.id, SegmentPosition::MIN..start);
        self.shared.retained.discard(self.id, end..SegmentPosition::MAX);
        self.shared.retained.sync_tombstones().await?;
        self.update_findings(|findings| findings.has_spans = false);
        Ok(())
    }

    /// Removes trailing data and stray segments. Must run before the next segment write, but only after
    /// recovery has determined whether acknowledged data is missing.
    pub(crate) async fn trim_after_recovery(&self) -> Result<(), StorageError> {
        if self.findings.borrow().as_ref().is_some_and(|findings| findings.has_spans) {
            Box::pin(self.trim_spans()).await?;
        }
        let (is_untrimmed, strays) = match &mut *self.findings.borrow_mut() {
            Some(findings) => {
                (std::mem::take(&mut findings.is_untrimmed), std::mem::take(&mut findings.strays))
            }
            None => return Ok(()),
        };
        let active = self.state.borrow().segments.last().copied();
        // The data after an incomplete log may include records that no other replica has.
        let should_quarantine = self.state.borrow().damage.is_incomplete;
        match active.filter(|active| is_untrimmed && !active.is_corrupt) {
            Some(active) if should_quarantine => {
                self.quarantine_untrimmed(active.base_offset, active.size).await?
            }
            Some(active) => {
                let file = self.segment_for_writing(active.base_offset).await?;
                self.trim(&file, &active).await?;
                file.sync_data().await?;
            }
            None => {}
        }
        for stray in strays {
            if should_quarantine {
                self.quarantine_segment(stray, DAMAGED_SUFFIX).await?;
            }
            remove_segment(&self.shared.disk, &self.directory(), stray).await?;
        }
        Ok(())
    }
}
