//! Damage handling during recovery: validates files against the checkpoint, and replays batches salvaged by
//! an earlier run.

use super::segments::RecoveryError;
use crate::disk::{Disk, DiskFile, OpenMode, schedule_removal};
use crate::error::StorageError;
use crate::partition::aborted;
use crate::partition::cleanup::cleaner::swap::is_swap_file;
use crate::partition::directory::write_file;
use crate::partition::log::LogInner;
use crate::partition::read::scan::{ScanEnd, scan_batches};
use crate::partition::repair::damaged_files::{DAMAGED_SUFFIX, LOST_SUFFIX};
use crate::partition::segment::{SegmentMeta, parse_file_name};
use crate::partition::state::LogState;
use crate::retained::SegmentPosition;
use crate::store::checkpoint::PartitionCheckpoint;
use crate::types::{LeaderEpoch, Offset};
use protocol::records::iter_batches;
use std::{collections::BTreeSet, ops::ControlFlow};

const LOGGER: &str = "storage::partition::recover_damage";

impl<D: Disk> LogInner<D> {
    /// Reconciles `segments`, the files found on disk, with the checkpoint. A segment that is missing or has
    /// the wrong size is marked as corrupt. The active segment may be larger than in the checkpoint.
    pub(super) async fn reconcile_segments(
        &self,
        segments: &mut Vec<SegmentMeta>,
        checkpoint: &PartitionCheckpoint,
    ) -> Result<(), StorageError> {
        let Some(active) = checkpoint.active else { return Ok(()) };
        let later =
            segments.split_off(segments.partition_point(|found| found.base_offset < active.base_offset));
        if let Some(integrity) = &checkpoint.integrity {
            let found = std::mem::take(segments);
            let find = |list: &[SegmentMeta], base| {
                list.binary_search_by_key(&base, |s| s.base_offset).ok().map(|at| list[at])
            };
            let size = |listed: &SegmentMeta| find(&found, listed.base_offset).map_or(0, |file| file.size);
            let is_swapped = integrity
                .closed
                .iter()
                .all(|listed| listed.size_after_swap.is_none_or(|after| size(listed) == after));
            for listed in &integrity.closed {
                let file = find(&found, listed.base_offset);
                let (is_corrupt, has_txn_index) = (listed.is_corrupt, listed.has_txn_index);
                // The first segment is kept even if it is empty, because its name records the log's start.
                if listed.size_after_swap.is_some() && is_swapped && (file.is_some() || !segments.is_empty())
                {
                    segments.extend(file.map(|file| SegmentMeta {
                        is_corrupt,
                        has_txn_index: has_txn_index || file.has_txn_index,
                        ..file
                    }));
                    continue;
                }
                let file = self.file_or_empty(file, listed).await?;
                let is_corrupt = is_corrupt || file.size != listed.size;
                self.report_size_mismatch(&file, listed, listed.is_corrupt || !is_corrupt);
                segments.push(SegmentMeta {
                    // A larger file may be the original, which an operator has put back after a repair.
                    size: listed.size.max(file.size),
                    max_timestamp: listed.max_timestamp.filter(|_| !is_corrupt),
                    is_corrupt,
                    has_txn_index,
                    txn_index_crc: listed.txn_index_crc,
                    ..file
                });
            }
            // Retention was deleting these segments.
            for unlisted in found.iter().filter(|file| find(&integrity.closed, file.base_offset).is_none()) {
                self.record_stray(unlisted.base_offset);
            }
        }
        let mut later = later.into_iter().peekable();
        let file =
            self.file_or_empty(later.next_if(|file| file.base_offset == active.base_offset), &active).await?;
        let was_corrupt = checkpoint.integrity.as_ref().is_some_and(|integrity| integrity.is_active_corrupt);
        self.report_size_mismatch(&file, &active, was_corrupt || file.size >= active.size);
        segments.push(SegmentMeta {
            size: file.size.max(active.size),
            is_corrupt: was_corrupt || file.size < active.size,
            ..file
        });
        segments.extend(later);
        Ok(())
    }

    /// Creates an empty transaction index, which is rebuilt on demand, for each closed segment that has
    /// neither a transaction index nor an offset index. Format version 1 does not record which segments have
    /// a transaction index, so it may have been lost with the other indexes.
    pub(super) async fn mark_txn_indexes_for_rebuild(
        &self,
        closed: &mut [SegmentMeta],
        indexed: &BTreeSet<Offset>,
    ) -> Result<(), StorageError> {
        for segment in closed.iter_mut().filter(|segment| {
            segment.size > 0 && !segment.has_txn_index && !indexed.contains(&segment.base_offset)
        }) {
            let path = self.segment_file(segment.base_offset, aborted::SUFFIX);
            self.shared.disk.open(&path, OpenMode::CREATE).await?.close().await?;
            segment.has_txn_index = true;
        }
        Ok(())
    }

    async fn file_or_empty(
        &self,
        file: Option<SegmentMeta>,
        listed: &SegmentMeta,
    ) -> Result<SegmentMeta, StorageError> {
        if let Some(file) = file {
            return Ok(file);
        }
        self.recreate_missing_segment(listed.base_offset).await?;
        let now_ms = self.shared.config.opened_ms.0;
        Ok(SegmentMeta {
            max_timestamp: None,
            created_ms: now_ms,
            modified_ms: now_ms,
            ..SegmentMeta::new(listed.base_offset)
        })
    }

    fn report_size_mismatch(&self, file: &SegmentMeta, listed: &SegmentMeta, is_as_expected: bool) {
        if !is_as_expected {
            let path = self.segment_file(listed.base_offset, "log");
            tracing::error!(target: LOGGER, path = %path.display(), bytes = file.size, expected_bytes = listed.size, "a segment is missing or has the wrong size");
        }
    }

    /// Appends the batches that an earlier recovery could not replay, as far as they continue the log.
    /// Returns the reason if it stops at a corrupt batch or a gap.
    pub(super) async fn replay_salvaged(&self) -> Result<Option<String>, RecoveryError> {
        // A gap that a skipped batch leaves must not pass for compaction, or its file would be removed.
        let mut has_skipped = false;
        for (path, bytes) in self.read_salvaged().await? {
            if !self.state.borrow().has_integrity_checkpoints
                && self.conflicts_with_last_batch(&bytes).await?
            {
                self.quarantine_salvaged(|name| path.ends_with(name)).await?;
                continue;
            }
            let (mut end, mut epoch, is_compacted) = {
                let state = self.state.borrow();
                (state.log_end, state.leader_epochs.latest(), state.config.cleanup_compact)
            };
            let (mut contiguous, mut error) = (Vec::new(), None);
            for batch in iter_batches(&bytes) {
                let Ok(batch) = batch.and_then(|batch| batch.checked()) else {
                    error = Some(format!("{} is corrupt", path.display()));
                    break;
                };
                let (base, batch_epoch) =
                    (Offset(batch.base_offset()), Some(LeaderEpoch(batch.leader_epoch())));
                // An older release ignores these files, and may have continued the log without them.
                if base < end || batch_epoch < epoch {
                    has_skipped |= base >= end;
                    continue;
                }
                if base > end && (!is_compacted || has_skipped || self.state.borrow().damage.is_incomplete) {
                    error = Some(format!(
                        "{} continues at offset {base}, but the log ends at {end}",
                        path.display()
                    ));
                    break;
                }
                contiguous.extend_from_slice(batch.bytes());
                (end, epoch) = (Offset(batch.next_offset()), batch_epoch);
            }
            if !contiguous.is_empty() {
                self.append_as_segment(&contiguous).await?;
                tracing::warn!(target: LOGGER, path = %path.display(), log_end_offset = end.0, "restored records that were salvaged from the journal");
            }
            if error.is_some() {
                return Ok(error);
            }
        }
        Ok(None)
    }

    /// Whether the log's last batch differs from the batch with that offset in `salvaged`, as after an older
    /// release has continued the log.
    async fn conflicts_with_last_batch(&self, salvaged: &[u8]) -> Result<bool, StorageError> {
        let (end, last, may_be_cleaned) = {
            let state = self.state.borrow();
            let last = state.segments.iter().rfind(|segment| segment.size > 0).copied();
            let is_closed = last.is_some_and(|last| !state.is_active(last.base_offset));
            (state.log_end.0, last, is_closed && state.config.cleanup_compact)
        };
        let mut batches = iter_batches(salvaged).map_while(|batch| batch.ok()?.checked().ok());
        let overlapping = batches.find(|batch| batch.base_offset() < end && end <= batch.next_offset());
        let Some((batch, last)) = overlapping.zip(last) else { return Ok(false) };
        // Compaction changes a batch's bytes, but not its offsets.
        if may_be_cleaned {
            return Ok(end < batch.next_offset());
        }
        let Some(position) = last.size.checked_sub(batch.bytes().len() as u64) else { return Ok(true) };
        let file = self.open_uncached(last.base_offset).await?;
        Ok(file.read_at(position, batch.bytes().len()).await? != batch.bytes())
    }

    async fn append_as_segment(&self, batches: &[u8]) -> Result<(), RecoveryError> {
        self.trim_after_recovery().await?;
        let end = self.state.borrow().written_end;
        if !self.state.borrow().is_active(end) {
            self.roll().await?;
        }
        write_file(&self.shared.disk, &self.segment_file(end, "log"), batches).await?;
        self.shared.files.remove_log(self.index);
        self.recover_active_tail(batches.len() as u64, None, false).await.map(drop)
    }

    /// Removes the salvaged files once all their batches are in the log. The log's checkpoint must be
    /// durable.
    pub(crate) async fn remove_salvaged(&self) -> Result<(), StorageError> {
        if !self.state.borrow().is_online() || self.state.borrow().damage.is_incomplete {
            return Ok(());
        }
        let end = self.state.borrow().log_end.0;
        for (path, bytes) in self.read_salvaged().await? {
            // Replay skips batches with an older leader epoch than the log's, but either epoch may be
            // corrupt, because batch checksums do not cover it.
            if iter_batches(&bytes).map_while(Result::ok).any(|batch| batch.base_offset() >= end) {
                tracing::warn!(target: LOGGER, path = %path.display(), "salvaged batches do not continue the log; keeping the file as *.salvaged.lost");
                self.rename_with_suffix(|name| path.ends_with(name), LOST_SUFFIX).await?;
            } else {
                schedule_removal(&self.shared.disk, &path).await?;
            }
        }
        Ok(self.shared.disk.sync_dir(&self.directory()).await?)
    }

    /// Quarantines all segments of a replica that cannot be opened, and resets it to an empty, incomplete
    /// log.
    pub(crate) async fn quarantine_and_reset(&self, reason: &str) -> Result<(), StorageError> {
        self.findings.take();
        self.preserve_spans_in_recovery(SegmentPosition::MIN..SegmentPosition::MAX).await?;
        self.shared.files.remove_log(self.index);
        let fresh = {
            let state = self.state.borrow();
            let mut fresh = LogState::new(state.config.clone(), state.high_watermark_mode);
            fresh.set_has_integrity_checkpoints(true);
            // The journal's entries belong to the discarded log.
            fresh.skip_journal_through(u64::MAX);
            fresh
        };
        self.state.replace(fresh);

        // Include swap files, or the next startup would complete the swap over the segments of the new log.
        let is_segment_file = |name: &str| {
            is_swap_file(name) || parse_file_name(name).is_some_and(|(_, suffix)| !suffix.contains('.'))
        };
        self.rename_with_suffix(is_segment_file, DAMAGED_SUFFIX).await?;
        self.restore_directory().await?;
        self.mark_incomplete(reason);
        Ok(())
    }

    /// Whether batches covered by `checkpoint` were replaced by a later leader's batches that extend past the
    /// checkpoint. Replication cannot detect this, because the log ends in the correct epoch.
    pub(crate) async fn was_truncated_after(
        &self,
        checkpoint: &PartitionCheckpoint,
    ) -> Result<bool, StorageError> {
        let (Some(active), Some(last)) = (checkpoint.active, checkpoint.epochs.last()) else {
            return Ok(false);
        };
        let is_suspect = {
            let state = self.state.borrow();
            state.is_online()
                && state.can_reset()
                && state.leader_epochs.epoch_for_offset(checkpoint.flushed_end) > Some(last.epoch)
        };
        if !is_suspect {
            return Ok(false);
        }
        let file = self.open_uncached(active.base_offset).await?;
        let scanned =
            scan_batches(&file, 0, active.size, |_, batch| match batch.leader_epoch() > last.epoch.0 {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            });
        Ok(scanned.await.is_ok_and(|scanned| scanned.end == ScanEnd::Stopped))
    }

    /// Records that acknowledged records may be missing from the log's tail.
    pub(crate) fn mark_incomplete(&self, reason: &str) {
        let mut state = self.state.borrow_mut();
        tracing::error!(
            target: LOGGER,
            partition = %format_args!("{}-{}", self.topic, self.id.partition),
            log_end_offset = state.log_end.0, "the end of the log is lost: {reason}"
        );
        state.update_damage(|damage| damage.is_incomplete = true);
    }
}
