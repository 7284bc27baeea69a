//! What is known of one partition: everything that was ever shown as committed, and what its clients were told.

use std::collections::BTreeMap;

use coord::types::{BrokerId, LeaderEpoch};
use storage::Offset;

use super::cleaning::Cleaning;
use super::client::{first_sequence, sequence_after};
use super::shard::{Content, StoredBatch};

/// A batch that a producer knows to be committed.
#[derive(Debug, Clone, Copy)]
pub struct Acknowledged {
    pub(super) invoked_us: u64,
    pub(super) returned_us: u64,
    pub(super) base_offset: Offset,
}

/// What is known of one partition.
#[derive(Debug, Default)]
pub struct History {
    /// Everything that a replica has ever shown as committed.
    pub(super) committed: Vec<StoredBatch>,
    /// In which leader epoch each of them was first shown.
    pub(super) committed_in: Vec<LeaderEpoch>,
    /// And when, in µs.
    pub(super) committed_us: Vec<u64>,
    pub(super) leaders: BTreeMap<LeaderEpoch, (BrokerId, i64)>,
    pub(super) acknowledged: Vec<Acknowledged>,
    /// The last sequence number of each producer, and its epoch.
    pub(super) sequences: BTreeMap<i64, (i16, i32)>,
    /// Somebody has asked for everything below to be deleted.
    pub(super) deleted_below: Offset,
    /// Somebody was told that everything below is deleted.
    pub(super) acknowledged_start: Offset,
    /// Of each producer, where the last batch lies of which it knows that it is committed.
    pub(super) last_acknowledged: BTreeMap<i64, Offset>,
    /// What compaction may remove, if the topic is compacted.
    pub(super) cleaning: Option<Cleaning>,
}

impl History {
    /// The end of what is committed.
    pub fn end(&self) -> Offset {
        self.committed.last().map_or(Offset::ZERO, |batch| batch.span.end_offset)
    }

    /// The committed batches from an offset on.
    pub fn from(&self, offset: Offset) -> &[StoredBatch] {
        &self.committed[self.committed.partition_point(|batch| batch.span.end_offset <= offset)..]
    }

    /// Whether a batch is what was committed where it lies, or what compaction may have left of that.
    pub fn has(&self, batch: &StoredBatch) -> bool {
        let known = self.from(batch.span.base_offset).first();
        let may_become = |known| self.cleaning.as_ref().is_some_and(|it| it.may_become(known, Some(batch)));
        known == Some(batch) || known.is_some_and(may_become)
    }

    /// The first batch from `offset` on that a log lacks, or has otherwise.
    pub fn lacking<'a>(&'a self, content: &Content, offset: Offset) -> Option<&'a StoredBatch> {
        let from = offset.max(content.start());
        let (expected, found) = (self.from(from), content.from(from));
        if let Some(cleaning) = &self.cleaning {
            return cleaning.lacking(expected, found);
        }
        let lacks = |(at, batch): &(usize, &StoredBatch)| found.get(*at) != Some(*batch);
        expected.iter().enumerate().find(lacks).map(|(_, batch)| batch)
    }

    /// The same for a leader: what was committed in earlier epochs. (Who hears late that it led may lack what was committed since; it will not commit anything itself.)
    pub(super) fn lacking_in(&self, epoch: LeaderEpoch, content: &Content) -> Option<&StoredBatch> {
        let first = self.lacking(content, Offset::ZERO)?;
        let from = self.committed.partition_point(|batch| batch.span.base_offset < first.span.base_offset);
        let is_earlier = |at: &usize| self.committed_in[*at] < epoch;
        (from..self.committed.len()).find(is_earlier).map(|at| &self.committed[at])
    }
}

impl History {
    /// Whether a batch continues what its producer has committed (invariant 5 of the cluster: no duplicate, no gap).
    pub(super) fn follows(&mut self, batch: &StoredBatch) -> Result<(), String> {
        let view = batch.view();
        // Coordinators do not count what they write.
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
