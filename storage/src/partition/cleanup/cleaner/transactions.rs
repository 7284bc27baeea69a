//! Compaction rules for transactional batches and markers. No I/O.
//!
//! Compaction stays below the last stable offset, where every transaction is decided. Aborted records are
//! removed immediately, and their keys supersede nothing. Committed records are treated like any others.
//!
//! A marker is retained as long as a pass finds a batch of its transaction, which would otherwise stay open
//! forever. The first pass that finds none gives the marker a delete horizon, like a tombstone, so that
//! consumers in the middle of the transaction still see its end. A pass after the horizon removes it
//! (KIP-534, `CleanedTransactionMetadata`).

use ahash::{AHashMap, AHashSet};
use protocol::records::{BatchView, EndTxnMarker};

use crate::aborted::AbortedTxnEntry;
use crate::planted::Planted;
use crate::types::Offset;

/// The offset ranges of the aborted transactions in the section being cleaned.
#[derive(Debug, Default)]
pub struct AbortedRanges {
    /// The first offset and marker offset of each transaction, in order, by producer id.
    aborted: AHashMap<i64, Vec<(Offset, Offset)>>,
    pub(super) planted: Planted,
}

impl AbortedRanges {
    /// `entries` must be sorted by marker offset.
    pub(crate) fn new(entries: &[AbortedTxnEntry], planted: Planted) -> Self {
        let mut aborted = AHashMap::<_, Vec<_>>::new();
        for entry in entries {
            aborted.entry(entry.producer_id.0).or_default().push((entry.first_offset, entry.marker_offset));
        }
        Self { aborted, planted }
    }

    /// Whether the batch holds records of an aborted transaction.
    pub fn is_aborted(&self, batch: &BatchView<'_>) -> bool {
        if !batch.is_transactional() || batch.is_control() {
            return false;
        }
        let Some(aborted) = self.aborted.get(&batch.producer_id()) else { return false };
        let offset = Offset(batch.base_offset());
        let next = aborted.partition_point(|(_, marker)| *marker < offset);
        aborted.get(next).is_some_and(|(first, _)| *first <= offset)
    }
}

/// The state that a pass carries from one batch to the next.
#[derive(Debug, Default)]
pub struct FilterState {
    /// The producers that have a transactional batch after their last marker.
    ongoing_transactions: AHashSet<i64>,
    /// The marker offsets of aborted transactions that still had batches, in order.
    aborted_with_batches: Vec<Offset>,
    /// The leader epoch of the previous batch.
    leader_epoch: i32,
}

impl FilterState {
    /// Whether the batch is the first of a new leader epoch. False at offset 0, which no earlier epoch can
    /// precede.
    pub fn begins_epoch(&mut self, batch: &BatchView<'_>) -> bool {
        std::mem::replace(&mut self.leader_epoch, batch.leader_epoch()) < batch.leader_epoch()
            && batch.base_offset() > 0
    }

    /// Must be called for each batch, in order. For a marker, returns whether its transaction still had
    /// batches.
    pub fn on_batch(&mut self, batch: &BatchView<'_>) -> bool {
        let producer = batch.producer_id();
        if !batch.is_control() {
            if batch.is_transactional() {
                self.ongoing_transactions.insert(producer);
            }
            return false;
        }
        let had_batches = self.ongoing_transactions.remove(&producer);
        if had_batches && EndTxnMarker::read(batch).is_some_and(|marker| !marker.committed) {
            self.aborted_with_batches.push(Offset(batch.base_offset()));
        }
        had_batches
    }

    /// Returns the marker offsets of the aborted transactions that still had batches, in order, since the
    /// last call.
    pub fn take_aborted_with_batches(&mut self) -> Vec<Offset> {
        std::mem::take(&mut self.aborted_with_batches)
    }
}
