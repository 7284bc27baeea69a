//! The history of one partition: every batch that was ever exposed as committed, and the acknowledgements
//! that clients received.

use std::collections::BTreeMap;

use coord::types::{BrokerId, LeaderEpoch};
use storage::Offset;

use super::cleaning::Cleaning;
use super::client::{first_sequence, sequence_after};
use super::shard::{Content, StoredBatch};

/// An acknowledged batch, with the times of its creation and its acknowledgement.
#[derive(Debug, Clone, Copy)]
pub struct Acknowledged {
    pub(super) invoked_us: u64,
    pub(super) returned_us: u64,
    pub(super) base_offset: Offset,
}

#[derive(Debug, Default)]
pub struct History {
    /// Every batch that has ever been below a replica's high watermark.
    pub(super) committed: Vec<StoredBatch>,
    /// The leader epoch in which each batch of `committed` was first exposed.
    pub(super) committed_in: Vec<LeaderEpoch>,
    /// The time at which each batch of `committed` was first exposed.
    pub(super) committed_us: Vec<u64>,
    pub(super) leaders: BTreeMap<LeaderEpoch, (BrokerId, i64)>,
    pub(super) acknowledged: Vec<Acknowledged>,
    /// The epoch and last sequence number of each producer.
    pub(super) sequences: BTreeMap<i64, (i16, i32)>,
    /// The highest offset that was requested in a DeleteRecords.
    pub(super) deleted_below: Offset,
    /// The highest offset of an acknowledged DeleteRecords.
    pub(super) acknowledged_start: Offset,
    /// The base offset of each producer's last acknowledged batch.
    pub(super) last_acknowledged: BTreeMap<i64, Offset>,
    /// Set if the topic is compacted.
    pub(super) cleaning: Option<Cleaning>,
}

impl History {
    /// The end offset of the committed batches.
    pub fn end(&self) -> Offset {
        self.committed.last().map_or(Offset::ZERO, |batch| batch.span.end_offset)
    }

    /// The committed batches that end after `offset`.
    pub fn from(&self, offset: Offset) -> &[StoredBatch] {
        &self.committed[self.committed.partition_point(|batch| batch.span.end_offset <= offset)..]
    }

    /// Whether `batch` equals the committed batch at its offset, or is a valid compaction of it.
    pub fn has(&self, batch: &StoredBatch) -> bool {
        let known = self.from(batch.span.base_offset).first();
        let may_become = |known| self.cleaning.as_ref().is_some_and(|it| it.may_become(known, Some(batch)));
        known == Some(batch) || known.is_some_and(may_become)
    }

    /// The first committed batch from `offset` on that is missing or different in `content`.
    pub fn lacking<'a>(&'a self, content: &Content, offset: Offset) -> Option<&'a StoredBatch> {
        let from = offset.max(content.start());
        let (expected, found) = (self.from(from), content.from(from));
        if let Some(cleaning) = &self.cleaning {
            return cleaning.lacking(expected, found);
        }
        let lacks = |(at, batch): &(usize, &StoredBatch)| found.get(*at) != Some(*batch);
        expected.iter().enumerate().find(lacks).map(|(_, batch)| batch)
    }

    /// Like `first_missing`, for the leader of `epoch`, which needs only the batches committed in earlier
    /// epochs. A broker that learns of its leadership late may lack later ones, but cannot commit anything.
    pub(super) fn lacking_in(&self, epoch: LeaderEpoch, content: &Content) -> Option<&StoredBatch> {
        let first = self.lacking(content, Offset::ZERO)?;
        let from = self.committed.partition_point(|batch| batch.span.base_offset < first.span.base_offset);
        let is_earlier = |at: &usize| self.committed_in[*at] < epoch;
        (from..self.committed.len()).find(is_earlier).map(|at| &self.committed[at])
    }
}

impl History {
    /// Checks that a batch continues its producer's sequence without a duplicate or a gap.
    pub(super) fn follows(&mut self, batch: &StoredBatch) -> Result<(), String> {
        let view = batch.view();
        // Batches written by coordinators have no sequence numbers.
        if !view.has_producer_id() || view.base_sequence() < 0 {
            return Ok(());
        }
        let epoch = view.producer_epoch();
        let last = self.sequences.insert(view.producer_id(), (epoch, view.last_sequence()));
        let first = if view.is_transactional() { 0 } else { first_sequence(view.producer_id()) };
        let expected =
            last.filter(|(known, _)| *known == epoch).map_or(first, |(_, last)| sequence_after(last, 1));
        if view.base_sequence() == expected {
            Ok(())
        } else {
            let (producer, found) = (view.producer_id(), view.base_sequence());
            Err(format!("{:?} of producer {producer} has sequence {found} instead of {expected}", batch.span))
        }
    }
}
