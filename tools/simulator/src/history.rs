//! The history of one partition: every batch that was ever exposed as committed, and the acknowledgements
//! that clients received.

use std::collections::BTreeMap;

use coord::types::{BrokerId, LeaderEpoch};
use storage::Offset;

use super::client::{first_sequence, sequence_after};
use super::compaction::CompactionModel;
use super::shard::{LogContent, StoredBatch};

/// An acknowledged batch, with the times of its creation (its first send, if it is transactional) and its
/// acknowledgement.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AcknowledgedBatch {
    pub(super) invoked_us: u64,
    pub(super) returned_us: u64,
    pub(super) base_offset: Offset,
}

/// A truncation of committed records, which only a run with two clusters has.
#[derive(Debug)]
pub(crate) struct Rewind {
    /// The batches of earlier epochs from `end` on are discarded.
    pub(super) epoch: LeaderEpoch,
    pub(super) end: Offset,
    /// The whole log before the truncation.
    pub(super) batches: Vec<StoredBatch>,
}

impl Rewind {
    pub(super) fn discards(&self, batch: &StoredBatch) -> bool {
        batch.span.leader_epoch < self.epoch && batch.span.base_offset >= self.end
    }

    /// Whether a log still has discarded batches.
    pub(super) fn is_pending_in(&self, content: &LogContent) -> bool {
        // A read of a range without records returns a placeholder that has no epoch, and is not in the log.
        let mut epochs = content.batches_from(self.end).iter().map(|batch| batch.span.leader_epoch);
        epochs.find(|epoch| *epoch != LeaderEpoch::UNKNOWN).is_some_and(|epoch| epoch < self.epoch)
    }
}

#[derive(Debug, Default)]
pub(crate) struct History {
    /// The offset at which the log has restarted, or 0.
    pub(super) start: Offset,
    pub(super) rewinds: Vec<Rewind>,
    /// Every batch that has ever been below a replica's high watermark.
    pub(super) committed: Vec<StoredBatch>,
    /// The leader epoch in which each batch of `committed` was first exposed.
    pub(super) commit_epochs: Vec<LeaderEpoch>,
    /// The time at which each batch of `committed` was first exposed.
    pub(super) committed_us: Vec<u64>,
    pub(super) leaders: BTreeMap<LeaderEpoch, (BrokerId, i64)>,
    pub(super) acknowledged: Vec<AcknowledgedBatch>,
    /// The epoch and last sequence number of each producer.
    pub(super) sequences: BTreeMap<i64, (i16, i32)>,
    /// The highest offset that was requested in a DeleteRecords.
    pub(super) requested_log_start: Offset,
    /// The highest offset of an acknowledged DeleteRecords.
    pub(super) acknowledged_log_start: Offset,
    /// The base offset of each non-transactional producer's last acknowledged batch.
    pub(super) last_acknowledged: BTreeMap<i64, Offset>,
    /// Set if the topic is compacted.
    pub(super) compaction: Option<CompactionModel>,
}

impl History {
    /// The end offset of the committed batches.
    pub(crate) fn end(&self) -> Offset {
        self.committed.last().map_or(self.start, |batch| batch.span.end_offset)
    }

    /// The log before each rewind, and the current one.
    pub(super) fn versions(&self) -> impl Iterator<Item = &[StoredBatch]> {
        self.rewinds.iter().map(|rewind| &rewind.batches[..]).chain([&self.committed[..]])
    }

    /// Whether the log was rewound in `epoch` or later.
    pub(super) fn is_rewound_in(&self, epoch: LeaderEpoch) -> bool {
        self.rewinds.last().is_some_and(|rewind| rewind.epoch >= epoch)
    }

    /// The committed batches that end after `offset`.
    pub(crate) fn batches_from(&self, offset: Offset) -> &[StoredBatch] {
        &self.committed[self.committed.partition_point(|batch| batch.span.end_offset <= offset)..]
    }

    /// Whether `batch` equals the committed batch at its offset, or is a valid compaction of it.
    pub(crate) fn contains(&self, batch: &StoredBatch) -> bool {
        let expected = self.batches_from(batch.span.base_offset).first();
        let is_valid_compaction = |expected| {
            self.compaction.as_ref().is_some_and(|model| model.is_valid_compaction(expected, Some(batch)))
        };
        // Reads of a compacted log skip placeholders, so the history may lack them.
        let is_skipped = self.compaction.is_some() && batch.view().is_placeholder();
        expected == Some(batch) || is_skipped || expected.is_some_and(is_valid_compaction)
    }

    /// The offset of the committed batch with this producer id and sequence, if compaction may have removed it.
    pub(crate) fn compactable_batch(&self, sequence: (i64, i32)) -> Option<Offset> {
        let is_it =
            |batch: &&StoredBatch| (batch.view().producer_id(), batch.view().base_sequence()) == sequence;
        let batch = self.committed.iter().find(is_it)?;
        self.compaction.as_ref()?.is_valid_compaction(batch, None).then_some(batch.span.base_offset)
    }

    /// The first committed batch from `offset` on that is missing or different in `content`.
    pub(crate) fn first_missing<'a>(
        &'a self,
        content: &LogContent,
        offset: Offset,
    ) -> Option<&'a StoredBatch> {
        let from = offset.max(content.start());
        let (expected, found) = (self.batches_from(from), content.batches_from(from));
        if let Some(compaction) = &self.compaction {
            return compaction.first_missing(expected, found);
        }
        let is_missing = |(index, batch): &(usize, &StoredBatch)| found.get(*index) != Some(*batch);
        expected.iter().enumerate().find(is_missing).map(|(_, batch)| batch)
    }

    /// Like `first_missing`, for the leader of `epoch`, which needs only the batches committed in earlier
    /// epochs. A broker that learns of its leadership late may lack later ones, but cannot commit anything.
    pub(super) fn first_missing_before_epoch(
        &self,
        epoch: LeaderEpoch,
        content: &LogContent,
    ) -> Option<&StoredBatch> {
        let first = self.first_missing(content, Offset::ZERO)?;
        let from = self.committed.partition_point(|batch| batch.span.base_offset < first.span.base_offset);
        let is_earlier = |index: &usize| self.commit_epochs[*index] < epoch;
        (from..self.committed.len()).find(is_earlier).map(|index| &self.committed[index])
    }
}

impl History {
    /// Checks that a batch continues its producer's sequence without a duplicate or a gap.
    pub(super) fn check_sequence(&mut self, batch: &StoredBatch) -> Result<(), String> {
        let view = batch.view();
        // Batches written by coordinators have no sequence numbers.
        if !view.has_producer_id() || view.base_sequence() < 0 {
            return Ok(());
        }
        let epoch = view.producer_epoch();
        let last = self.sequences.insert(view.producer_id(), (epoch, view.last_sequence()));
        let first = if view.is_transactional() { 0 } else { first_sequence(view.producer_id()) };
        let expected = last
            .filter(|(last_epoch, _)| *last_epoch == epoch)
            .map_or(first, |(_, last)| sequence_after(last, 1));
        if view.base_sequence() == expected {
            Ok(())
        } else {
            let (producer, found) = (view.producer_id(), view.base_sequence());
            Err(format!("{:?} of producer {producer} has sequence {found} instead of {expected}", batch.span))
        }
    }
}
