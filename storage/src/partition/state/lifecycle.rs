//! State transitions for a log that is truncated, sealed, taken offline or deleted.

use super::{Availability, LogFields, LogState};
use crate::partition::index::SegmentIndex;
use crate::partition::recovery::stash::{Stash, StashContents};
use crate::partition::write::truncate::Truncation;
use crate::store::checkpoint::PartitionCheckpoint;
use std::rc::Rc;

impl LogState {
    /// Records that a deleted segment's file is about to be overwritten, which invalidates reads in progress.
    pub(crate) fn on_file_recycled(&mut self) {
        self.log.swap_count += 1;
        self.log.recycled_files += 1;
    }

    pub(crate) fn set_stash(&mut self, stash: Option<Stash>) {
        self.log.stash = stash;
    }

    pub(crate) fn set_sealed(&mut self, is_sealed: bool) {
        self.log.is_sealed = is_sealed;
    }

    /// Rejects appends until the truncation ends.
    pub(crate) fn begin_truncation(&mut self) {
        self.log.is_truncating = true;
    }

    /// Blocks segment reads before the truncation checkpoint is written. `checkpoint` is preserved if the
    /// log goes offline during the truncation.
    pub(crate) fn prepare_truncation(&mut self, checkpoint: PartitionCheckpoint) {
        let log = &mut self.log;
        assert_eq!(log.written_end, log.log_end, "everything is in segments");
        log.is_swapping = true;
        log.replay_after_commit = checkpoint.replay_after_commit;
        log.last_checkpoint = Some(Box::new(checkpoint));
    }

    /// Applies a truncation in memory, after the files have been truncated.
    pub(crate) fn apply_truncation(&mut self, truncation: Truncation) {
        let log = &mut self.log;
        let Truncation { end, log_start, segments, epochs, producers, transactions, .. } = truncation;
        assert!(log.is_truncating && log.is_swapping, "appends and reads are blocked");
        (log.log_start, log.log_end, log.written_end, log.durable_end) = (log_start, end, end, end);
        (log.producers, log.transactions) = (producers, transactions);
        log.set_high_watermark(log.high_watermark.clamp(log_start, end));
        log.committed_end = log.high_watermark;
        log.clean_end = log.clean_end.min(end);
        log.gaps_below = log.gaps_below.min(end);
        if let Some(point) = &mut log.rollback {
            point.reset();
            // A mirror's resync truncates the chunks too, and a follower must not serve the earlier ones.
            log.tier.iter_mut().for_each(|tier| drop(tier.manifest.take_if(|manifest| manifest.end > end)));
        }
        log.damage = log.damage.restricted_to(segments.first().map_or(end, |first| first.base_offset)..end);
        log.preallocated = segments.last().map_or(0, |active| active.size);
        log.active_index = SegmentIndex::starting_at(log.preallocated);
        (log.segments, log.leader_epochs) = (segments, epochs);
        log.tail.evict_through(u64::MAX);
        log.unwritten_bytes = 0;
        if let Some(large_batches) = &mut log.large_batches {
            large_batches.on_truncated();
        }
        log.swap_count += 1;
        log.truncations_and_repairs += 1;
        log.waiters.wake_all();
        self.forget_transactions_below(self.visible_start());
        self.on_segments_changed();
    }

    /// Restores the state from the stash, after the log was truncated to empty.
    pub(in crate::partition) fn restore_from_stash(&mut self, contents: StashContents) {
        let StashContents { checkpoint, mut segments } = contents;
        self.restore_checkpoint(&PartitionCheckpoint {
            replay_after_commit: self.log.replay_after_commit,
            ..checkpoint.clone()
        });
        let (active, file) =
            checkpoint.active.zip(segments.pop()).expect("the stash was validated when it was loaded");
        self.restore_segments(segments, active, &file);
        self.log.committed_end = self.log.high_watermark;
        self.raise_high_watermark_to_log_start();
    }

    /// Unblocks appends and reads, whether or not the truncation succeeded.
    pub(crate) fn end_truncation(&mut self) {
        (self.log.is_truncating, self.log.is_swapping) = (false, false);
    }

    /// Sets the checkpoint to preserve while the log is offline, or clears it for a healthy log.
    pub(crate) fn set_last_checkpoint(&mut self, checkpoint: Option<PartitionCheckpoint>) {
        self.log.last_checkpoint = checkpoint.map(Box::new);
    }

    /// Takes the log offline, preserves its checkpoint and wakes its waiters.
    pub(crate) fn take_offline(&mut self, reason: Rc<str>) {
        if self.log.is_online() && self.log.last_checkpoint.is_none() {
            self.log.last_checkpoint = Some(Box::new(PartitionCheckpoint::from_state(&self.log)));
        }
        self.log.availability = Availability::Offline(reason);
        self.log.waiters.wake_all();
    }

    /// Marks the log as deleted and wakes its waiters.
    pub(crate) fn mark_deleted(&mut self) {
        self.log.availability = Availability::Deleted;
        self.log.waiters.wake_all();
    }

    /// Resets the state once the files are deleted. Invalidates reads in progress, because another partition
    /// may reuse the directory name.
    pub(crate) fn on_files_deleted(&mut self) {
        let swap_count = self.log.swap_count + 1;
        self.log = LogFields { availability: Availability::Deleted, swap_count, ..LogFields::default() };
    }
}
