//! Opening one partition: what its directory holds, compared with the checkpoint, and completed by a CRC check of what lies behind it.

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

/// What the recovery of a log's segments has found behind the checkpoint.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// Batches that the journal may name instead of holding them, by base offset.
    large: BTreeMap<Offset, [u8; 8]>,
    /// The active segment's file goes on behind the last batch with something else.
    is_untrimmed: bool,
    /// There may be spans outside the log.
    has_spans: bool,
    /// Segments that do not continue the log.
    strays: Vec<Offset>,
    /// Segments of which something was taken over that may never have been synced: the broker was killed, and the machine went on.
    unsynced: Vec<Offset>,
}

/// The checksums of smaller batches are not compared with those that the journal names, which bounds the memory of a recovery. Bytes.
const LARGE_FROM_BYTES: usize = 4096;

/// What is known of a log besides its checkpoint and its files.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Evidence {
    /// Behind it the journal holds all of the log, and a [recycled](super::recycle) segment may hold anything.
    pub proven_end: Option<Offset>,
    /// The journal has nothing from this offset on.
    pub journal_end: Offset,
    /// The journal has the log from offset 0, so a gap between segments is a lost file even without a checkpoint.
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
    /// Its data is damaged: it goes offline, the others work.
    Damaged(String),
    /// The disk fails: nothing works.
    Storage(StorageError),
}

impl<E: Into<StorageError>> From<E> for LogFault {
    fn from(error: E) -> Self {
        Self::Storage(error.into())
    }
}

impl<D: Disk> LogInner<D> {
    /// Brings the log to what its segments hold, of which `directory` tells the files, if there is one. Answers how many bytes had to be checked.
    pub(crate) async fn recover(
        &self,
        checkpoint: Option<&PartitionCheckpoint>,
        directory: Option<Surveyed>,
        Evidence { proven_end, journal_end, is_journaled, closure }: Evidence,
    ) -> Result<u64, LogFault> {
        let names = || directory.iter().flat_map(|found| &found.files).map(|file| file.name.as_str());
        // The log was offline during an earlier start, whose journal is gone: neither that nor a clean shutdown says where the log ends.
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
        // The others were cut to their size before the next one was begun.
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
        // Less than a block is the padding of the last write, but may hold small batches. In format version 1 the journal has those too.
        // A later segment continues the log only behind all of this one.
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
        // Segments that no checkpoint knows of: written after the last one, or all if there is none.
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
                    // A crash leaves only segments that the journal reaches, because it is released behind a checkpoint.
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

    /// Takes all of a closed segment's file into the log, so that a repair salvages the batches after its damage.
    /// Their transactions, producers and leader epochs are applied now, before those of the segment at `end`.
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

    /// The segment files of the directory with their sizes, in order. Takes a directory of a deleted or unknown topic out of the way.
    async fn list_segments(
        &self,
        found: Surveyed,
        checkpoint: Option<&PartitionCheckpoint>,
    ) -> Result<Vec<SegmentMeta>, LogFault> {
        let disk = &self.shared.disk;
        let directory = self.directory();
        // The checkpoint says whose segments these are.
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

    /// What is in the log's directory, which exists.
    pub(crate) async fn survey(&self) -> Result<Surveyed, StorageError> {
        let found = self.shared.disk.survey(vec![self.directory()], METADATA_FILE).await?;
        Ok(found.into_iter().next().expect("one directory was asked for"))
    }

    /// How much of the active segment is known. Bytes.
    fn active_bytes(&self) -> u64 {
        self.state.borrow().segments.last().map_or(0, |active| active.size)
    }

    /// Takes over the whole batches that lie behind the active segment's known end, and cuts the file behind them. Answers how many
    /// bytes, and whether that was all of the file.
    ///
    /// `is_dense` says that the batches must continue the log without a gap, as all do that were not compacted. None is taken from `limit` on.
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
            // If the segment was being closed, its index files tell of batches that were not taken.
            remove_index(&self.shared.disk, &self.directory(), known.base_offset).await?;
        }
        // Less than a block is the padding of the last write; the next one rewrites that block.
        if !is_complete && file_bytes - scanned.position >= BLOCK as u64 {
            self.note_findings(|findings| findings.is_untrimmed = true);
        }
        Ok((scanned.position - known.size, is_complete))
    }
}

/// The segments among those `files` whose names have this `ending`, in order.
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

/// What is left to be done about what was found.
impl<D: Disk> LogInner<D> {
    fn note_findings<R>(&self, note: impl FnOnce(&mut Findings) -> R) {
        note(self.findings.borrow_mut().get_or_insert_default());
    }

    /// A segment's file is not part of the log.
    pub(super) fn note_stray(&self, base_offset: Offset) {
        self.note_findings(|findings| findings.strays.push(base_offset));
    }

    /// What the segments have of a large batch that the journal only names, if it was found behind the checkpoint.
    pub(crate) fn found_large_batch(&self, base_offset: Offset) -> Option<[u8; 8]> {
        self.findings.borrow().as_ref()?.large.get(&base_offset).copied()
    }

    /// Whether [`sync_findings`](Self::sync_findings) has something to do.
    pub(crate) fn has_unsynced_findings(&self) -> bool {
        self.findings.borrow().as_ref().is_some_and(|findings| !findings.unsynced.is_empty())
    }

    /// Syncs what recovery has taken over from segments behind the checkpoint: it counts as written, so no flush does it.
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

    /// Ends the spans that a deletion or a truncation has left, and those that the journal replays.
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

    /// Takes away what the segments hold besides the log: before anything is written behind it, and not before it is known that nothing
    /// acknowledged is missing.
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
        // What follows an incomplete log may be records that nobody else has.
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
