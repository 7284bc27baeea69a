//! State transitions during recovery: first from the checkpoint, then from the segments, then from the
//! journal.

use super::LogState;
use crate::partition::aborted;
use crate::partition::index::{IndexedBatch, SegmentIndex};
use crate::partition::leader_epoch::{EpochEntry, LeaderEpochCache};
use crate::partition::producer_state::{ProducerBatch, ProducerStates};
use crate::partition::repair::damage::Damage;
use crate::partition::segment::SegmentMeta;
use crate::partition::transactions::Transactions;
use crate::store::checkpoint::PartitionCheckpoint;
use crate::store::config::HighWatermarkMode;
use crate::types::{LeaderEpoch, Offset};
use protocol::records::BatchView;

impl LogState {
    /// Initializes the state from a checkpoint.
    pub(crate) fn restore_checkpoint(&mut self, checkpoint: &PartitionCheckpoint) {
        let log = &mut self.log;
        log.log_start = checkpoint.log_start;
        let end = checkpoint.flushed_end;
        (log.written_end, log.log_end, log.durable_end) = (end, end, end);
        log.high_watermark = checkpoint.high_watermark;
        log.clean_end = checkpoint.clean_end;
        log.replay_after_commit = checkpoint.replay_after_commit;
        // Format version 1 does not record where a log has gaps.
        let integrity = checkpoint.integrity.as_ref();
        (log.gaps_below, log.damage) =
            integrity.map_or((end, Damage::default()), |stored| (stored.gaps_below, stored.damage.clone()));
        log.leader_epochs = LeaderEpochCache::from_entries(checkpoint.epochs.iter().copied());
        log.producers = ProducerStates::from_entries(checkpoint.producers.iter().cloned());
        let undo = checkpoint.undo.iter().cloned().collect();
        log.transactions = Transactions::restore(&log.producers, undo, checkpoint.aborted.clone());
        // A truncation's checkpoint may have undo entries that the high watermark passed during its planning.
        log.set_high_watermark(checkpoint.high_watermark);
        log.check_invariants();
        if integrity.is_none() {
            log.assumed_gaps_below = end;
            self.set_has_integrity_checkpoints(self.log.has_integrity_checkpoints);
        }
    }

    /// Installs the segments that the checkpoint covers. The active one takes its size from the checkpoint,
    /// and its file attributes from `file`.
    pub(crate) fn restore_segments(
        &mut self,
        closed: Vec<SegmentMeta>,
        active: SegmentMeta,
        file: &SegmentMeta,
    ) {
        let SegmentMeta { created_ms, modified_ms, is_hard_linked, has_txn_index, is_corrupt, .. } = *file;
        let active =
            SegmentMeta { created_ms, modified_ms, is_hard_linked, has_txn_index, is_corrupt, ..active };
        let log = &mut self.log;
        log.segments = closed;
        log.segments.push(active);
        log.active_index = SegmentIndex::starting_at(active.size);
        log.log_start = log.log_start.max(log.segments[0].base_offset);
        log.check_invariants();
        self.on_segments_changed();
    }

    /// Restores the checksum of the active segment's transaction index, which was written after the checkpoint.
    /// The index is trusted instead if the scan may have missed a marker.
    pub(crate) fn restore_txn_index_checksum(&mut self) {
        let is_complete = |active: &SegmentMeta| !active.is_corrupt && self.gaps_below <= active.base_offset;
        if self.segments.last().is_some_and(|active| active.has_txn_index && is_complete(active)) {
            let crc = aborted::checksum(&self.aborted_below(self.written_end));
            self.log.segments.last_mut().expect("checked above").txn_index_crc = crc;
        }
    }

    /// Adds a segment that is newer than the checkpoint. It counts as empty until it is scanned.
    pub(crate) fn add_recovered_segment(&mut self, segment: SegmentMeta) {
        let log = &mut self.log;
        if log.segments.is_empty() {
            log.log_start = log.log_start.max(segment.base_offset);
        }
        if segment.base_offset > log.written_end {
            (log.written_end, log.gaps_below) = (segment.base_offset, segment.base_offset);
        }
        log.log_end = log.written_end;
        self.on_segment_opened();
        let active = self.log.segments.last_mut().expect("just opened");
        *active = SegmentMeta { size: 0, max_timestamp: Some(-1), ..segment };
    }

    /// Adds a valid batch that was found after the known end of the active segment. The checksum does not
    /// cover the leader epoch, so it is compared with `recent_epochs`, those of the last two batches.
    pub(crate) fn add_recovered_batch(
        &mut self,
        batch: &BatchView<'_>,
        recent_epochs: &mut [Option<EpochEntry>; 2],
    ) {
        let log = &mut self.log;
        let base_offset = Offset(batch.base_offset());
        assert!(base_offset >= log.written_end, "batches are found in order");
        if base_offset > log.written_end {
            log.gaps_below = base_offset;
        }
        let current = EpochEntry { epoch: LeaderEpoch(batch.leader_epoch()), start_offset: base_offset };
        log.leader_epochs.assign(current.epoch, base_offset);
        if let [Some(first), Some(second)] = *recent_epochs {
            log.leader_epochs.remove_outlier([first, second, current]);
        }
        *recent_epochs = [recent_epochs[1], Some(current)];
        if let Some(producer) = ProducerBatch::from_batch(batch) {
            log.apply_producer_batch(&producer, producer.timestamp_ms);
        }
        let active = log.segments.last_mut().expect("there is an active segment");
        let entry = IndexedBatch {
            last_offset: Offset(batch.last_offset()),
            position: active.size,
            size: batch.size() as u32,
            max_timestamp: batch.max_record_timestamp(),
        };
        log.active_index.add_batch(active.base_offset, entry, log.config.index_interval_bytes);
        active.add_batch(batch.size() as u32, batch.max_record_timestamp(), active.modified_ms);
        log.written_end = Offset(batch.last_offset()).next();
        log.log_end = log.written_end;
        log.check_invariants();
        self.extend_copied_gaps(batch);
    }

    /// Marks everything recovered from the segments as durable.
    pub(crate) fn on_segments_recovered(&mut self) {
        let log = &mut self.log;
        assert!(log.log_start <= log.log_end, "a checkpoint's log start is not beyond its end");
        log.durable_end = log.log_end;
        log.check_invariants();
    }

    /// Applies a high watermark entry from the journal.
    pub(crate) fn replay_high_watermark(&mut self, high_watermark: Offset) {
        let log = &mut self.log;
        log.set_high_watermark(log.high_watermark.max(high_watermark.min(log.log_end)));
        log.check_invariants();
    }

    /// Skips the journal entries up to `commit`, which belong to an earlier log of this partition.
    pub(crate) fn skip_journal_through(&mut self, commit: u64) {
        self.log.replay_after_commit = commit;
    }

    /// Resets the journal-related state, after all replayed entries have been flushed to segments.
    pub(crate) fn on_replay_flushed(&mut self) {
        self.evict_through(u64::MAX);
        (self.log.last_commit, self.log.is_dirty) = (0, false);
    }

    /// Completes recovery, once all recovered data is durable. The journal continues after `last_commit`, so
    /// `replay_after_commit` is capped there. It can be higher if a power failure dropped unsynced commits or
    /// the number of shards has changed.
    pub(crate) fn finish_recovery(&mut self, last_commit: u64) {
        let log = &mut self.log;
        log.durable_end = log.log_end;
        log.set_high_watermark(match log.high_watermark_mode {
            HighWatermarkMode::FollowsDurableEnd => log.log_end,
            HighWatermarkMode::Replicated => log.high_watermark.clamp(log.log_start, log.log_end),
        });
        log.committed_end = log.high_watermark;
        log.replay_after_commit = log.replay_after_commit.min(last_commit);
        if let Some(checkpoint) = &mut log.last_checkpoint {
            checkpoint.replay_after_commit = checkpoint.replay_after_commit.min(last_commit);
        }
        log.check_invariants();
    }

    /// Initializes the high watermark of a new partition that has adopted an existing directory.
    pub(crate) fn on_directory_adopted(&mut self) {
        if self.log.high_watermark_mode == HighWatermarkMode::FollowsDurableEnd {
            self.advance_high_watermark(self.log.durable_end);
        }
    }
}
