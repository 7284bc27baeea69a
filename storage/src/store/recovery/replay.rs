//! Recovery of a store from checkpoints, segments and journals, in this order, until everything acknowledged
//! can be served.
//!
//! 1. The checkpoints give the offset up to which each partition is durable in segments. Later segment data
//!    is verified by CRC and accepted as far as it continues the log. A partition that the journal records as
//!    deleted is opened without its former files and entries.
//! 2. Journal entries are applied in commit order. Batches that a log already has are skipped. An unexpected
//!    gap marks the log as incomplete, or takes it offline in format version 1.
//! 3. The replayed data is flushed and synced whenever it fills half of the cache. The remainder stays
//!    cached, journaled and dirty as if it had just been appended, and is left to the flusher: with thousands
//!    of partitions, flushing takes longer than all the rest. If the journal is damaged or long, the
//!    remainder is flushed and synced immediately too.
//! 4. The checkpoints are rewritten, and the flushed commits are released from the journal. After a crash,
//!    recovery starts over.
//!
//! Unless files are lost or damaged, the work is bounded by the size of the journal's ring, not by the data.

use super::journal_summary::JournalSummary;
use crate::data_dir::FormatVersion;
use crate::disk::{DirScan, Disk};
use crate::error::StorageError;
use crate::journal::{CommitSeq, EntryKind, Scan, ScannedEntry};
use crate::partition::directory::{METADATA_FILE, parse_metadata, remove_directory, write_file};
use crate::partition::log::{LogInner, directory_name};
use crate::partition::producer_state::ProducerBatch;
use crate::partition::recovery::segments::{RecoveryError, RecoveryHints, ShutdownKind};
use crate::partition::repair::damaged_files::{SALVAGED_SUFFIX, is_salvaged};
use crate::partition::segment::parse_file_name;
use crate::partition::state::{AppendedBatch, Availability};
use crate::partition::tail::{TailBatch, whole_seconds};
use crate::retained::SegmentPosition;
use crate::store::checkpoint::{Checkpoints, PartitionCheckpoint};
use crate::store::config::{RecoveryReport, TopicStatus};
use crate::store::read::cache::{CommitCache, LogIndex};
use crate::store::shared::Shared;
use crate::store::write::flusher::flush_log_set;
use crate::store::write::group_sync;
use crate::types::{Offset, TopicIdPartition};
use ahash::AHashSet;
use bytes::Bytes;
use futures::{StreamExt, stream};
use protocol::records::BatchView;
use std::{collections::BTreeMap, rc::Rc};

const LOGGER: &str = "storage::store::recovery";

/// The number of partitions that are opened concurrently.
const RECOVERY_CONCURRENCY: usize = 64;
/// The number of directories that are scanned in one batch.
const DIRECTORIES_PER_SCAN: usize = 512;
const LOST_TRUNCATION: &str = "the checkpoints have lost a truncation of the log";

/// A marker file in a journal's directory. It exists from the detection of a lost journal until the
/// checkpoints record the loss, because new journal files are created in between.
pub(crate) const JOURNAL_LOST_FILE: &str = "lost";

/// The offset in the name of the empty salvage file that a failed recovery leaves in the log's directory.
const OFFLINE_MARKER: Offset = Offset(i64::MAX);

/// Whether a shard that was not closed cleanly has lost its journal files.
pub(crate) async fn is_journal_lost<D: Disk>(
    disk: &D,
    shard_dir: &std::path::Path,
    checkpoints: &Checkpoints,
) -> Result<bool, StorageError> {
    if !checkpoints.has_records || checkpoints.is_clean {
        return Ok(false);
    }
    match disk.list(&shard_dir.join("journal")).await {
        Err(error) if error.is_not_found() => Ok(true),
        entries => {
            let names: Vec<_> = entries?.into_iter().map(|entry| entry.name).collect();
            let has_file = names.iter().any(|name| name.ends_with(crate::journal::FILE_SUFFIX));
            Ok(!has_file || names.iter().any(|name| name == JOURNAL_LOST_FILE))
        }
    }
}

/// Whether a shard's checkpoints are missing, or do not cover all commits that its journal has released.
pub(crate) fn are_checkpoints_lost<D: Disk>(
    checkpoints: &Checkpoints,
    journal: &Scan<D>,
    was_opened: bool,
) -> bool {
    match checkpoints.has_records {
        true => {
            checkpoints.covered_commit.is_some_and(|covered_commit| covered_commit < journal.released().0)
        }
        false => was_opened || checkpoints.are_lost || journal.last().0 > 0,
    }
}

/// Recovers all logs of the store from their checkpoints and segments. Returns the logs that have files of
/// salvaged batches.
pub(crate) async fn recover_logs<D: Disk>(
    shared: &Rc<Shared<D>>,
    checkpoints: &Checkpoints,
    scans: &mut [&mut Scan<D>],
    report: &mut RecoveryReport,
) -> Result<Vec<Rc<LogInner<D>>>, StorageError> {
    let journal = &JournalSummary::from_scans(scans.iter().map(|scan| &**scan));
    let mut with_salvaged = Vec::new();
    let names = match shared.disk.list(&shared.topics_dir()).await {
        Ok(entries) => entries.into_iter().filter(|e| e.is_dir).map(|e| e.name).collect(),
        Err(error) if error.is_not_found() => AHashSet::new(),
        Err(error) => return Err(error.into()),
    };
    let logs: Vec<_> = shared.logs.borrow().iter().flatten().cloned().collect();
    for logs in logs.chunks(DIRECTORIES_PER_SCAN) {
        let mut scanned = scan_directories(shared, logs, &names).await?;
        if shared.format_version.get() < FormatVersion::V2 {
            quarantine_superseded(&mut scanned, scans).await?;
        }
        with_salvaged.extend(recover_scanned(shared, scanned, &names, checkpoints, journal, report).await?);
    }
    if journal.has_deletions() {
        // A killed process may have renamed a deleted log's directory without syncing. The next checkpoint
        // relies on its absence.
        shared.disk.sync_dir(&shared.topics_dir()).await?;
    }
    Ok(with_salvaged)
}

/// Marks all logs as incomplete. Without the journal, the loss of the latest checkpoint records cannot be
/// ruled out either, so a log that was truncated after its checkpoint is quarantined and reset.
pub(crate) async fn recover_without_journal<D: Disk>(
    shared: &Shared<D>,
    checkpoints: &Checkpoints,
) -> Result<(), StorageError> {
    let logs: Vec<_> = shared.logs.borrow().iter().flatten().cloned().collect();
    for log in logs {
        match checkpoints.partitions.get(&log.id) {
            Some(checkpoint) if log.was_truncated_after(checkpoint).await? => {
                log.quarantine_and_reset(LOST_TRUNCATION).await?
            }
            _ => log.mark_incomplete("the shard's journal is missing"),
        }
    }
    Ok(())
}

/// A log and the files of its directory, if it has one.
type ScannedLog<D> = (Rc<LogInner<D>>, Option<DirScan>);

async fn scan_directories<D: Disk>(
    shared: &Shared<D>,
    logs: &[Rc<LogInner<D>>],
    names: &AHashSet<String>,
) -> Result<Vec<ScannedLog<D>>, StorageError> {
    let has_directory = |log: &LogInner<D>| names.contains(&directory_name(&log.topic, log.id.partition));
    let directories = logs.iter().filter(|log| has_directory(log)).map(|log| log.directory()).collect();
    let mut found = shared.disk.scan_dirs(directories, METADATA_FILE).await?.into_iter();
    Ok(logs.iter().map(|log| (log.clone(), if has_directory(log) { found.next() } else { None })).collect())
}

fn has_salvaged(found: &Option<DirScan>) -> bool {
    found.iter().flat_map(|found| &found.files).any(|file| is_salvaged(&file.name))
}

/// Quarantines the salvaged files of logs that have batches in the journal. Either the journal still holds
/// the salvaged batches, or an older release, which ignores salvaged files, has reused their offsets.
async fn quarantine_superseded<D: Disk>(
    scanned: &mut [ScannedLog<D>],
    scans: &mut [&mut Scan<D>],
) -> Result<(), StorageError> {
    if !scanned.iter().any(|(_, found)| has_salvaged(found)) {
        return Ok(());
    }
    for scan in scans {
        let journaled = scan.partitions_with_batches().await?;
        for (log, found) in
            scanned.iter_mut().filter(|(log, found)| has_salvaged(found) && journaled.contains(&log.id))
        {
            log.quarantine_salvaged(is_salvaged).await?;
            found.iter_mut().for_each(|found| found.files.retain(|file| !is_salvaged(&file.name)));
        }
    }
    Ok(())
}

async fn recover_scanned<D: Disk>(
    shared: &Rc<Shared<D>>,
    scanned: Vec<ScannedLog<D>>,
    names: &AHashSet<String>,
    checkpoints: &Checkpoints,
    journal: &JournalSummary,
    report: &mut RecoveryReport,
) -> Result<Vec<Rc<LogInner<D>>>, StorageError> {
    let mut with_salvaged: Vec<_> =
        scanned.iter().filter(|(_, found)| has_salvaged(found)).map(|(log, _)| log.clone()).collect();
    let last_shutdown = if checkpoints.is_clean { ShutdownKind::Clean } else { ShutdownKind::Crash };
    let mut results = stream::iter(scanned)
        .map(|(log, directory)| async move {
            let checkpoint = checkpoints.partitions.get(&log.id);
            let deletion = journal.deletion(&log.id, checkpoint);
            let is_discarded = deletion.is_some_and(|deletion| !deletion.keeps_files);
            let checkpoint = checkpoint.filter(|_| !is_discarded);
            let mut files = directory.iter().flat_map(|found| &found.files);
            let was_offline = checkpoint.is_none()
                && log.state.borrow().has_integrity_checkpoints
                && files
                    .clone()
                    .any(|file| parse_file_name(&file.name) == Some((OFFLINE_MARKER, SALVAGED_SUFFIX)));
            let has_lost_checkpoint = !checkpoints.has_records
                && log.state.borrow().has_integrity_checkpoints
                && (checkpoints.are_lost || files.any(|file| parse_file_name(&file.name).is_some()));
            let recovered = async {
                // Without a checkpoint, the log's segments and its start and end offsets are unknown.
                let reason = "the shard's checkpoints are missing or corrupt";
                if has_lost_checkpoint && log.state.borrow().can_reset() {
                    return Err(RecoveryError::Damaged(reason.to_owned()));
                }
                let directory = if is_discarded { discard(&log, directory).await? } else { directory };
                let confirmed_end =
                    checkpoint.and_then(|checkpoint| journal.confirmed_end(&log.id, checkpoint));
                let is_journaled = checkpoints.has_records && journal.has_whole_log(&log.id);
                let hints = RecoveryHints {
                    confirmed_end,
                    journal_end: journal.end_offset(&log.id),
                    is_journaled,
                    shutdown: last_shutdown,
                };
                let scanned_bytes = log.recover(checkpoint, directory, hints).await?;
                // The marker may be in the directory of a deleted topic, which has been moved away.
                if has_lost_checkpoint || was_offline && log.state.borrow().has_directory {
                    log.mark_incomplete(reason);
                }
                Ok(scanned_bytes)
            };
            let outcome = recovered.await;
            if let Some(deletion) = deletion {
                log.state.borrow_mut().skip_journal_through(deletion.commit.0);
            }
            shared.files.remove_log(log.index);
            (log, checkpoint, outcome)
        })
        .buffer_unordered(shared.config.log_concurrency(RECOVERY_CONCURRENCY));
    let mut unsynced = Vec::new();
    while let Some((log, checkpoint, outcome)) = results.next().await {
        match outcome {
            Ok(bytes) => {
                report.scanned_bytes += bytes;
                if log.has_unsynced_recovered() {
                    unsynced.push(log);
                }
            }
            Err(RecoveryError::Storage(error)) => return Err(error),
            // Another replica may have the whole log.
            Err(RecoveryError::Damaged(reason)) if log.state.borrow().can_reset() => {
                log.quarantine_and_reset(&reason).await?
            }
            Err(RecoveryError::Damaged(reason)) => {
                // Even if the journal has no batches of this log, the next start must scan beyond its
                // checkpoint.
                if last_shutdown == ShutdownKind::Crash
                    && names.contains(&directory_name(&log.topic, log.id.partition))
                {
                    write_salvage_file(&log, OFFLINE_MARKER, &[]).await?;
                }
                log.fail_recovery(reason, checkpoint.cloned());
            }
        }
    }
    with_salvaged.retain(|log| log.state.borrow().has_directory);
    group_sync::sync_recovered(shared, &unsynced).await.map(|()| with_salvaged)
}

impl<D: Disk> LogInner<D> {
    /// Takes the log offline with the checkpoint that its recovery started from, if any. A checkpoint of the
    /// partly recovered state would make the next start delete the remaining segments.
    pub(crate) fn fail_recovery(&self, reason: String, checkpoint: Option<PartitionCheckpoint>) {
        self.take_offline(reason);
        self.state.borrow_mut().set_last_checkpoint(checkpoint);
    }
}

/// Removes the directory of a deleted log. If the directory's topic id is different or missing, keeps it and
/// returns its listing.
async fn discard<D: Disk>(
    log: &LogInner<D>,
    found: Option<DirScan>,
) -> Result<Option<DirScan>, StorageError> {
    log.shared.retained.discard(log.id, SegmentPosition::MIN..SegmentPosition::MAX);
    let directory = log.directory();
    let metadata = found.as_ref().and_then(|found| found.content.as_deref());
    if metadata.and_then(parse_metadata) != Some(log.id.topic_id) {
        return Ok(found);
    }
    remove_directory(&log.shared.disk, &directory, log.id.topic_id).await?;
    Ok(None)
}

/// Applies journals to the logs of a store that is being opened.
pub(crate) struct Replay<'a, D: Disk> {
    shared: &'a Rc<Shared<D>>,
    report: &'a mut RecoveryReport,
    /// The sequence number of the commit being applied. During a migration, it counts across all journals.
    sequence: u64,
    /// The sequence number of the commit being applied, within its own journal.
    commit: u64,
    /// The last commit that the replay has flushed to segments, if it has flushed any.
    flushed: Option<u64>,
    unflushed_bytes: u64,
    /// Whether a journal has lost commits.
    is_damaged: bool,
    /// Describes lost commits that may have held the last records of any log.
    unattributed_damage: Option<String>,
    /// Logs whose journal entries cannot be used any more, and why.
    faults: BTreeMap<LogIndex, String>,
    /// The journaled batches that cannot be applied to their logs.
    salvage: BTreeMap<LogIndex, Vec<(Offset, Bytes)>>,
    /// The journaled batches of unassigned partitions that must be preserved.
    strays: BTreeMap<TopicIdPartition, Vec<(Offset, Bytes)>>,
}

impl<'a, D: Disk> Replay<'a, D> {
    pub(crate) fn new(shared: &'a Rc<Shared<D>>, report: &'a mut RecoveryReport) -> Self {
        let (faults, salvage) = Default::default();
        Self {
            shared,
            report,
            sequence: 0,
            commit: 0,
            flushed: None,
            unflushed_bytes: 0,
            is_damaged: false,
            unattributed_damage: None,
            faults,
            salvage,
            strays: BTreeMap::new(),
        }
    }

    /// Applies all commits of one journal.
    pub(crate) async fn apply(&mut self, scan: &mut Scan<D>) -> Result<(), StorageError> {
        while let Some(commit) = scan.next().await? {
            self.commit = commit.seq.0;
            self.sequence = if self.report.is_migrating { self.sequence + 1 } else { commit.seq.0 };
            for entry in commit.entries {
                if let Some(log) = self.log_with_lost_truncation(&entry) {
                    // The log's other entries are skipped from now on.
                    log.quarantine_and_reset(LOST_TRUNCATION).await?;
                    self.shared.dirty.borrow_mut().remove(log.index);
                    self.salvage.remove(&log.index);
                }
                self.apply_entry(entry);
            }
            commit.after_damage.into_iter().for_each(|entry| self.salvage_entry(entry));
            // Copy the bytes, because a slice would keep a larger part of the file in memory.
            let data = Bytes::copy_from_slice(&commit.bytes);
            self.unflushed_bytes += data.len() as u64;
            let size = data.len();
            self.shared.cache.borrow_mut().freeze(self.sequence, data, size);
            // Keep the unflushed data below the amount at which a running broker blocks producers.
            if self.unflushed_bytes >= self.shared.config.cache_bytes as u64 / 2 {
                self.flush().await?;
            }
        }
        self.is_damaged |= !scan.damage().is_empty();
        for damage in scan.damage() {
            let reason = format!("commits {:?} of {} are corrupt", damage.commits, damage.path.display());
            if damage.partitions.is_empty() || !damage.lists_all_partitions {
                tracing::error!(target: LOGGER, "{reason}; partitions other than {:?} may be affected", damage.partitions);
            }
            if !damage.lists_all_partitions {
                self.unattributed_damage = Some(reason.clone());
            }
            for id in &damage.partitions {
                if let Some(log) = self.shared.log_by_id(id) {
                    self.faults.entry(log.index).or_insert_with(|| reason.clone());
                }
            }
        }
        Ok(())
    }

    /// Marks faulty logs as incomplete (offline in format version 1), and flushes the replayed batches unless
    /// that can be deferred. Returns the last flushed commit, or `None` if all are flushed. `last` is the
    /// last commit of the shard's own journal.
    pub(crate) async fn finish(mut self, last: CommitSeq) -> Result<Option<CommitSeq>, StorageError> {
        let defers_flush = self.can_defer_flush();
        for (id, batches) in &self.strays {
            let (disk, config) = (&self.shared.disk, &self.shared.config);
            let directory = match &config.strays {
                Some(target) => target.join(crate::store::cleanup::strays::name_by_id(*id)),
                None if (config.topic_status)(*id) == TopicStatus::Tiered => {
                    self.shared.reassigned_path(*id).await?
                }
                None => crate::store::cleanup::strays::latest_strays_directory(disk, &config.data_dir)
                    .await?
                    .join(crate::store::cleanup::strays::name_by_id(*id)),
            };
            crate::store::cleanup::strays::write_stray_batches(disk, &directory, batches).await?;
        }
        if self.shared.format_version.get() >= FormatVersion::V2 {
            if let Some(reason) = &self.unattributed_damage {
                for log in self.shared.logs.borrow().iter().flatten() {
                    self.faults.entry(log.index).or_insert_with(|| reason.clone());
                }
            }
            for (index, reason) in std::mem::take(&mut self.faults) {
                if let Some(log) = self.shared.log(index).filter(|log| log.state.borrow().is_online()) {
                    log.mark_incomplete(&reason);
                }
            }
        }
        if !defers_flush {
            self.flush().await?;
        }
        for (index, batches) in std::mem::take(&mut self.salvage) {
            if let Some(log) = self.shared.log(index) {
                write_salvage(&log, batches).await?;
            }
        }
        for (index, reason) in std::mem::take(&mut self.faults) {
            if let Some(log) = self.shared.log(index) {
                log.take_offline(reason);
            }
        }
        let logs: Vec<_> = self.shared.logs.borrow().iter().flatten().cloned().collect();
        for log in logs {
            // The files of an offline log are left untouched.
            if log.state.borrow().is_online() {
                log.trim_after_recovery().await?;
            }
            log.findings.take();
        }
        for log in self.shared.logs.borrow().iter().flatten() {
            let mut state = log.state.borrow_mut();
            if !defers_flush {
                state.on_replay_flushed();
            }
            state.finish_recovery(last.0);
        }
        if defers_flush {
            self.shared.dirty_since_ms.set(Some(self.shared.now_ms.get()));
            return Ok(Some(CommitSeq(self.flushed.unwrap_or(0))));
        }
        self.shared.dirty.take();
        *self.shared.cache.borrow_mut() = CommitCache::default();
        Ok(None)
    }

    /// Whether the replayed batches may stay in memory and in the journal.
    fn can_defer_flush(&self) -> bool {
        let journal = &self.shared.config.journal;
        // Every start uses a new journal file, so a broker in a crash loop would otherwise grow the ring
        // without bound.
        let is_journal_short = self.shared.journal.pressure().used_files <= journal.max_files / 2;
        let is_intact =
            !self.is_damaged && self.faults.is_empty() && self.salvage.is_empty() && self.strays.is_empty();
        is_journal_short
            && is_intact
            && !self.report.is_migrating
            && self.shared.dirty.borrow().oldest().is_some()
    }

    async fn flush(&mut self) -> Result<(), StorageError> {
        let dirty = self.shared.dirty.borrow_mut().take_oldest(usize::MAX);
        let dirty: Vec<LogIndex> = dirty.iter().map(|log| log.index).collect();
        flush_log_set(self.shared, &dirty, self.sequence).await?;
        for log in dirty.iter().filter_map(|index| self.shared.log(*index)) {
            let mut state = log.state.borrow_mut();
            state.on_flushed();
            state.evict_through(self.sequence);
        }
        let mut cache = self.shared.cache.borrow_mut();
        cache.release(self.sequence);
        cache.evict(0);
        self.unflushed_bytes = 0;
        self.flushed = Some(self.sequence);
        Ok(())
    }

    /// Returns the entry's log if that log has the batch's offset in an earlier leader epoch. The log must
    /// then have been truncated. Only checkpoints record truncations, so the checkpoint is stale and
    /// describes removed records.
    fn log_with_lost_truncation(&self, entry: &ScannedEntry) -> Option<Rc<LogInner<D>>> {
        let header = &entry.header;
        let log = self.shared.log_by_id(&header.partition).filter(|_| header.kind.is_batch())?;
        let is_contradicted = {
            let state = log.state.borrow();
            self.commit > state.replay_after_commit
                && header.base_offset < state.log_end
                && state.is_online()
                && state.can_reset()
                && state
                    .leader_epochs
                    .epoch_for_offset(header.base_offset)
                    .is_some_and(|epoch| epoch < header.leader_epoch)
        };
        is_contradicted.then_some(log)
    }

    fn salvage_entry(&mut self, entry: ScannedEntry) {
        let is_batch = matches!(entry.header.kind, EntryKind::Batch | EntryKind::BatchAfterGap);
        let log = self.shared.log_by_id(&entry.header.partition);
        if let Some(log) = log.filter(|log| is_batch && self.commit > log.state.borrow().replay_after_commit)
        {
            self.salvage.entry(log.index).or_default().push((entry.header.base_offset, entry.payload));
        }
    }

    fn apply_entry(&mut self, entry: ScannedEntry) {
        let header = entry.header;
        assert!(
            header.base_offset <= header.last_offset,
            "invalid offset range in a journal entry: {header:?}"
        );
        let Some(log) = self.shared.log_by_id(&header.partition) else {
            self.apply_unassigned(entry);
            return;
        };
        if self.commit <= log.state.borrow().replay_after_commit {
            return;
        }
        let is_offline = matches!(log.state.borrow().availability, Availability::Offline(_));
        match header.kind {
            EntryKind::Batch | EntryKind::BatchAfterGap
                if is_offline || self.faults.contains_key(&log.index) =>
            {
                self.salvage.entry(log.index).or_default().push((header.base_offset, entry.payload));
            }
            EntryKind::Batch | EntryKind::BatchAfterGap => self.apply_batch(&log, entry),
            EntryKind::BatchInSegment => self.check_in_segment(&log, &entry),
            _ if is_offline => {}
            EntryKind::LogStartOffset => {
                let mut state = log.state.borrow_mut();
                let log_start = header.base_offset.min(state.log_end);
                state.advance_log_start(log_start);
                self.shared.mark_dirty(log.index, &mut state, CommitSeq(self.sequence));
            }
            EntryKind::HighWatermark => {
                log.state.borrow_mut().replay_high_watermark(header.base_offset);
            }
            // Applied before the log was opened, and skipped above.
            EntryKind::PartitionDeleted => {}
            EntryKind::Truncate => {
                let reason = format!(
                    "the journal contains a truncation to offset {}, which this version does not support",
                    header.base_offset
                );
                self.faults.entry(log.index).or_insert(reason);
            }
        }
    }

    fn apply_batch(&mut self, log: &Rc<LogInner<D>>, entry: ScannedEntry) {
        let header = entry.header;
        let mut state = log.state.borrow_mut();
        if header.last_offset < state.log_end {
            return;
        }
        let allows_gap = header.kind == EntryKind::BatchAfterGap;
        if header.base_offset < state.log_end || header.base_offset > state.log_end && !allows_gap {
            let reason = format!(
                "the journal continues at offset {}, but the log ends at {}",
                header.base_offset, state.log_end
            );
            self.faults.insert(log.index, reason);
            self.salvage.entry(log.index).or_default().push((header.base_offset, entry.payload));
            return;
        }
        let Ok(batch) = BatchView::parse(&entry.payload) else {
            self.faults.insert(
                log.index,
                format!("invalid record batch in the journal at offset {}", header.base_offset),
            );
            return;
        };
        let appended = AppendedBatch {
            tail: TailBatch {
                base_offset: header.base_offset,
                commit: self.sequence,
                max_timestamp: batch.max_record_timestamp(),
                last_offset_delta: (header.last_offset - header.base_offset) as u32,
                location: entry.location.start,
                size: entry.location.len,
                appended_s: whole_seconds(self.shared.config.opened_ms),
            },
            leader_epoch: header.leader_epoch,
            producer: ProducerBatch::from_batch(&batch),
        };
        state.on_appended(&appended);
        state.extend_copied_gaps(&batch);
        state.advance_durable_end(appended.tail.end_offset());
        self.shared.mark_dirty(log.index, &mut state, CommitSeq(self.sequence));
        self.report.replayed_batches += 1;
        self.report.replayed_bytes += entry.payload.len() as u64;
    }

    /// Checks that a referenced batch is in its segment. It was durable there before the journal entry was
    /// written, so its absence is damage.
    fn check_in_segment(&mut self, log: &Rc<LogInner<D>>, entry: &ScannedEntry) {
        let (header, state) = (&entry.header, log.state.borrow());
        let is_present = match log.recovered_batch_summary(header.base_offset) {
            Some(summary) => entry.payload == summary.as_slice(),
            // Segments were scanned only from the checkpoint on. Earlier batches need no check.
            None => header.last_offset < state.log_end,
        };
        if !is_present {
            self.faults.entry(log.index).or_insert_with(|| {
                format!(
                    "the acknowledged batch with offsets {} to {} is missing from its segment, whose valid data ends at {}",
                    header.base_offset, header.last_offset, state.log_end
                )
            });
        }
    }

    /// Handles an entry of a partition that is not assigned to this store.
    fn apply_unassigned(&mut self, entry: ScannedEntry) {
        let (header, config) = (entry.header, &self.shared.config);
        let is_kept = match (config.topic_status)(header.partition) {
            TopicStatus::Deleted => false,
            // After a change of the number of shards every shard reads all journals.
            TopicStatus::Live if self.report.is_migrating => return,
            TopicStatus::Tiered | TopicStatus::Unknown if self.report.is_migrating && config.shard > 0 => {
                return;
            }
            TopicStatus::Tiered if self.report.is_migrating => true,
            // The partition was reassigned while this broker was down.
            status @ (TopicStatus::Live | TopicStatus::Tiered) => {
                self.shared.moved.borrow_mut().insert(header.partition);
                config.strays.is_some() || status == TopicStatus::Tiered
            }
            TopicStatus::Unknown => true,
        };
        self.report.dropped_entries += 1;
        match header.kind {
            EntryKind::Batch | EntryKind::BatchAfterGap if is_kept => {
                self.strays.entry(header.partition).or_default().push((header.base_offset, entry.payload));
            }
            // This broker has applied the deletion, whether or not the metadata still records it.
            EntryKind::PartitionDeleted => drop(self.strays.remove(&header.partition)),
            _ => {}
        }
    }
}

/// Saves the journaled batches of a damaged partition in its directory, because the journal files will be
/// reused.
async fn write_salvage<D: Disk>(
    log: &LogInner<D>,
    batches: Vec<(Offset, Bytes)>,
) -> Result<(), StorageError> {
    let Some((first, _)) = batches.first() else { return Ok(()) };
    let bytes: Vec<u8> = batches.iter().flat_map(|(_, b)| b.iter().copied()).collect();
    write_salvage_file(log, *first, &bytes).await
}

async fn write_salvage_file<D: Disk>(
    log: &LogInner<D>,
    first: Offset,
    bytes: &[u8],
) -> Result<(), StorageError> {
    let disk = &log.shared.disk;
    disk.create_dir_all(&log.directory()).await?;
    write_file(disk, &log.segment_file(first, SALVAGED_SUFFIX), bytes).await
}

/// Records that the commits up to `last` are durable, and releases those up to `flushed`, which are in synced
/// segments.
pub(crate) fn release<D: Disk>(shared: &Shared<D>, last: CommitSeq, flushed: CommitSeq) {
    shared.journal.release(flushed);
    shared.frozen_commit.set(last.0);
    shared.durable.set(last.0);
    shared.released.set(flushed.0);
}
