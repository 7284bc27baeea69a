//! Recovery of one partition: compares its directory with the checkpoint, and validates the batches written
//! after the checkpoint.

use crate::{
    disk::{BLOCK, Disk, DiskFile, Surveyed, SurveyedFile},
    error::StorageError,
    journal::batch_summary,
    partition::{
        aborted,
        cleaner::swap,
        damaged_files::{DAMAGED_ENDING, is_salvaged},
        directory::{METADATA_FILE, parse_metadata, remove_index, remove_segment},
        intact::{IntactBatches, Stretch},
        log::LogInner,
        recycle::MARK_FILE,
        scan::{ScanEnd, scan_batches},
        segment::{SegmentMeta, parse_file_name},
    },
    retained::Place,
    store::checkpoint::PartitionCheckpoint,
    types::{Offset, TopicIdPartition},
};
use protocol::{records::iter_batches, uuid_text};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::ControlFlow,
};

/// The results of scanning a log's segments past the checkpoint.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// Summaries of the batches that the journal may reference instead of containing, by base offset.
    large: BTreeMap<Offset, [u8; 8]>,
    /// Whether the active segment's file has trailing data after its last valid batch.
    is_untrimmed: bool,
    /// Whether there may be spans outside the log.
    has_spans: bool,
    /// Segments that do not continue the log.
    strays: Vec<Offset>,
    /// Segments with recovered data that may be unsynced, as after a process crash without a power failure.
    unsynced: Vec<Offset>,
}

/// Smaller batches are not compared with the summaries in the journal, which bounds the memory use of
/// recovery.
const LARGE_FROM_BYTES: usize = 4096;

/// The inputs to a log's recovery, besides its checkpoint and files.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Evidence {
    /// From this offset on, the journal contains all batches, and a [recycled](super::recycle) segment may
    /// contain stale data.
    pub proven_end: Option<Offset>,
    /// The journal has nothing from this offset on.
    pub journal_end: Offset,
    /// The journal has the log from offset 0, so a gap between segments is a lost file even without a
    /// checkpoint.
    pub is_journaled: bool,
    pub closure: Closure,
}

/// How a log was last closed, which determines what data after its checkpoint means.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Closure {
    /// Such data is expected.
    #[default]
    Crash,
    /// The segments were trimmed, so such data shows that the checkpoint is stale.
    Clean,
    /// The log was copied from another directory, and such data is not part of it.
    Handover,
}

/// Why a partition cannot be opened.
pub(crate) enum LogFault {
    /// The partition is damaged and goes offline. Other partitions are unaffected.
    Damaged(String),
    /// A disk error, which fails the whole store.
    Storage(StorageError),
}

impl<E: Into<StorageError>> From<E> for LogFault {
    fn from(error: E) -> Self {
        Self::Storage(error.into())
    }
}

impl<D: Disk> LogInner<D> {
    /// Recovers the log from its segments. `directory` is the listing of its directory, if that exists.
    /// Returns the number of bytes scanned.
    pub(crate) async fn recover(
        &self,
        checkpoint: Option<&PartitionCheckpoint>,
        directory: Option<Surveyed>,
        Evidence { proven_end, journal_end, is_journaled, closure }: Evidence,
    ) -> Result<u64, LogFault> {
        let names = || directory.iter().flat_map(|found| &found.files).map(|file| file.name.as_str());
        // Salvaged files mean that the log was offline during an earlier run, whose journal is gone. Neither
        // the journal nor a clean shutdown then determines the log's end.
        let has_salvaged = names().any(is_salvaged);
        let closure = if has_salvaged { Closure::Crash } else { closure };
        let is_recycled = names().any(|name| name == MARK_FILE) && !has_salvaged && closure != Closure::Clean;
        self.state.borrow_mut().damaged_files_changed(names().any(|name| name.ends_with(DAMAGED_ENDING)));
        let is_listed = checkpoint.is_none_or(|checkpoint| checkpoint.integrity.is_some());
        let indexes = names()
            .filter(|_| !is_listed)
            .filter_map(parse_file_name)
            .filter(|(_, suffix)| *suffix == "index");
        let indexed: BTreeSet<Offset> = indexes.map(|(base_offset, _)| base_offset).collect();
        let mut segments = match directory {
            Some(found) => self.list_segments(found, checkpoint).await?,
            None => Vec::new(),
        };
        if self.shared.retained.table().has_spans(self.id, Place::MIN..Place::MAX) {
            self.note_findings(|findings| findings.has_spans = true);
            for segment in &mut segments {
                segment.size =
                    segment.size.max(self.shared.retained.table().segment_end(self.id, segment.base_offset));
            }
        }
        let is_trusted = checkpoint.is_some() || is_journaled;
        if let Some(checkpoint) = checkpoint.filter(|c| c.is_truncated) {
            self.truncate_files(&mut segments, checkpoint.active.as_ref()).await?;
        }
        if let Some(active) = checkpoint.and_then(|checkpoint| checkpoint.active).filter(|_| !is_listed) {
            let closed = segments.partition_point(|segment| segment.base_offset < active.base_offset);
            self.suspect_transaction_indexes(&mut segments[..closed], &indexed).await?;
        }
        let records_integrity = self.state.borrow().records_integrity;
        if let Some(checkpoint) = checkpoint.filter(|_| records_integrity) {
            self.compare_segments(&mut segments, checkpoint).await?;
        }
        // Only the last segment can have stale data: the others were trimmed before the roll.
        let last = segments.last().map(|last| last.base_offset).filter(|_| is_recycled);
        let limit = |segment: &SegmentMeta| proven_end.filter(|_| Some(segment.base_offset) == last);
        let from = {
            let mut state = self.state.borrow_mut();
            if let Some(checkpoint) = checkpoint {
                state.restored(checkpoint);
            }
            match checkpoint.and_then(|c| c.active) {
                Some(active) => {
                    let at = segments.iter().position(|s| s.base_offset == active.base_offset);
                    let Some(at) = at else {
                        let name = self.segment_file(active.base_offset, "log");
                        return Err(LogFault::Damaged(format!("{} is missing", name.display())));
                    };
                    if segments[at].size < active.size {
                        return Err(LogFault::Damaged(format!(
                            "{} has {} bytes, but {} were flushed",
                            self.segment_file(active.base_offset, "log").display(),
                            segments[at].size,
                            active.size
                        )));
                    }
                    let closed = segments.drain(..at).collect();
                    let found = segments.remove(0);
                    state.segments_restored(closed, active, &found);
                    Some(found)
                }
                None => None,
            }
        };
        let mut scanned_bytes = 0;
        // A remainder of less than a block is usually padding, but may hold small batches. In format version
        // 1, the journal has those too. If a later segment exists, this one must be scanned completely.
        let unscanned = if segments.is_empty() && !records_integrity { BLOCK as u64 } else { 1 };
        let unscanned = unscanned.min(self.shared.config.large_batch_bytes as u64);
        let has_more = |active: &SegmentMeta| active.size - self.active_bytes() >= unscanned;
        let may_continue = |active: &SegmentMeta| match closure {
            Closure::Crash => true,
            Closure::Clean => !active.is_corrupt,
            Closure::Handover => false,
        };
        if let Some(active) = from.filter(|active| may_continue(active) && has_more(active)) {
            let bytes = self.extend_from(active.size, limit(&active), true).await?.0;
            if bytes > 0 {
                self.note_findings(|findings| findings.unsynced.push(active.base_offset));
            }
            scanned_bytes += bytes;
        }
        let has_grown = scanned_bytes > 0
            || self.findings.borrow().as_ref().is_some_and(|findings| findings.is_untrimmed)
            || segments.iter().any(|segment| segment.size > 0);
        let mut is_stale =
            has_grown && closure == Closure::Clean && checkpoint.is_some() && records_integrity;
        // Retention and compaction may have left gaps since. A replica fetches these records again instead.
        let is_dense = is_trusted && (!is_stale || self.state.borrow().can_start_over());
        // Scan the segments created after the checkpoint, or all of them if there is no checkpoint.
        let mut partly_read = None;
        let salvages = !is_dense && records_integrity && !self.state.borrow().can_start_over();
        for segment in segments {
            let follows_damage =
                salvages && segment.size > 0 && segment.base_offset > self.state.borrow().written_end;
            if let Some(previous) = partly_read.take_if(|_| follows_damage) {
                Box::pin(self.leave_to_repair(&previous, segment.base_offset)).await?;
            }
            let written_end = self.state.borrow().written_end;
            let is_next = match is_dense {
                true => segment.base_offset == written_end,
                false => partly_read.is_none() && segment.base_offset >= written_end,
            };
            if !is_next {
                if is_trusted || segment.size == 0 {
                    // A crash leaves only segments that the journal reaches, because commits are released
                    // only after a checkpoint.
                    let is_unexplained =
                        segment.size > 0 && segment.base_offset > written_end.max(journal_end);
                    is_stale |= is_unexplained && closure == Closure::Crash && records_integrity;
                    self.note_stray(segment.base_offset);
                    continue;
                }
                let name = self.segment_file(segment.base_offset, "log");
                return Err(LogFault::Damaged(format!(
                    "{} is not contiguous with the previous segment",
                    name.display()
                )));
            }
            self.state.borrow_mut().segment_found(segment);
            self.note_findings(|findings| findings.unsynced.push(segment.base_offset));
            let (bytes, complete) = self.extend_from(segment.size, limit(&segment), is_dense).await?;
            scanned_bytes += bytes;
            partly_read = (!complete).then_some(segment);
        }
        if is_stale {
            self.mark_incomplete(
                "its segments are newer than its checkpoint. Was a part of a backup restored?",
            );
        }
        if has_salvaged && let Some(problem) = self.replay_salvaged().await? {
            match records_integrity {
                true => self.mark_incomplete(&problem),
                false => return Err(LogFault::Damaged(problem)),
            }
        }
        self.state.borrow_mut().segments_recovered();
        Ok(scanned_bytes)
    }

    /// Adds the whole file of a closed segment to the log and marks it as corrupt, so that a repair salvages
    /// the batches after the damage. Their transactions, producers and leader epochs are applied now, before
    /// those of the segment at `end`.
    async fn leave_to_repair(&self, file: &SegmentMeta, end: Offset) -> Result<(), StorageError> {
        tracing::error!(path = %self.segment_file(file.base_offset, "log").display(), "a segment is damaged");
        self.state.borrow_mut().gaps_allowed(end);
        let mut intact = IntactBatches::open(self, file, file.base_offset..end).await?.with_any_epoch();
        loop {
            let bytes = match intact.next().await? {
                Stretch::Batches(bytes) => bytes,
                Stretch::Damage(..) => continue,
                Stretch::End => break,
            };
            let mut state = self.state.borrow_mut();
            for batch in iter_batches(&bytes).flatten() {
                if Offset(batch.base_offset()) >= state.written_end {
                    state.batch_found(&batch);
                }
            }
        }
        self.state.borrow_mut().segment_flagged(file.base_offset, |segment| {
            (segment.size, segment.max_timestamp, segment.is_corrupt) = (file.size, None, true);
        });
        self.note_findings(|findings| findings.is_untrimmed = false);
        Ok(())
    }

    /// Returns the directory's segments with their file sizes, in order. A directory of a deleted or unknown
    /// topic is moved out of the way.
    async fn list_segments(
        &self,
        found: Surveyed,
        checkpoint: Option<&PartitionCheckpoint>,
    ) -> Result<Vec<SegmentMeta>, LogFault> {
        let disk = &self.shared.disk;
        let directory = self.directory();
        // A checkpoint with an active segment proves that the directory belongs to this log.
        let is_known = checkpoint.is_some_and(|checkpoint| checkpoint.active.is_some());
        let status = |topic_id| (self.shared.config.topic_status)(TopicIdPartition { topic_id, ..self.id });
        match found.content.and_then(|bytes| parse_metadata(&bytes)) {
            Some(id) if id == self.id.topic_id => {}
            Some(other) if !is_known && !status(other).is_live() => {
                self.shared.free_name(&directory, self.id).await?;
                return Ok(Vec::new());
            }
            None if is_known => self.restore_directory().await?,
            Some(other) => {
                let what = format!("{} belongs to topic id {}", directory.display(), uuid_text(other));
                return Err(LogFault::Damaged(what));
            }
            None => {
                let mut names = found.files.iter().map(|file| &file.name);
                if names.any(|name| parse_file_name(name).is_some_and(|(_, suffix)| suffix == "log")) {
                    let what =
                        format!("{} has segments but no valid partition.metadata", directory.display());
                    return Err(LogFault::Damaged(what));
                }
                return Ok(Vec::new());
            }
        }
        self.state.borrow_mut().directory_created();
        let mut files = found.files;
        self.recover_aside(files.iter().map(|file| file.name.as_str())).await?;
        if swap::recover(disk, &directory, files.iter().map(|file| file.name.as_str())).await? {
            files = self.survey().await?.files;
        }
        Ok(segments_in(&files, ""))
    }

    /// Lists the log's directory, which must exist.
    pub(crate) async fn survey(&self) -> Result<Surveyed, StorageError> {
        let found = self.shared.disk.survey(vec![self.directory()], METADATA_FILE).await?;
        Ok(found.into_iter().next().expect("one directory was requested"))
    }

    /// The recovered size of the active segment so far.
    fn active_bytes(&self) -> u64 {
        self.state.borrow().segments.last().map_or(0, |active| active.size)
    }

    /// Recovers the valid batches after the known end of the active segment, and schedules the rest of the
    /// file for trimming. Returns their size, and whether they reach the end of the file.
    ///
    /// With `is_dense`, batches must continue the log without a gap, as they do unless compacted. Batches
    /// from `limit` on are ignored.
    pub(super) async fn extend_from(
        &self,
        file_bytes: u64,
        limit: Option<Offset>,
        is_dense: bool,
    ) -> Result<(u64, bool), LogFault> {
        let known = *self.state.borrow().segments.last().expect("there is an active segment");
        let file = self.reader(self.segment_for_writing(known.base_offset).await?, known.base_offset);
        let scanned = scan_batches(&file, known.size, file_bytes, |_, batch| {
            let state = &mut *self.state.borrow_mut();
            let base_offset = Offset(batch.base_offset());
            let follows =
                if is_dense { base_offset == state.written_end } else { base_offset >= state.written_end };
            let is_beyond = limit.is_some_and(|limit| base_offset >= limit);
            if !follows || is_beyond || batch.last_offset() < base_offset.0 || batch.check_crc().is_err() {
                return ControlFlow::Break(());
            }
            state.batch_found(batch);
            if batch.size() >= LARGE_FROM_BYTES.min(self.shared.config.large_batch_bytes) {
                let summary = batch_summary(batch.bytes());
                self.note_findings(|findings| findings.large.insert(base_offset, summary));
            }
            ControlFlow::Continue(())
        })
        .await?;
        let is_complete = scanned.end == ScanEnd::Complete;
        if !is_complete && limit.is_some() {
            // If the segment was being rolled, its index files cover batches that were not recovered.
            remove_index(&self.shared.disk, &self.directory(), known.base_offset).await?;
        }
        // Less than a block is the padding of the last write; the next one rewrites that block.
        if !is_complete && file_bytes - scanned.position >= BLOCK as u64 {
            self.note_findings(|findings| findings.is_untrimmed = true);
        }
        Ok((scanned.position - known.size, is_complete))
    }
}

/// Returns the segments among the `files` whose names end in `extension`, in order.
pub(super) fn segments_in(files: &[SurveyedFile], ending: &str) -> Vec<SegmentMeta> {
    let with_suffix = |suffix: &'static str| {
        files.iter().filter_map(move |file| {
            let (base_offset, found) = parse_file_name(file.name.strip_suffix(ending)?)?;
            (found == suffix).then_some((base_offset, file))
        })
    };
    let indexed: BTreeSet<_> = with_suffix(aborted::SUFFIX).map(|(base_offset, _)| base_offset).collect();
    let segment = |(base_offset, file): (Offset, &SurveyedFile)| SegmentMeta {
        size: file.bytes,
        max_timestamp: None,
        created_ms: file.modified_ms,
        modified_ms: file.modified_ms,
        is_shared: file.is_shared,
        has_aborted: indexed.contains(&base_offset),
        ..SegmentMeta::new(base_offset)
    };
    let mut segments: Vec<_> = with_suffix("log").map(segment).collect();
    segments.sort_by_key(|s| s.base_offset);
    segments
}

/// Follow-up work after the segment scan.
impl<D: Disk> LogInner<D> {
    fn note_findings<R>(&self, note: impl FnOnce(&mut Findings) -> R) {
        note(self.findings.borrow_mut().get_or_insert_default());
    }

    /// Records a segment file that is not part of the log.
    pub(super) fn note_stray(&self, base_offset: Offset) {
        self.note_findings(|findings| findings.strays.push(base_offset));
    }

    /// The summary of the large batch at `base_offset`, if it was recovered from a segment past the
    /// checkpoint.
    pub(crate) fn found_large_batch(&self, base_offset: Offset) -> Option<[u8; 8]> {
        self.findings.borrow().as_ref()?.large.get(&base_offset).copied()
    }

    /// Whether [`sync_recovered`](Self::sync_recovered) has any work.
    pub(crate) fn has_unsynced_findings(&self) -> bool {
        self.findings.borrow().as_ref().is_some_and(|findings| !findings.unsynced.is_empty())
    }

    /// Syncs the data recovered from segments past the checkpoint. It counts as written, so no flush would
    /// sync it.
    pub(crate) async fn sync_findings(&self) -> Result<(), StorageError> {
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

    /// Discards the spans left by a deletion or truncation, and those that the journal replays.
    async fn trim_spans(&self) -> Result<(), StorageError> {
        let (start, end, is_kept) = {
            let state = self.state.borrow();
            let start = state.segments.first().map_or(Place::MIN, |first| Place::new(first.base_offset, 0));
            (start, Place::end_of(&state.segments), state.damage.is_incomplete)
        };
        if is_kept {
            self.preserve_spans_at_start(end..Place::MAX).await?;
        }
        self.shared.retained.discard(self.id, Place::MIN..start);
        self.shared.retained.discard(self.id, end..Place::MAX);
        self.shared.retained.sync_tombstones().await?;
        self.note_findings(|findings| findings.has_spans = false);
        Ok(())
    }

    /// Removes trailing data and stray segments. Must run before the next segment write, but only after
    /// recovery has determined whether acknowledged data is missing.
    pub(crate) async fn trim_findings(&self) -> Result<(), StorageError> {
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
        let is_kept = self.state.borrow().damage.is_incomplete;
        match active.filter(|active| is_untrimmed && !active.is_corrupt) {
            Some(active) if is_kept => self.part_from_untrimmed(active.base_offset, active.size).await?,
            Some(active) => {
                let file = self.segment_for_writing(active.base_offset).await?;
                self.trim(&file, &active).await?;
                file.sync_data().await?;
            }
            None => {}
        }
        for stray in strays {
            if is_kept {
                self.keep_as(stray, DAMAGED_ENDING).await?;
            }
            remove_segment(&self.shared.disk, &self.directory(), stray).await?;
        }
        Ok(())
    }
}
